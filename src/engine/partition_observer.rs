//! Handles newly opened partitions: saves their start positions and notifies merging sinks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::input::sender::PartitionObserver;
use crate::telemetry::error_chain;

use super::EngineState;
use super::sink_worker::SinkMessage;

impl PartitionObserver for EngineState {
    fn opened(&self, number: usize, key: &str, start: &serde_json::Value) {
        self.kept.opened(number);
        if let Some(saver) = self.saver.as_ref().filter(|_| self.keeps_positions) {
            saver.opening(key, start);
        }
        for way in self.ways.iter().filter(|way| way.wants_frontiers) {
            way.tell(SinkMessage::Opened(number));
        }
    }
    fn ready(&self) {}
    fn is_full(&self) -> bool {
        self.kept.is_full()
    }
    fn forget(&self, key: &str) {
        if let Some(saver) = &self.saver
            && let Err(error) = saver.forget(key)
        {
            self.trouble(format!("data directory: {}", error_chain(&error)));
        }
    }
}

/// Notifies merging sinks once every source has opened its initial partitions.
pub(super) struct StartupBarrier {
    pub(super) shared: Arc<EngineState>,
    pub(super) missing: AtomicU64,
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
        if self.missing.fetch_sub(1, Ordering::SeqCst) == 1 {
            if let Some(saver) = &self.shared.saver {
                saver.ready();
            }
            self.shared.kept.ready();
            // Save before reading, so that a restart after an immediate kill uses the same start positions.
            self.shared.save();
            for way in self.shared.ways.iter().filter(|way| way.wants_frontiers) {
                way.tell(SinkMessage::Ready);
            }
        }
    }
}
