//! `mcpp wrap` and `mcpp proxy`: relay the traffic between an MCP client and its server, and log each request.
//!
//! * Bytes are copied unchanged. Nothing is re-encoded, buffered, limited, retried or timed out, and traffic that
//!   cannot be parsed still passes.
//! * Memory does not depend on the size of a message, and logging never delays the traffic.
//! * Arguments, results and error texts are logged only on request, and then masked. The cause of a failed start is
//!   always logged, masked too.
//!
//! A transport ([`wrap`], [`proxy`]) passes the bytes to a [`scanner`], whose messages update the [`call_table`]. The
//! table reports calls to the [`call_log`], whose lines the [`log_queue`] writes to stderr or a [`log_file`].
//!
//! The relay computes no statistics: `extract: tools` reads its lines like any other log.

pub mod call_log;
pub mod call_table;
pub mod child;
mod descriptors;
mod log_file;
pub mod log_queue;
pub mod proxy;
pub mod scanner;
mod watcher;
pub mod wrap;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// What to log, and where.
#[derive(Clone, Debug, Default)]
pub struct LogOptions {
    /// The deployment for which the calls count.
    pub service: Option<String>,
    /// The file to append to; `None` for stderr.
    pub file: Option<PathBuf>,
    /// Log the arguments of each call.
    pub arguments: bool,
    /// Log the result of each call.
    pub results: bool,
    /// Log the text of each failure.
    pub errors: bool,
}

/// Why a relay cannot start.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// The proxy's address is unavailable.
    #[error("cannot listen on {address}: {cause}; name a free address with --listen")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        cause: io::Error,
    },
    /// The server's program cannot be started.
    #[error("cannot run {program}: {cause}; check the command after `--` and PATH")]
    Program {
        /// The program, without its arguments, which may hold secrets.
        program: String,
        /// The system's error.
        cause: io::Error,
    },
    /// The upstream uses HTTPS, and the system has no root certificates.
    #[error("cannot verify an HTTPS upstream: no root certificates; install them or set SSL_CERT_FILE")]
    NoRootCertificates,
    /// The system refuses a thread, pipe or signal handler.
    #[error("cannot start the relay: {0}")]
    System(#[from] io::Error),
}

impl RelayError {
    /// The exit code. For a program that cannot run, it is that of a shell.
    pub fn exit_code(&self) -> u8 {
        match self {
            RelayError::Program { cause, .. } if cause.kind() == io::ErrorKind::NotFound => 127,
            RelayError::Program { .. } => 126,
            _ => 1,
        }
    }
}
