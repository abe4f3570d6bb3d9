//! The end of a read: its account, and the notes for its answer.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use super::completeness::{Completeness, Effect};
use crate::base::telemetry::Progress;
use crate::base::telemetry::account::{Loss, LossCause};
use crate::base::telemetry::coverage::HoleCause;
use crate::base::wording::count;
use crate::pipeline::engine::RunOutcome;
use crate::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};
use crate::pipeline::engine::input_watch::{InputWatch, RowAccount};

/// How a read has ended.
pub struct ReadOutcome {
    /// The engine's account.
    pub run: RunOutcome,
    /// How much of the period the inputs cover.
    pub completeness: Completeness,
    /// The final counters.
    pub progress: Arc<Progress>,
    pub(super) watch: Option<Arc<InputWatch>>,
    pub(super) unreachable_engines: u64,
}

impl ReadOutcome {
    /// The account of the read.
    pub fn to_final_account(&self, ending: Ending) -> FinalAccount {
        self.to_account_without(ending, None)
    }

    fn to_account_without(&self, ending: Ending, excused: Option<&HoleCause>) -> FinalAccount {
        let mut account = self.run.to_final_account(ending).without_next_run();
        let has_loss = self.completeness.holes_from(Effect::Loss).any(|hole| Some(&hole.cause) != excused);
        account.add_if(has_loss || self.unreachable_engines > 0, Shortfall::Loss);
        account
    }

    /// Like [`ReadOutcome::to_final_account`], for a view that shows each of its `containers` without a log as
    /// unknown. Its answer is whole even if none has one.
    pub fn to_account_of_view(&self, containers: usize) -> FinalAccount {
        if self.progress.read.without_log.get() >= containers as u64 {
            return FinalAccount::new(Ending::Finished);
        }
        self.to_account_without(Ending::Finished, Some(&HoleCause::NoLog))
    }

    /// Whether no record was read. After a loss, a result would then show an unknown count as 0.
    pub fn is_empty(&self) -> bool {
        self.progress.records.get() == 0
    }

    /// One line for each loss, for a view that does not show mcpp's own log. It omits the containers whose id fails
    /// `is_selected`.
    pub fn losses(&self, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let containers = self.progress.read.failed_containers();
        let unnamed = self.run.unreadable.saturating_sub(containers.len() as u64);

        let mut losses = self.run.failed.clone();
        losses.extend(containers.into_iter().filter(|(id, _)| is_selected(id)).map(|(_, message)| message));
        if unnamed > 0 {
            let logs = count(unnamed, "log");
            losses.push(format!("{logs} could not be read to the end; mcpp's own log has the reason"));
        }
        losses.extend(self.run.account.loss_of(&LossCause::CutRecords).map(Loss::to_string));
        if self.run.dead_letters > 0 {
            losses.push(format!("{} could not be processed", count(self.run.dead_letters, "record")));
        }
        losses
    }

    /// The number of gaps that the readers have found.
    pub fn gaps(&self) -> u64 {
        self.progress.read.gaps.get()
    }

    /// The reasons why a result may say less than it seems to.
    pub fn notes(&self) -> Vec<String> {
        self.watch.iter().flat_map(|watch| watch.to_notes(&self.progress)).collect()
    }

    /// The starts of those notes that are about a field which no record has.
    pub fn unknown_fields(&self) -> Vec<String> {
        self.watch.iter().flat_map(|watch| watch.unknown_fields()).collect()
    }

    /// The names of the logs that only carry the records of deployments, as an export does.
    pub fn carriers(&self) -> Vec<String> {
        self.watch.iter().flat_map(|watch| watch.carriers()).collect()
    }

    /// The names of the logs that were not understood, wholly or in a part that matters to the command.
    pub fn unknown_logs(&self) -> Vec<String> {
        let all = self.watch.iter().flat_map(|watch| [watch.unknown_logs(), watch.doubts()].concat());
        all.map(|(name, _)| name).collect()
    }

    /// The reasons why the command's check may have missed a record.
    pub fn doubts_about_check(&self) -> Vec<String> {
        let watch = self.watch.iter().filter(|watch| watch.doubts_check());
        watch.flat_map(|watch| watch.doubts()).map(|(_, doubt)| doubt).collect()
    }

    /// How each log that is no plain one was read, by its name.
    pub fn layouts(&self) -> Layouts {
        let descriptions = self.progress.layouts.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let account_of = |log: &String| Some((log.clone(), self.watch.as_ref()?.row_account(log)?));
        Layouts { rows: descriptions.keys().filter_map(account_of).collect(), descriptions }
    }
}

/// How the logs that are no plain ones were read, by their names.
#[derive(Debug, Default)]
pub struct Layouts {
    /// Where their records have their parts.
    pub descriptions: BTreeMap<String, String>,
    /// What has become of their rows.
    pub rows: BTreeMap<String, RowAccount>,
}
