//! A progress bar on stderr, if that is a terminal.
//!
//! The bar disappears permanently once a sink writes to the terminal.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::status_thread::StatusThread;
use mcpp::base::telemetry::Progress;
use mcpp::base::telemetry::follow_status::lock_terminal;

/// Delay before the bar appears.
const INITIAL_DELAY: Duration = Duration::from_millis(700);

/// Shows the combined progress of all pipelines until the result is dropped, if stderr is a terminal.
pub(super) fn show(all: Vec<Arc<Progress>>) -> Option<StatusThread> {
    if !std::io::stderr().is_terminal() {
        return None;
    }
    let thread = StatusThread::spawn("progress", move |done| {
        // The bar measures the rate from its creation, and is drawn at its first update.
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
        std::thread::park_timeout(INITIAL_DELAY);
        while !done.load(Ordering::Relaxed) {
            let mut terminal = lock_terminal();
            if terminal.used {
                // Clearing the bar would erase other output.
                bar.set_draw_target(ProgressDrawTarget::hidden());
                terminal.bar = false;
                return;
            }
            if terminal.has_status_line && !terminal.bar {
                // The first draw replaces the status line.
                eprint!("\r\x1b[K");
            }
            let known = all.iter().all(|progress| progress.read.backlog_unknown.get() == 0);
            let total = if known { all.iter().map(|progress| progress.read.backlog.get()).sum() } else { 0 };
            bar.set_style(style(total));
            bar.set_length(total);
            bar.set_position(
                all.iter().map(|progress| progress.bytes.get() + progress.read.passed.get()).sum(),
            );
            (terminal.has_status_line, terminal.bar) = (true, true);
            drop(terminal);
            std::thread::park_timeout(Duration::from_millis(200));
        }
        let mut terminal = lock_terminal();
        if !std::mem::take(&mut terminal.has_status_line) {
            bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        bar.finish_and_clear();
        terminal.bar = false;
    });
    Some(thread)
}

/// The style of a bar that counts bytes. `total` is 0 if it is unknown.
pub(super) fn style(total: u64) -> ProgressStyle {
    let template = match total {
        0 => "{bytes}, {binary_bytes_per_sec}",
        _ => "{bytes} of {total_bytes}, {binary_bytes_per_sec}, {eta} left {wide_bar}",
    };
    ProgressStyle::with_template(template).expect("the template is valid")
}
