//! The queue between the relay and its log, and the thread that writes it.
//!
//! * The relay's own lines never wait. When the queue is full they are dropped and counted.
//! * The server's stderr has its own share of the queue, so the relay's lines cannot block the server. It waits when
//!   that share is full, as it would on a pipe, and is never dropped.
//! * Each of the relay's lines is written by a single `write`, at the start of a line.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The size up to which a pipe keeps the writes of several processes apart.
pub const ATOMIC_WRITE: usize = 4096;

/// Limit for the relay's own lines: more than 10,000 calls that end at once.
const MAX_OWN_BYTES: usize = 6 << 20;

/// Limit for the server's stderr.
const MAX_SERVER_BYTES: usize = 2 << 20;

/// Pause after emptying the queue. Under load, lines then share a write and need not wake the thread.
const LINGER: Duration = Duration::from_millis(2);

/// How long the exit waits for the log.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle of the queue.
#[derive(Clone, Debug)]
pub struct LogQueue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<QueueState>,
    /// Wakes the idle writer.
    filled: Condvar,
    /// Signals a finished write.
    written: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    entries: VecDeque<Entry>,
    /// Bytes that are queued or being written.
    own_bytes: usize,
    server_bytes: usize,
    is_writer_idle: bool,
    is_unlimited: bool,
    dropped: u64,
}

#[derive(Debug)]
struct Entry {
    bytes: Box<[u8]>,
    /// The number of the relay's lines that are lost if the write fails; 0 for the server's stderr.
    lines: u64,
}

impl QueueState {
    fn is_full(&self) -> bool {
        self.own_bytes >= MAX_OWN_BYTES && !self.is_unlimited
    }

    fn share_of(&mut self, entry: &Entry) -> &mut usize {
        if entry.lines == 0 { &mut self.server_bytes } else { &mut self.own_bytes }
    }
}

impl LogQueue {
    /// Starts the thread, which passes each block of lines to `write`.
    pub fn start(write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<LogQueue> {
        let queue = LogQueue(Arc::default());
        let writer = queue.clone();
        std::thread::Builder::new().name("log".to_owned()).spawn(move || writer.run(write))?;
        Ok(queue)
    }

    /// Queues a line of the relay, and returns whether there was room. A `required` line may exceed the limit.
    pub fn push(&self, line: Box<[u8]>, required: bool) -> bool {
        let mut state = self.lock();
        if state.is_full() && !required {
            state.dropped += 1;
            return false;
        }
        self.enqueue(state, Entry { bytes: line, lines: 1 });
        true
    }

    /// Queues the line that reports `count` dropped lines. If it cannot be written, they are reported again.
    pub fn push_report(&self, line: Box<[u8]>, count: u64) {
        self.enqueue(self.lock(), Entry { bytes: line, lines: count });
    }

    /// Queues bytes of the server's stderr, waiting for room.
    pub fn push_from_server(&self, bytes: &[u8]) {
        let is_full = |state: &mut QueueState| state.server_bytes >= MAX_SERVER_BYTES && !state.is_unlimited;
        let state = self.0.written.wait_while(self.lock(), is_full).unwrap_or_else(PoisonError::into_inner);
        self.enqueue(state, Entry { bytes: bytes.into(), lines: 0 });
    }

    /// Whether [`LogQueue::push`] would drop a line.
    pub fn is_full(&self) -> bool {
        self.lock().is_full()
    }

    /// Takes the number of dropped lines, if there are any and the queue has room.
    pub fn take_dropped(&self) -> Option<u64> {
        let mut state = self.lock();
        (state.dropped > 0 && !state.is_full()).then(|| std::mem::take(&mut state.dropped))
    }

    /// Accepts everything from here on. At exit, the open calls and the pipe's contents bound the remainder.
    pub fn lift_limits(&self) {
        self.lock().is_unlimited = true;
        self.0.written.notify_all();
    }

    /// Waits until the queue is written, for at most [`FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        let is_pending = |state: &mut QueueState| state.own_bytes + state.server_bytes > 0;
        drop(self.0.written.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, is_pending));
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, mut state: MutexGuard<'_, QueueState>, entry: Entry) {
        *state.share_of(&entry) += entry.bytes.len();
        state.entries.push_back(entry);
        let is_idle = std::mem::take(&mut state.is_writer_idle);
        drop(state);
        if is_idle {
            self.0.filled.notify_one();
        }
    }

    fn run(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
        let (mut block, mut taken) = (Vec::new(), Vec::new());
        let mut is_mid_line = false;
        loop {
            let mut state = self.lock();
            while state.entries.is_empty() {
                state.is_writer_idle = true;
                state = self.0.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            block.clear();
            while let Some(entry) = state
                .entries
                .pop_front_if(|next| block.is_empty() || block.len() + next.bytes.len() < ATOMIC_WRITE)
            {
                if entry.lines > 0 && is_mid_line {
                    block.push(b'\n');
                }
                block.extend_from_slice(&entry.bytes);
                is_mid_line = !block.ends_with(b"\n");
                taken.push(entry);
            }
            drop(state);
            let has_failed = write(&block).is_err();
            let mut state = self.lock();
            for entry in taken.drain(..) {
                *state.share_of(&entry) -= entry.bytes.len();
                state.dropped += if has_failed { entry.lines } else { 0 };
            }
            let is_empty = state.entries.is_empty();
            drop(state);
            self.0.written.notify_all();
            if is_empty {
                std::thread::sleep(LINGER);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// A queue whose writes wait until the test receives them.
    fn stalled_queue() -> (LogQueue, mpsc::Receiver<Vec<u8>>) {
        let (sender, receiver) = mpsc::sync_channel(0);
        (
            LogQueue::start(move |block| sender.send(block.to_vec()).map_err(io::Error::other)).unwrap(),
            receiver,
        )
    }

    fn read(receiver: &mpsc::Receiver<Vec<u8>>, length: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while all.len() < length {
            let block = receiver.recv().unwrap();
            assert!(block.len() <= ATOMIC_WRITE);
            all.extend(block);
        }
        all
    }

    #[test]
    fn own_line_starts_after_the_servers_unfinished_one() {
        let (queue, log) = stalled_queue();
        queue.push_from_server(b"done\n\rloading");
        queue.push_from_server(b" 50%");
        queue.push(b"{}\n"[..].into(), false);
        queue.push(b"{}\n"[..].into(), false);
        let expected = b"done\n\rloading 50%\n{}\n{}\n";
        assert_eq!(read(&log, expected.len()), expected);
    }

    #[test]
    fn full_queue_drops_and_counts_own_lines_but_accepts_the_servers() {
        let (queue, log) = stalled_queue();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let room = MAX_OWN_BYTES / line.len();
        let accepted = (0..room + 7).filter(|_| queue.push(line.as_slice().into(), false)).count();
        assert_eq!((accepted, queue.take_dropped()), (room, None));
        queue.push_from_server(b"server\n");
        assert!(queue.push(b"required\n"[..].into(), true));
        assert!(read(&log, MAX_OWN_BYTES + 16).ends_with(b"x\nserver\nrequired\n"));
        assert_eq!([queue.take_dropped(), queue.take_dropped()], [Some(7), None]);
    }

    #[test]
    fn lines_of_a_failed_write_count_as_dropped() {
        let queue = LogQueue::start(|_| Err(io::ErrorKind::StorageFull.into())).unwrap();
        queue.push(b"{}\n"[..].into(), false);
        queue.push_report(b"{}\n"[..].into(), 5);
        while queue.lock().own_bytes > 0 {
            queue.flush();
        }
        assert_eq!(queue.take_dropped(), Some(6));
    }
}
