//! Detects output files that this user cannot write, as under a service's sandbox.
//!
//! These are only warnings, because the pipeline may run as another user or on another machine.

use std::path::Path;

use rustix::fs::{Access, access};

use crate::config::diagnostic::{Finding, Severity};
use crate::output::AnySink;
use crate::plan::CheckedPipeline;

/// One warning for each sink with such a file.
pub(super) fn warnings(checked: &CheckedPipeline) -> Vec<Finding> {
    let mut found = Vec::new();
    for branch in checked.plan.iter().flat_map(|plan| &plan.branches) {
        let AnySink::Sink(sink) = &branch.sink else { continue };
        let Some(entry) = checked.sinks.iter().find(|entry| entry.name == branch.name) else { continue };
        let Some(cause) = sink.output_paths().iter().find_map(|path| obstacle(path)) else { continue };
        found.push(Finding {
            severity: Severity::Warning,
            message: format!("this user cannot write the file of sink `{}`", branch.name),
            range: entry.settings().range_at(&["path"]),
            label: cause.kind().to_string(),
            help: Some(
                "choose another directory; the packaged service may write to /var/log/mcpp".to_owned(),
            ),
        });
    }
    found
}

/// Why `path` cannot be written, or created with its missing directories.
fn obstacle(path: &Path) -> Option<std::io::Error> {
    let path = std::path::absolute(path).ok()?;
    let existing = path.ancestors().find(|part| part.exists())?;
    let needed = if existing.is_dir() { Access::WRITE_OK | Access::EXEC_OK } else { Access::WRITE_OK };
    access(existing, needed).err().map(Into::into)
}
