//! End-to-end acks, for sources that respond to a sender once all its data is durable.
//!
//! * The result is sent when the last handle is dropped. It is `true` only if every handle was acked.
//! * As with receipts, dropping a handle without an ack counts as a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::oneshot;

/// A handle for one part of a request.
#[derive(Debug)]
#[must_use]
pub struct AckNotifier {
    pending: Arc<PendingAcks>,
    acked: bool,
}

#[derive(Debug)]
struct PendingAcks {
    lost: AtomicBool,
    sender: Option<oneshot::Sender<bool>>,
}

impl AckNotifier {
    /// Creates the first handle and the receiver of the result.
    pub fn new() -> (AckNotifier, oneshot::Receiver<bool>) {
        let (sender, receiver) = oneshot::channel();
        let pending = Arc::new(PendingAcks { lost: AtomicBool::new(false), sender: Some(sender) });
        (AckNotifier { pending, acked: false }, receiver)
    }

    /// Creates another handle for the same request.
    pub fn fork(&self) -> AckNotifier {
        AckNotifier { pending: self.pending.clone(), acked: false }
    }

    /// Acknowledges this part.
    pub fn ack(mut self) {
        self.acked = true;
    }
}

impl Drop for AckNotifier {
    fn drop(&mut self) {
        if !self.acked {
            self.pending.lost.store(true, Ordering::Release);
        }
    }
}

impl Drop for PendingAcks {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take() {
            // The receiver may have been dropped.
            let _ = sender.send(!*self.lost.get_mut());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_waits_for_the_last_handle() {
        let (first, mut reported) = AckNotifier::new();
        let second = first.fork();
        first.ack();
        assert!(reported.try_recv().is_err(), "one part is still out");
        second.ack();
        assert_eq!(reported.try_recv(), Ok(true));
    }

    #[test]
    fn one_dropped_handle_fails_the_request() {
        let (first, mut reported) = AckNotifier::new();
        drop(first.fork());
        first.ack();
        assert_eq!(reported.try_recv(), Ok(false));
    }
}
