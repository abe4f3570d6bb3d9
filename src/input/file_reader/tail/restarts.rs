//! Sends markers at container run boundaries, so that records of different runs are never joined.

use super::super::file_server::TailContext;
use super::super::run_boundaries::RunBoundary;
use super::Tail;
use crate::event::FlushReason;
use crate::event::unix_now;
use crate::input::decode::{Framing, first_after};

impl Tail {
    /// Returns how many of `bytes` belong to the current run, and whether the run ends after them.
    pub(super) fn split_at_run_end(
        &mut self,
        cx: &TailContext<'_>,
        format: Framing,
        bytes: &[u8],
    ) -> (usize, bool) {
        let Some(runs) = self.target.runs.clone() else { return (bytes.len(), false) };
        loop {
            match runs.first() {
                None => return (bytes.len(), false),
                Some(RunBoundary::Start) => drop(runs.pop()),
                Some(RunBoundary::End(time)) => match first_after(format, bytes, time) {
                    None => return (bytes.len(), false),
                    Some(0) => {
                        runs.pop();
                        self.send_run_end(cx, false);
                    }
                    Some(at) => {
                        runs.pop();
                        return (at, true);
                    }
                },
            }
        }
    }

    /// At EOF, sends markers for the boundaries queued before the last read.
    pub(super) fn send_run_boundaries(&mut self, cx: &TailContext<'_>) {
        let Some(runs) = self.target.runs.clone() else { return };
        for _ in 0..std::mem::take(&mut self.pending_boundaries) {
            match runs.pop() {
                Some(RunBoundary::End(_)) => self.send_run_end(cx, true),
                Some(RunBoundary::Start) => self.send_run_start(cx),
                None => return,
            }
        }
    }

    /// Sends an end-of-run marker. `at_eof` means that no data of a later run follows.
    pub(super) fn send_run_end(&mut self, _cx: &TailContext<'_>, at_eof: bool) {
        if let Some(open) = &mut self.open {
            open.position.ended = at_eof;
        }
        if let (Some(sender), Some(position)) = (&mut self.sender, &mut self.position) {
            position.ended = at_eof;
            sender.send_marker(unix_now(), position.to_json(), FlushReason::ContainerExit);
        }
    }

    fn send_run_start(&mut self, _cx: &TailContext<'_>) {
        if let (Some(sender), Some(position)) = (&mut self.sender, &mut self.position)
            && std::mem::take(&mut position.ended)
        {
            sender.send_marker(unix_now(), position.to_json(), FlushReason::Idle);
        }
    }
}
