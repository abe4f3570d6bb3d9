//! The requests without a message that a client needs before its handshake: those of OAuth, and the stream of the old SSE
//! transport.

use super::{CallTable, Channel, ExchangeEnd, Notice, Reporter};

/// A request before the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRequest {
    /// The request for a token, which ends a sign-in.
    Token,
    /// An earlier step of OAuth: metadata, registration or authorization.
    Authorization,
    /// The stream that names the endpoint for messages.
    Stream,
}

impl<R: Reporter> CallTable<R> {
    /// Reports a request that has kept its client out, and a token, which shows that sign-ins work.
    pub fn on_access_end(&mut self, request: AccessRequest, channel: &Channel, end: ExchangeEnd) {
        let is_answered = channel.status.is_some_and(|status| status.is_success());
        self.has_sign_in |= is_answered && request != AccessRequest::Stream;
        self.has_streams |= is_answered && request == AccessRequest::Stream;

        let has_failed = match (request, channel.status.map(|status| status.as_u16())) {
            // The clients of streamable HTTP work without it.
            (AccessRequest::Stream, _) if self.has_answered && !self.has_streams => false,
            // A server may send its headers only with the first event.
            (AccessRequest::Stream, None) => end != ExchangeEnd::ClientLeft,
            (_, None | Some(429 | 500 | 502..)) => true,
            // A scanner asks any server for a token.
            (AccessRequest::Token, Some(status)) => {
                self.has_sign_in && status >= 400 && !is_routine(&channel.error_text)
            }
            (AccessRequest::Stream, Some(status)) => {
                matches!(status, 403 | 421)
                    || status == 404 && self.has_streams
                    || status == 401 && channel.credentials != 0
            }
            (AccessRequest::Authorization, Some(status)) => self.has_sign_in && matches!(status, 400 | 422),
        };

        let has_token = request == AccessRequest::Token && is_answered;
        if (has_failed || has_token) && !channel.is_probe {
            self.reporter.notify(Notice::Access { request, channel, has_failed });
        }
    }
}

/// Whether OAuth's error code only makes its client sign in again, or wait for a person.
fn is_routine(words: &[u8]) -> bool {
    let codes = ["invalid_grant", "authorization_pending", "slow_down", "expired_token", "access_denied"];
    codes.iter().any(|code| memchr::memmem::find(words, code.as_bytes()).is_some())
}
