//! A local socket that leads to a container's port, for a machine without a route to it.

use std::io;
use std::path::PathBuf;

use tempfile::TempDir;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

/// A private Unix socket whose connections lead to a container's port. It closes when it is dropped.
#[derive(Debug)]
pub struct Tunnel {
    dir: TempDir,
    _task: JoinSet<()>,
}

impl Tunnel {
    /// Opens the socket. `forward` carries each of its connections to the port, until either side closes.
    pub fn listen<F>(mut forward: impl FnMut(UnixStream) -> F + Send + 'static) -> io::Result<Tunnel>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let mut tunnel = Tunnel {
            dir: tempfile::Builder::new().permissions(permissions).tempdir()?,
            _task: JoinSet::new(),
        };
        let listener = UnixListener::bind(tunnel.socket())?;
        tunnel._task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(socket));
            }
        });
        Ok(tunnel)
    }

    /// The path of the socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("socket")
    }
}
