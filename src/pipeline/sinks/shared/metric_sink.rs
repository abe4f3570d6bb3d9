//! The trait for sinks that receive metrics instead of events.
//!
//! These sinks follow a `metrics` stage. They only receive checkpointed values, so a published counter never decreases,
//! even after a crash.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::base::event::BoxFuture;
use crate::base::metrics::MetricsSnapshot;

use super::SendError;

/// A sink that receives metrics.
pub trait MetricSink: std::any::Any + Send + Sync {
    /// The listen address, if any. Two sinks of a pipeline cannot share one.
    fn listen_address(&self) -> Option<SocketAddr> {
        None
    }

    /// Gives the sink the place for failures to reach its destination. Called before [`MetricSink::open`].
    fn report_to(&self, _health: &Arc<crate::base::telemetry::health::SinkHealth>) {}

    /// Starts the sink. Called once, inside the runtime, before anything else. Tasks that it spawns must not block.
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    /// Publishes the latest checkpointed metrics. Called about once a second if they changed; must not block.
    fn publish(&self, metrics: Arc<MetricsSnapshot>);

    /// Receives the checkpointed metrics of all branches, before its own; must not block.
    fn observe(&self, _all: &[Arc<MetricsSnapshot>]) {}

    /// Finishes pending work and frees resources. Called at shutdown, after the final metrics were published.
    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
