//! Runs a lane on its own thread, inline on a reader's thread, or in an [`overlap`] of several threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};

use super::{Lane, LaneTotals};
use crate::pipeline::engine::EngineState;
use crate::pipeline::sources::shared::{InlineLane, SourceBatch};

mod overlap;

use overlap::{Overlap, Streak};

/// A lane that more than one thread may run, one at a time; `None` once it is closed.
pub(in crate::pipeline::engine) struct LaneRunner(Mutex<Option<Lane>>);

impl LaneRunner {
    pub(in crate::pipeline::engine) fn new(shared: Arc<EngineState>) -> LaneRunner {
        LaneRunner(Mutex::new(Some(Lane::new(shared))))
    }

    /// Runs until every source has stopped, and returns the lane's summary totals. A single busy partition may use up to
    /// `threads` threads.
    pub(in crate::pipeline::engine) fn run(
        &self,
        mut batches: Receiver<SourceBatch>,
        threads: usize,
    ) -> LaneTotals {
        let mut streak = Streak::default();
        while let Ok(batch) = batches.recv() {
            let mut next = Some(batch);
            while let Some(batch) = next.take().or_else(|| batches.try_recv().ok()) {
                let (is_busy, mut overlap) = (threads > 1 && streak.count(&batch), None);
                self.with_lane(|lane| {
                    lane.process(batch);
                    if is_busy {
                        lane.commit_group();
                        overlap = Overlap::new(lane, streak.partition);
                    }
                });
                next = overlap.and_then(|overlap| overlap.run(self, &mut batches, threads));
            }
            self.with_lane(Lane::commit_group);
        }
        // After a panic the lane's state is unusable; the thread that joins this one reports the panic.
        self.close().expect("the lane panicked")
    }

    /// Closes the lane, even if sources are still running. Later batches are dropped, and the next run reads them
    /// again. Returns `None` if the lane panicked.
    pub(in crate::pipeline::engine) fn close(&self) -> Option<LaneTotals> {
        let mut lane = self.0.lock().ok()?;
        Some(lane.take().map_or_else(LaneTotals::default, |mut lane| {
            lane.finish();
            std::mem::take(&mut lane.totals)
        }))
    }

    /// Returns `false` if the lane is closed.
    fn with_lane(&self, work: impl FnOnce(&mut Lane)) -> bool {
        let mut lane = self.0.lock().expect("the lane panicked");
        lane.as_mut().map(work).is_some()
    }
}

impl InlineLane for LaneRunner {
    fn process_inline(&self, batch: SourceBatch) -> bool {
        let work = |lane: &mut Lane| {
            lane.process(batch);
            lane.commit_group();
        };
        catch_unwind(AssertUnwindSafe(|| self.with_lane(work))).unwrap_or(false)
    }
}
