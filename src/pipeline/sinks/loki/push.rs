//! Pushes requests within the limits that Loki reports.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, RequestBuilder, Url};

use crate::base::event::unix_now;
use crate::pipeline::sinks::shared::FrameResult;
use crate::pipeline::sinks::shared::http_client::{Compression, RequestBody};
use crate::pipeline::sinks::shared::line_format::LineFormat;
use crate::pipeline::sinks::shared::network_sink::{Request, RequestError, SinkResponse};
use crate::pipeline::sinks::shared::protobuf::write_varint;
use crate::pipeline::sinks::shared::request_body::with_scratch;

use super::limits::{self, EntryLimits, Overflow};
use super::push_streams::Push;
use super::response::RESPONSE_LIMIT;
use super::{Loki, PushEncoding, TENANT, entry, names, response};

/// Maximum times a request is rewritten for newly learned limits: once per limit.
const MAX_REWRITES: usize = 4;

/// Room for a varint, a tag and four bytes of length.
const MAX_LITERAL_HEADER: usize = 16;

/// Turns the bytes after [`MAX_LITERAL_HEADER`] into a Snappy block of one literal.
///
/// Loki decodes Snappy after it has undone `Content-Encoding`, and gzip gains little on text that Snappy has compressed.
fn as_snappy_literal(buffer: &mut [u8]) -> &[u8] {
    let length = buffer.len() - MAX_LITERAL_HEADER;
    let mut header = Vec::new();
    write_varint(length as u64, &mut header);
    if let Some(last) = length.checked_sub(1) {
        header.push(63 << 2);
        header.extend_from_slice(&(last as u32).to_le_bytes());
    }
    let block = &mut buffer[MAX_LITERAL_HEADER - header.len()..];
    block[..header.len()].copy_from_slice(&header);
    block
}

impl Loki {
    /// Builds a request body within the known limits.
    pub(super) fn to_body(&self, request: &Request) -> Result<RequestBody, String> {
        let (limits, overflow) = (self.tenants.limits(request.group()), self.overflow());
        let named: Vec<_> =
            request.iter_frames().map(|piece| names::repair(piece.header, piece.body)).collect();
        let bodies: Vec<_> = named.iter().map(|body| limits::fit(body, limits, overflow)).collect();
        if bodies.iter().any(|body| matches!(body, Cow::Owned(_))) {
            self.log_limits(limits);
        }
        match self.encoding {
            PushEncoding::Protobuf if self.compression == Compression::Gzip => with_scratch(|buffer| {
                buffer.resize(MAX_LITERAL_HEADER, 0);
                entry::write_protobuf(request, &bodies, buffer);
                self.compression.compress_bytes(as_snappy_literal(buffer))
            }),
            PushEncoding::Protobuf => with_scratch(|buffer| {
                entry::write_protobuf(request, &bodies, buffer);
                let length = buffer.len();
                buffer.resize(length + snap::raw::max_compress_len(length), 0);
                let (plain, compressed) = buffer.split_at_mut(length);
                match snap::raw::Encoder::new().compress(plain, compressed) {
                    Ok(length) => Ok(compressed[..length].to_vec().into()),
                    Err(error) => Err(format!("cannot compress the request body: {error}")),
                }
            }),
            PushEncoding::Json => self.compression.compress(entry::json(request, &bodies)?),
        }
    }

    /// Starts an authenticated request for a tenant.
    pub(super) fn new_request(
        &self,
        method: Method,
        url: Url,
        tenant: &str,
    ) -> Result<RequestBuilder, RequestError> {
        let request = self.client.request(method, url);
        if tenant.is_empty() {
            return Ok(request);
        }
        let tenant = HeaderValue::from_str(tenant).map_err(|_| RequestError::Rejected {
            status: None,
            reason: "the tenant must be a single line of plain text".to_owned(),
        })?;
        Ok(request.header(TENANT, tenant))
    }

    /// Pushes a request. If Loki reports an exceeded limit, rewrites the request and retries immediately.
    pub(super) async fn send_once(&self, request: &Request) -> Result<SinkResponse, RequestError> {
        let content_type = match self.encoding {
            PushEncoding::Protobuf => "application/x-protobuf",
            PushEncoding::Json => "application/json",
        };
        let mut body = request.body().clone();
        let push = Push::new(request, &entry::LokiFormat);
        let mut rounds = 0;
        loop {
            self.streams.record_attempt(&push, unix_now());
            let mut builder = self.new_request(Method::POST, self.url.clone(), request.group())?;
            builder = builder.header(CONTENT_TYPE, content_type);
            // Snappy is implied by the protobuf encoding and needs no header.
            if let Some(encoding) = self.compression.name() {
                builder = builder.header(CONTENT_ENCODING, encoding);
            }
            let reply =
                self.client.send(builder.body(body.clone()), &self.display_url, RESPONSE_LIMIT).await?;
            if reply.status.as_u16() == 415 {
                reply.check_with_format_hint(&self.display_url, self.compression, "encoding")?;
            }
            let response = response::interpret(&reply, &push, &self.streams, &self.display_url);

            rounds += 1;
            // The body may predate limits learned from another response.
            if reply.status.as_u16() == 400
                && rounds <= MAX_REWRITES
                && self.tenants.learn(request.group(), &String::from_utf8_lossy(&reply.body))
                && let Ok(smaller) = self.to_body(request)
                && smaller.to_bytes() != body.to_bytes()
            {
                self.streams.record_omission(&push);
                if let Ok(SinkResponse::Each { mut results, after }) = response
                    && results.contains(&FrameResult::Stored)
                {
                    let others = results.iter_mut().filter(|result| **result != FrameResult::Stored);
                    others.for_each(|result| *result = FrameResult::Busy);
                    return Ok(SinkResponse::Each { results, after });
                }
                body = smaller;
                continue;
            }
            return response;
        }
    }

    /// How to handle fields that Loki does not accept as structured metadata.
    fn overflow(&self) -> Overflow {
        match self.line {
            LineFormat::Raw => Overflow::Dropped,
            _ => Overflow::Line { id: self.configured[1] },
        }
    }

    /// Describes the fallback when structured metadata is disabled, and how to enable it.
    pub(super) fn metadata_fallback_hint(&self) -> String {
        let fields = match self.line {
            LineFormat::Raw => {
                "fields that the raw line does not contain, such as container and tool, are left out"
            }
            LineFormat::Json | LineFormat::Beats => {
                "fields are members of the JSON line, where `| json` finds them"
            }
            LineFormat::Template(_) if self.configured[1] => {
                "fields follow the message in the line as name=value, where `| logfmt` finds them"
            }
            LineFormat::Template(_) => {
                "fields follow the message in the line as name=value, where `| logfmt` finds them; only the id is left out"
            }
        };
        format!(
            "{fields}. To enable it, set `allow_structured_metadata: true` under `limits_config` in Loki, which needs an index of schema \
             v13 and type tsdb"
        )
    }

    /// Logs once that structured metadata is being rewritten, and why.
    fn log_limits(&self, limits: EntryLimits) {
        if self.logged[usize::from(limits.has_metadata())].swap(true, Ordering::Relaxed) {
            return;
        }
        if !limits.has_metadata() {
            tracing::warn!(
                "{} rejects structured metadata; {}",
                self.display_url,
                self.metadata_fallback_hint()
            );
            return;
        }
        let outcome = match self.overflow() {
            Overflow::Line { .. } => "are moved into the line",
            Overflow::Dropped => "are left out, because the line is raw",
        };
        tracing::warn!(
            "{} accepts {} pairs or {} bytes of structured metadata per event; excess fields {outcome}. To store all of them as \
             structured metadata, raise `max_structured_metadata_entries_count` and `max_structured_metadata_size` under `limits_config` in \
             Loki",
            self.display_url,
            limits.entries,
            limits.size
        );
    }
}
