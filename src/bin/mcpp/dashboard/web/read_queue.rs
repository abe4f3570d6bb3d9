//! Limits the cost of reading history.
//!
//! * Two reads run at once, at low priority.
//! * A read stops when no request waits for it.
//! * Equal requests can share a read, and its result for a time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::WeakShared;
use hyper::body::Bytes;
use tokio::sync::{Semaphore, oneshot, watch};

use super::problem::{ApiResult, Problem};
use mcpp::base::event::BoxFuture;

const MAX_READS: usize = 2;

/// Limit on the results that are kept for equal requests.
const MAX_KEPT_BYTES: usize = 16 << 20;

/// The shortest time between two reads of a live range.
const MIN_REFRESH: Duration = Duration::from_secs(30);

/// A live range is read for at most this part of the time.
const REFRESH_FACTOR: u32 = 10;

/// The time after which to repeat the read of a live range that has just ended.
pub(super) fn refresh_interval(started: Instant) -> Duration {
    MIN_REFRESH.max(started.elapsed() * REFRESH_FACTOR)
}

/// True once a read is of no use.
pub(super) type Stop = watch::Sender<bool>;

/// A body, and the time until which it also answers equal requests.
pub(super) type SharedResult = Result<(Bytes, Instant), Problem>;

/// The reads of one server.
pub(super) struct ReadQueue {
    permits: Arc<Semaphore>,
    running: Mutex<HashMap<String, WeakShared<BoxFuture<'static, SharedResult>>>>,
    kept: Mutex<HashMap<String, (Bytes, Instant)>>,
}

impl Default for ReadQueue {
    fn default() -> ReadQueue {
        ReadQueue {
            permits: Arc::new(Semaphore::new(MAX_READS)),
            running: Mutex::default(),
            kept: Mutex::default(),
        }
    }
}

struct StopOnDrop(Stop);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl ReadQueue {
    /// Runs `read` on a thread of its own when it is its turn.
    pub(super) fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Stop) -> Result<T, Problem> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Problem>> {
        let permits = self.permits.clone();
        Box::pin(async move {
            let permit = permits.acquire_owned().await;
            let stop = Stop::new(false);
            let _guard = StopOnDrop(stop.clone());
            let (sender, result) = oneshot::channel();
            let work = move || {
                // Only Linux has a priority per thread, which the pipeline's threads inherit.
                if cfg!(target_os = "linux") {
                    let _ = rustix::process::nice(10);
                }
                drop(sender.send(read(&stop)));
                drop(permit);
            };
            let thread = std::thread::Builder::new().name("history".to_owned()).spawn(work);
            thread.map_err(|cause| Problem::unavailable(format!("cannot spawn a thread: {cause}")))?;
            result.await.map_err(|_| Problem::unavailable("the read has panicked; see mcpp's log"))?
        })
    }

    /// Like [`ReadQueue::run`], unless a read with the same key is running or its result is kept.
    pub(super) async fn share(
        &self,
        key: String,
        read: impl FnOnce(&Stop) -> SharedResult + Send + 'static,
    ) -> ApiResult {
        let kept = || {
            let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
            kept.retain(|_, (_, expiry)| *expiry > Instant::now());
            kept
        };
        if let Some((body, _)) = kept().get(&key) {
            return Ok(body.clone());
        }
        let shared = {
            let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
            running.retain(|_, read| read.upgrade().is_some());
            let shared =
                running.get(&key).and_then(WeakShared::upgrade).unwrap_or_else(|| self.run(read).shared());
            running.extend(shared.downgrade().map(|read| (key.clone(), read)));
            shared
        };
        let (body, expiry) = shared.await?;
        let mut kept = kept();
        if kept.iter().map(|(key, (body, _))| key.len() + body.len()).sum::<usize>() + body.len()
            <= MAX_KEPT_BYTES
        {
            kept.insert(key, (body.clone(), expiry));
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn equal_requests_share_a_read_that_ends_with_the_last_and_frees_its_place() {
        let (queue, (started, mut starts)) = (ReadQueue::default(), mpsc::unbounded_channel());
        let endless = |key: &'static str| {
            let started = started.clone();
            let mut request = Box::pin(queue.share(key.into(), move |stop| {
                started.send((key, stop.clone())).unwrap();
                let mut stop = stop.subscribe();
                mcpp::base::net::local_runtime()
                    .unwrap()
                    .block_on(mcpp::base::net::http_server::stopped(&mut stop));
                Err(Problem::unavailable("stopped"))
            }));
            assert!((&mut request).now_or_never().is_none());
            request
        };
        let (first, equal) = (endless("a"), endless("a"));
        let (_, stop) = starts.recv().await.unwrap();
        let _other = endless("b");
        assert_eq!(starts.recv().await.unwrap().0, "b");
        assert_eq!(queue.permits.available_permits(), 0);
        drop(first);
        assert!(!*stop.borrow());
        drop(equal);
        let answer = |text: &'static str, kept| {
            queue.share("a".into(), move |_| Ok((text.into(), Instant::now() + kept)))
        };
        assert_eq!(answer("expires", Duration::ZERO).await.unwrap(), "expires");
        assert_eq!(answer("kept", Duration::from_hours(1)).await.unwrap(), "kept");
        assert_eq!(answer("unused", Duration::ZERO).await.unwrap(), "kept");
    }
}
