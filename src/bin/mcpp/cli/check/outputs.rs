//! Detects output files that this user cannot write, as under a service's sandbox.
//!
//! These are only warnings, because the pipeline may run as another user or on another machine.

use std::io::ErrorKind;
use std::path::Path;

use rustix::fs::{Access, access};

use mcpp::base::config::diagnostic::{Diags, Finding};
use mcpp::pipeline::plan::CheckedPipeline;
use mcpp::pipeline::sinks::shared::AnySink;

/// One warning for each sink with such a file.
pub(super) fn warnings(checked: &CheckedPipeline) -> Vec<Finding> {
    let mut found = Diags::default();
    for branch in checked.plan.iter().flat_map(|plan| &plan.branches) {
        let AnySink::Sink(sink) = &branch.sink else { continue };
        let Some(entry) = checked.sinks.iter().find(|entry| entry.name == branch.name) else { continue };
        let Some(cause) = sink.output_paths().iter().find_map(|path| obstacle(path)) else { continue };
        let message = format!("this user cannot write the file of sink `{}`", branch.name);
        let help = "choose another directory; the packaged service may write to /var/log/mcpp".to_owned();
        found.warning(entry.settings().range_at(&["path"]), message, cause.kind().to_string(), Some(help));
    }
    found.findings
}

/// Why `path` cannot be written, or created with its missing directories.
fn obstacle(path: &Path) -> Option<std::io::Error> {
    let path = std::path::absolute(path).ok()?;
    let existing = path.ancestors().find(|part| part.exists())?;
    let needed = match (existing == path, existing.is_dir()) {
        (true, true) => return Some(ErrorKind::IsADirectory.into()),
        (false, false) => return Some(ErrorKind::NotADirectory.into()),
        (true, false) => Access::WRITE_OK,
        (false, true) => Access::WRITE_OK | Access::EXEC_OK,
    };
    access(existing, needed).err().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_cannot_be_a_file_is_an_obstacle() {
        let kinds = ["/dev", "/dev/null/out", "/dev/null"]
            .map(|path| obstacle(Path::new(path)).map(|cause| cause.kind()));
        assert_eq!(kinds, [Some(ErrorKind::IsADirectory), Some(ErrorKind::NotADirectory), None]);
    }
}
