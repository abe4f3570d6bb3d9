//! Polls a cluster's agents and aggregators: their pods in the watch cache, and the `/readyz` of each.
//!
//! Asking them works with any sink, and while Kafka is down. It adds nothing to the topic.

use std::cell::RefCell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use crate::watch::alerts::settings::ForwarderSettings;
use crate::watch::health::forwarders::{Forwarder, ForwarderId, ForwarderPoll, Readiness};
use mcpp::base::config::http_defaults::{self, root_cause};
use mcpp::base::event::pod::{NODE_LABEL, POD_LABEL};
use mcpp::containers::Deployment;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::discovery::ClusterChoice;
use mcpp::containers::kubernetes::Cluster;

/// A thousand forwarders that do not answer take 40 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_REQUESTS: usize = 128;

/// Size limit for an answer. That of an agent with 250 pods has 10 kB.
const MAX_ANSWER_BYTES: u64 = 256 << 10;

/// The poller of the forwarders.
pub(super) struct ForwarderPoller {
    pub latest: RefCell<ForwarderPoll>,
    settings: ForwarderSettings,
    choice: ClusterChoice,
}

impl ForwarderPoller {
    /// `monitored` is the cluster of the servers.
    pub fn new(settings: ForwarderSettings, monitored: &ClusterChoice) -> ForwarderPoller {
        let choice = ClusterChoice {
            namespaces: Vec::from_iter(settings.namespace.clone()),
            container: None,
            only_pods: true,
            ..monitored.clone()
        };
        ForwarderPoller { latest: RefCell::new(ForwarderPoll::Pending), settings, choice }
    }

    pub async fn run(&self, interval: Duration) -> Infallible {
        let mut connection = None;
        loop {
            let poll = self.poll(&mut connection).await;
            self.latest.replace(poll.unwrap_or_else(ForwarderPoll::Failed));
            tokio::time::sleep(interval).await;
        }
    }

    async fn connect(&self) -> Result<(Arc<Cluster>, reqwest::Client), String> {
        let client = http_defaults::plain_client(REQUEST_TIMEOUT).map_err(|error| error.to_string())?;
        Ok((Cluster::connect(&self.choice).await.map_err(|error| error.to_string())?, client))
    }

    async fn poll(
        &self,
        connection: &mut Option<(Arc<Cluster>, reqwest::Client)>,
    ) -> Result<ForwarderPoll, String> {
        let (cluster, client) = match connection {
            Some(connection) => &*connection,
            None => connection.insert(self.connect().await?),
        };
        let listed = cluster.deployments().map_err(|error| error.to_string())?;

        let pods = listed.iter().filter_map(|one| Some((self.identify(one)?, cluster.inspect_pod(one)?)));
        let requests = pods
            .map(|(id, pod)| async move { Forwarder { id, readiness: self.ask(client, &pod).await, pod } });
        let mut forwarders: Vec<_> = stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await;

        let has_aggregator = forwarders.iter().any(|one| matches!(one.id, ForwarderId::Aggregator(_)));
        if let Some(name) = self.settings.aggregators.clone().filter(|_| !has_aggregator) {
            let id = ForwarderId::Aggregator(name);
            forwarders.push(Forwarder { id, pod: Deployment::default(), readiness: Err(String::new()) });
        }

        let globs = self
            .settings
            .exempt_nodes
            .iter()
            .map(String::as_str)
            .chain(self.settings.agents.is_none().then_some("*"));
        Ok(ForwarderPoll::Listed { exempt_nodes: globs.flat_map(glob::Pattern::new).collect(), forwarders })
    }

    fn identify(&self, pod: &Deployment) -> Option<ForwarderId> {
        let name = pod.label(POD_LABEL)?;
        if self.settings.agents.as_ref() == Some(&pod.name) {
            return Some(ForwarderId::Agent(pod.label(NODE_LABEL)?.to_owned()));
        }
        // An evicted pod stays beside its replacement.
        let is_aggregator =
            self.settings.aggregators.as_ref() == Some(&pod.name) && pod.state != ContainerState::Exited;
        is_aggregator.then(|| ForwarderId::Aggregator(name.to_owned()))
    }

    async fn ask(&self, client: &reqwest::Client, pod: &Deployment) -> Result<Readiness, String> {
        let address = pod.addresses.first().filter(|_| pod.state == ContainerState::Running);
        let url = format!(
            "http://{}/readyz",
            SocketAddr::new(*address.ok_or("it has no address")?, self.settings.port)
        );
        let failed = |error: reqwest::Error| format!("{url}: {}", root_cause(&error));

        let response = client.get(&url).send().await.map_err(failed)?;
        let unexpected = format!("{url} returned {}, and no account of mcpp", response.status());
        if response.content_length().is_none_or(|length| length > MAX_ANSWER_BYTES) {
            return Err(unexpected);
        }
        serde_json::from_slice(&response.bytes().await.map_err(failed)?).map_err(|_| unexpected)
    }
}
