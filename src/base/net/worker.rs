//! Runs a future on a thread of its own, so that a stalled pipeline cannot delay it.

use std::io;
use std::thread::JoinHandle;

use tokio::sync::oneshot;

use super::tasks;

/// Runs until dropped.
pub struct Worker(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Worker {
    /// Starts a thread and a runtime for the future that `work` creates.
    pub fn start(name: &str, work: impl AsyncFnOnce() + Send + 'static) -> io::Result<Worker> {
        let runtime = crate::base::net::local_runtime()?;
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            tasks::block_on(&runtime, async {
                tokio::select! {
                    _ = stopped => {}
                    () = work() => {}
                }
            });
            runtime.shutdown_background();
        })?;
        Ok(Worker(Some((stop, thread))))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}
