//! `prometheus`: exposes metrics for scraping.
//!
//! * It serves the last checkpointed metrics, at most about a second old.
//! * It keeps serving them while the pipeline drains.
//! * A scraper cannot block the pipeline: connections and waits are bounded.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use hyper::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, VARY};
use hyper::{Method, Response, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::base::config::{Diags, ListenAddress, Settings};
use crate::base::event::BoxFuture;
use crate::base::metrics::{ExpositionFormat, MetricsSnapshot};
use crate::base::net::tasks;

use crate::base::net::http_server::{
    Handler, HttpServer, ServerRequest, ServerResponse, full, get_only, text_response,
};
use crate::pipeline::sinks::shared::http_client::compression::Compression;
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::{AnySink, SendError, SinkKind};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "prometheus",
    summary: "exposes metrics for Prometheus to scrape",
    schema: || schemars::schema_for!(PrometheusSettings),
    build,
};

/// Exposes the metrics of its stages for scraping: `stages: [ { metrics: tools } ]`. The format is negotiated: text,
/// OpenMetrics with exemplars, or protobuf with native histograms. Only checkpointed values are exposed, so counters
/// never decrease after a kill and restart.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PrometheusSettings {
    /// Where to listen: `9598` for loopback, `:9598` for every interface, or an address with a port. There is no authentication.
    pub listen: ListenAddress,
    /// URL path of the metrics.
    pub path: String,
}

impl Default for PrometheusSettings {
    fn default() -> Self {
        PrometheusSettings { listen: "127.0.0.1:9598".into(), path: "/metrics".to_owned() }
    }
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    let PrometheusSettings { listen, path } = given.read(diags)?;
    if !path.starts_with('/') || path.contains(['?', '#', ' ']) {
        let help = Some("write a path, such as /metrics".into());
        diags.error(given.range_at(&["path"]), format!("`{path}` is not a valid URL path"), "this", help);
        return None;
    }
    let listen = listen.check(given.range_at(&["listen"]), diags)?;
    let page = Arc::new(ScrapePage { path, last: Mutex::default() });
    Some(AnySink::Metrics(Box::new(Prometheus { listen, page, server: Mutex::default() })))
}

struct Prometheus {
    listen: SocketAddr,
    page: Arc<ScrapePage>,
    server: Mutex<Option<(watch::Sender<bool>, JoinHandle<()>)>>,
}

/// The metrics endpoint: its path and latest snapshot.
struct ScrapePage {
    path: String,
    /// `None` until the first snapshot.
    last: Mutex<Option<Arc<MetricsSnapshot>>>,
}

impl MetricSink for Prometheus {
    fn listen_address(&self) -> Option<SocketAddr> {
        Some(self.listen)
    }

    fn open(&self) -> Result<(), SendError> {
        let failed = |cause| SendError::Listen { address: self.listen, cause };
        let listener = crate::base::net::listen(self.listen).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let listener = TcpListener::from_std(listener).map_err(failed)?;
        let (stop, stopped) = watch::channel(false);
        let server = tasks::spawn(HttpServer::for_scrapers(self.page.clone()).serve(listener, stopped));
        *self.server.lock().unwrap_or_else(PoisonError::into_inner) = Some((stop, server));
        tracing::info!("metrics are at http://{}{}", self.listen, self.page.path);
        Ok(())
    }

    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        *self.page.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(metrics);
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        let server = self.server.lock().unwrap_or_else(PoisonError::into_inner).take();
        Box::pin(async move {
            if let Some((stop, server)) = server {
                stop.send_replace(true);
                // The task exits on its own; a panic in it has already been logged.
                drop(server.await);
            }
            Ok(())
        })
    }
}

impl Handler for ScrapePage {
    fn call(&self, _: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        Box::pin(std::future::ready(self.respond(request.method(), request.uri().path(), request.headers())))
    }
}

impl ScrapePage {
    fn respond(&self, method: &Method, path: &str, headers: &HeaderMap) -> ServerResponse {
        if path != self.path {
            return text_response(StatusCode::NOT_FOUND, format!("the metrics are at {}\n", self.path));
        }
        if method != Method::GET && method != Method::HEAD {
            return get_only();
        }
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(last) = last else {
            return text_response(StatusCode::SERVICE_UNAVAILABLE, "there are no metrics yet\n".to_owned());
        };
        let all = |name: HeaderName| {
            let values: Vec<&str> = headers.get_all(name).iter().filter_map(|v| v.to_str().ok()).collect();
            values.join(",")
        };
        let format = ExpositionFormat::negotiate(&all(ACCEPT));
        let body = format.encode(&last);
        let response = Response::builder()
            .header(CONTENT_TYPE, format.content_type())
            .header(VARY, "accept, accept-encoding");
        let (encoding, packed) = match accepts_gzip(&all(ACCEPT_ENCODING)) {
            true => ("gzip", Compression::Gzip.compress(body).map(|packed| packed.to_bytes())),
            false => ("identity", Ok(body.into())),
        };
        let response = match packed {
            Ok(body) => response.header(CONTENT_ENCODING, encoding).body(full(body)),
            Err(reason) => return text_response(StatusCode::INTERNAL_SERVER_ERROR, reason),
        };
        response.expect("constant headers are valid")
    }
}

fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|one| {
        let (name, rest) = one.split_once(';').unwrap_or((one, ""));
        let refused = rest.trim().strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0));
        matches!(name.trim(), "gzip" | "*") && !refused
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_follows_accept_encoding() {
        for (accepted, takes) in
            [("gzip", true), ("br, gzip;q=0.5", true), ("", false), ("gzip;q=0", false), ("identity", false)]
        {
            assert_eq!(accepts_gzip(accepted), takes, "{accepted}");
        }
    }

    #[test]
    fn metrics_are_unavailable_before_the_first_snapshot() {
        let page = ScrapePage { path: "/metrics".to_owned(), last: Mutex::default() };
        let ask =
            |method: Method, path: &str| page.respond(&method, path, &HeaderMap::new()).status().as_u16();
        assert_eq!(ask(Method::GET, "/metrics"), 503);
        *page.last.lock().unwrap() = Some(Arc::default());
        assert_eq!(
            [
                ask(Method::GET, "/metrics"),
                ask(Method::HEAD, "/metrics"),
                ask(Method::POST, "/metrics"),
                ask(Method::GET, "/")
            ],
            [200, 200, 405, 404]
        );
    }
}
