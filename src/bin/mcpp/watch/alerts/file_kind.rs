//! Tells mcpp's files apart by their top-level keys.

use super::config::AlertsDocument;
use mcpp::base::config::{Diags, document};
use mcpp::pipeline::plan::{PipelineText, is_filebeat};

/// The keys that only a pipeline file has.
const PIPELINE_KEYS: [&str; 4] = ["sources", "stages", "sinks", "tests"];

/// A kind of file that configures mcpp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A pipeline file, or a Filebeat configuration.
    Pipeline,
    /// Alert rules, a health check or notification settings.
    Alerts,
    /// Entries for the program catalog.
    Rules,
}

impl FileKind {
    /// Returns `None` for any other text, and for invalid syntax.
    pub fn detect(file: &PipelineText) -> Option<FileKind> {
        let root = document::parse(&file.text, 0, &mut Diags::default())?;
        if is_filebeat(&root) || PIPELINE_KEYS.iter().any(|key| root.get(key).is_some()) {
            Some(FileKind::Pipeline)
        } else if ["programs", "redact", "faults"].iter().any(|key| root.get(key).is_some()) {
            Some(FileKind::Rules)
        } else {
            AlertsDocument::has_known_key(&root).then_some(FileKind::Alerts)
        }
    }
}
