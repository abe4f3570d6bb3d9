//! The `mcpp check --connect` probe: whether the server takes the sink's requests.
//!
//! Receivers answer HEAD with any status, so only a POST shows their verdict. It has no events.

use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap};
use reqwest::{Method, Url};

use super::{BodyFormat, HttpSink, RequestEnvelope};
use crate::pipeline::sinks::shared::http_client::{HttpResponse, SHORT_RESPONSE_LIMIT};
use crate::pipeline::sinks::shared::network_sink::RequestError;

const UNTESTED: &str = "only an event can test its path and credentials";

impl HttpSink {
    /// Describes the server's answer.
    pub(super) async fn ask_without_events(&self) -> Result<String, RequestError> {
        let to = &self.display_url;
        let Some(body) = self.empty_batch() else {
            let reply = self.ask(Method::HEAD, None).await?;
            if matches!(reply.status.as_u16(), 300..=399 | 401 | 403 | 407 | 500 | 502..) {
                reply.check(to)?;
            }
            return Ok(format!("{to} answers {} to HEAD; {UNTESTED}", reply.status));
        };

        let reply = self.ask(Method::POST, Some(body)).await?;
        let answer = format!("{to} answers {} to an empty batch", reply.status);
        match reply.check(to) {
            Ok(()) => Ok(answer),
            // A receiver may want at least one event.
            Err(RequestError::Rejected { .. }) => Ok(format!("{answer}; {UNTESTED}")),
            Err(error) => Err(error),
        }
    }

    /// `None` if even an empty request may have an effect: a webhook fires, a PUT replaces something, or the URL is no real one.
    fn empty_batch(&self) -> Option<Vec<u8>> {
        if self.url.is_none() || self.method != Method::POST {
            return None;
        }
        match (self.format, &self.envelope) {
            (BodyFormat::Event, _) => None,
            (BodyFormat::Ndjson, _) => Some(Vec::new()),
            (BodyFormat::JsonArray, None) => Some(b"[]".to_vec()),
            (BodyFormat::JsonArray, Some(RequestEnvelope { before, after })) => {
                Some([&before[..], b"[]", after].concat())
            }
        }
    }

    async fn ask(&self, method: Method, body: Option<Vec<u8>>) -> Result<HttpResponse, RequestError> {
        let url = match &self.url {
            Some(url) => url.clone(),
            None => Url::parse(&self.display_url).map_err(|error| RequestError::unreachable(&error))?,
        };
        let mut request = self.client.request(method, url);
        if let Some(body) = body {
            request = request
                .header(CONTENT_TYPE, self.content_type())
                .header(CONTENT_LENGTH, body.len())
                .body(body);
        }

        let constants =
            self.headers.iter().filter_map(|header| Some((header.name.clone(), header.constant.clone()?)));
        self.client
            .send(request.headers(HeaderMap::from_iter(constants)), &self.display_url, SHORT_RESPONSE_LIMIT)
            .await
    }
}
