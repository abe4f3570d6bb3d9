//! Bodies that show each chunk to their [`Exchange`] and pass it on.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use http_body_util::BodyExt as _;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::http::response::Parts;

use super::endpoint_event::EndpointSearch;
use super::exchange::{Exchange, lock};
use super::headers::own_origin;
use crate::base::net::http_server::{BoxError, ServerBody};

/// The client's body. Clones share it, so that the proxy can still read a body that the upstream did not take.
#[derive(Clone, Debug)]
pub(super) struct RequestBody {
    /// `None` once the client's connection has failed.
    source: Arc<Mutex<Option<Incoming>>>,
    exchange: Arc<Exchange>,
}

impl RequestBody {
    pub fn new(source: Incoming, exchange: Arc<Exchange>) -> RequestBody {
        RequestBody { source: Arc::new(Mutex::new(Some(source))), exchange }
    }

    /// Whether the client has broken off the body.
    pub fn has_failed(&self) -> bool {
        lock(&self.source).is_none()
    }

    /// Scans the rest of the body.
    pub async fn drain(mut self) {
        while let Some(Ok(_)) = self.frame().await {}
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let mut source = lock(&self.source);
        let Some(body) = &mut *source else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) if let Some(data) = frame.data_ref() => self.exchange.on_request_data(data),
            Some(Err(_)) => *source = None,
            _ => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.source).as_ref().is_some_and(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        lock(&self.source).as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

/// The server's body.
#[derive(Debug)]
pub(super) struct ResponseBody {
    source: Incoming,
    exchange: Arc<Exchange>,
    /// Present if the body may be a stream of the old SSE transport.
    endpoint: Option<Box<EndpointSearch>>,
    /// The source's end or error, once it is read.
    end: Option<Option<hyper::Error>>,
}

impl ResponseBody {
    /// Wraps the body of a response.
    pub fn boxed(head: &mut Parts, source: Incoming, exchange: Arc<Exchange>) -> ServerBody {
        let endpoint = exchange.on_response_head(head).then(Box::default);
        if endpoint.is_some() {
            // A relative endpoint is shorter.
            head.headers.remove(hyper::header::CONTENT_LENGTH);
        }
        if source.is_end_stream() {
            exchange.complete();
        }
        ResponseBody { source, exchange, endpoint, end: None }.boxed_unsync()
    }

    fn on_data(&mut self, mut data: Bytes) -> Bytes {
        let exchange = &self.exchange;
        if let Some(search) = &mut self.endpoint {
            data = search.push(data, |url| {
                exchange.on_endpoint(url);
                own_origin(url, &exchange.proxy.options).unwrap_or(0)
            });
        }
        exchange.on_response_data(&data);
        // hyper does not poll past the last byte of a body with a length.
        if self.source.is_end_stream() {
            exchange.complete();
        }
        data
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Some(end) = &mut self.end {
            return Poll::Ready(end.take().map(|error| Err(error.into())));
        }
        match ready!(Pin::new(&mut self.source).poll_frame(context)) {
            Some(Ok(frame)) => Poll::Ready(Some(Ok(frame.map_data(|data| self.on_data(data))))),
            Some(Err(error)) => {
                self.exchange.break_off();
                self.end = Some(Some(error));
                // hyper discards its unwritten bytes on an error, but flushes them while a body is pending.
                context.waker().wake_by_ref();
                Poll::Pending
            }
            None => {
                self.exchange.complete();
                self.end = Some(None);
                let held =
                    self.endpoint.as_mut().map(|search| search.release()).filter(|held| !held.is_empty());
                Poll::Ready(held.map(|held| Ok(Frame::data(held))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.endpoint.is_none() && self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.endpoint.is_none() { self.source.size_hint() } else { SizeHint::default() }
    }
}
