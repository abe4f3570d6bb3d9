//! Completes the commands that messages suggest, so that they reach the same engine and data directory.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::data_dirs::data_dir;
use crate::alerts::alert::Alert;
use crate::alerts::notify::SilenceTarget;
use crate::platform::discovery::EngineChoice;

const ENGINE_COMMANDS: [&str; 4] = ["mcpp logs", "mcpp tools", "mcpp doctor", "mcpp list"];

/// Flags with a leading space; empty where the default applies.
pub(super) struct CommandFlags {
    engine: String,
    data_dir: String,
}

impl CommandFlags {
    /// Names the container engine only if there is exactly one, and its address has no credentials.
    pub fn new(engines: &[&EngineChoice], data_dir: Option<&Path>) -> CommandFlags {
        let engine = match engines {
            [EngineChoice { host: Some(host), .. }] if !host.contains('@') => {
                format!(" --host {}", quoted(host.as_ref()))
            }
            [EngineChoice { product: Some(product), .. }] => format!(" --backend {product}").to_lowercase(),
            _ => String::new(),
        };
        CommandFlags { engine, data_dir: data_dir.map(data_dir_flag).unwrap_or_default() }
    }

    pub fn apply(&self, mut alert: Alert) -> Alert {
        if let Some(see) = alert.annotations.get_mut("see")
            && let Some(command) = ENGINE_COMMANDS.iter().find(|command| see.starts_with(**command))
            && !["--host", "--backend", "--file"].iter().any(|flag| see.contains(flag))
        {
            see.insert_str(command.len(), &self.engine);
        }
        if !self.data_dir.is_empty() {
            let command = SilenceTarget::for_alert(&alert.labels).to_command() + &self.data_dir;
            alert.annotations.entry("silence".to_owned()).or_insert(command);
        }
        alert
    }
}

/// Returns ` --data-dir DIR` for a suggested command; empty for the default directory.
pub fn data_dir_flag(dir: &Path) -> String {
    if data_dir(None).is_some_and(|default| default == dir) {
        return String::new();
    }
    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    format!(" --data-dir {}", quoted(path.as_os_str()))
}

/// Quotes a word for the shell.
fn quoted(word: &OsStr) -> String {
    let bytes = word.as_bytes();
    let is_plain = |b: &u8| b.is_ascii_alphanumeric() || b"/._-+:@%,=".contains(b);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return word.to_string_lossy().into_owned();
    }
    // Control and unprintable characters are written as byte escapes.
    let is_printable = |c: char| c.is_ascii_graphic() || c == ' ' || c.is_alphanumeric();
    match word.to_str().filter(|text| text.chars().all(is_printable)) {
        Some(text) => format!("'{}'", text.replace('\'', r"'\''")),
        None => {
            let escaped = bytes.iter().map(|b| match b {
                b'\'' | b'\\' => format!("\\{}", *b as char),
                b if b.is_ascii_graphic() || *b == b' ' => (*b as char).to_string(),
                b => format!("\\x{b:02x}"),
            });
            format!("$'{}'", escaped.collect::<String>())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_words_round_trip_through_a_shell() {
        for (word, written) in [
            (&b"/var/lib/mcpp"[..], "/var/lib/mcpp"),
            (b"", "''"),
            (b"/a b/$(x)`y`;*", "'/a b/$(x)`y`;*'"),
            (b"/it's", r"'/it'\''s'"),
            (b"/\x1b[2J\n'\\", r"$'/\x1b[2J\x0a\'\\'"),
            (b"/\xff", r"$'/\xff'"),
            ("/ä".as_bytes(), "'/ä'"),
        ] {
            let word = OsStr::from_bytes(word);
            assert_eq!(quoted(word), written);
            let read = std::process::Command::new("bash")
                .args(["-c", &format!("printf %s {written}")])
                .output()
                .expect("bash runs");
            assert_eq!(read.stdout, word.as_bytes(), "{written}");
        }
    }
}
