//! Status output on stderr while following: deployments that appear or disappear, and a status line when idle.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::cli::printing::{draw_status_line, print_notice};
use crate::cli::status_thread::StatusThread;
use mcpp::base::event::nanos;
use mcpp::base::telemetry::Progress;
use mcpp::base::telemetry::follow_status::{FollowNotice, lock_terminal, lock_terminal_for_output};
use mcpp::base::text::human::time_span;
use mcpp::base::wording::{count, grouped};

/// Idle time before the status line appears.
const IDLE_DELAY: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the status thread. `sink` names the output sink; `waiting` is printed when nothing is left to read.
pub(super) fn start(progress: Arc<Progress>, sink: &'static str, waiting: &'static str) -> StatusThread {
    let is_terminal = std::io::stderr().is_terminal();
    StatusThread::spawn("screen", move |done| {
        let (mut matched, mut changed) = (0, Instant::now());
        while !done.load(Ordering::Relaxed) {
            std::thread::park_timeout(POLL_INTERVAL);
            print_notices(&progress, Some(waiting));
            let now = delivered(&progress, sink);
            if now != matched {
                (matched, changed) = (now, Instant::now());
            }
            if is_terminal && changed.elapsed() >= IDLE_DELAY {
                let last = progress.follow.last_read().map(|(name, at)| (name, at.elapsed()));
                let text =
                    status_line(progress.follow.deployments.get(), progress.records.get(), matched, last);
                draw_status_line(&mut lock_terminal(), &text);
            }
        }
        drop(lock_terminal_for_output());
        // The run is over, so omit the waiting message.
        print_notices(&progress, None);
    })
}

/// Prints the pending notices, one per line.
fn print_notices(progress: &Progress, waiting: Option<&str>) {
    let notes = progress.follow.take_notices();
    if notes.is_empty() {
        return;
    }
    let awaited = waiting.filter(|_| progress.follow.deployments.get() == 0);
    let last = notes.len() - 1;
    drop(lock_terminal_for_output());
    for (at, note) in notes.iter().enumerate() {
        match awaited {
            Some(awaited) if at == last && matches!(note, FollowNotice::Removed(_)) => {
                print_notice(&format!("{note}; {awaited}"));
            }
            _ => print_notice(&note.to_string()),
        }
    }
}

fn delivered(progress: &Progress, sink: &str) -> u64 {
    let branches = progress.branches.get().into_iter().flatten();
    branches.filter(|(name, _)| name == sink).map(|(_, counters)| counters.delivered.get()).sum()
}

fn status_line(deployments: u64, read: u64, matched: u64, last: Option<(String, Duration)>) -> String {
    let (deployments, read) = (count(deployments, "deployment"), count(read, "line"));
    let mut text = format!("following {deployments} · {read} read, {} match", grouped(matched));
    if let Some((name, ago)) = last {
        text += &format!(" · last line {} ago ({name})", time_span(nanos(ago)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_shows_counts_and_last_activity() {
        let last = Some(("github".to_owned(), Duration::from_secs(12 * 60 + 5)));
        assert_eq!(
            status_line(4, 1243, 0, last),
            "following 4 deployments · 1,243 lines read, 0 match · last line 12 min ago (github)"
        );
        assert_eq!(
            status_line(1, 7, 1_000_000, None),
            "following 1 deployment · 7 lines read, 1,000,000 match"
        );
    }
}
