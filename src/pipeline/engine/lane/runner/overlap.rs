//! Overlaps the batches of one busy partition, so that a single large log uses several cores.
//!
//! * The decoder, each shared stage and the rest of the lane are *steps*. A thread takes a batch through all of them, and
//!   locks the next step before it unlocks the last. Batches therefore pass every step in order, and the events are the
//!   same as with one thread. The slowest step limits the speed.
//! * The steps work on copies of the partition's state. The lane takes over a snapshot with each batch, so its resume
//!   points never include a batch that it has not finished.
//! * Anything unusual ends the overlap, and the lane goes on alone: another partition, a flush, a pause, a tap, a panic.
//!
//! Without it, the benchmark W3-parallel takes 26 % longer on two cores, and W2b-parallel 11 %.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::LaneRunner;
use crate::base::event::{DynStageState, Text};
use crate::pipeline::engine::EngineState;
use crate::pipeline::engine::lane::{Lane, StagedBatch, empty_batch};
use crate::pipeline::engine::stage_runner::{self, BatchInput};
use crate::pipeline::sources::shared::{DynDecoder, SourceBatch};

/// Smaller batches take too little time to be worth a handover between threads.
const MIN_BATCH_BYTES: usize = 64 << 10;

/// The overlap starts after this many consecutive large batches of one partition.
const MIN_STREAK: usize = 8;

/// More threads would only wait for the slowest step.
const MAX_THREADS: usize = 4;

/// The overlap ends if no batch arrives for this long.
const PAUSE: Duration = Duration::from_millis(50);

/// Counts consecutive batches that could overlap.
#[derive(Default)]
pub(super) struct Streak {
    pub(super) partition: usize,
    batches: usize,
}

impl Streak {
    /// Counts a batch. Returns whether the following ones should overlap, and then starts counting again.
    pub(super) fn count(&mut self, batch: &SourceBatch) -> bool {
        self.batches = if can_overlap(batch, self.partition) { self.batches % MIN_STREAK + 1 } else { 0 };
        self.partition = batch.number;
        self.batches == MIN_STREAK
    }
}

fn can_overlap(batch: &SourceBatch, partition: usize) -> bool {
    batch.number == partition && batch.end.is_none() && batch.buffer.bytes.len() >= MIN_BATCH_BYTES
}

/// The state of the decoder or of a stage. Only the decoder counts records.
struct StepState {
    state: Option<Box<dyn DynStageState>>,
    seq: u64,
}

/// The steps of one partition.
pub(super) struct Overlap {
    shared: Arc<EngineState>,
    partition: usize,
    decoder: Arc<dyn DynDecoder>,
    steps: Vec<Mutex<StepState>>,
    /// The lane's state differs from that of the steps, so their results are void.
    is_void: AtomicBool,
}

/// The lane's queue, shared by the threads.
struct Intake<'a> {
    batches: &'a mut Receiver<SourceBatch>,
    is_open: bool,
    /// The batch that ended the overlap.
    left_over: Option<SourceBatch>,
}

impl Overlap {
    /// Copies a partition's state. `None` if it is closed or has flushes to replay.
    pub(super) fn new(lane: &Lane, partition: usize) -> Option<Overlap> {
        let state = lane.partitions.get(&partition).filter(|state| state.stages.to_replay.is_empty())?;
        let mut stages = state.stages.snapshot();
        let states = std::iter::once(Some(stages.decoder)).chain(stages.states.swap_remove(0));
        Some(Overlap {
            shared: lane.shared.clone(),
            partition,
            decoder: state.decoder.clone(),
            steps: states.map(|state| Mutex::new(StepState { state, seq: stages.seq })).collect(),
            is_void: AtomicBool::new(false),
        })
    }

    /// Processes batches on up to `threads` threads. Returns the batch that ended the overlap, unprocessed.
    pub(super) fn run(
        &self,
        lane: &LaneRunner,
        batches: &mut Receiver<SourceBatch>,
        threads: usize,
    ) -> Option<SourceBatch> {
        let intake = Mutex::new(Intake { batches, is_open: true, left_over: None });
        std::thread::scope(|scope| {
            for _ in 1..threads.min(self.steps.len() + 1).min(MAX_THREADS) {
                // If a thread cannot start, the others do its share.
                let builder = std::thread::Builder::new().name("lane-overlap".to_owned());
                drop(builder.spawn_scoped(scope, || self.work(lane, &intake)));
            }
            self.work(lane, &intake);
        });
        lock(&intake).left_over.take()
    }

    fn work(&self, lane: &LaneRunner, intake: &Mutex<Intake<'_>>) {
        let mut staged = StagedBatch { batch: empty_batch(), seq: 0, states: Vec::new() };
        while let Some((mut incoming, mut step)) = self.take(intake) {
            let (input, text) =
                (BatchInput::from_source(&incoming), Text::new(std::mem::take(&mut incoming.buffer)));
            input.start(&mut staged.batch, incoming.partition.clone(), text.clone());
            staged.states.clear();
            let mut is_complete = true;
            for at in 0..self.steps.len() {
                if at > 0 {
                    step = lock(&self.steps[at]);
                }
                let run = || self.run_step(at, &mut step, &mut staged, input);
                is_complete = is_complete && catch_unwind(AssertUnwindSafe(run)).is_ok();
            }
            lane.with_lane(|lane| {
                drop(step);
                let is_valid = is_complete && !self.is_void.load(Ordering::Relaxed);
                if !lane.process_text(incoming, text, is_valid.then_some(&mut staged)) {
                    self.is_void.store(true, Ordering::Relaxed);
                }
                lane.commit_group();
            });
            staged.batch.clear();
        }
    }

    /// Takes the next batch and locks the first step for it.
    fn take(&self, intake: &Mutex<Intake<'_>>) -> Option<(SourceBatch, MutexGuard<'_, StepState>)> {
        let mut intake = lock(intake);
        let next = intake.is_open.then(|| intake.batches.recv_timeout(PAUSE).ok())?;
        let may_go_on = !self.is_void.load(Ordering::Relaxed) && !self.shared.tap.is_watched();
        match next {
            Some(batch) if may_go_on && can_overlap(&batch, self.partition) => {
                Some((batch, lock(&self.steps[0])))
            }
            other => {
                (intake.is_open, intake.left_over) = (false, other);
                None
            }
        }
    }

    fn run_step(&self, at: usize, step: &mut StepState, staged: &mut StagedBatch, input: BatchInput) {
        match (at.checked_sub(1), &mut step.state) {
            (Some(stage), state) => {
                stage_runner::apply(&self.shared.stages[stage].stage, state, &mut staged.batch, input)
            }
            (None, state) => {
                let state = state.as_deref_mut().expect("a decoder has a state");
                step.seq = stage_runner::decode(
                    &self.shared.stages,
                    &*self.decoder,
                    state,
                    &mut staged.batch,
                    step.seq,
                );
                staged.seq = step.seq;
            }
        }
        staged.states.push(step.state.as_ref().map(|state| state.snapshot()));
    }
}

/// A poisoned lock means that the lane has panicked, which the next access to the lane reports.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
