//! Opening connections: unix socket, TCP, TLS.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Body;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, Join, ReadHalf, Take, WriteHalf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::super::address::{Address, TlsFiles};
use super::{ClientError, ssh};
use crate::base::net::private_key::parse_private_key;
use crate::base::net::tls::{ServerVerifier, parse_certificates};

/// The most bytes per socket read, and the size limit for a response's headers. An idle connection keeps its buffer.
const MAX_BUFFER_BYTES: usize = 32 << 10;

/// A connection to an engine.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

type LimitedSocket = TokioIo<Join<Take<ReadHalf<Box<dyn Socket>>>, WriteHalf<Box<dyn Socket>>>>;

/// Starts HTTP on a socket, which ends after `limit` received bytes.
pub(super) async fn handshake<B>(
    socket: Box<dyn Socket>,
    limit: u64,
) -> hyper::Result<(SendRequest<B>, Connection<LimitedSocket, B>)>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + 'static,
{
    let (reader, writer) = tokio::io::split(socket);
    let socket = TokioIo::new(tokio::io::join(reader.take(limit), writer));
    Builder::new().max_buf_size(MAX_BUFFER_BYTES).handshake(socket).await
}

/// Opens connections to one address.
pub(super) struct Dialer {
    address: Address,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Dialer {
    /// Loads the certificates without connecting.
    pub(super) fn new(address: &Address) -> Result<Dialer, ClientError> {
        let tls = match address {
            Address::Tls { host, files, .. } => {
                let connector = tls_config(files).and_then(|config| {
                    let name = ServerName::try_from(host.clone())
                        .map_err(|_| format!("'{host}' is not a valid TLS server name"))?;
                    Ok((TlsConnector::from(Arc::new(config)), name))
                });
                Some(connector.map_err(|why| ClientError::Certificates { host: address.to_string(), why })?)
            }
            _ => None,
        };
        Ok(Dialer { address: address.clone(), tls })
    }

    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    /// Opens a connection, timing out after `limit`.
    pub(super) async fn dial(&self, limit: Duration) -> Result<Box<dyn Socket>, ClientError> {
        let limit =
            if matches!(self.address, Address::Ssh(_)) { limit.max(ssh::LOGIN_TIMEOUT) } else { limit };
        let opened = tokio::time::timeout(limit, self.open()).await;
        opened
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|cause| ClientError::Unreachable { host: self.address.to_string(), cause })
    }

    async fn open(&self) -> io::Result<Box<dyn Socket>> {
        match &self.address {
            Address::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            Address::Ssh(address) => Ok(Box::new(ssh::connect(address).await?)),
            Address::Tcp { host, port } => Ok(Box::new(tcp(host, *port).await?)),
            Address::Tls { host, port, .. } => {
                let stream = tcp(host, *port).await?;
                let (connector, name) = self.tls.as_ref().expect("a TLS address has a connector");
                Ok(Box::new(connector.connect(name.clone(), stream).await?))
            }
        }
    }
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Builds the TLS config from the trust roots and the client certificate.
fn tls_config(files: &TlsFiles) -> Result<ClientConfig, String> {
    let mut verifier = ServerVerifier::default();
    match &files.ca {
        Some(path) => {
            verifier.trust(certificates(path)?).map_err(|cause| format!("{}: {cause}", path.display()))?
        }
        None => _ = verifier.trust_system(),
    }
    let builder = verifier.into_config();
    match &files.client {
        None => Ok(builder.with_no_client_auth()),
        Some((certificate, key)) => {
            let chain = certificates(certificate)?;
            let pem = std::fs::read(key).map_err(|cause| format!("{}: {cause}", key.display()))?;
            let private = parse_private_key(&pem).map_err(|cause| format!("{}: {cause}", key.display()))?;
            builder
                .with_client_auth_cert(chain, private)
                .map_err(|cause| format!("{}: {cause}", certificate.display()))
        }
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = std::fs::read(path).map_err(|cause| cause.to_string());
    pem.and_then(|pem| parse_certificates(&pem)).map_err(|cause| format!("{}: {cause}", path.display()))
}
