//! Receives syslog over UDP, and counts the datagrams that the kernel drops.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout, timeout_at};

use super::message::{Converter, MessageOptions};
use crate::base::event::unix_now;
use crate::base::net::http_server::stopped;
use crate::base::telemetry::Progress;
use crate::base::telemetry::read_counters::GapCause;
use crate::base::wording::count;
use crate::pipeline::sources::shared::SourceError;
use crate::pipeline::sources::shared::receiver::relayed_lines::Lines;
use crate::pipeline::sources::shared::receiver::{DRAIN_TIME, Listener, Shared, has_queue};

/// The socket's buffer, as far as `net.core.rmem_max` allows.
const RECEIVE_BUFFER: usize = 8 << 20;

/// The most bytes of lines that wait while earlier ones are sent to the lanes.
const MAX_WAITING_BYTES: usize = 8 << 20;

const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A bound socket.
pub(super) struct Datagrams {
    socket: UdpSocket,
    address: SocketAddr,
    progress: Arc<Progress>,
}

impl Datagrams {
    pub fn bind(listener: &Listener, progress: Arc<Progress>) -> Result<Datagrams, SourceError> {
        let failed = |cause| SourceError::Read { name: format!("{} (UDP)", listener.name), cause };
        let socket = std::net::UdpSocket::bind(listener.address).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER);

        let address = socket.local_addr().map_err(failed)?;
        tracing::info!("listening on {address} (UDP)");
        Ok(Datagrams { socket: UdpSocket::from_std(socket).map_err(failed)?, address, progress })
    }

    /// Receives until shutdown, and then the datagrams that the kernel has accepted. Drops are also counted while the lanes take nothing.
    pub async fn serve(self, server: &Shared, options: MessageOptions) {
        let mut receiving = std::pin::pin!(self.receive(server, options));
        let mut reported = 0;
        while timeout(COUNT_INTERVAL, &mut receiving).await.is_err() {
            self.report_drops(&mut reported);
        }
        self.report_drops(&mut reported);
    }

    async fn receive(&self, server: &Shared, options: MessageOptions) {
        let mut shutdown = server.shutdown.clone();
        let mut buffer = vec![0; 1 << 16];
        let mut waiting = Lines::default();

        loop {
            let is_idle = waiting.events == 0;
            tokio::select! {
                biased;
                () = stopped(&mut shutdown) => break,
                () = async {}, if !is_idle => {}
                () = self.read(&mut buffer, options, &mut waiting), if is_idle => {}
            }

            // The socket's buffer is small, so reading continues while the lanes are busy.
            let mut sending =
                std::pin::pin!(server.intake.send_relayed(b"", None, std::mem::take(&mut waiting), None));
            let sent = loop {
                tokio::select! {
                    biased;
                    sent = &mut sending => break sent,
                    () = self.read(&mut buffer, options, &mut waiting), if waiting.bytes.len() < MAX_WAITING_BYTES => {}
                }
            };
            if sent.is_err() {
                return;
            }
        }

        let began = Instant::now();
        let mut is_closed = false;
        loop {
            if server.intake.send_relayed(b"", None, std::mem::take(&mut waiting), None).await.is_err() {
                return;
            }
            if began.elapsed() < DRAIN_TIME {
                let _ = timeout_at(began + DRAIN_TIME, self.read(&mut buffer, options, &mut waiting)).await;
                continue;
            }

            // A socket that is connected to itself takes no more datagrams, so that its queue ends.
            is_closed = is_closed || self.socket.connect(self.address).await.is_ok();
            if !has_queue(&self.socket) {
                return;
            }
            if !is_closed && server.is_drain_over(began) {
                return server.report_abandoned("UDP");
            }
            let _ = timeout(DRAIN_TIME, self.read(&mut buffer, options, &mut waiting)).await;
        }
    }

    /// Waits for a datagram, and converts it and those that have arrived with it. Cancelling it loses none.
    async fn read(&self, buffer: &mut [u8], options: MessageOptions, out: &mut Lines) {
        const MAX_AT_ONCE: usize = 256;
        let mut received = self.socket.recv_from(buffer).await;
        for number in 1.. {
            let Ok((length, peer)) = received else { break };
            Converter::new(options, peer.ip()).convert(&buffer[..length], false, unix_now(), out);
            if number == MAX_AT_ONCE {
                break;
            }
            received = self.socket.try_recv_from(buffer);
        }
    }

    fn report_drops(&self, reported: &mut u32) {
        let Some(total) = self.read_drops().filter(|total| total != reported) else { return };
        let dropped = u64::from(total.wrapping_sub(std::mem::replace(reported, total)));

        self.progress.read.dropped_datagrams.add(dropped);
        self.progress.read.record_gap(GapCause::Overflow, &format!("syslog {}", self.address));
        tracing::warn!(
            "the kernel dropped {} for {}; send over TCP, give the sinks a spool, or raise net.core.rmem_max",
            count(dropped, "datagram"),
            self.address
        );
    }

    /// The socket's count in the last column of Linux's table.
    fn read_drops(&self) -> Option<u32> {
        const INODE_COLUMN: usize = 9;
        let inode = rustix::fs::fstat(&self.socket).ok()?.st_ino.to_string();
        let table =
            std::fs::read_to_string(if self.address.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" })
                .ok()?;
        let own = table.lines().find(|row| row.split_whitespace().nth(INODE_COLUMN) == Some(&inode))?;
        own.split_whitespace().last()?.parse().ok()
    }
}
