//! The CPU and memory usage of pods, from the metrics server or else from their kubelets.
//!
//! One response covers a namespace or a node, and serves all its pods until the figures are renewed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use super::api::Api;
use super::detached;
use super::error::ClusterError;
use super::objects::{Metadata, Pod, Quantities, parse_quantity};
use crate::base::lexer::percent::percent_encode;
use crate::containers::resource_usage::Usage;

/// How long a response is used. The kubelet renews its figures about every 15 s.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The usage of containers, by namespace, pod and name.
type Figures = Result<HashMap<[String; 3], Usage>, ClusterError>;

/// A response that is, or will be, shared.
type SharedFigures = Arc<OnceCell<Figures>>;

/// The members of `PodMetricsList` and of the kubelet's summary.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Report {
    #[serde(alias = "pods")]
    items: Option<Vec<PodReport>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodReport {
    #[serde(alias = "podRef")]
    metadata: Metadata,
    containers: Option<Vec<ContainerReport>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerReport {
    name: String,
    usage: Quantities,
    cpu: KubeletFigures,
    memory: KubeletFigures,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct KubeletFigures {
    usage_nano_cores: Option<u64>,
    working_set_bytes: Option<u64>,
}

/// The recent responses, by path.
#[derive(Default)]
pub(super) struct UsageCache {
    responses: Mutex<HashMap<String, (Instant, SharedFigures)>>,
    has_warned: AtomicBool,
}

async fn request(api: Arc<Api>, path: String) -> Figures {
    let text = api.read(&path, None).await?;
    let report: Report =
        serde_json::from_slice(&text).map_err(|cause| ClusterError::InvalidResponse(cause.to_string()))?;
    let mut all = HashMap::new();
    for PodReport { metadata, containers } in report.items.into_iter().flatten() {
        for one in containers.into_iter().flatten() {
            let cpus =
                parse_quantity(&one.usage.cpu).or(one.cpu.usage_nano_cores.map(|nano| nano as f64 / 1e9));
            let memory =
                parse_quantity(&one.usage.memory).map(|bytes| bytes as u64).or(one.memory.working_set_bytes);
            let usage = Usage { cpu_percent: cpus.map(|cpus| cpus * 100.0), memory, ..Usage::default() };
            all.insert([metadata.namespace.clone(), metadata.name.clone(), one.name], usage);
        }
    }
    Ok(all)
}

impl UsageCache {
    /// A container's usage. Its figures are unknown until it has been sampled.
    pub(super) async fn read(
        &self,
        api: &Arc<Api>,
        pod: &Pod,
        container: &str,
    ) -> Result<Usage, ClusterError> {
        let key = [pod.namespace(), pod.name(), container].map(str::to_owned);
        let (namespace, node) = (percent_encode(pod.namespace()), percent_encode(&pod.spec.node_name));
        let from_server = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods");
        let from_kubelet = format!("/api/v1/nodes/{node}/proxy/stats/summary?only_cpu_and_memory=true");
        let error = match self.look_up(api, from_server, &key).await {
            Ok(usage) => return Ok(usage),
            Err(error) => error,
        };
        self.look_up(api, from_kubelet, &key).await.map_err(|_| {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                let why = match &error {
                    ClusterError::Rejected { status: 404, .. } => {
                        "the cluster has no metrics server".to_owned()
                    }
                    ClusterError::Forbidden { message } => {
                        format!("{message}; the metrics server adds this permission to the role `view`")
                    }
                    other => other.to_string(),
                };
                tracing::warn!("CPU and memory are unknown: {why}");
            }
            error
        })
    }

    async fn look_up(&self, api: &Arc<Api>, path: String, key: &[String; 3]) -> Result<Usage, ClusterError> {
        let shared = {
            let mut responses = self.responses.lock().await;
            responses.retain(|_, (time, figures)| time.elapsed() < MAX_AGE || !figures.initialized());
            responses.entry(path.clone()).or_insert_with(|| (Instant::now(), Arc::default())).1.clone()
        };
        let figures = shared.get_or_init(|| detached(request(api.clone(), path))).await;
        figures.as_ref().map(|all| all.get(key).cloned().unwrap_or_default()).map_err(ClusterError::clone)
    }
}
