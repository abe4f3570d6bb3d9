//! Keeps the cache's objects of one kind current: it lists them, and watches from the list's version.
//!
//! * A watch that ends cleanly resumes at its last version. After any failure the watcher lists again, which also covers
//!   410 and an API server that has lost its history.
//! * The server ends each watch after a while. One that outlasts that has lost its connection.

use std::sync::{Arc, Once};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::api::Api;
use super::error::{ClusterError, Status};
use super::objects::{Metadata, Named};
use super::state::ClusterState;
use crate::base::event::unix_now;
use crate::base::lexer::percent::percent_encode;
use crate::base::net::backoff::Backoff;

/// Objects per page of a list.
const PAGE_SIZE: usize = 500;

/// The time after which the server ends a watch, and the further time that its end may take to arrive.
const WATCH_DURATION: Duration = Duration::from_secs(50);
const WATCH_GRACE: Duration = Duration::from_secs(10);

/// Size limit for one event of a watch. etcd stores no object above 1.5 MiB.
const MAX_EVENT_BYTES: usize = 16 << 20;

/// The status of a version that the server has forgotten.
const EXPIRED: u16 = 410;

/// A kind of watched object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Pods,
    /// The objects of one of [`CONTROLLERS`](super::state::CONTROLLERS).
    Controllers(&'static str),
    /// The events of the type `Warning` about pods.
    Warnings,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    metadata: Metadata,
    items: Option<Vec<Box<RawValue>>>,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// The watch of one kind in one namespace, or in all.
pub(super) struct Watcher {
    api: Arc<Api>,
    state: Arc<watch::Sender<ClusterState>>,
    resource: Resource,
    namespace: Option<String>,
    /// The path with its selector, ready for further parameters.
    path: String,
    /// Whether the list may come from the API server's cache, so that a thousand agents do not scan etcd.
    is_for_node: bool,
    /// Empty until a list has succeeded.
    version: String,
    denial_warning: Once,
}

fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, ClusterError> {
    serde_json::from_slice(text).map_err(|cause| ClusterError::InvalidResponse(cause.to_string()))
}

/// Decodes an object. One that is not understood must not hide the others.
fn decode<T: DeserializeOwned>(object: &RawValue) -> Option<T> {
    let report = |cause: &serde_json::Error| {
        let Metadata { namespace, name, .. } =
            serde_json::from_str::<Named>(object.get()).unwrap_or_default().metadata;
        tracing::warn!(%namespace, %name, line = cause.line(), column = cause.column(), "cannot decode a Kubernetes object; skipping it");
    };
    serde_json::from_str(object.get()).inspect_err(report).ok()
}

impl Watcher {
    /// Lists the objects. With `node`, these are only the pods on it, and a failed list of workloads is repeated later.
    pub(super) async fn start(
        api: Arc<Api>,
        state: Arc<watch::Sender<ClusterState>>,
        resource: Resource,
        namespace: Option<String>,
        node: Option<&str>,
    ) -> Result<Watcher, ClusterError> {
        let (group, plural, selector) = match resource {
            Resource::Pods => ("api/v1", "pods", node.map(|node| format!("spec.nodeName={node}"))),
            Resource::Controllers(kind) => ("apis/apps/v1", &*format!("{}s", kind.to_lowercase()), None),
            Resource::Warnings => {
                ("api/v1", "events", Some("type=Warning,involvedObject.kind=Pod".to_owned()))
            }
        };
        let scope = namespace
            .as_ref()
            .map(|name| format!("/namespaces/{}", percent_encode(name)))
            .unwrap_or_default();
        let selector =
            selector.map(|text| format!("fieldSelector={}&", percent_encode(&text))).unwrap_or_default();
        let path = format!("/{group}{scope}/{plural}?{selector}");
        let mut watcher = Watcher {
            api,
            state,
            resource,
            namespace,
            path,
            is_for_node: node.is_some(),
            version: String::new(),
            denial_warning: Once::new(),
        };
        match watcher.list().await {
            Err(error) if watcher.is_for_labels() => watcher.set_failure(Some(error)),
            result => result?,
        }
        Ok(watcher)
    }

    /// Watches until it is dropped.
    pub(super) async fn run(mut self) {
        let mut backoff = Backoff::default();
        let mut is_listed = !self.version.is_empty();
        loop {
            let began = Instant::now();
            let result = if is_listed { self.watch().await } else { self.list().await };
            let was_watch = std::mem::replace(&mut is_listed, result.is_ok());
            match result {
                Ok(()) if !was_watch => continue,
                // The list that follows decides whether this is an outage.
                Ok(())
                | Err(ClusterError::Rejected { status: EXPIRED, .. } | ClusterError::Unreachable { .. })
                    if was_watch => {}
                other => self.set_failure(other.err()),
            }
            if began.elapsed() >= WATCH_GRACE && was_watch {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Warnings only add causes, so their watch is no reason to doubt the rest.
    fn set_failure(&self, mut failure: Option<ClusterError>) {
        // An agent may be meant to have only the permission for pods.
        if let Some(error) =
            failure.take_if(|error| self.is_for_labels() && matches!(error, ClusterError::Forbidden { .. }))
        {
            self.denial_warning
                .call_once(|| tracing::warn!("the labels of workloads do not select their pods: {error}"));
        }

        if self.resource != Resource::Warnings {
            self.state.send_if_modified(|state| state.set_failure(&self.path, failure));
        }
    }

    async fn list(&mut self) -> Result<(), ClusterError> {
        let namespace = self.namespace.clone();
        let namespace = namespace.as_deref();
        match self.resource {
            Resource::Pods => {
                let pods = self.read_pages().await?;
                self.state.send_modify(|state| state.replace_pods(namespace, pods, unix_now()));
            }
            Resource::Controllers(kind) => {
                let controllers = self.read_pages().await?;
                self.state.send_modify(|state| state.replace_controllers(kind, namespace, controllers));
            }
            Resource::Warnings => {
                let warnings = self.read_pages().await?;
                self.state.send_modify(|state| state.replace_warnings(namespace, warnings));
            }
        }
        Ok(())
    }

    /// Whether it is an agent's watch of workloads, which needs only their labels.
    fn is_for_labels(&self) -> bool {
        self.is_for_node && self.resource != Resource::Pods
    }

    /// Asks for objects of the kind `reduced`, if those are enough.
    fn media_types(&self, reduced: &str) -> Option<String> {
        self.is_for_labels()
            .then(|| format!("application/json;as={reduced};g=meta.k8s.io;v=v1,application/json"))
    }

    async fn read_pages<T: DeserializeOwned>(&mut self) -> Result<Vec<T>, ClusterError> {
        let mut all = Vec::new();
        let accept = self.media_types("PartialObjectMetadataList");
        let mut range =
            format!("limit={PAGE_SIZE}{}", if self.is_for_node { "&resourceVersion=0" } else { "" });
        loop {
            let page: Page = match self.api.read(&format!("{}{range}", self.path), accept.as_deref()).await {
                // The server has forgotten the version of the earlier pages. One whole list cannot expire.
                Err(ClusterError::Rejected { status: EXPIRED, .. }) if range.contains("continue") => {
                    all.clear();
                    range.clear();
                    continue;
                }
                text => parse(&text?)?,
            };
            if page.metadata.resource_version.is_empty() {
                return Err(ClusterError::InvalidResponse("it is no list of objects".to_owned()));
            }
            all.extend(page.items.iter().flatten().filter_map(|item| decode(item)));
            if page.metadata.next_page.is_empty() {
                self.version = page.metadata.resource_version;
                return Ok(all);
            }
            range = format!("limit={PAGE_SIZE}&continue={}", percent_encode(&page.metadata.next_page));
        }
    }

    /// Applies the events of one response.
    async fn watch(&mut self) -> Result<(), ClusterError> {
        let (seconds, version) = (WATCH_DURATION.as_secs(), percent_encode(&self.version));
        let path = format!(
            "{}watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={version}",
            self.path
        );
        let mut body = self.api.get(&path, self.media_types("PartialObjectMetadata").as_deref()).await?;
        self.set_failure(None);
        let (deadline, mut pending) = (Instant::now() + WATCH_DURATION + WATCH_GRACE, Vec::new());
        let stalled = ClusterError::Unreachable {
            server: self.api.name().to_owned(),
            why: "a watch has stalled".to_owned(),
        };
        while let Some(piece) = timeout_at(deadline, body.next()).await.map_err(|_| stalled.clone())?? {
            let complete = memchr::memrchr(b'\n', &piece).map_or(0, |end| pending.len() + end + 1);
            pending.extend_from_slice(&piece);
            for line in pending[..complete].split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                self.apply(&parse(line)?)?;
            }
            pending.drain(..complete);
            if pending.len() > MAX_EVENT_BYTES {
                return Err(ClusterError::InvalidResponse(format!(
                    "an event is longer than {MAX_EVENT_BYTES} bytes"
                )));
            }
        }
        Ok(())
    }

    fn apply(&mut self, WatchEvent { kind, object }: &WatchEvent<'_>) -> Result<(), ClusterError> {
        if *kind == "ERROR" {
            return Err(parse::<Status>(object.get().as_bytes())?.into_error(self.api.name()));
        }
        self.version = parse::<Named>(object.get().as_bytes())?.metadata.resource_version;
        if *kind == "BOOKMARK" {
            return Ok(());
        }
        let is_deleted = *kind == "DELETED";
        self.state.send_modify(|state| match self.resource {
            Resource::Pods if is_deleted => {
                decode(object).into_iter().for_each(|pod| state.delete_pod(pod, unix_now()))
            }
            Resource::Pods => decode(object).into_iter().for_each(|pod| state.apply_pod(pod)),
            Resource::Controllers(kind) => {
                decode(object).into_iter().for_each(|one| state.apply_controller(kind, one, is_deleted));
            }
            Resource::Warnings => {
                decode(object).into_iter().for_each(|one| state.apply_warning(one, is_deleted))
            }
        });
        Ok(())
    }
}
