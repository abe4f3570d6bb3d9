//! The index template for the `beats` format, which maps text as keywords so that Filebeat's dashboards work.
//!
//! * It is a legacy template of the lowest order, so it only fills gaps: other legacy templates are merged over it, and
//!   a composable one replaces it.
//! * An installed one is left unchanged.
//! * Accounts for Filebeat often may only write, so a refusal does not stop delivery.

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::document::RECORD_JSON;
use super::template;
use crate::output::http_client::SHORT_RESPONSE_LIMIT;
use crate::output::network_sink::RequestError;

/// Installs the template for an index pattern. Fails only if another attempt may succeed.
pub(super) async fn install(cluster: &Cluster, pattern: &str) -> Result<(), RequestError> {
    let (name, body) = (template::name(pattern), definition(pattern).to_string());
    let put = |request: reqwest::RequestBuilder| {
        request.header(CONTENT_TYPE, "application/json").body(body.clone())
    };
    let path = format!("_template/{name}?create=true");
    let (reply, to) = cluster.request(Method::PUT, &path, put, SHORT_RESPONSE_LIMIT).await?;
    let text = String::from_utf8_lossy(&reply.body);
    // Elasticsearch 8 rejects a legacy template whose indices a composable one covers.
    let is_covered = reply.status == 400 && (text.contains("already exists") || text.contains("composable"));
    match reply.check(&to) {
        Err(_) if is_covered => Ok(()),
        Err(error) if matches!(reply.status.as_u16(), 401 | 429 | 502..=504) => Err(error),
        Err(error) => {
            tracing::warn!(
                "cannot install the index template {name}: {error}; unless another template covers {pattern}, \
                 terms aggregations on its fields fail; grant `manage_index_templates`"
            );
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

fn definition(pattern: &str) -> Value {
    let text = json!({ "type": "text", "norms": false });
    json!({
        "index_patterns": [pattern],
        "order": -1,
        "settings": { "index.mapping.total_fields.limit": 10_000 },
        "mappings": {
            "date_detection": false,
            "properties": { "@timestamp": { "type": "date" } },
            // Rules instead of properties leave a record free to use `message` as an object.
            "dynamic_templates": [
                { "message": { "match": "message", "match_mapping_type": "string", "mapping": text } },
                { "reduced": { "path_match": RECORD_JSON, "mapping": { "type": "text", "index": false } } },
                { "strings_as_keyword": {
                    "match_mapping_type": "string",
                    "mapping": { "type": "keyword", "ignore_above": 1024 },
                } },
            ],
        },
    })
}
