//! The `mcpp check --connect` probe: whether Loki accepts pushes and structured metadata.
//!
//! * An empty push verifies the URL, credentials and tenant.
//! * If `/config` is reachable, it shows whether structured metadata is enabled, and its limits.
//! * Otherwise the probe pushes an entry over the structured metadata limit. Loki rejects it either way, and the reason
//!   shows whether the feature is enabled. Only a Loki without that limit stores the entry, in a dedicated stream.
//! * A rejection names one limit, and Loki checks the size first. A rejected entry is therefore pushed again with large
//!   values, which cannot be stored either.

use prost::Message as _;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use crate::base::event::unix_now;
use crate::base::lexer::short_text::PaddedText;
use crate::base::text::template::Template;
use crate::pipeline::sinks::shared::http_client::{HttpResponse, SHORT_RESPONSE_LIMIT};
use crate::pipeline::sinks::shared::network_sink::RequestError;

use super::limits::{DISALLOWED, EntryLimits, TOO_LARGE, TOO_MANY, number_after};
use super::{Loki, PUSH_PATH, entry};

/// Read limit for `/config`, which is about 50 kB.
const MAX_CONFIG_BYTES: usize = 1 << 20;

/// Length of each value in the entry that tests the size limit. Their sum is four times the default limit.
const LARGE_VALUE_BYTES: usize = 2 << 10;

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
        401 if tenant.is_none() && pushed.body_excerpt().to_ascii_lowercase().contains("no org id") => {
            return Ok(format!("{answers}: it requires a tenant, which is set per event"));
        }
        _ => pushed.check(&loki.display_url)?,
    }
    let metadata = match read_config(loki, tenant).await {
        Some(support) => Some(support),
        None => test_metadata(loki, tenant).await,
    };
    Ok(match metadata {
        Some(MetadataSupport::Enabled { pairs, size }) => {
            let limits: Vec<String> =
                pairs.map(|pairs| format!("{pairs} pairs")).into_iter().chain(size).collect();
            match limits.is_empty() {
                true => format!("{answers} and accepts structured metadata"),
                false => format!(
                    "{answers} and accepts structured metadata, up to {} per entry",
                    limits.join(" and ")
                ),
            }
        }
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
#[derive(Debug, PartialEq, Eq)]
enum MetadataSupport {
    /// Enabled, with the limits that were found. The size includes its unit.
    Enabled {
        pairs: Option<usize>,
        size: Option<String>,
    },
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
async fn read_config(loki: &Loki, tenant: Option<&str>) -> Option<MetadataSupport> {
    let mut url = loki.url.clone();
    let path = format!("{}/config", url.path().strip_suffix(PUSH_PATH)?);
    url.set_path(&path);
    let request = loki.new_request(Method::GET, url, tenant.unwrap_or_default()).ok()?;
    let reply = loki.client.send(request, &loki.display_url, MAX_CONFIG_BYTES).await.ok()?;
    reply.status.is_success().then(|| parse_config(&String::from_utf8_lossy(&reply.body))).flatten()
}

/// Whether a configuration enables structured metadata. Loki omits settings that are `false`.
fn parse_config(config: &str) -> Option<MetadataSupport> {
    let mut lines = config.lines().skip_while(|line| !line.starts_with("limits_config:"));
    lines.next()?;
    let limits = lines.take_while(|line| line.starts_with(' '));
    let setting =
        |name: &str| limits.clone().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(": "));
    if setting("allow_structured_metadata") != Some("true") {
        return Some(MetadataSupport::Disabled);
    }
    // Zero means unlimited.
    let limit =
        |name| setting(name).filter(|value| !value.starts_with('0') && !value.contains(char::is_control));
    Some(MetadataSupport::Enabled {
        pairs: limit("max_structured_metadata_entries_count").and_then(|count| count.parse().ok()),
        size: limit("max_structured_metadata_size").map(str::to_owned),
    })
}

/// Finds the support and its limits from Loki's responses to test entries.
async fn test_metadata(loki: &Loki, tenant: Option<&str>) -> Option<MetadataSupport> {
    let mut support = push_test_entry(loki, tenant, b"1").await?;
    if let MetadataSupport::Enabled { pairs: Some(_), size } = &mut support
        && let Some(MetadataSupport::Enabled { size: found, .. }) =
            push_test_entry(loki, tenant, &[b'1'; LARGE_VALUE_BYTES]).await
    {
        *size = found;
    }
    Some(support)
}

/// Pushes an entry with too many pairs, each with `value`; `None` if the response is inconclusive.
async fn push_test_entry(loki: &Loki, tenant: Option<&str>, value: &[u8]) -> Option<MetadataSupport> {
    let mut body = Vec::new();
    let line = "sent by mcpp check --connect to find out whether Loki takes structured metadata";
    let mut writer = entry::EntryWriter::new(unix_now(), line.as_bytes(), &mut body);
    // Repeat one name, so that a Loki without the limit stores only one pair.
    (0..=EntryLimits::default().entries).for_each(|_| writer.metadata(&PaddedText::new(*b"check"), value));
    let entries = entry::read(&body).into_iter().collect();
    let push_request =
        entry::PushRequest { streams: vec![entry::LokiStream { labels: STREAM.to_owned(), entries }] };
    let compressed = snap::raw::Encoder::new().compress_vec(&push_request.encode_to_vec());
    let reply = push(loki, tenant, "application/x-protobuf", compressed.ok()?).await.ok()?;
    let text = String::from_utf8_lossy(&reply.body).to_ascii_lowercase();
    match reply.status.as_u16() {
        200 | 204 => Some(MetadataSupport::Stored),
        400 if text.contains(DISALLOWED) => Some(MetadataSupport::Disabled),
        400 if text.contains("structured metadata") => Some(MetadataSupport::Enabled {
            pairs: number_after(&text, TOO_MANY, "limit: '"),
            size: number_after(&text, TOO_LARGE, "limit: '").map(|size| format!("{size} bytes")),
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{MetadataSupport, parse_config};

    #[test]
    fn structured_metadata_support_is_read_from_the_config() {
        let config = |limits: &str| {
            format!("target: all\nlimits_config:\n  max_line_size: 256KB\n{limits}\nruler:\n  a: 1\n")
        };
        assert_eq!(
            parse_config(&config("  allow_structured_metadata: true")),
            Some(MetadataSupport::Enabled { pairs: None, size: None })
        );
        assert_eq!(parse_config(&config("  reject_old_samples: true")), Some(MetadataSupport::Disabled));
        assert_eq!(parse_config("<html>"), None);
        assert_eq!(parse_config(""), None);
    }
}
