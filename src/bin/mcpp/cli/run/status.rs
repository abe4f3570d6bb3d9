//! Reports a run's status on stderr: a status line on a terminal, otherwise one log line per minute.
//!
//! * The status line appears once sinks have printed nothing to the terminal for [`IDLE_DELAY`], and is cleared before
//!   any other output.
//! * The log line has totals since the start, so a single line is enough. It is skipped if no count changed, as in
//!   Elastic Beats, but written at least every [`HEARTBEAT`], like syslog-ng's statistics, to show that an idle mcpp is
//!   alive.
//! * A sink's first dead letter triggers a warning with the command that shows it, because a run may last months.
//! * The log line has level `info` and target `mcpp::status`, which `mcpp run` enables unless `--log` overrides it.

use std::collections::HashSet;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::cli::printing::draw_status_line;
use crate::cli::status_thread::StatusThread;
use mcpp::base::event::nanos;
use mcpp::base::metrics::self_metrics::ObservedPipeline;
use mcpp::base::telemetry::BranchSnapshot;
use mcpp::base::telemetry::account::{Component, Impact, LossCause};
use mcpp::base::telemetry::follow_status::{clear_status_line, lock_terminal};
use mcpp::base::text::human::time_span;
use mcpp::base::wording::grouped;
use mcpp::pipeline::sinks::console::{ConsoleStream, StreamReader};

use super::super::run_report::DlqLocation;

/// How long sinks print nothing to the terminal before the status line appears.
const IDLE_DELAY: Duration = Duration::from_secs(3);

/// How often the status line is drawn.
const DRAW_INTERVAL: Duration = Duration::from_millis(500);

/// Delay before the first log line; short, for a user who has just started the container.
const FIRST_LOG_DELAY: Duration = Duration::from_secs(10);

/// How often counts that change are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Longest time without a log line.
const HEARTBEAT: Duration = Duration::from_secs(600);

/// A running pipeline and the location of its dead letters.
pub(super) type Pipeline = (ObservedPipeline, Option<DlqLocation>);

/// Starts the status thread. On a terminal, `--once` has a progress bar instead.
pub(super) fn start(pipelines: Vec<Pipeline>, once: bool) -> Option<StatusThread> {
    let terminal = std::io::stderr().is_terminal();
    if terminal && once {
        return None;
    }
    // A program that standard output is piped to may write to the same terminal at any time.
    let draws = terminal && ConsoleStream::Stdout.reader() != StreamReader::Pipe;
    Some(StatusThread::spawn("status", move |done| match draws {
        true => draw(&pipelines, done),
        false => log(&pipelines, done),
    }))
}

/// The events of one sink since the start. `input` is the sum of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SinkEvents {
    sink: String,
    input: u64,
    output: u64,
    waiting: u64,
    aggregated: u64,
    unrouted: u64,
    dropped: u64,
    dead_letters: u64,
    /// Whether the destination is currently failing; the reason is logged separately.
    failing: bool,
}

impl SinkEvents {
    fn new(sink: String, counters: &BranchSnapshot, failing: bool) -> SinkEvents {
        let (output, aggregated, unrouted) = (counters.delivered, counters.absorbed, counters.unrouted);
        let (dropped, dead_letters) = (counters.dropped, counters.dead_lettered);
        // Lines joined into another record are not separate events.
        let waiting = counters.in_flight + counters.spooled + counters.held;
        let input = output + waiting + aggregated + unrouted + dropped + dead_letters;
        SinkEvents { sink, input, output, waiting, aggregated, unrouted, dropped, dead_letters, failing }
    }

    /// Formats the counts, omitting the rare ones if they are zero.
    fn to_text(&self, number: impl Fn(u64) -> String) -> String {
        let always = [(self.input, "in"), (self.output, "out"), (self.waiting, "waiting")];
        let rare = [
            (self.aggregated, "aggregated"),
            (self.unrouted, "not routed here"),
            (self.dropped, "dropped"),
            (self.dead_letters, "dead letters"),
        ];
        let rare = rare.into_iter().filter(|(count, _)| *count > 0);
        let all: Vec<String> =
            always.into_iter().chain(rare).map(|(count, name)| format!("{} {name}", number(count))).collect();
        format!("{}: {}{}", self.sink, all.join(", "), if self.failing { ", failing" } else { "" })
    }
}

/// The events of every sink. With several pipelines a sink is called `PIPELINE/SINK`.
fn events(pipelines: &[Pipeline]) -> Vec<SinkEvents> {
    let mut all = Vec::new();
    for (one, _) in pipelines {
        let prefix = if pipelines.len() > 1 { format!("{}/", one.pipeline) } else { String::new() };
        let account = one.progress.to_account();
        for (sink, counters) in one.progress.branches.get().into_iter().flatten() {
            let is_failing = account.fault_of(&Component::Sink(sink.clone())).is_some();
            all.push(SinkEvents::new(format!("{prefix}{sink}"), &counters.snapshot(), is_failing));
        }
    }
    all
}

/// The faults and losses that the events of the sinks do not show.
fn input_problems(pipelines: &[Pipeline]) -> Vec<String> {
    let mut all = Vec::new();
    for (one, _) in pipelines {
        let account = one.progress.to_account();
        let sources =
            account.faults.iter().filter(|fault| matches!(fault.component, Component::Source { .. }));
        let failing = sources.filter(|fault| fault.impact != Impact::Starting);
        all.extend(failing.map(|fault| format!("{} is failing", fault.component)));

        let losses = account.losses.iter().filter(|loss| !matches!(loss.cause, LossCause::DeadLetters(_)));
        all.extend(losses.map(ToString::to_string));
    }
    all
}

/// Warns once per sink that has dead letters. `warned` tracks the sinks already reported.
fn warn_about_dead_letters(pipelines: &[Pipeline], warned: &mut HashSet<(String, String)>) {
    for (one, store) in pipelines {
        let Some(store) = store else { continue };
        for (sink, counters) in one.progress.branches.get().into_iter().flatten() {
            if counters.dead_lettered.get() > 0 && warned.insert((one.pipeline.clone(), sink.clone())) {
                tracing::warn!("sink {sink} has dead letters; show them with: {}", store.show_command(sink));
            }
        }
    }
}

/// Decides when a log line is written.
#[derive(Debug, Default)]
struct LogInterval {
    /// The elapsed time and counts of the last line.
    last: Option<(Duration, Vec<SinkEvents>)>,
}

impl LogInterval {
    /// Returns the delay from `elapsed` until the next line may be due.
    fn wait(elapsed: Duration) -> Duration {
        if elapsed < FIRST_LOG_DELAY {
            return FIRST_LOG_DELAY - elapsed;
        }
        let minutes = u32::try_from(elapsed.as_secs() / LOG_INTERVAL.as_secs()).unwrap_or(u32::MAX - 1);
        LOG_INTERVAL.saturating_mul(minutes + 1).saturating_sub(elapsed)
    }

    /// Whether a line with these counts is to be written now.
    fn is_due(&mut self, elapsed: Duration, events: &[SinkEvents]) -> bool {
        let is_due = self.last.as_ref().is_none_or(|(written, before)| {
            // Allow for timer jitter.
            before != events || elapsed + LOG_INTERVAL / 2 >= *written + HEARTBEAT
        });
        if is_due {
            self.last = Some((elapsed, events.to_vec()));
        }
        is_due
    }
}

/// Writes log lines.
fn log(pipelines: &[Pipeline], done: &AtomicBool) {
    let (begun, mut pace, mut warned) = (Instant::now(), LogInterval::default(), HashSet::new());
    loop {
        let due = begun.elapsed() + LogInterval::wait(begun.elapsed());
        while begun.elapsed() < due {
            std::thread::park_timeout(due.saturating_sub(begun.elapsed()));
            if done.load(Ordering::Relaxed) {
                return;
            }
        }
        warn_about_dead_letters(pipelines, &mut warned);
        let events = events(pipelines);
        // No sinks means that the run has not started, or is waiting for a reason it has already reported.
        if !events.is_empty() && pace.is_due(begun.elapsed(), &events) {
            let sinks = events.iter().map(|events| events.to_text(|count| count.to_string()));
            let all: Vec<String> = sinks.chain(input_problems(pipelines)).collect();
            tracing::info!(target: "mcpp::status", "events since the start: {}", all.join("; "));
        }
    }
}

/// Draws the status line.
fn draw(pipelines: &[Pipeline], done: &AtomicBool) {
    let begun = Instant::now();
    let (mut records, mut changed, mut warned) = (0, None, HashSet::new());
    while !done.load(Ordering::Relaxed) {
        std::thread::park_timeout(DRAW_INTERVAL);
        warn_about_dead_letters(pipelines, &mut warned);
        let now: u64 = pipelines.iter().map(|(one, _)| one.progress.records.get()).sum();
        if now != records {
            (records, changed) = (now, Some(Instant::now()));
        }
        // Only containers have a name here; a later record came from another source.
        let follows = || pipelines.iter().map(|(one, _)| &one.progress.follow);
        let named = follows()
            .filter_map(|follow| follow.last_read())
            .max_by_key(|(_, at)| *at)
            .filter(|(_, at)| changed.is_none_or(|changed| changed < *at + DRAW_INTERVAL * 2));
        let last = named.map(|(name, at)| (Some(name), at)).or(changed.map(|at| (None, at)));
        let last = last.map(|(name, at)| (name, at.elapsed()));
        let text = line(follows().map(|follow| follow.deployments.get()).sum(), &events(pipelines), last);
        let problems = input_problems(pipelines).into_iter().map(|problem| problem + " · ");
        let text = problems.collect::<String>() + &text;
        let mut terminal = lock_terminal();
        let written = terminal.written.filter(|written| *written > begun).unwrap_or(begun);
        if terminal.bar || written.elapsed() < IDLE_DELAY || done.load(Ordering::Relaxed) {
            continue;
        }
        draw_status_line(&mut terminal, &text);
    }
    if !lock_terminal().bar {
        drop(clear_status_line());
    }
}

/// Builds the text of the status line.
fn line(followed: u64, events: &[SinkEvents], last: Option<(Option<String>, Duration)>) -> String {
    let mut parts = Vec::new();
    if followed > 0 {
        parts.push(format!("following {}", mcpp::base::wording::count(followed, "container")));
    }
    parts.extend(events.iter().map(|events| events.to_text(grouped)));
    parts.push(match last {
        Some((name, ago)) => {
            let name = name.map(|name| format!(" ({name})")).unwrap_or_default();
            format!("last line {} ago{name}", time_span(nanos(ago)))
        }
        None => "no line yet".to_owned(),
    });
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(input: u64) -> Vec<SinkEvents> {
        let counters = BranchSnapshot {
            read: input,
            delivered: input / 2,
            spooled: input - input / 2,
            ..BranchSnapshot::default()
        };
        vec![SinkEvents::new("out".to_owned(), &counters, false)]
    }

    /// Simulates a run and returns the times at which lines are logged.
    fn written(count: impl Fn(u64) -> u64, minutes: u64) -> Vec<u64> {
        let (mut pace, mut elapsed, mut lines) = (LogInterval::default(), Duration::ZERO, Vec::new());
        while elapsed.as_secs() < minutes * 60 {
            // Timers fire slightly late.
            elapsed += LogInterval::wait(elapsed) + Duration::from_millis(3);
            if pace.is_due(elapsed, &events(count(elapsed.as_secs()))) {
                lines.push(elapsed.as_secs());
            }
        }
        lines
    }

    #[test]
    fn counts_that_change_are_logged_every_minute() {
        assert_eq!(written(|seconds| seconds, 5), [10, 60, 120, 180, 240, 300]);
    }

    #[test]
    fn an_idle_run_is_logged_every_ten_minutes() {
        assert_eq!(written(|_| 0, 21), [10, 600, 1200]);
        assert_eq!(written(|seconds| seconds / 100, 3), [10, 120]);
    }

    #[test]
    fn counts_add_up_and_rare_ones_are_left_out() {
        let counters = BranchSnapshot {
            read: 2000,
            made: 1,
            recovered: 3,
            delivered: 1200,
            in_flight: 20,
            spooled: 3,
            held: 1,
            joined: 500,
            dropped: 270,
            dead_lettered: 10,
            ..BranchSnapshot::default()
        };
        assert_eq!(counters.unaccounted(), 0);
        let events = SinkEvents::new("out".to_owned(), &counters, true);
        assert_eq!(
            events.to_text(grouped),
            "out: 1,504 in, 1,200 out, 24 waiting, 270 dropped, 10 dead letters, failing"
        );
        assert_eq!(SinkEvents::default().to_text(grouped), ": 0 in, 0 out, 0 waiting");
    }

    #[test]
    fn status_line_names_the_last_container() {
        let last = Some((Some("shop".to_owned()), Duration::from_secs(125)));
        let text = line(2, &events(10), last);
        assert_eq!(
            text,
            "following 2 containers · out: 10 in, 5 out, 5 waiting · last line 2 min ago (shop)"
        );
        assert_eq!(line(0, &[], None), "no line yet");
    }
}
