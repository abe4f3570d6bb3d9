//! Cluster nodes: selection, backoff and discovery.
//!
//! * Requests are distributed round-robin, skipping nodes with a stalled request if possible. A node that does not
//!   respond is put in backoff; the longer the failed request took, the longer the backoff.
//! * If all nodes are in backoff, the least recently used one is chosen.
//! * Sniffed nodes are used alongside the configured ones, and removed when they leave the cluster.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use reqwest::{Method, Url};
use serde_json::Value;

use crate::pipeline::sinks::shared::http_client::{EndpointAddress, HttpClient, HttpResponse};
use crate::pipeline::sinks::shared::network_sink::RequestError;

/// Initial backoff for a node; doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// A node with a request pending this long gets no more requests while another node is available.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// Interval between node discoveries.
const SNIFF_INTERVAL: Duration = Duration::from_secs(300);

/// Size limit for node list and version responses.
const MAX_INFO_BYTES: usize = 4 << 20;

#[derive(Clone, Debug)]
struct ClusterNode {
    url: Url,
    /// Listed in the settings rather than sniffed.
    configured: bool,
    failures: u32,
    backoff_until: Option<Instant>,
    last_turn: u64,
    /// Start times of its in-flight requests.
    in_flight: Vec<Instant>,
}

impl ClusterNode {
    fn new(url: Url, configured: bool) -> ClusterNode {
        ClusterNode { url, configured, failures: 0, backoff_until: None, last_turn: 0, in_flight: Vec::new() }
    }
}

/// An HTTP client that balances requests over a cluster's nodes.
#[derive(Debug)]
pub(super) struct Cluster {
    client: HttpClient,
    nodes: Mutex<Nodes>,
}

#[derive(Debug)]
struct Nodes {
    all: Vec<ClusterNode>,
    turn: u64,
    sniff_at: Option<Instant>,
}

/// The server's product and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServerProduct {
    pub(super) is_opensearch: bool,
    pub(super) major: u32,
    pub(super) minor: u32,
    /// Display name, such as `OpenSearch 2.19.1`.
    pub(super) name: String,
}

/// Guard for an in-flight request. Dropping it without a response counts as a node failure.
struct NodeRequest<'a> {
    cluster: &'a Cluster,
    url: Url,
    since: Instant,
    responded: bool,
}

impl Drop for NodeRequest<'_> {
    fn drop(&mut self) {
        self.cluster.end_request(&self.url, self.since);
        if !self.responded {
            self.cluster.record_failure(&self.url, self.since.elapsed());
        }
    }
}

impl Cluster {
    pub(super) fn new(client: HttpClient, endpoints: Vec<EndpointAddress>, sniffs: bool) -> Cluster {
        let all = endpoints.into_iter().map(|endpoint| ClusterNode::new(endpoint.url, true)).collect();
        let sniff_at = sniffs.then(Instant::now);
        Cluster { client, nodes: Mutex::new(Nodes { all, turn: 0, sniff_at }) }
    }

    fn lock(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Selects the node for the next request and records the request as in flight.
    fn select_node(&self, now: Instant) -> Option<Url> {
        let mut nodes = self.lock();
        nodes.turn += 1;
        let turn = nodes.turn;
        let node = nodes.all.iter_mut().min_by_key(|node| {
            let in_backoff = node.backoff_until.is_some_and(|until| until > now);
            let stalled = node.in_flight.iter().any(|since| now.duration_since(*since) >= STALL_THRESHOLD);
            (in_backoff, stalled, node.in_flight.len(), node.last_turn)
        })?;
        node.last_turn = turn;
        node.in_flight.push(now);
        Some(node.url.clone())
    }

    /// Records the end of a request, whatever its outcome.
    fn end_request(&self, url: &Url, since: Instant) {
        let mut nodes = self.lock();
        if let Some(node) = nodes.all.iter_mut().find(|node| node.url == *url)
            && let Some(at) = node.in_flight.iter().position(|started| *started == since)
        {
            node.in_flight.swap_remove(at);
        }
    }

    /// Puts a node in backoff after a failed request that took `elapsed`.
    fn record_failure(&self, url: &Url, elapsed: Duration) {
        let mut nodes = self.lock();
        if let Some(node) = nodes.all.iter_mut().find(|node| node.url == *url) {
            node.failures += 1;
            let max_backoff = MAX_BACKOFF.max(elapsed * 10);
            let backoff = INITIAL_BACKOFF
                .max(elapsed)
                .saturating_mul(1 << (node.failures - 1).min(10))
                .min(max_backoff);
            node.backoff_until = Some(Instant::now() + backoff);
        }
    }

    fn record_success(&self, url: &Url) {
        let mut nodes = self.lock();
        if let Some(node) = nodes.all.iter_mut().find(|node| node.url == *url) {
            (node.failures, node.backoff_until) = (0, None);
        }
    }

    fn size(&self) -> usize {
        self.lock().all.len()
    }

    /// Sends a request, failing over to the next node if one is unreachable. `max_bytes` limits the response. Returns
    /// the response and the node's display address.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        build: impl Fn(reqwest::RequestBuilder) -> reqwest::RequestBuilder,
        max_bytes: usize,
    ) -> Result<(HttpResponse, String), RequestError> {
        let mut last_error = None;
        for _ in 0..self.size() {
            let since = Instant::now();
            let Some(url) = self.select_node(since) else { break };
            let to = self.client.display_url(&url);
            let request = build(self.client.request(method.clone(), join(&url, path)));
            let mut guard = NodeRequest { cluster: self, url: url.clone(), since, responded: false };
            match self.client.send(request, &to, max_bytes).await {
                Ok(mut reply) => {
                    guard.responded = true;
                    // Skip an unhealthy node next time, but still return its response.
                    match reply.status.as_u16() {
                        502..=504 => self.record_failure(&url, Duration::ZERO),
                        _ => self.record_success(&url),
                    }
                    lead_with_deepest_cause(&mut reply);
                    return Ok((reply, to));
                }
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or(RequestError::Denied { reason: "no nodes are configured".to_owned() }))
    }

    /// Fetches the server's product and version.
    pub(super) async fn product(&self) -> Result<(ServerProduct, String), RequestError> {
        let (reply, to) = self.request(Method::GET, "", |request| request, MAX_INFO_BYTES).await?;
        if reply.status == 404 && self.is_serverless() {
            return self.probe_serverless().await;
        }
        reply.check(&to)?;
        let info: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let number = info["version"]["number"].as_str().unwrap_or_default();
        let mut parts = number.split('.').map(|part| part.parse::<u32>().ok());
        let (Some(Some(major)), minor) = (parts.next(), parts.next().flatten().unwrap_or(0)) else {
            let reason = format!("{to} is neither Elasticsearch nor OpenSearch");
            return Err(RequestError::Denied { reason });
        };
        let is_opensearch = info["version"]["distribution"] == "opensearch";
        let name = format!("{} {number}", if is_opensearch { "OpenSearch" } else { "Elasticsearch" });
        if !is_opensearch && major < 7 {
            return Err(RequestError::Denied {
                reason: format!("{to} is {name}; mcpp requires version 7 or later"),
            });
        }
        Ok((ServerProduct { is_opensearch, major, minor, name }, to))
    }

    /// Whether the nodes are a collection of Amazon OpenSearch Serverless.
    fn is_serverless(&self) -> bool {
        self.lock().all.iter().any(|node| self.client.aws_service(&node.url) == Some("aoss"))
    }

    /// Tests the access to a serverless collection, which reports no version.
    async fn probe_serverless(&self) -> Result<(ServerProduct, String), RequestError> {
        let (reply, to) =
            self.request(Method::GET, "_cat/indices", |request| request, MAX_INFO_BYTES).await?;
        reply.check(&to)?;

        let name = "Amazon OpenSearch Serverless".to_owned();
        Ok((ServerProduct { is_opensearch: true, major: 2, minor: 17, name }, to))
    }

    /// Discovers other nodes when due. A failure is only logged.
    pub(super) async fn sniff_if_due(&self) {
        {
            let mut nodes = self.lock();
            let now = Instant::now();
            if nodes.sniff_at.is_none_or(|at| now < at) {
                return;
            }
            nodes.sniff_at = Some(now + SNIFF_INTERVAL);
        }
        match self.sniff().await {
            Ok(found) => self.update_sniffed(found),
            Err(error) => tracing::warn!("cannot discover cluster nodes: {error}"),
        }
    }

    async fn sniff(&self) -> Result<Vec<Url>, RequestError> {
        let (reply, to) = self.request(Method::GET, "_nodes/http", |request| request, MAX_INFO_BYTES).await?;
        reply.check(&to)?;
        let info: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let scheme = self.lock().all.first().map_or("http".to_owned(), |node| node.url.scheme().to_owned());
        let nodes = info["nodes"].as_object().into_iter().flatten();
        // Skip dedicated cluster managers: they hold no documents.
        let useful = nodes.filter(|(_, node)| {
            let roles: Vec<&str> =
                node["roles"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            roles.is_empty() || roles.iter().any(|role| role.starts_with("data") || *role == "ingest")
        });
        let addresses = useful.filter_map(|(_, node)| node["http"]["publish_address"].as_str());
        Ok(addresses.filter_map(|text| parse_publish_address(&scheme, text)).collect())
    }

    fn update_sniffed(&self, found: Vec<Url>) {
        let mut nodes = self.lock();
        nodes.all.retain(|node| node.configured || found.contains(&node.url));
        for url in found {
            let same = |node: &ClusterNode| {
                (node.url.host_str(), node.url.port_or_known_default())
                    == (url.host_str(), url.port_or_known_default())
            };
            if !nodes.all.iter().any(same) {
                nodes.all.push(ClusterNode::new(url, false));
            }
        }
    }
}

/// Whether the cluster has accepted the credentials of a request, but refused its action.
pub(super) fn is_unprivileged(reason: &str) -> bool {
    reason.contains("answered 403")
        && ["security_exception", "is unauthorized for"].iter().any(|text| reason.contains(text))
}

/// Puts the deepest `caused_by` of an error before the body, because messages quote only the start of it.
fn lead_with_deepest_cause(reply: &mut HttpResponse) {
    if reply.status.is_success() {
        return;
    }

    let document: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let causes = std::iter::successors(document["error"].get("caused_by"), |cause| cause.get("caused_by"));
    if let Some(deepest) = causes.filter_map(|cause| cause["reason"].as_str()).last() {
        reply.body = [deepest.as_bytes(), b", in ", &reply.body].concat().into();
    }
}

/// Parses a node's publish address: `10.0.0.1:9200`, `host/10.0.0.1:9200`, `[::1]:9200`.
fn parse_publish_address(scheme: &str, text: &str) -> Option<Url> {
    let host = match text.split_once('/') {
        // Prefer the host name, because certificates are issued for names.
        Some((name, address)) if !name.is_empty() => format!("{name}:{}", address.rsplit_once(':')?.1),
        _ => text.trim_start_matches('/').to_owned(),
    };
    Url::parse(&format!("{scheme}://{host}/")).ok()
}

/// Appends a path and query to a URL that may have its own.
pub(super) fn join(url: &Url, path: &str) -> Url {
    let mut whole = url.clone();
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    whole.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
    if !query.is_empty() {
        let own = url.query().map(|own| format!("{own}&")).unwrap_or_default();
        whole.set_query(Some(&format!("{own}{query}")));
    }
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_appended_to_the_base_url() {
        for (url, path, want) in [
            ("http://a:9200", "_bulk?x=1", "http://a:9200/_bulk?x=1"),
            ("http://a/es/", "_bulk", "http://a/es/_bulk"),
            ("http://a/es?k=v", "_bulk?x=1", "http://a/es/_bulk?k=v&x=1"),
            ("http://a", "", "http://a/"),
        ] {
            assert_eq!(join(&Url::parse(url).unwrap(), path).as_str(), want);
        }
    }

    #[test]
    fn publish_addresses_are_parsed() {
        for (text, want) in [
            ("10.0.0.1:9200", Some("https://10.0.0.1:9200/")),
            ("es1.local/10.0.0.1:9200", Some("https://es1.local:9200/")),
            ("[::1]:9200", Some("https://[::1]:9200/")),
            ("", None),
        ] {
            assert_eq!(parse_publish_address("https", text).map(String::from).as_deref(), want, "{text}");
        }
    }
}
