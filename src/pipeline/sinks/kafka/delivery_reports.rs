//! Collects librdkafka's delivery reports by the request, so that its task is woken once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rdkafka::error::KafkaError;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use tokio::sync::Notify;

use crate::base::net::kafka::BrokerOutage;

/// Whether the broker has stored a message.
pub type DeliveryReport = Result<(), Box<KafkaError>>;

/// The reports of the messages that one request enqueues.
pub struct RequestReports {
    reports: Box<[OnceLock<DeliveryReport>]>,
    /// The number of senders that are alive.
    missing: AtomicUsize,
    complete: Notify,
}

/// Travels with a message through librdkafka.
pub struct ReportSender(ReportReceiver);

/// Reads the report of one message.
#[derive(Clone)]
pub struct ReportReceiver {
    request: Arc<RequestReports>,
    index: usize,
}

impl RequestReports {
    /// Makes room for `count` messages.
    pub fn new(count: usize) -> Arc<RequestReports> {
        let reports = (0..count).map(|_| OnceLock::new()).collect();
        Arc::new(RequestReports { reports, missing: AtomicUsize::new(0), complete: Notify::new() })
    }

    /// Both ends for the message at `index`.
    pub fn channel(self: &Arc<Self>, index: usize) -> (Box<ReportSender>, ReportReceiver) {
        self.missing.fetch_add(1, Ordering::Relaxed);
        let receiver = ReportReceiver { request: self.clone(), index };
        (Box::new(ReportSender(receiver.clone())), receiver)
    }
}

impl ReportSender {
    fn send(&self, report: DeliveryReport) {
        self.0.request.reports[self.0.index].get_or_init(|| report);
    }
}

impl Drop for ReportSender {
    fn drop(&mut self) {
        if self.0.request.missing.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.request.complete.notify_waiters();
        }
    }
}

impl ReportReceiver {
    /// The report, if it has arrived.
    pub fn get(&self) -> Option<&DeliveryReport> {
        self.request.reports[self.index].get()
    }

    /// Waits for all reports of the request, unless this one has arrived.
    pub async fn wait(&self) {
        let complete = self.request.complete.notified();
        if self.get().is_none() {
            complete.await;
        }
    }
}

impl ProducerContext for BrokerOutage {
    type DeliveryOpaque = Box<ReportSender>;

    /// A success ends an outage.
    fn delivery(&self, result: &DeliveryResult<'_>, sender: Box<ReportSender>) {
        sender.send(result.as_ref().map(|_| self.clear()).map_err(|(error, _)| Box::new(error.clone())));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_last_report_wakes_the_request() {
        let request = RequestReports::new(3);
        let [(first, stored), (second, failed), (refused, unsent)] = [0, 1, 2].map(|at| request.channel(at));
        let mut waiting = Box::pin(stored.wait());
        assert!((&mut waiting).now_or_never().is_none());

        first.send(Ok(()));
        drop((first, refused));
        assert!((&mut waiting).now_or_never().is_none());

        second.send(Err(Box::new(KafkaError::Canceled)));
        drop(second);
        assert!(waiting.now_or_never().is_some());
        assert!(matches!((stored.get(), failed.get(), unsent.get()), (Some(Ok(())), Some(Err(_)), None)));
    }
}
