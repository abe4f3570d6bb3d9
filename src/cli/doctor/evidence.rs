//! Collects evidence from deployment logs with an internal pipeline.

use serde_json::Value as Json;

use crate::cli::{CommandError, FAILED};
use crate::coverage::EvidenceByContainer;
use crate::fleet::evidence::EvidenceSink;
use crate::reading::request::LogRequest;

/// Reads a source to its current end.
pub(super) async fn read(source: Json) -> Result<EvidenceByContainer, CommandError> {
    let (found, is_docker) = (EvidenceSink::default(), source.get("docker").is_some());
    let reader = LogRequest::new("doctor", source).reduce(found.clone()).read();
    let outcome = reader.map_err(|error| CommandError::from(error).with_code(FAILED))?.wait().await?;
    // The diagnosis explains a container's unreadable log.
    if !is_docker && !outcome.failed.is_empty() {
        return Err(CommandError::new(FAILED, outcome.failed));
    }
    Ok(found.take())
}
