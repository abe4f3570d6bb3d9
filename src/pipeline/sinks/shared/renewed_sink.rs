//! Sends through a new instance of a network sink whenever its certificate or secret files change.
//!
//! * Any instance can send any frame, as after a restart with a spool. The first one keeps encoding, so lanes take no lock.
//! * Requests in flight finish on their own instance.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::delivery_settings::DeliveryOptions;
use super::network_sink::{NetworkSink, Request, RequestError, RequestFrame, SinkResponse};
use super::request_body::RequestBody;
use super::{AnySink, Chunk, EventInterest, SendError, SinkKind};
use crate::base::config::renewal::{Renewable, credential_files};
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, EventKey, FieldDemand, Schema};
use crate::base::telemetry::error_chain;

type Instance = Arc<Box<dyn NetworkSink>>;

struct RenewedSink {
    first: Instance,
    newest: Renewable<Box<dyn NetworkSink>>,
    /// The instance that sent last, and may have connections.
    connected: Mutex<Instance>,
}

/// Builds a sink that follows its credential files.
pub fn build(kind: &'static SinkKind, settings: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let sink = match (kind.build)(settings, diags)? {
        AnySink::Network(sink) if !credential_files(settings).is_empty() => sink,
        other => return Some(other),
    };
    let newest = Renewable::new(sink, vec![settings.into()], |all, diags| {
        let AnySink::Network(sink) = (kind.build)(&all[0], diags)? else { return None };
        sink.open().map_err(|error| diags.error(all[0].range(), error_chain(&error), "here", None)).ok()?;
        Some(sink)
    });
    let first = newest.current();
    Some(AnySink::Network(Box::new(RenewedSink { connected: Mutex::new(first.clone()), first, newest })))
}

impl RenewedSink {
    fn connected(&self) -> MutexGuard<'_, Instance> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the sink's own method")]
impl NetworkSink for RenewedSink {
    fn first_part(&self, request: &Request) -> Option<Vec<usize>> {
        self.newest.current().first_part(request)
    }

    fn build_body(&self, request: &Request) -> Result<RequestBody, String> {
        self.newest.current().build_body(request)
    }

    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move {
            let sink = self.newest.current();
            let previous = std::mem::replace(&mut *self.connected(), sink.clone());
            if !Arc::ptr_eq(&previous, &sink) {
                previous.close().await;
            }
            if request.attempts() == 0 || Arc::ptr_eq(&self.first, &sink) {
                return sink.send(request).await;
            }
            // The body of an earlier attempt may contain an old secret.
            let mut request = request.clone();
            request.release_body();
            request.prepare(&**sink).map_err(|reason| RequestError::Rejected { status: None, reason })?;
            sink.send(&request).await
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        let sink = self.connected().clone();
        Box::pin(async move { sink.close().await })
    }

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        self.first.check(input, settings, diags)
    }

    fn accepts(&self, event: &Event<'_>) -> bool {
        self.first.accepts(event)
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        self.first.encode(event, chunk)
    }

    fn seal(&self, chunk: &mut Chunk, first_pending: Option<EventKey>) {
        self.first.seal(chunk, first_pending)
    }

    fn delivery(&self) -> DeliveryOptions {
        self.first.delivery()
    }

    fn open(&self) -> Result<(), SendError> {
        self.first.open()
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        self.first.probe()
    }

    fn dead_letter_body<'a>(&self, frame: &RequestFrame<'a>) -> Cow<'a, [u8]> {
        self.first.dead_letter_body(frame)
    }

    fn preview(&self, group: &str, frame: &RequestFrame<'_>) -> Result<Vec<(&'static str, String)>, String> {
        self.first.preview(group, frame)
    }

    fn demand(&self) -> FieldDemand {
        self.first.demand()
    }

    fn wants(&self) -> EventInterest {
        self.first.wants()
    }

    fn group_name(&self, group: &str, frame: &RequestFrame<'_>) -> Option<String> {
        self.first.group_name(group, frame)
    }

    fn retry_group<'a>(&self, frame: &RequestFrame<'a>) -> &'a [u8] {
        self.first.retry_group(frame)
    }
}
