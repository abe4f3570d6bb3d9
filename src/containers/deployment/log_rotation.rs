//! How a container engine rotates a container's log.
//!
//! * A log rotates, unless its driver is known not to. For every driver that it cannot read back, Docker keeps a cache with the
//!   driver `local`.
//! * Docker copies the daemon's log options into a container when it creates it, so the container's options are complete.
//!
//! To cover a downtime of mcpp, a log needs bytes per second × seconds ÷ `max-size` + 2 files.

use super::parse_size;

/// The defaults of the driver `local`, from moby's `daemon/logger/local/local.go`.
const LOCAL: LogRotation =
    LogRotation { file_bytes: 20 << 20, files: 5, is_compressed: true, has_attributes: false };

/// The options that add attributes to each stored line.
const ATTRIBUTE_OPTIONS: [&str; 5] = ["tag", "labels", "labels-regex", "env", "env-regex"];

/// The limits of a log that rotates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRotation {
    /// The size at which a file is rotated.
    pub file_bytes: u64,
    /// The number of files, with the current one.
    pub files: u64,
    /// Whether rotated files are compressed.
    pub is_compressed: bool,
    /// Whether each stored line has attributes, which the API omits.
    pub has_attributes: bool,
}

impl LogRotation {
    /// The rotation of a driver's log with these options; `None` if the engine does not rotate it.
    pub(super) fn find(driver: Option<&str>, options: &[(String, String)]) -> Option<LogRotation> {
        match driver {
            // The journal has its own files, which the engine reads by cursor.
            Some("none" | "passthrough" | "journald") => None,
            Some("json-file" | "k8s-file") => {
                let has_limit = options.iter().any(|(key, _)| key == "max-size");
                has_limit.then(|| {
                    LogRotation { files: 1, is_compressed: false, ..LOCAL }.with_options("", options)
                })
            }
            Some("local") => Some(LOCAL.with_options("", options)),
            _ => {
                // Docker accepts the cache's options, but may pass them to `local` with their prefix, and so without effect.
                let cache = LOCAL.with_options("cache-", options);
                Some(LogRotation { file_bytes: cache.file_bytes.min(LOCAL.file_bytes), ..cache })
            }
        }
    }

    fn with_options(self, prefix: &str, options: &[(String, String)]) -> LogRotation {
        let option = |name: &str| {
            let (_, value) = options.iter().find(|(key, _)| key.strip_prefix(prefix) == Some(name))?;
            Some(value.as_str())
        };
        LogRotation {
            // It is safer to expect a rotation too early.
            file_bytes: option("max-size").and_then(|size| parse_size(size, 1000)).unwrap_or(self.file_bytes),
            files: option("max-file").and_then(|files| files.parse().ok()).unwrap_or(self.files),
            is_compressed: option("compress")
                .map_or(self.is_compressed, |flag| flag.starts_with(['t', 'T', '1'])),
            has_attributes: ATTRIBUTE_OPTIONS.iter().any(|name| option(name).is_some()),
        }
    }

    /// The size of the rotated files that the engine keeps.
    pub fn history_bytes(self) -> u64 {
        self.file_bytes.saturating_mul(self.files.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_rotates_unless_its_driver_is_known_not_to() {
        const DEFAULT: Option<(u64, u64)> = Some((20 << 20, 5));
        for (driver, options, expected) in [
            (Some("json-file"), &[][..], None),
            (Some("journald"), &[], None),
            (Some("json-file"), &[("max-size", "1m")], Some((1_000_000, 1))),
            (Some("local"), &[], DEFAULT),
            (Some("local"), &[("max-file", "2")], Some((20 << 20, 2))),
            (Some("syslog"), &[], DEFAULT),
            (Some("a-plugin"), &[("cache-max-size", "1m"), ("cache-max-file", "3")], Some((1_000_000, 3))),
            (Some("gelf"), &[("cache-max-size", "1g")], DEFAULT),
            (None, &[], DEFAULT),
        ] {
            let options =
                Vec::from_iter(options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            let found = LogRotation::find(driver, &options);
            assert_eq!(found.map(|one| (one.file_bytes, one.files)), expected, "{driver:?} {options:?}");
        }
    }
}
