//! The source for a protocol on TCP: it accepts clients, terminates TLS and drains the connections at a stop.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, DRAIN_TIME, Shared, Stream};
use super::intake::Intake;
use super::listener::{Listener, has_queue};
use super::refusal::Refusal;
use super::relayed_lines::{RelayedDecoder, ShippedDecoder};
use crate::base::event::{BoxFuture, Identity, PartitionId, Schema};
use crate::base::net::http_server::{ACCEPT_RETRY_DELAY, connection_limit, stopped, tune};
use crate::pipeline::sources::shared::{
    DynDecoder, RunMode, Shutdown, Source, SourceError, SourceSender, relayed_schema,
};

/// Clients are hashed over this many partitions, so that several lanes can serve one source.
const PARTITIONS: usize = 8;

/// Docker has one connection per container.
const MAX_CONNECTIONS: usize = 4096;

/// The bytes that the messages of all connections share. Filebeat's usual batch has about a megabyte.
const POOL_BYTES: usize = 16 << 20;

/// Number of further messages, of up to `max_body` each, that are held at once.
const MAX_LARGE_MESSAGES: usize = 4;

/// The part of such a source that differs between protocols.
pub(crate) trait StreamProtocol: Send + Sync {
    /// Converts a client's messages until it leaves. An error ends the connection with a warning.
    fn receive<'a>(&'a self, connection: &'a mut Connection<'_>) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Whether the clients read their lines from logs, and send the time of reading.
    fn is_shipper(&self) -> bool {
        false
    }
}

/// A listening source.
pub(crate) struct StreamServer {
    /// The name of the source kind.
    pub kind: &'static str,
    pub listener: Listener,
    /// See [`Shared::timeout`].
    pub timeout: Duration,
    pub protocol: Box<dyn StreamProtocol>,
}

impl Source for StreamServer {
    fn schema(&self) -> Schema {
        relayed_schema(self.kind)
    }

    fn has_envelopes(&self) -> bool {
        true
    }

    fn acknowledges(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            if let Some(socket) = self.listener.bind(self.kind, &sender, mode).await? {
                let shared = self.to_shared(sender, shutdown);
                shared.intake.flush_during(self.accept(socket, &shared)).await;
                shared.intake.confirm_last_read();
            }
            Ok(())
        })
    }
}

impl StreamServer {
    /// Prepares the partitions.
    pub fn to_shared(&self, sender: SourceSender, shutdown: Shutdown) -> Arc<Shared> {
        let kind = self.kind;
        let is_shipper = self.protocol.is_shipper();
        let name = format!("{kind} {}", self.listener.name);
        let describe = move |slot| -> (_, Arc<dyn DynDecoder>) {
            let key = format!("{kind}/{slot}");
            let name = name.clone();
            let partition =
                PartitionId { key, name, path: None, identity: Identity::Stream, origin: Arc::default() };
            if is_shipper {
                return (partition, Arc::new(ShippedDecoder));
            }
            (partition, Arc::new(RelayedDecoder))
        };

        Arc::new(Shared {
            progress: sender.progress().clone(),
            last_read: sender.last_read().clone(),
            intake: Intake::new(sender, PARTITIONS, Box::new(describe)),
            max_body: self.listener.max_body,
            timeout: self.timeout,
            shutdown,
            pool: Semaphore::new(POOL_BYTES),
            large_messages: Semaphore::new(MAX_LARGE_MESSAGES),
            waiting: 0.into(),
        })
    }

    /// Serves until shutdown, and then until every connection has passed on the messages that it has received.
    pub async fn accept(self, listener: TcpListener, shared: &Arc<Shared>) {
        let server = Arc::new(self);
        let mut shutdown = shared.shutdown.clone();
        let limit = connection_limit(MAX_CONNECTIONS);
        let mut connections = JoinSet::new();
        let mut accepted_late = 0;
        let mut has_reached_limit = false;

        // A client that has connected before the shutdown may have sent its lines already, also one that waits for its turn.
        while accepted_late < MAX_CONNECTIONS {
            let has_room = connections.len() < limit;
            if !has_room && !std::mem::replace(&mut has_reached_limit, true) {
                tracing::warn!(
                    "{limit} clients are connected to {}, and further ones wait; raise the limit on open files, or add a source",
                    server.listener.name
                );
            }

            let accepted = tokio::select! {
                biased;
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept(), if has_room => accepted,
                () = stopped(&mut shutdown), if has_room => {
                    if !has_queue(&listener) {
                        break;
                    }
                    let Ok(accepted) = timeout(DRAIN_TIME, listener.accept()).await else { break };
                    accepted
                }
            };
            let is_stopping = *shutdown.borrow();
            match accepted {
                Ok((socket, peer)) => {
                    drop(connections.spawn(server.clone().serve(shared.clone(), socket, peer.ip())))
                }
                Err(_) if is_stopping => break,
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
            accepted_late += usize::from(is_stopping);
        }

        if has_queue(&listener) {
            shared.report_abandoned(&format!("the clients that wait for {}", server.listener.name));
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }

    /// Serves a client until it leaves, fails or the source stops.
    async fn serve(self: Arc<Self>, shared: Arc<Shared>, mut socket: TcpStream, peer: IpAddr) {
        tune(&socket);
        // Docker's drivers never read, so after an ordinary close their next write succeeds and is lost. After a reset
        // that write fails and is repeated. The option is set at once so that it also covers a kill.
        let _ = set_socket_linger(&socket, Some(Duration::ZERO));

        let mut shutdown = shared.shutdown.clone();
        // Messages may follow the client's last part of the handshake at once.
        let stopping = async {
            stopped(&mut shutdown).await;
            sleep(DRAIN_TIME).await;
        };
        let ended = match &self.listener.tls {
            None => self.receive(&shared, &mut socket, peer).await,
            Some(tls) => tokio::select! {
                biased;
                accepted = timeout(self.timeout, tls.accept(&mut socket)) => match accepted {
                    Ok(Ok(mut stream)) => self.receive(&shared, &mut stream, peer).await,
                    // Health checks connect and leave.
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(()),
                    Ok(Err(error)) => Err(Refusal::unreadable(format!("{error}; check the sender's TLS settings"))),
                    Err(_) => Err(Refusal::timed_out()),
                },
                () = stopping => Ok(()),
            },
        };

        if !*shared.shutdown.borrow() {
            // A reset could discard the last answer.
            let _ = set_socket_linger(&socket, None);
        }
        if let Err(refusal) = ended {
            refusal.count();
            tracing::warn!("closed the connection from {peer}: {}", refusal.message);
        }
    }

    async fn receive(&self, shared: &Shared, stream: &mut dyn Stream, peer: IpAddr) -> Result<(), Refusal> {
        let mut connection = Connection::new(shared, stream, peer);
        let ended = self.protocol.receive(&mut connection).await;
        let sent = connection.send_lines().await;
        connection.report_rest(ended.is_err());
        ended.and(sent)?;

        if connection.unfinished().is_empty() { Ok(()) } else { Err(Refusal::unfinished()) }
    }
}
