//! The `mcpp check --connect` probe: whether Loki accepts pushes and structured metadata.
//!
//! * An empty push verifies the URL, credentials and tenant.
//! * If `/config` is reachable, it shows whether structured metadata is enabled.
//! * Otherwise the probe pushes an entry over the structured metadata limit. Loki rejects it either way, and the reason
//!   shows whether the feature is enabled. Only a Loki without that limit stores the entry, in a dedicated stream.

use prost::Message as _;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use crate::event::unix_now;
use crate::output::http_client::{HttpResponse, SHORT_RESPONSE_LIMIT};
use crate::output::network_sink::RequestError;
use crate::output::template::Template;

use super::limits::{DISALLOWED, EntryLimits};
use super::{Loki, PUSH_PATH, entry};

/// Read limit for `/config`, which is about 50 kB.
const MAX_CONFIG_BYTES: usize = 1 << 20;

/// The stream of the test entry.
const STREAM: &str = "{service_name=\"mcpp-check\"}";

/// Probes Loki and returns a one-line summary.
pub(super) async fn probe(loki: &Loki) -> Result<String, RequestError> {
    let tenant = loki.tenant.as_ref().map_or(Some(""), Template::as_constant);
    let pushed = push(loki, tenant, "application/json", br#"{"streams":[]}"#.to_vec()).await?;
    let answers = format!("{} answers {}", loki.display_url, pushed.status);
    match pushed.status.as_u16() {
        // Loki rejects an empty push with either status.
        400 | 422 => {}
        401 if tenant.is_none() && pushed.body_excerpt().contains("no org id") => {
            return Ok(format!("{answers}: it requires a tenant, which is set per event"));
        }
        _ => pushed.check(&loki.display_url)?,
    }
    let metadata = match read_config(loki, tenant).await {
        Some(true) => Some(MetadataSupport::Enabled),
        Some(false) => Some(MetadataSupport::Disabled),
        None => push_test_entry(loki, tenant).await,
    };
    Ok(match metadata {
        Some(MetadataSupport::Enabled) => format!("{answers} and accepts structured metadata"),
        Some(MetadataSupport::Stored) => {
            format!(
                "{answers} and accepts structured metadata: it stored one test entry in the stream {STREAM}"
            )
        }
        Some(MetadataSupport::Disabled) => {
            format!("{answers} and rejects structured metadata: {}", loki.metadata_fallback_hint())
        }
        None => answers,
    })
}

/// Whether Loki accepts structured metadata.
enum MetadataSupport {
    Enabled,
    /// Enabled, and the test entry was stored.
    Stored,
    Disabled,
}

async fn push(
    loki: &Loki,
    tenant: Option<&str>,
    content_type: &str,
    body: Vec<u8>,
) -> Result<HttpResponse, RequestError> {
    let request = loki.new_request(Method::POST, loki.url.clone(), tenant.unwrap_or_default())?;
    loki.client
        .send(request.header(CONTENT_TYPE, content_type).body(body), &loki.display_url, SHORT_RESPONSE_LIMIT)
        .await
}

/// Whether `/config` enables structured metadata, if it can be read.
async fn read_config(loki: &Loki, tenant: Option<&str>) -> Option<bool> {
    let mut url = loki.url.clone();
    let path = format!("{}/config", url.path().strip_suffix(PUSH_PATH)?);
    url.set_path(&path);
    let request = loki.new_request(Method::GET, url, tenant.unwrap_or_default()).ok()?;
    let reply = loki.client.send(request, &loki.display_url, MAX_CONFIG_BYTES).await.ok()?;
    reply.status.is_success().then(|| is_allowed(&String::from_utf8_lossy(&reply.body))).flatten()
}

/// Whether a configuration enables structured metadata. Loki omits settings that are `false`.
fn is_allowed(config: &str) -> Option<bool> {
    let mut lines = config.lines().skip_while(|line| !line.starts_with("limits_config:"));
    lines.next()?;
    let mut limits = lines.take_while(|line| line.starts_with(' '));
    Some(limits.any(|line| line.trim() == "allow_structured_metadata: true"))
}

/// Pushes an entry with too much structured metadata; `None` if the response is inconclusive.
async fn push_test_entry(loki: &Loki, tenant: Option<&str>) -> Option<MetadataSupport> {
    let mut body = Vec::new();
    let line = "sent by mcpp check --connect to find out whether Loki takes structured metadata";
    let mut writer = entry::EntryWriter::new(unix_now(), line.as_bytes(), &mut body);
    // Repeat one name, so that a Loki without the limit stores only one pair.
    (0..=EntryLimits::default().entries).for_each(|_| writer.metadata(b"check", b"1"));
    let entries = entry::read(&body).into_iter().collect();
    let push_request =
        entry::PushRequest { streams: vec![entry::LokiStream { labels: STREAM.to_owned(), entries }] };
    let compressed = snap::raw::Encoder::new().compress_vec(&push_request.encode_to_vec());
    let reply = push(loki, tenant, "application/x-protobuf", compressed.ok()?).await.ok()?;
    let text = String::from_utf8_lossy(&reply.body);
    match reply.status.as_u16() {
        200 | 204 => Some(MetadataSupport::Stored),
        400 if text.contains(DISALLOWED) => Some(MetadataSupport::Disabled),
        400 if text.contains("structured metadata") => Some(MetadataSupport::Enabled),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::is_allowed;

    #[test]
    fn structured_metadata_support_is_read_from_the_config() {
        let config = |limits: &str| {
            format!("target: all\nlimits_config:\n  max_line_size: 256KB\n{limits}\nruler:\n  a: 1\n")
        };
        assert_eq!(is_allowed(&config("  allow_structured_metadata: true")), Some(true));
        assert_eq!(is_allowed(&config("  reject_old_samples: true")), Some(false));
        assert_eq!(is_allowed("<html>"), None);
        assert_eq!(is_allowed(""), None);
    }
}
