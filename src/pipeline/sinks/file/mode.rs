//! The permissions of a file sink's files and folders.
//!
//! * `0640` is octal as for chmod, quoted or not. YAML reads `0o640` as 416, and JSON has no octal numbers: 416 is the same mode.
//! * Without a mode, new files get 0640 and new folders 0750, less the umask. Existing ones keep their mode.
//! * With a mode, the umask does not apply to the output, and an existing file gets the mode when it is opened.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

const DEFAULT_FILE_MODE: u32 = 0o640;
const DEFAULT_FOLDER_MODE: u32 = 0o750;

/// Permissions that mcpp needs itself.
const OWNER_READ_WRITE: u32 = 0o600;

/// Modes that are accepted as decimal numbers; read as octal digits none of them gives the owner access.
const DECIMAL_MODES: [u32; 6] = [0o600, 0o640, 0o644, 0o660, 0o664, 0o666];

/// A mode as written in the pipeline file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(untagged)]
pub enum FileMode {
    /// Unquoted.
    Number(i64),
    /// Quoted.
    Text(String),
}

impl schemars::JsonSchema for FileMode {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Mode".into()
    }
    fn inline_schema() -> bool {
        true
    }
    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["string", "integer"] })
    }
}

impl FileMode {
    /// The permission bits.
    ///
    /// # Errors
    ///
    /// The mode is invalid or does not let the owner read and write.
    pub(super) fn to_bits(&self) -> Result<u32, String> {
        let octal = match self {
            FileMode::Number(number) => {
                match u32::try_from(*number).ok().filter(|bits| DECIMAL_MODES.contains(bits)) {
                    Some(bits) => return Ok(bits),
                    None => number.to_string(),
                }
            }
            FileMode::Text(text) => text.trim().trim_start_matches("0o").to_owned(),
        };
        let is_octal = !octal.is_empty() && octal.bytes().all(|digit| (b'0'..=b'7').contains(&digit));
        let bits = u32::from_str_radix(&octal, 8).ok().filter(|bits| is_octal && *bits <= 0o777);
        let Some(bits) = bits else { return Err(format!("`{octal}` is not a file mode")) };
        if bits & OWNER_READ_WRITE != OWNER_READ_WRITE {
            return Err(format!("mode {bits:04o} does not allow mcpp itself to read and write the file"));
        }
        Ok(bits)
    }
}

/// Creates a folder and its missing parents. They admit everyone whom `mode` admits to the files.
pub(super) fn create_folder(path: &Path, mode: Option<u32>) -> io::Result<()> {
    let of_files = mode.unwrap_or(DEFAULT_FILE_MODE);
    let search = (of_files & 0o444) >> 2;
    DirBuilder::new().recursive(true).mode(DEFAULT_FOLDER_MODE | of_files | search).create(path)
}

/// Options that create a missing file.
pub(super) fn creating(mode: Option<u32>) -> OpenOptions {
    let mut options = File::options();
    options.create(true).mode(mode.unwrap_or(DEFAULT_FILE_MODE));
    options
}

/// Creates or empties a command's output file. A new one gets the mode of a sink's files.
pub fn create_output(path: &Path) -> io::Result<File> {
    creating(None).write(true).truncate(true).open(path)
}

/// Replaces one of the sink's records of its files, atomically. An existing one keeps its mode.
pub(super) fn replace(path: &Path, text: &str, mode: Option<u32>) -> io::Result<()> {
    let part = path.with_extension("mcpp-part");
    let mut file = creating(mode).write(true).truncate(true).open(&part)?;
    if let Ok(existing) = path.metadata() {
        // This fails on file systems that have no permissions.
        drop(file.set_permissions(existing.permissions()));
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&part, path)
}

/// Opens a file for appending. Returns whether it is a regular file, not a device or pipe.
pub(super) fn open(path: &Path, mode: Option<u32>) -> io::Result<(Arc<File>, bool)> {
    let mut options = creating(mode);
    options.append(true);
    let file = match options.clone().read(true).open(path) {
        Ok(file) => file,
        // A pipe or device that cannot be read.
        Err(_) => options.open(path)?,
    };
    let metadata = file.metadata()?;
    if let Some(mode) =
        mode.filter(|mode| metadata.is_file() && metadata.permissions().mode() & 0o7777 != *mode)
        && let Err(cause) = file.set_permissions(Permissions::from_mode(mode))
    {
        tracing::warn!(path = %path.display(), %cause, "cannot set the file's mode to {mode:04o}");
    }
    Ok((Arc::new(file), metadata.is_file()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::document::{NodeValue, resolve_plain};

    #[test]
    fn common_mode_spellings_are_parsed() {
        let read = |text: &str| {
            let mode = match resolve_plain(text) {
                Some(NodeValue::Int(number)) => FileMode::Number(number),
                _ => FileMode::Text(text.trim_matches('"').to_owned()),
            };
            mode.to_bits()
        };
        for text in ["0640", "640", "0o640", "416", "\"0640\"", "\"640\"", "\"0o640\""] {
            assert_eq!(read(text), Ok(0o640), "{text}");
        }
        assert_eq!(read("0600"), Ok(0o600));
        assert_eq!(read("\"0755\""), Ok(0o755));
        for (text, part) in [
            ("0440", "mode 0440 does"),
            ("0", "mode 0000 does"),
            ("0888", "`888` is not a file mode"),
            ("01640", "`1640` is not a file mode"),
            ("-640", "`-640` is not a file mode"),
            ("\"rw-r-----\"", "`rw-r-----` is not a file mode"),
            ("\"\"", "`` is not a file mode"),
            ("\"+640\"", "`+640` is not a file mode"),
        ] {
            assert!(read(text).unwrap_err().contains(part), "{text}: {:?}", read(text));
        }
    }
}
