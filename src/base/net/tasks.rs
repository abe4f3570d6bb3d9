//! Runs futures and blocking work off the data path, with little machine code.
//!
//! Tokio compiles its task and scheduler code again for each type of future or closure. These functions box the work first,
//! so all callers with the same result type share one copy.

use std::pin::Pin;

use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let boxed: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
    tokio::spawn(boxed)
}

/// Like `tokio::task::spawn_blocking`.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let boxed: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(boxed)
}

/// Waits for blocking work on another thread. Its panic continues in the caller.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Like `Runtime::block_on`, with one copy for all result types.
pub fn block_on<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    let work = Box::pin(work);
    let mut result = None;
    run_to_end(runtime, Box::pin(async { result = Some(work.await) }));
    result.expect("the future has ended")
}

fn run_to_end(runtime: &Runtime, work: Pin<Box<dyn Future<Output = ()> + '_>>) {
    runtime.block_on(work);
}
