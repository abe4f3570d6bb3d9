//! The protocol of a tap's socket.
//!
//! The viewer sends one [`TapRequest`] as a line of JSON. The pipeline responds with lines: an event as NDJSON, or
//! [`CONTROL`] and a [`TapReply`].

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The socket's name in the pipeline's directory.
pub const SOCKET: &str = "tap.sock";
/// The first byte of a reply.
pub const CONTROL: u8 = b'#';
/// Maximum size of a request, with its newline.
pub const MAX_REQUEST_BYTES: usize = 16 << 10;

/// A viewer's request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum TapRequest {
    /// Asks for the names of the points.
    List,
    /// Asks for events.
    Watch {
        /// The point; by default the one after the shared stages.
        stage: Option<String>,
        /// An expression that selects events.
        condition: Option<String>,
    },
}

/// A message to a viewer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TapReply {
    /// The names of the points.
    Points(Vec<String>),
    /// The events at this point follow.
    Attached(String),
    /// The condition is valid, but probably not as intended.
    Warning(String),
    /// The request is invalid.
    Invalid(String),
    /// The pipeline has its maximum of viewers, which is this number.
    Busy(usize),
    /// The number of events that did not fit in the viewer's queue.
    Dropped(u64),
}

/// Calls `open` with a path to the socket in `dir` that fits in a socket address, about 100 bytes.
pub fn with_socket_path<T>(dir: &Path, open: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let path = dir.join(SOCKET);
    if SocketAddr::from_pathname(&path).is_ok() {
        return open(&path);
    }
    let dir = File::open(dir)?;
    open(Path::new(&format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd())))
}
