//! Bulk requests and responses.
//!
//! * If a response has no errors, its items are only counted; no JSON tree is built.
//! * A document rejected because of index or cluster state is retried, whatever the status.
//! * A response that is truncated or has the wrong number of items is invalid, and the request is retried.

use std::borrow::Cow;
use std::collections::HashSet;
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Operation;
use crate::base::text::ndjson;
use crate::pipeline::sinks::shared::network_sink::{RequestError, RequestFrame, SinkResponse};
use crate::pipeline::sinks::shared::{ChunkResult, FrameResult, Rejection};

/// The `filter_path` parameter. It shrinks the response from hundreds of bytes per document to a few.
pub(super) const FILTER_PATH: &str = "errors,items.*.status,items.*.error,items.*.failure_store";

/// The reason for a document that Elasticsearch 9 reports as created, although no search finds it.
pub(super) const IN_FAILURE_STORE: &str =
    "the data stream put the document into its failure store; search `NAME::failures` for the cause";

/// The start of the reason for which a time series collection of Amazon OpenSearch Serverless rejects a document with an id.
pub(super) const ID_REFUSED: &str = "illegal_argument_exception: Document ID is not supported";

/// Approximate size of an action line.
const ACTION_BYTES: usize = 100;

/// Builds the body for `count` documents totalling `size` bytes: an action line (index and id), then the document line,
/// for each.
pub(super) fn body<'a>(
    documents: impl Iterator<Item = (RequestFrame<'a>, Cow<'a, [u8]>)>,
    (count, size): (usize, usize),
    operation: Operation,
    with_id: bool,
) -> Vec<u8> {
    let mut body = Vec::with_capacity(size + count * ACTION_BYTES);
    for (piece, document) in documents {
        body.extend_from_slice(match operation {
            Operation::Create => b"{\"create\":{\"_index\":\"",
            Operation::Index => b"{\"index\":{\"_index\":\"",
        });
        crate::base::event::escape::escape_into(piece.header, &mut body);
        body.push(b'"');
        if let Some(id) = piece.frame.id.filter(|_| with_id) {
            body.extend_from_slice(b",\"_id\":\"");
            ndjson::hex(id, &mut body);
            body.push(b'"');
        }
        body.extend_from_slice(b"}}\n");
        body.extend_from_slice(&document);
    }
    body
}

/// First parsing pass: the error flag and the item count.
#[derive(Deserialize)]
struct BulkSummary {
    errors: bool,
    #[serde(default)]
    items: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct BulkDetails<'a> {
    #[serde(borrow)]
    items: Vec<BulkAction<'a>>,
}

/// `{"create": {…}}`: the name of the operation does not matter.
#[derive(Deserialize)]
struct BulkAction<'a> {
    #[serde(borrow, alias = "index", alias = "update", alias = "delete")]
    create: BulkItem<'a>,
}

#[derive(Deserialize)]
struct BulkItem<'a> {
    status: u16,
    #[serde(default, borrow)]
    error: Option<BulkFailure<'a>>,
    #[serde(default, borrow)]
    failure_store: Cow<'a, str>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum BulkFailure<'a> {
    Structured(#[serde(borrow)] FailureReason<'a>),
    Text(String),
    Other(IgnoredAny),
}

#[derive(Deserialize)]
struct FailureReason<'a> {
    #[serde(rename = "type", default, borrow)]
    kind: Cow<'a, str>,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default, borrow)]
    caused_by: Option<Box<FailureReason<'a>>>,
}

/// Prefixes of `TYPE: REASON` for status 400 rejections caused by index or cluster state. Elasticsearch and OpenSearch
/// use the same texts.
const STATE_ERRORS: [&str; 9] = [
    "index_closed_exception: ",
    // The index cannot be created: the shard limit is reached, or its template has invalid settings.
    "validation_exception: ",
    // The shard limit, as some clusters report it.
    "illegal_argument_exception: Validation Failed: 1: this action would add ",
    // The index requires a routing value for each document.
    "routing_missing_exception: ",
    "illegal_argument_exception: no write index is defined for alias [",
    "illegal_argument_exception: pipeline with id [",
    "illegal_argument_exception: only write ops with an op_type of create are allowed in data streams",
    // The limit of 2 billion documents per shard. Lucene writes `cannot`, the server `can't`.
    "illegal_argument_exception: number of documents in the index can",
    "illegal_argument_exception: Number of documents in the index can",
];

/// Parses the response to a request of `sent` documents. With `with_id`, mcpp assigned the ids, so a conflict means
/// already stored.
pub(super) fn parse_response(
    body: &[u8],
    sent: usize,
    with_id: bool,
    to: &str,
) -> Result<ChunkResult, RequestError> {
    let invalid = |why: String| RequestError::Retryable {
        reason: format!("{to} returned an invalid bulk response: {why}"),
        after: None,
    };
    let summary: BulkSummary = serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    if summary.items.len() != sent {
        return Err(invalid(format!("{} results for {sent} documents", summary.items.len())));
    }
    if !summary.errors && memchr::memmem::find(body, b"\"used\"").is_none() {
        return Ok(ChunkResult::AllStored);
    }
    let details: BulkDetails<'_> =
        serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    let item_result = |BulkAction { create: item }: BulkAction<'_>| {
        let status = item.status;
        if item.failure_store == "used" {
            return FrameResult::Rejected(Rejection::from_reason(IN_FAILURE_STORE));
        }
        if matches!(status, 200..=299) || status == 409 && with_id {
            return FrameResult::Stored;
        }
        let rejection = Rejection { status: Some(status), reason: describe_failure(item.error.as_ref()) };
        match status {
            // Not caused by the document: permissions, an index that cannot be created, a full disk or queue.
            401 | 403 | 404 | 408 | 425 | 429 | 500.. => FrameResult::Retry(rejection),
            _ if is_state_error(&rejection) => FrameResult::Retry(rejection),
            _ => FrameResult::Rejected(rejection),
        }
    };
    Ok(ChunkResult::Each(details.items.into_iter().map(item_result).collect()))
}

/// Whether the document was rejected for having an id.
pub(super) fn refuses_id(result: &FrameResult) -> bool {
    matches!(result, FrameResult::Rejected(rejection) if rejection.reason.starts_with(ID_REFUSED))
}

/// Whether the index or cluster is in a state that rejects every document.
fn is_state_error(rejection: &Rejection) -> bool {
    STATE_ERRORS.iter().any(|state| rejection.reason.starts_with(state))
}

/// Retries the rejected documents of an index that has stored none, unless the error is about a document.
pub(super) fn retry_refusals_of_indices<'a>(
    indices: impl Iterator<Item = &'a [u8]>,
    results: &mut [FrameResult],
) {
    let indices: Vec<&[u8]> = indices.collect();
    let stored = indices.iter().zip(&*results).filter(|(_, result)| **result == FrameResult::Stored);
    let working: HashSet<&[u8]> = stored.map(|(index, _)| *index).collect();

    for (index, result) in indices.iter().zip(results) {
        if let FrameResult::Rejected(rejection) = result
            && !working.contains(index)
            && !is_about_document(rejection)
        {
            *result = FrameResult::Retry(rejection.clone());
        }
    }
}

/// Whether the error is one of parsing, mapping or processing a document.
fn is_about_document(rejection: &Rejection) -> bool {
    const TYPES: [&str; 5] = ["pars", "mapp", "x_content", "illegal_argument", "script"];
    let kind = rejection.reason.split(':').next().unwrap_or_default();
    rejection.status != Some(400) || TYPES.iter().any(|part| kind.contains(part))
}

/// Whether a node or the cluster is overloaded or did not respond. Neither is specific to an index.
fn is_overload(rejection: &Rejection) -> bool {
    match rejection.status {
        // OpenSearch also uses this status for indices blocked by a full disk.
        Some(429) => !rejection.reason.starts_with("cluster_block_exception"),
        Some(408 | 425) | None => true,
        _ => false,
    }
}

/// Combines per-document results into a response. If every document needs a retry, the request fails with the first
/// reason, unless the sink writes to several indices (`has_groups`) and the cause is specific to an index.
pub(super) fn combine_results(
    mut results: Vec<FrameResult>,
    retry_after: Option<Duration>,
    has_groups: bool,
    to: &str,
) -> Result<SinkResponse, RequestError> {
    let rejections: Vec<&Rejection> = results
        .iter()
        .filter_map(|result| if let FrameResult::Retry(rejection) = result { Some(rejection) } else { None })
        .collect();
    if rejections.len() < results.len() {
        for result in &mut results {
            // Other documents were stored. Some shards may stay unavailable or full for a long time, so do not blame
            // this document.
            if matches!(result, FrameResult::Retry(rejection) if is_overload(rejection) || rejection.status > Some(500))
            {
                *result = FrameResult::Busy;
            }
        }
        return Ok(SinkResponse::Each { results, after: retry_after });
    }
    let Some(first) = rejections.first() else { return Ok(SinkResponse::AllStored) };
    if has_groups && !rejections.iter().all(|rejection| is_overload(rejection)) {
        return Ok(SinkResponse::Each { results, after: retry_after });
    }
    let reason = match first.status {
        Some(status) => format!("{to} answered {status} for a document: {}", first.reason),
        None => first.reason.clone(),
    };
    // The cluster rejects all of them until its settings or state change.
    let is_locked = |rejection: &&Rejection| {
        matches!(rejection.status, Some(401 | 403 | 404)) || is_state_error(rejection)
    };
    match rejections.iter().all(is_locked) {
        true => Err(RequestError::Denied { reason }),
        false => Err(RequestError::Retryable { reason, after: retry_after }),
    }
}

/// Formats a failure and its causes on one line.
fn describe_failure(failure: Option<&BulkFailure<'_>>) -> String {
    let text = match failure {
        Some(BulkFailure::Structured(root)) => {
            let mut text = String::new();
            let mut next = Some(root);
            while let Some(cause) = next {
                let reason = cause.reason.as_deref().unwrap_or("no reason");
                if !text.contains(reason) {
                    text += if text.is_empty() { "" } else { ": " };
                    if !cause.kind.is_empty() {
                        text += &format!("{}: ", cause.kind);
                    }
                    text += reason;
                }
                next = cause.caused_by.as_deref();
            }
            text
        }
        Some(BulkFailure::Text(text)) => text.clone(),
        _ => "no reason".to_owned(),
    };
    text.chars().take(1000).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_error_blames_a_document_only_if_its_index_stores_others() {
        let error = |reason: &str| Rejection { status: Some(400), reason: reason.to_owned() };
        let (name, mapping) =
            (error("invalid_index_name_exception: no"), error("mapper_parsing_exception: no"));
        let rejected = |error: &Rejection| FrameResult::Rejected(error.clone());

        let mut results = [rejected(&name), rejected(&mapping), rejected(&name), FrameResult::Stored];
        retry_refusals_of_indices(["a", "b", "c", "c"].into_iter().map(str::as_bytes), &mut results);
        assert_eq!(
            results,
            [FrameResult::Retry(name.clone()), rejected(&mapping), rejected(&name), FrameResult::Stored]
        );
    }

    fn read(body: &str, sent: usize) -> Result<ChunkResult, RequestError> {
        parse_response(body.as_bytes(), sent, true, "http://a")
    }

    fn rejection(status: u16, reason: &str) -> Rejection {
        Rejection { status: Some(status), reason: reason.to_owned() }
    }

    #[test]
    fn response_without_errors_means_all_stored() {
        let body =
            r#"{"took":3,"errors":false,"items":[{"create":{"status":201}},{"index":{"status":200}}]}"#;
        assert_eq!(read(body, 2), Ok(ChunkResult::AllStored));
    }

    #[test]
    fn each_document_gets_its_own_result() {
        let body = r#"{"errors":true,"items":[
            {"create":{"status":201}},
            {"create":{"status":409,"error":{"type":"version_conflict_engine_exception","reason":"exists"}}},
            {"create":{"status":429,"error":{"type":"rejected","reason":"full"}}},
            {"create":{"status":503,"error":{"type":"unavailable","reason":"shard"}}},
            {"create":{"status":403,"error":{"type":"cluster_block_exception","reason":"read-only"}}},
            {"create":{"status":400,"error":{"type":"mapper_parsing_exception","reason":"failed to parse",
                "caused_by":{"type":"illegal_argument_exception","reason":"For input\nstring"}}}},
            {"create":{"status":400}}]}"#;
        let Ok(ChunkResult::Each(verdicts)) = read(body, 7) else { panic!("each has a verdict") };
        let parse = "mapper_parsing_exception: failed to parse: illegal_argument_exception: For input string";
        assert_eq!(
            verdicts,
            [
                FrameResult::Stored,
                FrameResult::Stored,
                FrameResult::Retry(rejection(429, "rejected: full")),
                FrameResult::Retry(rejection(503, "unavailable: shard")),
                FrameResult::Retry(rejection(403, "cluster_block_exception: read-only")),
                FrameResult::Rejected(rejection(400, parse)),
                FrameResult::Rejected(rejection(400, "no reason")),
            ]
        );
        let conflict = r#"{"errors":true,"items":[{"create":{"status":409}}]}"#;
        let Ok(ChunkResult::Each(verdicts)) = parse_response(conflict.as_bytes(), 1, false, "a") else {
            panic!()
        };
        assert_eq!(verdicts, [FrameResult::Rejected(rejection(409, "no reason"))]);
    }

    #[test]
    fn incomplete_response_is_invalid() {
        for body in [
            "",
            "{}",
            r#"{"errors":false,"items":[{"create":{"status":201}}]"#,
            r#"{"errors":false,"items":[]}"#,
            r#"{"errors":true,"items":[{"create":{"status":201}}]}"#,
            r#"<html>"#,
        ] {
            assert!(matches!(read(body, 2), Err(RequestError::Retryable { .. })), "{body}");
        }
    }

    /// Outcome of a single-document request that is rejected with this status, type and reason.
    fn rejected(status: u16, kind: &str, reason: &str) -> Result<SinkResponse, RequestError> {
        let item = serde_json::json!({ "status": status, "error": { "type": kind, "reason": reason } });
        let body = serde_json::json!({ "errors": true, "items": [{ "create": item }] }).to_string();
        match read(&body, 1) {
            Ok(ChunkResult::Each(verdicts)) => combine_results(verdicts, None, false, "http://a"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn permission_errors_are_denied_not_dropped() {
        let denied =
            RequestError::Denied { reason: "http://a answered 403 for a document: security: no".into() };
        assert_eq!(rejected(403, "security", "no"), Err(denied));
    }

    #[test]
    fn cluster_state_errors_are_not_blamed_on_documents() {
        // Responses of OpenSearch 2.19 and Elasticsearch 7.10; the last two are from their source code.
        for (kind, reason) in [
            (
                "validation_exception",
                "Validation Failed: 1: this action would add [2] total shards, but this cluster currently has \
                 [6]/[1] maximum shards open;",
            ),
            ("index_closed_exception", "closed"),
            (
                "illegal_argument_exception",
                "no write index is defined for alias [a]. The write index may be explicitly disabled using \
                 is_write_index=false or the alias points to multiple indices without one being designated as a \
                 write index",
            ),
            ("illegal_argument_exception", "pipeline with id [nope] does not exist"),
            ("routing_missing_exception", "routing is required for [a]/[1]"),
            (
                "illegal_argument_exception",
                "only write ops with an op_type of create are allowed in data streams",
            ),
            ("illegal_argument_exception", "Number of documents in the index can't exceed [2147483519]"),
            ("illegal_argument_exception", "number of documents in the index cannot exceed 2147483519"),
        ] {
            let reported = format!("http://a answered 400 for a document: {kind}: {reason}");
            assert_eq!(rejected(400, kind, reason), Err(RequestError::Denied { reason: reported }));
        }
        let limit = "Validation Failed: 1: this action would add [10] total shards, but this cluster currently has \
                       [2402]/[2000] maximum shards open;";
        assert!(matches!(
            rejected(400, "illegal_argument_exception", limit),
            Err(RequestError::Denied { .. })
        ));
        // A document may quote the same words.
        let quoted = "failed to parse field [a]: no write index is defined for alias [a]";
        assert!(matches!(rejected(400, "mapper_parsing_exception", quoted), Ok(SinkResponse::Each { .. })));
    }

    #[test]
    fn one_of_several_indices_fails_alone_and_an_overloaded_cluster_as_a_whole() {
        let closed = FrameResult::Retry(rejection(400, "index_closed_exception: closed"));
        let away =
            FrameResult::Retry(rejection(503, "unavailable_shards_exception: primary shard is not active"));
        let full = FrameResult::Retry(rejection(429, "es_rejected_execution_exception: queue"));
        let conclude = |verdicts: &[FrameResult]| combine_results(verdicts.to_vec(), None, true, "http://a");
        for own in [&closed, &away] {
            let verdicts = vec![own.clone(), full.clone()];
            assert_eq!(conclude(&verdicts), Ok(SinkResponse::Each { results: verdicts, after: None }));
        }
        assert!(matches!(conclude(&[full.clone(), full.clone()]), Err(RequestError::Retryable { .. })));
        // If some documents are stored, only rejections with a specific cause keep their reason.
        let verdicts = vec![FrameResult::Stored, closed.clone(), FrameResult::Busy, FrameResult::Busy];
        assert_eq!(
            conclude(&[FrameResult::Stored, closed, away, full]),
            Ok(SinkResponse::Each { results: verdicts, after: None })
        );
    }

    #[test]
    fn blocked_index_fails_with_its_reason() {
        // OpenSearch's per-document response when its disk is full.
        let reason = "index [a] blocked by: [TOO_MANY_REQUESTS/12/disk usage exceeded flood-stage watermark]";
        let reported = format!("http://a answered 429 for a document: cluster_block_exception: {reason}");
        let busy = RequestError::Retryable { reason: reported, after: None };
        assert_eq!(rejected(429, "cluster_block_exception", reason), Err(busy));
    }
}
