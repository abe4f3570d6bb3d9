//! Prepares the cluster for an index name, before its first document.
//!
//! * With `template: true`, the sink's template applies to the name, directly or as a copy.
//! * With `data_stream: true`, the name is a data stream. A bulk request for a name without a matching template would
//!   create a plain index, which never rolls over or expires.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use reqwest::Method;
use tokio::sync::OnceCell;

use super::cluster::Cluster;
use super::template::{IndexTemplate, TemplateReach};
use crate::base::lexer::percent::percent_encode;
use crate::pipeline::sinks::shared::http_client::{HttpResponse, SHORT_RESPONSE_LIMIT};
use crate::pipeline::sinks::shared::network_sink::{Request, RequestError};

/// The number of names at which all are forgotten, and checked again on their next use.
const MAX_KNOWN: usize = 10_000;

/// The age at which a data stream is checked again, because it may have been deleted with its template.
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The preparation that a sink's settings ask for, and its progress.
#[derive(Debug)]
pub(super) struct IndexSetup {
    pub(super) is_data_stream: bool,
    /// Set once the template is installed, or if the sink has none.
    reach: OnceCell<TemplateReach>,
    /// The names that documents may be sent to, each data stream with the time of its latest check.
    known: Mutex<HashMap<Vec<u8>, Option<Instant>>>,
    has_template: bool,
}

impl IndexSetup {
    pub(super) fn new(has_template: bool, is_data_stream: bool) -> IndexSetup {
        let reach = OnceCell::new_with((!has_template).then_some(TemplateReach::All));
        IndexSetup { is_data_stream, reach, known: Mutex::default(), has_template }
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Option<Instant>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares the names of a request. Returns those for which that is impossible, with the reasons.
    pub(super) async fn prepare<'a, 't>(
        &self,
        cluster: &Cluster,
        template: impl Fn() -> IndexTemplate<'t>,
        request: &'a Request,
    ) -> Result<BTreeMap<&'a [u8], String>, RequestError> {
        let mut refused = BTreeMap::new();
        let reach = self.reach.get_or_try_init(|| async { template().install().await }).await?;
        if !self.is_data_stream && matches!(reach, TemplateReach::All) {
            return Ok(refused);
        }

        let mut names: BTreeSet<&[u8]> = request.iter_frames().map(|frame| frame.header).collect();
        let is_due =
            |checked: &Option<Instant>| checked.is_some_and(|time| time.elapsed() >= STREAM_CHECK_INTERVAL);
        names.retain(|name| self.known().get(*name).is_none_or(is_due));

        for name in names {
            let index = String::from_utf8_lossy(name);
            let is_new = !self.known().contains_key(name);
            if is_new && !reach.includes(&index) {
                template().install_copy(&index, reach).await?;
            }

            let mut stream = Stream::Ready;
            if self.is_data_stream {
                stream = create_data_stream(cluster, &index).await?;
            }
            // The cluster has lost the template.
            if matches!(stream, Stream::Impossible(_)) && self.has_template {
                let reach = template().install().await?;
                if !reach.includes(&index) {
                    template().install_copy(&index, &reach).await?;
                }
                stream = create_data_stream(cluster, &index).await?;
            }
            let is_plain = matches!(stream, Stream::PlainIndex);
            if let Stream::Impossible(reason) = stream {
                refused.insert(name, reason);
                continue;
            }
            if is_plain {
                tracing::warn!(
                    "`{index}` exists and is not a data stream, so it does not roll over; choose another `index`, or \
                     remove `data_stream`"
                );
            }

            let mut known = self.known();
            if known.len() >= MAX_KNOWN {
                known.clear();
            }
            known.insert(name.to_vec(), (self.is_data_stream && !is_plain).then(Instant::now));
        }
        Ok(refused)
    }
}

/// What documents for the name of a data stream meet.
#[derive(Debug)]
enum Stream {
    /// The data stream, as far as the account can tell.
    Ready,
    /// An index that has the name already.
    PlainIndex,
    /// They would create a plain index, for this reason.
    Impossible(String),
}

/// Creates a data stream unless its name exists.
async fn create_data_stream(cluster: &Cluster, name: &str) -> Result<Stream, RequestError> {
    let index = percent_encode(name);
    let stream = format!("_data_stream/{index}");

    let found = ask(cluster, Method::GET, &format!("{stream}?filter_path=data_streams.name")).await?;
    if String::from_utf8_lossy(&found.body).contains("\"name\"") && found.status.is_success() {
        return Ok(Stream::Ready);
    }
    if ask(cluster, Method::HEAD, &index).await?.status.is_success() {
        return Ok(Stream::PlainIndex);
    }

    // An account that may only write cannot tell, and any other obstacle shows in the response to the documents.
    let created = ask(cluster, Method::PUT, &stream).await?;
    if created.status == 405 {
        return Ok(Stream::Impossible("the server has no data streams; remove `data_stream`".to_owned()));
    }
    let lacks_template = String::from_utf8_lossy(&created.body).contains("matching index template");
    let reason = format!(
        "no index template makes `{name}` a data stream; install one that matches it and has `data_stream`"
    );
    Ok(if lacks_template { Stream::Impossible(reason) } else { Stream::Ready })
}

/// Sends a request without a body. Fails if the server is unavailable.
async fn ask(cluster: &Cluster, method: Method, path: &str) -> Result<HttpResponse, RequestError> {
    let (reply, to) = cluster.request(method, path, |request| request, SHORT_RESPONSE_LIMIT).await?;
    match reply.check(&to) {
        Err(error @ RequestError::Retryable { .. }) => Err(error),
        Err(error) if reply.status == 401 => Err(error),
        _ => Ok(reply),
    }
}
