//! Classifies HTTP responses and transport errors.

use std::time::{Duration, SystemTime};

use reqwest::header::{ACCEPT_ENCODING, HeaderMap, LOCATION, RETRY_AFTER};

use crate::base::config::http_defaults::{display_url, root_cause};
use crate::base::net::tls::explain;
use crate::pipeline::sinks::shared::network_sink::RequestError;

use super::tls::SETTING_NAMES;
use super::{Compression, HttpResponse};

/// Upper limit for `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The retryable error for a missing or incomplete response.
pub(super) fn transport_error(error: reqwest::Error, target: &str) -> RequestError {
    let error = error.without_url();
    let reason = if let Some(cause) = explain(&error, SETTING_NAMES) {
        format!("cannot connect to {target}: {cause}")
    } else if error.is_connect() {
        format!("cannot connect to {target}: {}{}", root_cause(&error), proxy_hint())
    } else if error.is_timeout() {
        format!("{target} did not respond in time")
    } else {
        format!("lost the connection to {target}: {}", root_cause(&error))
    };
    RequestError::Retryable { reason, after: None }
}

/// A hint for connection errors that a proxy may cause.
fn proxy_hint() -> String {
    const PROXIES: [&str; 6] =
        ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
    match PROXIES.iter().find(|name| std::env::var_os(name).is_some()) {
        Some(name) => {
            format!("; {name} is set: add the host to `NO_PROXY` to bypass the proxy")
        }
        None => String::new(),
    }
}

impl HttpResponse {
    /// Converts a non-success status into an error. `target` is the address shown in messages.
    pub fn check(&self, target: &str) -> Result<(), RequestError> {
        let status = self.status;
        if status.is_success() {
            return Ok(());
        }
        let excerpt = self.body_excerpt();
        let mut reason = format!("{target} answered {status}");
        if status.is_redirection() {
            let location = self.headers.get(LOCATION).and_then(|value| value.to_str().ok());
            match location.map(without_query) {
                Some(location) => {
                    reason += &format!(" to {}; redirects are not followed", self.quote(&location));
                }
                None => reason += "; redirects are not followed",
            }
        } else if !excerpt.is_empty() {
            reason += &format!(": {excerpt}");
        }
        let after = self.retry_after();
        Err(match status.as_u16() {
            // Throttling, unrelated to the events.
            408 | 425 | 429 | 503 => {
                RequestError::Retryable { reason, after: after.or(Some(Duration::ZERO)) }
            }
            400 if is_aws_throttling(self) => {
                RequestError::Retryable { reason, after: after.or(Some(Duration::ZERO)) }
            }
            500.. if after.is_some() => RequestError::Retryable { reason, after },
            // A gateway got no valid response from upstream.
            502 | 504 => RequestError::Retryable { reason, after },
            status @ 500.. => RequestError::ServerError { status, reason },
            // Wrong address, account or format: every event would fail, and none is at fault.
            300..=399 | 401..=407 | 410 | 411 | 415 | 421 | 426 | 451 => RequestError::Denied { reason },
            _ if refuses_credentials(self) => RequestError::Denied { reason },
            // AWS services answer 400 where others answer 404.
            400 if aws_error_type(self).contains("NotFound") => RequestError::Denied { reason },
            413 => RequestError::TooLarge { reason },
            other => RequestError::Rejected { status: Some(other), reason },
        })
    }

    /// Like [`HttpResponse::check`], but the error for status 415 names the setting to change: `compression` if the
    /// server does not support the encoding, else `format`.
    pub fn check_with_format_hint(
        &self,
        target: &str,
        compression: Compression,
        format: &str,
    ) -> Result<(), RequestError> {
        let reason = match self.check(target) {
            Err(RequestError::Denied { reason }) if self.status == 415 => reason,
            other => return other,
        };
        // RFC 9110, 15.5.16: this header means that the encoding is unsupported, and lists the accepted ones.
        let accepted = self.headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
        let remedy = match (compression.name(), accepted) {
            (Some(encoding), Some(accepted)) => format!(
                "the server does not accept {encoding}, only {}; change the setting `compression`",
                self.quote(if accepted.is_empty() { "uncompressed bodies" } else { accepted })
            ),
            (Some(encoding), None) => format!(
                "the server does not accept this {encoding} body; set `compression: none`, or change the setting `{format}`"
            ),
            (None, _) => {
                format!("the server does not accept this body format; change the setting `{format}`")
            }
        };
        Err(RequestError::Denied { reason: format!("{reason}; {remedy}") })
    }

    /// The delay requested by `Retry-After`.
    pub fn retry_after(&self) -> Option<Duration> {
        retry_after(&self.headers, SystemTime::now())
    }
}

/// Whether the server objects to the client's token, signature or certificate. nginx and some AWS services do so with 400.
pub(super) fn refuses_credentials(response: &HttpResponse) -> bool {
    const NGINX: [&str; 3] =
        ["The SSL certificate error", "No required SSL certificate", "The plain HTTP request"];
    const AWS: [&str; 4] = ["ExpiredToken", "InvalidSignature", "UnrecognizedClient", "AccessDenied"];
    if response.status != 400 {
        return matches!(response.status.as_u16(), 401 | 403 | 495..=497);
    }
    // Only fixed places count, because a rejection may quote an event.
    let title = response.body.strip_prefix(b"<html>\r\n<head><title>400 ").unwrap_or_default();
    let kind = aws_error_type(response);
    NGINX.iter().any(|text| title.starts_with(text.as_bytes())) || AWS.iter().any(|name| kind.contains(name))
}

/// Whether the error is one of those that AWS's SDKs retry as throttling.
fn is_aws_throttling(response: &HttpResponse) -> bool {
    const PARTS: [&str; 6] = [
        "Throttl",
        "TooManyRequests",
        "LimitExceeded",
        "ThroughputExceeded",
        "SlowDown",
        "PriorRequestNotComplete",
    ];
    let kind = aws_error_type(response);
    PARTS.iter().any(|part| kind.contains(part))
}

/// The name that an AWS service gives its error, in a header or in a JSON or XML document; empty for other servers.
fn aws_error_type(response: &HttpResponse) -> String {
    let header = response.headers.get("x-amzn-errortype").and_then(|value| value.to_str().ok());
    let document: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let xml = str::from_utf8(&response.body)
        .ok()
        .filter(|text| text.starts_with("<?xml") || text.starts_with("<Error"));
    let code = xml.and_then(|xml| xml.split_once("<Code>")?.1.split('<').next());
    header.or(document["__type"].as_str()).or(code).unwrap_or_default().to_owned()
}

/// Strips the query from an absolute or relative redirect location.
fn without_query(location: &str) -> String {
    let plain = || location.split(['?', '#']).next().unwrap_or_default().to_owned();
    reqwest::Url::parse(location).map_or_else(|_| plain(), |url| display_url(&url))
}

/// `Retry-After`, in seconds or as a date.
pub(super) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = match text.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let then = SystemTime::from(chrono::DateTime::parse_from_rfc2822(text).ok()?);
            then.duration_since(now).unwrap_or_default()
        }
    };
    Some(wait.min(MAX_RETRY_AFTER))
}
