//! The event stream that answers a POST. A server may close it before the answer, and the client then asks for what follows its last event.

use std::time::Duration;

use reqwest::Response;
use reqwest::header::HeaderValue;
use tokio::time::{sleep, timeout};

use super::old_sse::EventStream;
use super::{CLOSE_TIMEOUT, McpError, McpSession, ProbeMode, Route, RpcResponse};
use crate::base::lexer::sse::{EventParser, EventPart};
use crate::base::net::tasks;
use crate::mcp::answer_check::Delivery;

/// The wait of the official clients, unless the stream names one.
const DEFAULT_RETRY: Duration = Duration::from_secs(1);

/// The resumed streams in a row that may end without a new event.
const MAX_IDLE_RESUMPTIONS: u32 = 2;

/// Where a stream has ended.
struct Position {
    last_id: Vec<u8>,
    retry: Duration,
}

impl McpSession {
    /// Reads up to the response to the in-flight request.
    pub(super) async fn read_stream(&mut self, mut response: Response) -> Result<RpcResponse, McpError> {
        let mut position = Position { last_id: Vec::new(), retry: DEFAULT_RETRY };
        let mut idle_resumptions = 0;
        loop {
            let previous_id = position.last_id.clone();
            if let Some(answer) = self.read_events(response, &mut position).await? {
                return Ok(answer);
            }

            idle_resumptions = if position.last_id == previous_id { idle_resumptions + 1 } else { 0 };
            if idle_resumptions == MAX_IDLE_RESUMPTIONS {
                return Err(McpError::CutStream);
            }
            response = self.resume(&position).await.ok_or(McpError::CutStream)?;
        }
    }

    /// Returns `None` if the stream ends without the response.
    async fn read_events(
        &mut self,
        mut response: Response,
        position: &mut Position,
    ) -> Result<Option<RpcResponse>, McpError> {
        let (mut events, mut data, mut answer) = (EventParser::default(), Vec::new(), None);
        while let Ok(Some(piece)) = response.chunk().await {
            self.consume_budget(piece.len())?;
            events.push(&piece, |part| match part {
                EventPart::Data(more) => data.extend_from_slice(more),
                EventPart::End { .. } if answer.is_some() => {}
                EventPart::End { name, id } => {
                    if !id.is_empty() {
                        position.last_id = id.to_vec();
                    }
                    let message = RpcResponse::parse(std::mem::take(&mut data), Delivery::of_event(name));
                    answer = message.ok().filter(RpcResponse::is_response);
                }
            });
            if answer.is_some() {
                // The connection can serve another request only after the end of the stream.
                let rest = async move { while let Ok(Some(_)) = response.chunk().await {} };
                tasks::spawn(timeout(CLOSE_TIMEOUT, rest));
                return Ok(answer);
            }
        }

        position.retry = events.retry().unwrap_or(position.retry);
        Ok(None)
    }

    /// The stateless revision cannot resume. Neither does a sessionless listing, because a GET may take a client's stream.
    async fn resume(&self, position: &Position) -> Option<Response> {
        let Route::Http(client, url) = &self.endpoint.route else { return None };
        if position.last_id.is_empty()
            || self.endpoint.is_stateless
            || self.endpoint.mode == ProbeMode::Sessionless
        {
            return None;
        }

        let last_id = HeaderValue::from_bytes(&position.last_id).ok()?;
        sleep(position.retry).await;
        let request = EventStream::request(client, url, &self.headers).header("last-event-id", last_id);
        request.send().await.ok().filter(|response| response.status().is_success())
    }
}
