//! Sends one request to a container engine through hyper, and reads the body in large pieces.
//!
//! * A truncated body is an error, never a normal end. The bytes before the cut are returned first.
//! * The reader drives the connection itself. The engine writes each log line as its own chunk, so a separate task would cost
//!   two task switches a line.
//! * The socket is read only during a call, so an unread response blocks the engine.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::Fuse;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use hyper::http::response::Parts;
use hyper::{Request, Uri};

use super::connect::{Socket, handshake};
use crate::base::event::BoxFuture;

/// A read returns once it has this many bytes.
const READ_BYTES: usize = 64 << 10;

/// Receiving this many bytes within a few milliseconds counts as high volume.
const HIGH_VOLUME_BYTES: usize = 8 << 10;

/// A response body and its connection.
pub(super) struct BodyStream {
    /// Passes its errors to the body.
    connection: Fuse<BoxFuture<'static, hyper::Result<()>>>,
    body: Incoming,
    state: BodyState,
    /// Whether recent throughput was high.
    pub(super) is_high_volume: bool,
}

enum BodyState {
    Open,
    Complete,
    /// hyper reports a failure once, and then a normal end.
    Failed(Arc<hyper::Error>),
}

/// Sends a GET request. Returns once the headers have arrived.
pub(super) async fn get(socket: Box<dyn Socket>, path: Uri) -> hyper::Result<(Parts, BodyStream)> {
    // With bollard's type of body, all requests share hyper's machine code.
    let mut request = Request::new(bollard::body_full(Default::default()));
    *request.uri_mut() = path;
    // Engines ignore the host header, but HTTP requires it.
    let agent = concat!("mcpp/", env!("CARGO_PKG_VERSION"));
    for (name, value) in [(HOST, "engine"), (USER_AGENT, agent), (CONNECTION, "close")] {
        request.headers_mut().insert(name, HeaderValue::from_static(value));
    }

    let (mut sender, connection) = handshake(socket, u64::MAX).await?;
    let mut connection = connection.boxed().fuse();
    let mut response = sender.send_request(request).boxed();
    let response = poll_fn(|cx| {
        _ = connection.poll_unpin(cx);
        response.poll_unpin(cx)
    });

    let (head, body) = response.await?.into_parts();
    Ok((head, BodyStream { connection, body, state: BodyState::Open, is_high_volume: false }))
}

impl BodyStream {
    /// Waits for data and appends it to `out`. Returns `false` at the end of the body. Cancel safe.
    pub(super) async fn read(&mut self, out: &mut Vec<u8>) -> Result<bool, Arc<hyper::Error>> {
        let before = out.len();
        poll_fn(|cx| {
            let filled = self.poll_fill(cx, out, before + READ_BYTES);
            if out.len() > before { Poll::Ready(()) } else { filled }
        })
        .await;

        self.is_high_volume |= out.len() - before >= HIGH_VOLUME_BYTES;
        if out.len() > before { Ok(true) } else { self.has_more() }
    }

    /// Appends data to `out` until `time` has passed or `out` holds `limit` bytes. Returns `false` at the end of the
    /// body.
    pub(super) async fn read_coalesced(
        &mut self,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> Result<bool, Arc<hyper::Error>> {
        let before = out.len();
        _ = tokio::time::timeout(time, poll_fn(|cx| self.poll_fill(cx, out, limit))).await;

        self.is_high_volume = out.len() - before >= HIGH_VOLUME_BYTES;
        self.has_more()
    }

    /// Appends the data that has arrived. It is ready once `out` holds `limit` bytes, or the body has ended or failed.
    fn poll_fill(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>, limit: usize) -> Poll<()> {
        while matches!(self.state, BodyState::Open) && out.len() < limit {
            _ = self.connection.poll_unpin(cx);
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => out.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) => self.state = BodyState::Failed(Arc::new(error)),
                None => self.state = BodyState::Complete,
            }
        }
        Poll::Ready(())
    }

    fn has_more(&self) -> Result<bool, Arc<hyper::Error>> {
        match &self.state {
            BodyState::Open => Ok(true),
            BodyState::Complete => Ok(false),
            BodyState::Failed(error) => Err(error.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
