//! Handles newly opened partitions: saves their start positions and notifies merging sinks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::input::sender::PartitionObserver;
use crate::telemetry::error_chain;

use super::EngineState;
use super::sink_worker::SinkMessage;

impl PartitionObserver for EngineState {
    fn opened(&self, number: usize, key: &str, start: &serde_json::Value) {
        self.aggregates.partition_opened(number);
        if let Some(checkpointer) = self.checkpointer.as_ref().filter(|_| self.saves_positions) {
            checkpointer.opening(key, start);
        }
        for sink in self.sinks.iter().filter(|sink| sink.wants_watermarks) {
            sink.send_message(SinkMessage::Opened(number));
        }
    }
    fn ready(&self) {}
    fn is_full(&self) -> bool {
        self.aggregates.is_full()
    }
    fn forget(&self, key: &str) {
        if let Some(checkpointer) = &self.checkpointer
            && let Err(error) = checkpointer.forget(key)
        {
            self.report_error(format!("data directory: {}", error_chain(&error)));
        }
    }
}

/// Notifies merging sinks once every source has opened its initial partitions.
pub(super) struct StartupBarrier {
    pub(super) shared: Arc<EngineState>,
    pub(super) remaining: AtomicU64,
}

impl PartitionObserver for StartupBarrier {
    fn opened(&self, number: usize, key: &str, start: &serde_json::Value) {
        self.shared.opened(number, key, start);
    }
    fn forget(&self, key: &str) {
        self.shared.forget(key);
    }
    fn is_full(&self) -> bool {
        self.shared.is_full()
    }
    fn ready(&self) {
        if self.remaining.fetch_sub(1, Ordering::SeqCst) == 1 {
            if let Some(checkpointer) = &self.shared.checkpointer {
                checkpointer.ready();
            }
            self.shared.aggregates.ready();
            // Save before reading, so that a restart after an immediate kill uses the same start positions.
            self.shared.save();
            for sink in self.shared.sinks.iter().filter(|sink| sink.wants_watermarks) {
                sink.send_message(SinkMessage::Ready);
            }
        }
    }
}
