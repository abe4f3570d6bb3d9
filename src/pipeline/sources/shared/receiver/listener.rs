//! The settings that every listening source has: `listen`, `tls` and `max_body`.

use std::net::SocketAddr;
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::base::config::server_tls::ServerTlsSettings;
use crate::base::config::units::Size;
use crate::base::config::{Diags, ListenAddress, Settings};
use crate::base::net::server_tls;
use crate::pipeline::sources::shared::{RunMode, SourceError, SourceSender};

/// Valid settings, not yet listening.
pub struct Listener {
    /// The address as it was written.
    pub name: String,
    /// The address.
    pub address: SocketAddr,
    /// Terminates TLS, if that is configured.
    pub tls: Option<TlsAcceptor>,
    /// Maximum size of a request, in bytes.
    pub max_body: usize,
}

impl Listener {
    /// Validates the settings and loads the certificate. Errors point to their location in `given`.
    pub fn build(
        listen: &ListenAddress,
        tls: Option<&ServerTlsSettings>,
        max_body: Size,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<Listener> {
        let address = listen.check(given.range_at(&["listen"]), diags);
        let max_body = usize::try_from(max_body.0).unwrap_or(usize::MAX);
        if !(1..=256 << 20).contains(&max_body) {
            let help = Some("use a size up to 256MiB".to_owned());
            diags.error(given.range_at(&["max_body"]), "invalid maximum body size", "out of range", help);
            return None;
        }
        let tls = match tls {
            Some(_) => Some(server_tls::acceptor(&given.at(&["tls"]), diags)?),
            None => None,
        };
        Some(Listener { name: listen.to_string(), address: address?, tls, max_body })
    }

    /// Starts to listen for the source `kind`, unless this is a one-off run.
    pub async fn bind(
        &self,
        kind: &str,
        sender: &SourceSender,
        mode: RunMode,
    ) -> Result<Option<TcpListener>, SourceError> {
        if mode.once {
            tracing::warn!(
                "not listening on {}: the {kind} source has nothing to read in a one-off run",
                self.name
            );
            return Ok(None);
        }
        let failed = |cause| SourceError::Read { name: self.name.clone(), cause };
        let listener = TcpListener::bind(self.address).await.map_err(failed)?;
        tracing::info!("listening on {}", listener.local_addr().map_err(failed)?);
        sender.ready();
        Ok(Some(listener))
    }
}

/// Whether the kernel holds a connection or a datagram for a socket. The runtime learns of them later, so a timeout proves nothing.
pub fn has_queue(socket: &impl AsFd) -> bool {
    let mut sockets = [PollFd::new(socket, PollFlags::IN)];
    poll(&mut sockets, Some(&Timespec::default())) != Ok(0)
}
