//! Reads every file to its present end after the shutdown signal, and reports the text that is left.
//!
//! A tail that has reached the end once is done, so a busy writer does not prolong the stop.

use std::time::Duration;

use tokio::runtime::Handle;

use super::{FileServer, SlotState, TailContext};
use crate::pipeline::sources::shared::last_read::UnreadText;

/// Polling interval for a tail that waits before it opens its next file.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Unread lines are counted in this much text, for all files together.
const MAX_COUNTED_BYTES: u64 = 256 << 20;

impl FileServer {
    /// Looks for new files. If the time is up, any number of them may have been missed.
    pub(super) fn find_last_files(&mut self, description: &str, cx: &TailContext<'_>) {
        if !cx.once && !self.is_stopping() {
            let known = self.tails.len();
            self.scan(cx, false);
            self.prepare_new(known, cx);
        }
        if self.is_stopping() {
            self.last_read.report_unread(description, UnreadText::Unknown);
        }
    }

    /// Reads until every tail is done, or the time is up.
    pub(super) fn read_rest(&mut self, cx: &TailContext<'_>, handle: &Handle) {
        (0..self.tails.len()).for_each(|at| self.wake(at));

        let began_at = cx.clock.unix_now();
        let mut releases = cx.sender.releases();
        while !self.is_stopping() {
            releases.mark_unchanged();
            let Some(progress) = self.read_round(cx, usize::MAX) else { return };
            for &at in &self.awake {
                let slot = &mut self.tails[at];
                if slot.state == SlotState::Ready && slot.tail.has_reached_end_since(began_at) {
                    slot.state = SlotState::Idle;
                }
            }
            if progress {
                continue;
            }

            if self.awake.iter().any(|at| self.tails[*at].state == SlotState::Blocked) {
                self.wait_for_permit(handle, &mut releases);
            } else if self.awake.iter().any(|at| self.tails[*at].tail.waits_to_switch()) {
                std::thread::sleep(SWITCH_POLL_INTERVAL);
            } else {
                return;
            }
            self.wake_where(|slot| slot.tail.waits_to_switch());
        }
    }

    /// Reports each log that has text after its position.
    pub(super) fn report_unread(&mut self, cx: &TailContext<'_>) {
        self.check_mounts(cx);
        let mut countable_bytes = MAX_COUNTED_BYTES;
        for slot in self.tails.iter_mut().filter(|slot| !slot.has_ended() && !slot.is_paused) {
            if slot.is_cut_off {
                self.last_read.report_unread(&slot.tail.target.name, UnreadText::Unknown);
            }
            let Some(rest) = slot.tail.measure_rest(&mut countable_bytes, cx) else { continue };
            self.last_read.report_unread(&slot.tail.target.name, rest);

            let has_reached_end = matches!(slot.state, SlotState::Idle | SlotState::Asleep);
            if !has_reached_end || slot.tail.waits_to_switch() {
                slot.tail.keep_held_records();
            }
        }
    }
}
