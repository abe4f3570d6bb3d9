//! Waits for the key that ends `--watch`.

use std::io::{Read, stdin};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use tokio::sync::oneshot;

/// Reads keys without line buffering or echo, and restores the terminal when dropped.
pub(super) struct QuitKey {
    original: Termios,
}

impl QuitKey {
    /// Returns `None` unless standard input is a terminal and this process is in the foreground.
    pub(super) fn listen() -> Option<QuitKey> {
        let original = tcgetattr(stdin()).ok().filter(|_| !is_in_background())?;
        let mut unbuffered = original.clone();
        unbuffered.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        unbuffered.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(stdin(), OptionalActions::Now, &unbuffered).ok()?;
        Some(QuitKey { original })
    }

    /// Waits for `q`. Returns `false` if the input ends first.
    pub(super) async fn pressed(&self) -> bool {
        let (sender, receiver) = oneshot::channel();
        crate::cli::in_background(move || {
            let mut keys = stdin().lock().bytes().map_while(Result::ok);
            // The receiver may have been dropped.
            let _ = sender.send(keys.any(|key| key.eq_ignore_ascii_case(&b'q')));
        });
        receiver.await.unwrap_or(false)
    }
}

impl Drop for QuitKey {
    fn drop(&mut self) {
        // An error means that the terminal is closed.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.original);
    }
}

/// Whether another process group owns the terminal, as under `timeout`. Reading keys would then stop this process.
fn is_in_background() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if foreground != "-1" && foreground != group)
}
