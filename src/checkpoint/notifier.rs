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
    asking: Arc<PendingAcks>,
    settled: bool,
}

#[derive(Debug)]
struct PendingAcks {
    lost: AtomicBool,
    tell: Option<oneshot::Sender<bool>>,
}

impl AckNotifier {
    /// Creates the first handle and the receiver of the result.
    pub fn new() -> (AckNotifier, oneshot::Receiver<bool>) {
        let (tell, told) = oneshot::channel();
        let asking = Arc::new(PendingAcks { lost: AtomicBool::new(false), tell: Some(tell) });
        (AckNotifier { asking, settled: false }, told)
    }

    /// Creates another handle for the same request.
    pub fn part(&self) -> AckNotifier {
        AckNotifier { asking: self.asking.clone(), settled: false }
    }

    /// Acknowledges this part.
    pub fn settled(mut self) {
        self.settled = true;
    }
}

impl Drop for AckNotifier {
    fn drop(&mut self) {
        if !self.settled {
            self.asking.lost.store(true, Ordering::Release);
        }
    }
}

impl Drop for PendingAcks {
    fn drop(&mut self) {
        if let Some(tell) = self.tell.take() {
            // The receiver may have been dropped.
            let _ = tell.send(!*self.lost.get_mut());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_waits_for_the_last_handle() {
        let (first, mut told) = AckNotifier::new();
        let second = first.part();
        first.settled();
        assert!(told.try_recv().is_err(), "one part is still out");
        second.settled();
        assert_eq!(told.try_recv(), Ok(true));
    }

    #[test]
    fn one_dropped_handle_fails_the_request() {
        let (first, mut told) = AckNotifier::new();
        drop(first.part());
        first.settled();
        assert_eq!(told.try_recv(), Ok(false));
    }
}
