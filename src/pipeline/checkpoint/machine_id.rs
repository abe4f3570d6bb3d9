//! The machine id, an input to the ids of events read from files.

use std::fs;

/// The system's machine id, falling back to the host name.
pub fn machine_id() -> String {
    for path in ["/etc/machine-id", "/var/lib/dbus/machine-id"] {
        if let Ok(id) = fs::read_to_string(path) {
            let id = id.trim();
            if !id.is_empty() {
                return id.to_owned();
            }
        }
    }
    hostname::get().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn machine_id_is_stable() {
        assert_eq!(super::machine_id(), super::machine_id());
        assert!(!super::machine_id().is_empty());
    }
}
