//! Reports the outcome of a run: failures, undelivered events, and dead letters with the command that shows them.

use std::cmp::Reverse;
use std::path::PathBuf;

use chrono::{TimeZone as _, Utc};

use super::print_notice;
use crate::watch::monitor::command_flags::data_dir_flag;
use mcpp::base::event::MINUTE;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::telemetry::Progress;
use mcpp::base::telemetry::account::{Account, LossCause};
use mcpp::base::telemetry::coverage::{Hole, HoleCause};
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};
use mcpp::pipeline::engine::{Leftover, RunOutcome};
use mcpp::read::{Effect, ReadOutcome};

/// The location of a pipeline's dead letters.
#[derive(Clone, Debug)]
pub(super) struct DlqLocation {
    /// The data directory.
    pub(super) data_dir: PathBuf,
    /// The pipeline's name.
    pub(super) pipeline: String,
}

/// Prints the period that files or standard input cover, if the values of `--since` and `--until` exclude all of it.
pub(super) fn explain_empty_period(progress: &Progress, since: Option<&str>, until: Option<&str>) {
    let Some((first, last)) = progress.excluded_input().filter(|_| progress.read.ruled_out.get() == 0) else {
        return;
    };
    let format = |time, layout| Utc.timestamp_nanos(time).format(layout);
    let (mut given, mut example) = (Vec::new(), Vec::new());
    for (flag, text, time) in [("--since", since, first), ("--until", until, last.saturating_add(MINUTE))] {
        let Some(text) = text else { continue };
        given.push(format!("{flag} {text}"));
        example.push(format!("{flag} {}", format(time, "%Y-%m-%dT%H:%MZ")));
    }
    let [first, last] = [first, last].map(|time| format(time, "%Y-%m-%d %H:%M:%S"));
    let (given, example) = (given.join(" "), example.join(" "));
    if !given.is_empty() {
        print_notice(&format!(
            "{given} selects no record: the input covers {first} to {last} UTC; write a time with its date, such as \
             {example}"
        ));
    }
}

/// Reports the outcome of a run without a data directory.
pub(super) fn report(outcome: &RunOutcome) {
    report_problems(outcome, None);
    // The readers have reported the other losses when they happened.
    if let Some(loss) = outcome.account.loss_of(&LossCause::CutRecords) {
        print_notice(&format!("{loss}; a pipeline reads longer ones with `longest_line`"));
    }
    report_leftovers(&outcome.leftovers, outcome.is_final);
}

/// Reports the outcome of a service that only watches logs, and returns its exit code.
pub(super) fn report_watcher(outcome: &RunOutcome) -> u8 {
    report(outcome);
    outcome.to_final_account(Ending::Stopped).without_next_run().exit_code()
}

/// Prints what a read lacks, for a command that hides the warnings of its sources.
pub(super) fn report_missing_records(outcome: &ReadOutcome) {
    outcome.losses(|_| true).iter().for_each(|loss| print_notice(loss));
    report_gaps(outcome);
}

/// Prints the holes in the inputs that have at least this effect.
pub(super) fn report_holes(outcome: &ReadOutcome, least: Effect) {
    print_holes(outcome.completeness.holes.iter().filter(|(_, effect)| *effect >= least).collect());
}

/// The same for a view that names its containers without a log itself.
pub(super) fn report_holes_of_view(outcome: &ReadOutcome, least: Effect) {
    let holes = outcome.completeness.holes.iter();
    print_holes(holes.filter(|(hole, effect)| *effect >= least && hole.cause != HoleCause::NoLog).collect());
}

fn print_holes(mut holes: Vec<&(Hole, Effect)>) {
    const SHOWN: usize = 10;
    // The holes that decide the exit code come first.
    holes.shared_sort_by_key(|(_, effect)| Reverse(*effect));

    holes.iter().take(SHOWN).for_each(|(hole, _)| print_notice(&hole.to_string()));
    if holes.len() > SHOWN {
        print_notice(&format!("further places at which the inputs lack records: {}", holes.len() - SHOWN));
    }
}

/// Says that the result lacks the records of the gaps in the logs.
pub(super) fn report_gaps(outcome: &ReadOutcome) {
    if outcome.gaps() > 0 {
        print_notice(&format!(
            "gaps in the logs: {}; their records are missing from the result",
            outcome.gaps()
        ));
    }
}

/// Prints why the gate of `flag` could not judge its input, and records that.
pub(super) fn report_obstacles(flag: &str, obstacles: &[String], account: &mut FinalAccount) {
    for obstacle in obstacles {
        print_notice(&format!("{flag} cannot pass, because {obstacle}"));
        account.add(Shortfall::Unjudged);
    }
}

/// Prints a run's last message, if it has left anything behind.
pub(super) fn report_leftovers(leftovers: &[Leftover], is_final: bool) {
    if leftovers.is_empty() {
        return;
    }

    let list = Vec::from_iter(leftovers.iter().map(Leftover::to_string)).join("; ");
    let outlook = if is_final {
        "; `final_stop` expects no next run to deliver that"
    } else if leftovers.iter().any(|left| matches!(left, Leftover::Spooled { .. })) {
        "; the next run sends the events that wait in the spool"
    } else {
        ""
    };
    print_notice(&format!("stopped with {list}{outlook}"));
}

/// Reports the outcome of a run except for its leftovers, with the command that shows its dead letters.
pub(super) fn report_problems(outcome: &RunOutcome, store: Option<&DlqLocation>) {
    for failed in &outcome.failed {
        print_notice(failed);
    }
    for (name, counters) in &outcome.branches {
        let lost = counters.unaccounted();
        if lost != 0 {
            tracing::error!(sink = %name, events = lost, "events are not accounted for");
        }
        let refused = counters.refused.get();
        if refused > 0 {
            print_notice(&format!(
                "sink {name}: {refused} non-numeric values or events with an implausible time were not counted"
            ));
        }
    }
    if outcome.split > 0 {
        print_notice(&format!("records of many lines that were too long and were split: {}", outcome.split));
    }
    for line in dead_letter_lines(outcome, store) {
        print_notice(&line);
    }
}

/// Prints the losses of an ended pipeline, except for the dead letters, which [`report_problems`] covers.
pub(super) fn report_losses(account: &Account) {
    for loss in account.losses.iter().filter(|loss| !matches!(loss.cause, LossCause::DeadLetters(_))) {
        print_notice(&loss.to_string());
    }
    if account.dropped > 0 {
        print_notice(&format!("events that a full spool dropped: {}", account.dropped));
    }
}

/// Returns one summary line per sink that has dead letters.
fn dead_letter_lines(outcome: &RunOutcome, store: Option<&DlqLocation>) -> Vec<String> {
    let total = outcome.dead_letters;
    if total == 0 {
        return Vec::new();
    }
    let Some(store) = store else {
        return vec![format!("{total} events are dead letters, written to standard error")];
    };
    let per_sink = outcome.branches.iter().map(|(sink, counters)| (sink, counters.dead_lettered.get()));
    per_sink
        .filter(|(_, events)| *events > 0)
        .map(|(sink, events)| {
            format!(
                "sink {sink}: {events} events are dead letters; show them with: {}",
                store.show_command(sink)
            )
        })
        .collect()
}

impl DlqLocation {
    /// Builds a shell command that shows a sink's dead letters from any working directory.
    pub(super) fn show_command(&self, sink: &str) -> String {
        // Names hold letters, digits, `_`, `-` and `.` only. One that begins with a dash would be read as a flag.
        let is_flag = |name: &str| name.starts_with('-');
        let between = if is_flag(&self.pipeline) { '=' } else { ' ' };
        let flags = format!("--pipeline{between}{}{}", self.pipeline, data_dir_flag(&self.data_dir));
        if is_flag(sink) {
            format!("mcpp dlq show {flags} -- {sink}")
        } else {
            format!("mcpp dlq show {sink} {flags}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_includes_data_dir_and_pipeline() {
        let location = DlqLocation { data_dir: "/srv/a b".into(), pipeline: "web".to_owned() };
        assert_eq!(location.show_command("out"), "mcpp dlq show out --pipeline web --data-dir '/srv/a b'");
        assert_eq!(location.show_command("-x"), "mcpp dlq show --pipeline web --data-dir '/srv/a b' -- -x");
        let Some(data_dir) = mcpp::pipeline::checkpoint::locations::data_dir(None) else { return };
        let usual = DlqLocation { data_dir, pipeline: "web".to_owned() };
        assert_eq!(usual.show_command("out"), "mcpp dlq show out --pipeline web");
    }
}
