//! Completes the origins of pods' log files with the facts that only the API server has.
//!
//! * A new file waits a few seconds for its pod, and is then read under the names in its path. Its origin is completed
//!   as soon as the pod is known, so an outage of the API server delays no line for long.
//! * A file whose selection depends on the pod waits for as long as it exists, with a warning.
//! * When labels change, a file gets a new origin. It pauses while it is not selected.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::base::event::pod::{ANNOTATION_PREFIX, NODE_LABEL, UID_LABEL};
use crate::base::event::pod_calls::PodCalls;
use crate::base::event::{Origin, SharedOrigin};
use crate::base::net::backoff::Backoff;
use crate::base::telemetry::health::SourceHealth;
use crate::containers::discovery::ClusterChoice;
use crate::containers::kubernetes::{Cluster, ClusterState, PodEntry};
use crate::containers::select::is_mcp;
use crate::pipeline::sources::shared::SourceSender;
use crate::pipeline::sources::shared::file_reader::rotated_files::is_removed;

/// How long a file waits for its pod, and the source for the first list.
const PATIENCE: Duration = Duration::from_secs(5);

/// Adds the facts of the API server to the logs of a node's pods.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PodMetadataSettings {
    /// The name of this node. Defaults to the variable `NODE_NAME`, then the host name.
    pub node: Option<String>,
    /// The kubeconfig file. Defaults to `KUBECONFIG`, then `~/.kube/config`, then the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// Read only [MCP workloads](../reference/kubernetes.md#workloads).
    #[serde(default)]
    pub servers_only: bool,
    /// Wait for the pod's metadata before reading its log. Otherwise mcpp waits five seconds, unless `labels` or
    /// `servers_only` need the metadata.
    #[serde(default)]
    pub required: bool,
    /// Add the annotations whose names start with one of these texts, as labels `annotation.NAME`.
    /// `PREFIX.CONTAINER/KEY` overrides `PREFIX/KEY` for one container.
    #[serde(default)]
    pub annotations: Vec<String>,
}

/// The facts that decide whether a file is selected.
pub(super) struct FoundPod {
    pub origin: Arc<SharedOrigin>,
    pub is_server: bool,
    /// Whether the labels of its workload are missing.
    pub lacks_labels: bool,
}

/// What the API server knows about a file.
pub(super) enum PodLookup {
    /// It has the pod.
    Found(FoundPod),
    /// The pod may still appear.
    Waiting,
    /// The pod has not appeared in time.
    Unknown,
}

/// The cache, or why the API server has not answered yet.
type Connection = Result<watch::Receiver<ClusterState>, String>;

/// A file that has a partition.
struct OpenLog {
    key: String,
    /// The origin with the names of its path.
    named: Origin,
    current: Arc<SharedOrigin>,
    is_selected: bool,
}

/// The pods of this node.
pub(super) struct PodMetadata {
    node: String,
    annotations: Vec<String>,
    /// The source's health, which fails while logs wait for the API server.
    pub health: Arc<SourceHealth>,
    state: watch::Receiver<Connection>,
    /// The files without a known pod, and since when.
    waiting: HashMap<PathBuf, Instant>,
    open: HashMap<PathBuf, OpenLog>,
    /// The version of the cache that `open` reflects.
    version: Option<u64>,
    /// By the pod's uid.
    calls: HashMap<String, PodCalls>,
    patience: Duration,
    _connection: JoinSet<()>,
}

impl PodMetadata {
    /// Connects in the background, and waits briefly for the first list. With `once`, no file waits for its pod.
    pub(super) async fn start(
        settings: &PodMetadataSettings,
        selects_by_labels: bool,
        health: Arc<SourceHealth>,
        once: bool,
    ) -> PodMetadata {
        let own_name = || hostname::get().unwrap_or_default().to_string_lossy().to_lowercase();
        let named =
            settings.node.clone().or_else(|| std::env::var("NODE_NAME").ok()).filter(|name| !name.is_empty());
        let node = named.unwrap_or_else(own_name);
        let choice = ClusterChoice {
            kubeconfig: settings.kubeconfig.clone(),
            node: Some(node.clone()),
            only_pods: !selects_by_labels,
            ..ClusterChoice::default()
        };
        let (connected, mut state) = watch::channel(Err("it has not answered".to_owned()));
        let mut connection = JoinSet::new();
        connection.spawn(keep_connected(choice, connected));
        drop(tokio::time::timeout(2 * PATIENCE, state.changed()).await);
        PodMetadata {
            node,
            annotations: settings.annotations.clone(),
            health,
            state,
            waiting: HashMap::new(),
            open: HashMap::new(),
            version: None,
            calls: HashMap::new(),
            patience: if once { Duration::ZERO } else { PATIENCE },
            _connection: connection,
        }
    }

    /// Finds the pod of a log that has the names of its path.
    fn complete(&mut self, named: &Origin) -> Option<FoundPod> {
        let ([namespace, name, container], uid) = (named.pod()?, named.label(UID_LABEL));
        let cache = self.state.borrow().clone().ok()?;
        let state = cache.borrow();
        let is_own = |entry: &&PodEntry| {
            uid.map_or(entry.pod.name() == name && entry.pod.namespace() == namespace, |uid| {
                entry.pod.log_uid() == uid
            })
        };
        let entry = uid
            .and_then(|uid| state.pod(uid))
            .or_else(|| state.pods().filter(is_own).min_by_key(|entry| entry.is_deleted))?;
        let mut origin = state.to_origin(&entry.pod, container);
        // The annotations of one container sort before the general ones.
        for (key, value) in entry.pod.annotations() {
            let Some(prefix) = self.annotations.iter().find(|prefix| key.starts_with(*prefix)) else {
                continue;
            };
            let key = key.replacen(&format!("{prefix}.{container}/"), &format!("{prefix}/"), 1);
            let key = format!("{ANNOTATION_PREFIX}{key}");
            if origin.label(&key).is_none() {
                origin.labels.push((key, value.clone()));
            }
        }

        let calls = self.calls.entry(entry.pod.uid().to_owned()).or_default();
        Some(FoundPod {
            origin: state.to_log_origin(&entry.pod, container, origin, calls),
            is_server: is_mcp(&state.to_deployment(entry)),
            lacks_labels: state.has_missed_workload(entry),
        })
    }

    /// Why the cache cannot know new pods.
    pub(super) fn failure(&self) -> Option<String> {
        match &*self.state.borrow() {
            Ok(cache) if cache.borrow().pods().next().is_none() => Some(no_pods(&self.node)),
            Ok(cache) => cache.borrow().failure().map(ToString::to_string),
            Err(why) => Some(why.clone()),
        }
    }

    /// Looks up the pod of a file.
    pub(super) fn look_up(&mut self, path: &Path, named: &Origin) -> PodLookup {
        if let Some(found) = self.complete(named) {
            self.waiting.remove(path);
            return PodLookup::Found(found);
        }
        let since = *self.waiting.entry(path.to_owned()).or_insert_with(Instant::now);
        if since.elapsed() < self.patience { PodLookup::Waiting } else { PodLookup::Unknown }
    }

    /// Notes that a file is read, and returns its origin. Without `found`, its pod is not known yet.
    pub(super) fn open(
        &mut self,
        path: &Path,
        key: String,
        mut named: Origin,
        found: Option<Arc<SharedOrigin>>,
    ) -> Arc<SharedOrigin> {
        self.waiting.remove(path);
        named.labels.push((NODE_LABEL.to_owned(), self.node.clone()));

        let current = found.unwrap_or_else(|| SharedOrigin::new(named.clone()));
        self.open
            .insert(path.to_owned(), OpenLog { key, named, current: current.clone(), is_selected: true });
        current
    }

    /// Whether a file has a partition, but its labels have stopped matching.
    pub(super) fn is_deselected(&self, path: &Path) -> bool {
        self.open.get(path).is_some_and(|log| !log.is_selected)
    }

    /// The uids of the pods whose files are read.
    pub(super) fn selected_pods(&self) -> BTreeSet<String> {
        let selected = self.open.values().filter(|log| log.is_selected);
        selected.filter_map(|log| log.current.origin.label(UID_LABEL)).map(str::to_owned).collect()
    }

    fn cache_version(&self) -> Option<u64> {
        self.state.borrow().as_ref().ok().map(|cache| cache.borrow().version())
    }

    /// Whether a file may be described differently at the next attempt.
    pub(super) fn has_changed(&self) -> bool {
        !self.waiting.is_empty() || self.version != self.cache_version()
    }

    /// Applies the changes of the cache, and forgets the deleted files. `paths` are the existing ones, sorted.
    pub(super) fn update(
        &mut self,
        paths: &[PathBuf],
        sender: &SourceSender,
        selects: impl Fn(&FoundPod) -> Option<bool>,
    ) {
        self.waiting.retain(|path, _| paths.binary_search(path).is_ok());
        // A path is missing for a moment while it is rotated.
        self.open.retain(|path, _| paths.binary_search(path).is_ok() || !is_removed(path));
        self.calls.retain(|_, calls| calls.is_in_use());

        let version = self.cache_version();
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        for (path, mut log) in std::mem::take(&mut self.open) {
            if let Some(found) = self.complete(&log.named) {
                log.is_selected = selects(&found).unwrap_or(log.is_selected);
                if found.origin.origin != log.current.origin {
                    log.current = found.origin.clone();
                    sender.rename(
                        &log.key,
                        log.current.origin.deployment.as_deref().unwrap_or_default(),
                        found.origin,
                    );
                }
            }
            self.open.insert(path, log);
        }
    }
}

fn no_pods(node: &str) -> String {
    format!("the cluster has no pod on a node named '{node}'; set `node` or NODE_NAME from spec.nodeName")
}

/// Connects until that succeeds, and reports each outage once.
async fn keep_connected(choice: ClusterChoice, connected: watch::Sender<Connection>) {
    let report = |error: &dyn std::fmt::Display| {
        tracing::warn!("new pods lack their labels, owner and image: {error}")
    };
    let (mut backoff, mut has_failed) = (Backoff::default(), false);
    let cluster = loop {
        match Cluster::connect(&choice).await {
            Ok(cluster) => break cluster,
            Err(error) if !std::mem::replace(&mut has_failed, true) => {
                report(&error);
                drop(connected.send_replace(Err(error.to_string())));
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    };
    let mut state = cluster.subscribe();
    if state.borrow().pods().next().is_none() {
        report(&no_pods(choice.node.as_deref().unwrap_or_default()));
    }
    drop(connected.send_replace(Ok(state.clone())));
    while let Ok(error) =
        state.wait_for(|state| state.failure().is_some()).await.map(|state| state.failure().cloned())
    {
        error.iter().for_each(|error| report(error));
        drop(state.wait_for(|state| state.failure().is_none()).await);
    }
}
