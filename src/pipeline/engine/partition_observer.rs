//! Handles newly opened partitions: saves their start positions and notifies merging sinks.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::base::event::Nanos;
use crate::base::telemetry::error_chain;
use crate::pipeline::sources::shared::sender::PartitionObserver;

use super::EngineState;
use super::sink_worker::SinkMessage;

/// Saves and notifies merging sinks once every source has opened its initial partitions.
pub(super) struct StartupBarrier {
    shared: Arc<EngineState>,
    /// Number of senders that are not ready.
    remaining: AtomicU64,
    /// The initial partitions, until all are known. Announcing them together saves a wakeup for each.
    initial: Mutex<Option<Vec<usize>>>,
}

impl StartupBarrier {
    pub(super) fn new(shared: Arc<EngineState>, senders: u64) -> StartupBarrier {
        StartupBarrier { shared, remaining: AtomicU64::new(senders), initial: Mutex::new(Some(Vec::new())) }
    }

    fn notify_sinks(&self, message: impl Fn() -> SinkMessage) {
        for sink in self.shared.sinks.iter().filter(|sink| sink.wants_watermarks) {
            sink.send_message(message());
        }
    }
}

impl PartitionObserver for StartupBarrier {
    fn opened(&self, number: usize, key: &str, start: &serde_json::Value) {
        let shared = &self.shared;
        shared.aggregates.partition_opened(number, key);
        if let Some(checkpointer) = shared.checkpointer.as_ref().filter(|_| shared.saves_positions) {
            checkpointer.opening(key, start);
        }
        match &mut *self.initial.lock().unwrap_or_else(|e| e.into_inner()) {
            Some(initial) => initial.push(number),
            None => self.notify_sinks(|| SinkMessage::Opened(number)),
        }
    }
    fn forget(&self, key: &str) {
        self.shared.aggregates.partition_removed(key);
        if let Some(checkpointer) = &self.shared.checkpointer
            && let Err(error) = checkpointer.forget(key)
        {
            self.shared.save_failure.report(format!("data directory: {}", error_chain(&error)));
        }
    }
    fn retire(&self, key: &str, read_until: Option<(&str, Nanos)>) {
        self.shared.aggregates.partition_removed(key);
        if let Some(checkpointer) = &self.shared.checkpointer {
            checkpointer.retire(key, read_until.map(|(source, time)| (source.to_owned(), time)));
        }
    }
    fn retired_until(&self, source: &str) -> Option<Nanos> {
        self.shared.checkpointer.as_ref()?.retired_until(source)
    }
    fn state_created_at(&self) -> Option<Nanos> {
        self.shared.checkpointer.as_ref()?.state_created_at()
    }
    fn take_start_times(&self, prefix: &str) -> HashMap<String, Nanos> {
        let checkpointer = self.shared.checkpointer.as_ref().filter(|_| self.shared.saves_positions);
        checkpointer.map(|checkpointer| checkpointer.take_start_times(prefix)).unwrap_or_default()
    }
    fn start_time(&self, key: &str) -> Option<Nanos> {
        self.shared.checkpointer.as_ref().filter(|_| self.shared.saves_positions)?.start_time(key)
    }
    fn save_start_time(&self, key: String, time: Nanos) -> Option<Nanos> {
        self.shared.checkpointer.as_ref().filter(|_| self.shared.saves_positions)?.save_start_time(key, time)
    }
    fn is_merged(&self) -> bool {
        self.shared.sinks.iter().any(|sink| sink.wants_watermarks)
    }
    fn has_aggregator(&self) -> bool {
        !self.shared.aggregates.is_empty()
    }
    fn is_full(&self) -> bool {
        self.shared.aggregates.is_full()
    }
    fn ready(&self) {
        if self.remaining.fetch_sub(1, Ordering::SeqCst) == 1 {
            if let Some(checkpointer) = &self.shared.checkpointer {
                checkpointer.ready();
            }
            self.shared.aggregates.ready();
            // Save before reading, so that a restart after an immediate kill uses the same start positions.
            self.shared.save();
            let initial = self.initial.lock().unwrap_or_else(|e| e.into_inner()).take();
            for number in initial.into_iter().flatten() {
                self.notify_sinks(|| SinkMessage::Opened(number));
            }
            self.notify_sinks(|| SinkMessage::Ready);
        }
    }
}
