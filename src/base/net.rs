//! Networking shared by sources, sinks and commands.

pub mod backoff;
pub mod host;
pub mod http_server;
#[cfg(feature = "kafka")]
pub mod kafka;
pub(crate) mod lenient;
pub mod otlp;
pub mod private_key;
pub mod server_tls;
pub mod tasks;
pub mod tls;
pub mod tunnel;
pub mod web_config;
pub mod worker;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use rustix::io::Errno;

/// Binds a listener. `[::]` stands for all addresses, also on a kernel without IPv6.
pub fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    TcpListener::bind(address).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()))
        }
        _ => Err(error),
    })
}

/// Builds a runtime that runs its tasks on the calling thread.
pub fn local_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
