//! The setting `headers` of sinks whose headers are constant.

use std::collections::BTreeMap;

use reqwest::header::{HeaderName, HeaderValue};

use super::HttpClient;
use crate::base::config::{Diags, Settings};

/// Whether the client or the sink sets a header itself.
pub fn is_reserved(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["connection", "host", "te", "transfer-encoding", "user-agent"].contains(&name.as_str())
        || ["content-", "grpc-"].iter().any(|prefix| name.starts_with(prefix))
}

impl HttpClient {
    /// Sends these headers with every request, and masks their secrets in responses. Invalid ones are reported.
    pub fn with_headers(
        mut self,
        all: &BTreeMap<String, String>,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> HttpClient {
        for (name, text) in all {
            let mut report =
                |message: String| diags.error(given.range_at(&["headers", name]), message, "here", None);
            match (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(text.trim())) {
                (Err(_), _) => report(format!("`{name}` is not a valid header name")),
                (_, Err(_)) => report(format!("the value of `{name}` must be a single line of plain text")),
                _ if is_reserved(name) => report(format!("`{name}` is set by mcpp itself")),
                (Ok(known), Ok(mut value)) => {
                    value.set_sensitive(true);
                    self.headers.insert(known, value);
                    self.mask_header(name, text, given);
                }
            }
        }
        self
    }
}
