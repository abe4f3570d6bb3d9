//! Collects evidence from deployment logs with an internal pipeline.

use serde_json::json;

use crate::cli::inputs::InputFlags;
use crate::cli::run_report::{report_holes_of_view, report_missing_records};
use crate::cli::{CommandError, FAILED, print_notice};
use crate::watch::doctor::EvidenceByContainer;
use crate::watch::fleet::evidence::EvidenceSink;
use mcpp::containers::discovery::EngineChoice;
use mcpp::pipeline::engine::exit_code::FinalAccount;
use mcpp::read::inputs::Inputs;
use mcpp::read::{Effect, Period};

/// Reads a period of the deployments with these ids, and adds to the command's `account`.
pub(super) async fn read(
    flags: &InputFlags,
    engine: &EngineChoice,
    ids: &[String],
    period: Period,
    account: &mut FinalAccount,
) -> Result<EvidenceByContainer, CommandError> {
    let found = EvidenceSink::default();
    let inputs = Inputs::of_backend(engine, json!({ "targets": ids }), flags.line_options());
    let request = flags.to_request(inputs, "doctor", period).within(Period { since: None, ..period });
    let outcome = request.reduce(found.clone()).read()?.outcome().await?;
    outcome.notes().iter().for_each(|note| print_notice(note));

    if engine.is_cluster() && !outcome.run.failed.is_empty() {
        return Err(CommandError::new(FAILED, outcome.run.failed));
    }

    // The diagnosis explains a container without a log.
    let of_read = outcome.to_account_of_view(ids.len());
    if !of_read.is_whole() && account.is_whole() {
        report_missing_records(&outcome);
        report_holes_of_view(&outcome, Effect::Loss);
    }
    account.merge(&of_read);
    Ok(found.take())
}
