//! The state that both transports share: the call table, its log and its clock.

use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::call_log::{CallLog, Transport};
use super::call_table::CallTable;
use super::log_file::{LogFile, ROTATION_SIZE};
use super::log_queue::LogQueue;
use super::{LogOptions, RelayError, descriptors};
use crate::base::net::tasks;

/// How often the ages of open calls are checked.
const TICK: Duration = Duration::from_millis(500);

/// Watches the calls of one relay.
#[derive(Debug)]
pub struct Watcher {
    /// What to log.
    pub options: LogOptions,
    /// The queue of the log.
    pub queue: LogQueue,
    /// The queue of the server's stderr. It is that of the log, unless the log is a file.
    pub stderr: LogQueue,
    table: Mutex<CallTable<CallLog>>,
}

impl Watcher {
    /// Opens the log and writes the start line.
    pub fn start(options: LogOptions, transport: Transport) -> Result<Arc<Watcher>, RelayError> {
        let stderr = LogQueue::start(|block| descriptors::write_all(io::stderr().as_fd(), block))?;
        let queue = match &options.file {
            None => stderr.clone(),
            Some(path) => {
                // The server must start anyway. The lines may be private, so they do not go to stderr.
                let opened = LogFile::open(path, ROTATION_SIZE).inspect_err(|cause| {
                    let text = format!(
                        "mcpp: cannot open {}: {cause}; calls are not logged until it can\n",
                        path.display()
                    );
                    stderr.push(text.into_bytes().into(), true);
                });
                let mut file = opened.ok();
                let path = path.clone();
                LogQueue::start(move |block| {
                    let open = file.take().map_or_else(|| LogFile::open(&path, ROTATION_SIZE), Ok)?;
                    file.insert(open).append(block)
                })?
            }
        };
        let table = Mutex::new(CallTable::new(CallLog::start(queue.clone(), options.clone(), transport)));
        Ok(Arc::new(Watcher { options, queue, stderr, table }))
    }

    /// Locks the table. No holder of the lock waits for I/O.
    pub fn table(&self) -> MutexGuard<'_, CallTable<CallLog>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drives `relay` to its end. Then reports the open calls as lost, and flushes the log.
    pub fn run(&self, relay: impl Future<Output = Result<u8, RelayError>>) -> Result<u8, RelayError> {
        let runtime = crate::base::net::local_runtime()?;
        let ended = tasks::block_on(&runtime, async {
            tokio::select! {
                ended = relay => ended,
                never = self.tick() => match never {},
            }
        });
        self.queue.lift_limits();
        let mut table = self.table();
        table.abandon_all(Instant::now());
        table.reporter.report_dropped();
        drop(table);
        // A name lookup may still block a thread.
        runtime.shutdown_background();
        self.queue.flush();
        if self.options.file.is_some() {
            self.stderr.flush();
        }
        ended
    }

    async fn tick(&self) -> Infallible {
        loop {
            tokio::time::sleep(TICK).await;
            let mut table = self.table();
            table.reporter.report_dropped();
            table.tick(Instant::now());
        }
    }
}
