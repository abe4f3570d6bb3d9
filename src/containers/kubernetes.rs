//! A Kubernetes cluster: one connection and one watch cache for all parts of a process.
//!
//! * Questions about pods are answered from the [cache](ClusterState). Only logs, usage and port-forwards make requests.
//! * The watches run on a thread of their own, because commands and pipelines have separate runtimes. A credential
//!   plugin therefore runs before a command takes over the terminal.
//! * Without access to all namespaces, the cluster is reduced to the context's and the platform's, with a warning.
//! * Only pods are required. A missing permission for anything else costs its facts, and is reported once.
//!
//! `docs/reference/kubernetes.md` lists the permissions.

#[cfg_attr(not(feature = "kubernetes"), path = "kubernetes/absent.rs")]
mod api;
mod chosen_logs;
mod error;
mod objects;
mod pod;
mod replicas;
mod state;
mod usage;
mod watcher;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use futures_util::{Stream, stream};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::task::JoinSet;

use super::deployment::Deployment;
use super::discovery::ClusterChoice;
use super::events::ContainerEvent;
use super::replica::Replica;
use super::resource_usage::Usage;
use crate::base::event::{Nanos, time, unix_now};
use crate::base::lexer::percent::percent_encode;
use crate::base::net::tunnel::Tunnel;
use api::Api;
use watcher::{Resource, Watcher};

pub use api::ResponseBody;
pub use error::ClusterError;
pub use objects::Pod;
pub use pod::{ContainerRun, RunSlot};
pub use state::{ClusterState, PodEntry};

/// The namespace into which the platform deploys.
const PLATFORM_NAMESPACE: &str = "mcp-servers";

/// A connected cluster.
pub struct Cluster {
    api: Arc<Api>,
    choice: ClusterChoice,
    /// The watched namespaces; `None` stands for all.
    scopes: Vec<Option<String>>,
    state: Arc<watch::Sender<ClusterState>>,
    usage: usage::UsageCache,
    watchers: JoinSet<()>,
    warning_watchers: OnceCell<JoinSet<()>>,
    /// The optional permissions for workloads that are missing.
    denied: Vec<ClusterError>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kubernetes {}", self.name())
    }
}

/// The part of a container's log that a request asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogQuery {
    /// The run before the latest one.
    pub is_previous: bool,
    /// Keep the response open for new lines.
    pub follows: bool,
    /// Omit the lines before this time, which the API cuts to seconds.
    pub since: Option<Nanos>,
    /// Return only this many last lines.
    pub tail: Option<u64>,
}

/// The runtime of all clusters.
fn runtime() -> Result<&'static Runtime, ClusterError> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let build = || {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("cluster")
            .enable_all()
            .build()
    };
    let built = RUNTIME.get_or_init(build).as_ref();
    built.map_err(|cause| ClusterError::Settings(format!("cannot spawn a thread: {cause}")))
}

/// Runs `work` on the clusters' runtime, so that its connections outlive the caller's. Dropping the result cancels it.
async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, ClusterError>> + Send + 'static,
) -> Result<T, ClusterError> {
    let mut task = JoinSet::new();
    task.spawn_on(work, runtime()?.handle());
    let ended = task.join_next().await.and_then(Result::ok);
    ended.unwrap_or_else(|| Err(ClusterError::Settings("the Kubernetes client panicked".to_owned())))
}

impl Cluster {
    /// Connects and lists the pods, unless this process has already done so.
    pub async fn connect(choice: &ClusterChoice) -> Result<Arc<Cluster>, ClusterError> {
        static CONNECTED: Mutex<Vec<Arc<Cluster>>> = Mutex::const_new(Vec::new());
        let choice = &ClusterChoice { max_streams: None, ..choice.clone() };
        let mut connected = CONNECTED.lock().await;
        connected.retain(|one| one.choice == *choice || Arc::strong_count(one) > 1);
        if let Some(known) = connected.iter().find(|one| one.choice == *choice) {
            return Ok(known.clone());
        }
        let cluster = Arc::new(detached(Cluster::start(choice.clone())).await?);
        connected.push(cluster.clone());
        Ok(cluster)
    }

    async fn start(choice: ClusterChoice) -> Result<Cluster, ClusterError> {
        let mut state = ClusterState::new(choice.container.clone());
        state.exclusions = choice.exclusions.clone();
        let mut cluster = Cluster {
            api: Arc::new(Api::connect(&choice).await?),
            choice,
            scopes: Vec::new(),
            state: Arc::new(watch::Sender::new(state)),
            usage: usage::UsageCache::default(),
            watchers: JoinSet::new(),
            warning_watchers: OnceCell::new(),
            denied: Vec::new(),
        };
        cluster.watch_pods().await?;
        let kinds = state::CONTROLLERS.map(Resource::Controllers);
        for resource in kinds.into_iter().filter(|_| !cluster.choice.only_pods) {
            for started in join_all(cluster.scopes.iter().map(|scope| cluster.list(resource, scope))).await {
                match started {
                    Ok(watcher) => drop(cluster.watchers.spawn(watcher.run())),
                    Err(error @ ClusterError::Forbidden { .. }) => cluster.denied.push(error),
                    Err(error) => return Err(error),
                }
            }
        }
        cluster.state.borrow().warn_of_unused_names();
        for name in &cluster.choice.namespaces {
            if cluster.scopes.iter().flatten().any(|own| own == name)
                && !cluster.state.borrow().has_namespace(name)
            {
                tracing::warn!("the namespace '{name}' has no workloads, or does not exist");
            }
        }
        Ok(cluster)
    }

    async fn list(&self, resource: Resource, scope: &Option<String>) -> Result<Watcher, ClusterError> {
        let (api, state) = (self.api.clone(), self.state.clone());
        Watcher::start(api, state, resource, scope.clone(), self.choice.node.as_deref()).await
    }

    /// Starts watching the pods of each namespace that the user has chosen and may read.
    async fn watch_pods(&mut self) -> Result<(), ClusterError> {
        let mut namespaces = self.choice.namespaces.clone();
        if namespaces.is_empty() {
            match self.list(Resource::Pods, &None).await {
                Err(ClusterError::Forbidden { .. }) if self.choice.node.is_none() => {
                    namespaces = vec![self.api.namespace().to_owned(), PLATFORM_NAMESPACE.to_owned()];
                }
                started => {
                    self.watchers.spawn(started?.run());
                    self.scopes.push(None);
                    return Ok(());
                }
            }
        }
        let mut denied = Vec::new();
        for scope in namespaces.into_iter().map(Some) {
            if self.scopes.contains(&scope) {
                continue;
            }
            match self.list(Resource::Pods, &scope).await {
                Ok(watcher) => {
                    self.watchers.spawn(watcher.run());
                    self.scopes.push(scope);
                }
                Err(error @ ClusterError::Forbidden { .. }) => denied.push(error),
                Err(error) => return Err(error),
            }
        }
        if self.scopes.is_empty() {
            return Err(denied.swap_remove(0));
        }
        if self.choice.namespaces.is_empty() {
            let names = Vec::from_iter(self.scopes.iter().flatten().map(String::as_str)).join(" and ");
            tracing::warn!(
                "no permission to list the pods of all namespaces; using {names}; --namespace names others"
            );
        } else {
            denied.iter().for_each(|error| tracing::warn!("{error}"));
        }
        Ok(())
    }

    /// Starts watching the warnings about pods, which have the causes of failing probes. Reports the missing permissions
    /// that health depends on.
    pub(super) async fn watch_warnings(&self) {
        let start = async || {
            let mut watchers = JoinSet::new();
            let mut problems = self.denied.clone();
            for scope in self.scopes.clone() {
                let (api, state) = (self.api.clone(), self.state.clone());
                let started = detached(Watcher::start(api, state, Resource::Warnings, scope, None)).await;
                match started.and_then(|watcher| Ok((watcher, runtime()?))) {
                    Ok((watcher, runtime)) => drop(watchers.spawn_on(watcher.run(), runtime.handle())),
                    Err(error) => problems.push(error),
                }
            }
            problems.iter().for_each(|error| tracing::warn!("health is incomplete: {error}"));
            watchers
        };
        self.warning_watchers.get_or_init(start).await;
    }

    /// The name of its context, or its address.
    pub fn name(&self) -> &str {
        self.api.name()
    }

    /// Whether this process runs in one of its pods.
    pub(super) fn is_inside(&self) -> bool {
        self.api.is_inside()
    }

    /// The cache, and its changes.
    pub fn subscribe(&self) -> watch::Receiver<ClusterState> {
        self.state.subscribe()
    }

    /// Every pod, and a placeholder for each workload that has none. Fails while the cache is out of date.
    pub fn deployments(&self) -> Result<Vec<Deployment>, ClusterError> {
        let state = self.state.borrow();
        state.failure().map_or_else(|| Ok(replicas::list(&state, unix_now())), |error| Err(error.clone()))
    }

    /// A listed pod with its current status and its details; `None` once it is deleted.
    pub fn inspect_pod(&self, listed: &Deployment) -> Option<Deployment> {
        replicas::inspect(&self.state.borrow(), listed, unix_now())
    }

    /// The pod with this uid, without facts about its workload's other pods.
    pub(super) fn deployment_of(&self, uid: &str) -> Option<Deployment> {
        let state = self.state.borrow();
        Some(state.to_deployment(state.pod(uid)?))
    }

    /// The events of the servers' containers from `since`. With `follows`, the stream continues with later ones.
    pub(super) fn container_events(
        &self,
        since: Option<Nanos>,
        follows: bool,
    ) -> impl Stream<Item = ContainerEvent> + use<> {
        let start = (self.subscribe(), 0, VecDeque::new());
        stream::unfold(start, move |(mut changes, mut seen, mut queue)| async move {
            while queue.is_empty() {
                if seen > 0 && (!follows || changes.changed().await.is_err()) {
                    return None;
                }
                let state = changes.borrow_and_update();
                queue.extend(
                    state.events_after(seen).into_iter().filter(|event| seen > 0 || event.time >= since),
                );
                seen = state.version();
            }
            queue.pop_front().map(|event| (event, (changes, seen, queue)))
        })
    }

    /// The usage of the server in the pod with this uid.
    pub(super) async fn pod_usage(&self, uid: &str) -> Result<Usage, ClusterError> {
        let Some(entry) = self.state.borrow().pod(uid).cloned() else { return Ok(Usage::default()) };
        let server = entry.pod.server(self.choice.container.as_deref());
        self.usage.read(&self.api, &entry.pod, server.map_or("", |container| &container.name)).await
    }

    /// Opens a tunnel to a port of a pod. The first connection opens at once, so that a refusal is an error.
    pub(super) async fn port_forward(
        &self,
        replica: &Replica,
        port: u16,
    ) -> Result<io::Result<Tunnel>, ClusterError> {
        let (api, namespace, pod) =
            (self.api.clone(), replica.workload.namespace.clone(), replica.pod.clone());
        let open = move || {
            let (api, namespace, pod) = (api.clone(), namespace.clone(), pod.clone());
            detached(async move { api.port_forward(&namespace, &pod, port).await })
        };
        let mut first = Some(open().await?);
        Ok(Tunnel::listen(move |socket| {
            let (first, next) = (first.take(), open());
            async move {
                match if let Some(first) = first { Ok(first) } else { next.await } {
                    Ok(forward) => forward.carry(socket).await,
                    Err(error) => tracing::debug!(%error, "cannot open a port-forward"),
                }
            }
        }))
    }

    /// Requests a container's log, each line with its time.
    pub async fn log(
        &self,
        [namespace, pod, container]: [&str; 3],
        query: LogQuery,
    ) -> Result<ResponseBody, ClusterError> {
        let [namespace, pod, container] = [namespace, pod, container].map(percent_encode);
        let mut path =
            format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}&timestamps=true");
        for (is_set, parameter) in [(query.is_previous, "&previous=true"), (query.follows, "&follow=true")] {
            path += if is_set { parameter } else { "" };
        }
        if let Some(lines) = query.tail {
            path += &format!("&tailLines={lines}");
        }
        if let Some(since) = query.since {
            path += &format!("&sinceTime={}", percent_encode(&time::to_rfc3339(since.max(0))));
        }
        let api = self.api.clone();
        detached(async move { api.get(&path, None).await }).await
    }
}
