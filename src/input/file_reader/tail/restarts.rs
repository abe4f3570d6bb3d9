//! Sends markers at container run boundaries, so that records of different runs are never joined.

use super::super::file_server::TailContext;
use super::super::run_boundaries::RunBoundary;
use super::Tail;
use crate::event::FlushReason;
use crate::event::unix_now;
use crate::input::decode::{Framing, first_after};

impl Tail {
    /// Returns how many of `bytes` belong to the current run, and whether the run ends after them.
    pub(super) fn up_to_an_end(
        &mut self,
        cx: &TailContext<'_>,
        format: Framing,
        bytes: &[u8],
    ) -> (usize, bool) {
        let Some(lives) = self.found.lives.clone() else { return (bytes.len(), false) };
        loop {
            match lives.first() {
                None => return (bytes.len(), false),
                Some(RunBoundary::Start) => drop(lives.take()),
                Some(RunBoundary::End(time)) => match first_after(format, bytes, time) {
                    None => return (bytes.len(), false),
                    Some(0) => {
                        lives.take();
                        self.say_end(cx, false);
                    }
                    Some(at) => {
                        lives.take();
                        return (at, true);
                    }
                },
            }
        }
    }

    /// At EOF, sends markers for the boundaries queued before the last read.
    pub(super) fn say_turns(&mut self, cx: &TailContext<'_>) {
        let Some(lives) = self.found.lives.clone() else { return };
        for _ in 0..std::mem::take(&mut self.turns) {
            match lives.take() {
                Some(RunBoundary::End(_)) => self.say_end(cx, true),
                Some(RunBoundary::Start) => self.say_began(cx),
                None => return,
            }
        }
    }

    /// Sends an end-of-run marker. `at_eof` means that no data of a later run follows.
    pub(super) fn say_end(&mut self, _cx: &TailContext<'_>, all: bool) {
        if let Some(open) = &mut self.open {
            open.place.ended = all;
        }
        if let (Some(outlet), Some(place)) = (&mut self.outlet, &mut self.place) {
            place.ended = all;
            outlet.send_marker(unix_now(), place.to_json(), FlushReason::Life);
        }
    }

    fn say_began(&mut self, _cx: &TailContext<'_>) {
        if let (Some(outlet), Some(place)) = (&mut self.outlet, &mut self.place)
            && std::mem::take(&mut place.ended)
        {
            outlet.send_marker(unix_now(), place.to_json(), FlushReason::Clock);
        }
    }
}
