//! Explains kubectl's short flags, which mcpp lacks or uses for something else.

use std::ffi::OsString;

/// kubectl's flags, and mcpp's for the same purpose.
const FLAGS: [(&str, &str); 3] = [("-n", "--namespace"), ("-c", "--container"), ("-l", "--label")];

/// A hint for a refused command line that is valid with mcpp's spelling of kubectl's flags.
pub(super) fn hint(args: &[OsString]) -> Option<String> {
    let mut respelled = args.to_vec();
    let mut changes = Vec::new();
    for (short, long) in FLAGS {
        let Some(arg) = respelled.iter_mut().find(|arg| *arg == short) else { continue };
        *arg = long.into();
        changes.push(format!("{long} for kubectl's {short}"));

        if super::command().try_get_matches_from(&respelled).is_ok() {
            return Some(format!("write {}", changes.join(", and ")));
        }
    }
    None
}
