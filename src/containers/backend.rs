//! The trait through which commands observe deployments, on a container engine or in a Kubernetes cluster.
//!
//! Logs and changes are outside it: each backend has a source of its own, and only a container engine is changed.

use std::fmt;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;

use super::api_types::SystemInfo;
use super::client::{Client, ClientError, EngineProduct, Timeouts};
use super::deployment::Deployment;
use super::discovery::{self, EngineChoice, Environment, NotFound};
use super::events::ContainerEvent;
use super::group::open_tunnel;
use super::kubernetes::{Cluster, ClusterError};
use super::resource_usage::{Usage, UsageSampler};
use crate::base::event::{BoxFuture, Nanos};
use crate::base::net::tunnel::Tunnel;

/// A connected backend. Cheap to clone.
pub type SharedBackend = Arc<dyn Backend>;

/// The answer of a backend.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// Container events, oldest first.
pub type EventStream = BoxStream<'static, Result<ContainerEvent, ClientError>>;

/// A container engine or a cluster. In a cluster, each pod is one [`Deployment`] with the name of its workload.
pub trait Backend: fmt::Debug + Send + Sync {
    /// Docker, Podman or Kubernetes.
    fn product(&self) -> EngineProduct;

    /// The client, if the backend is a container engine.
    fn engine(&self) -> Option<&Client>;

    /// Whether it is an engine at a Unix socket, and so probably shares this machine.
    fn has_unix_socket(&self) -> bool {
        self.engine().is_some_and(|client| matches!(client.address(), super::address::Address::Unix(_)))
    }

    /// The same backend with other timeouts, as far as it makes a request per question.
    fn with_timeouts(self: Arc<Self>, timeouts: Timeouts) -> SharedBackend;

    /// Whether this machine has a route to the addresses of the deployments.
    fn is_local(&self) -> bool;

    /// Its name, capacity and clock. A caller that judges health asks this first.
    fn info(&self) -> Answer<'_, SystemInfo>;

    /// All deployments, running or not, without their details.
    fn list(&self) -> Answer<'_, Vec<Deployment>>;

    /// Updates a listed deployment and adds its details. `size` includes the size of its writable layer, which is slow.
    fn inspect<'a>(&'a self, one: &'a mut Deployment, size: bool) -> Answer<'a, ()>;

    /// The retained events from `since`. Without `until`, later ones follow.
    fn events(&self, since: Option<Nanos>, until: Option<Nanos>) -> Answer<'_, EventStream>;

    /// The deployment that an event is about, as far as a selection needs it.
    fn subject_of(&self, event: &ContainerEvent) -> Deployment;

    /// A running deployment's resource usage. Repeated calls pass the same `sampler`, which saves requests.
    fn usage<'a>(&'a self, id: &'a str, sampler: Option<&'a mut UsageSampler>) -> Answer<'a, Usage>;

    /// Opens a way to a port that has no route from here; `None` if the deployment offers none.
    fn tunnel<'a>(&'a self, one: &'a Deployment, port: u16) -> BoxFuture<'a, Option<Result<Tunnel, String>>>;

    /// Whether a stop request may leave no event, as in Podman 4.
    fn omits_stops(&self) -> bool {
        self.engine().is_some_and(Client::omits_stops)
    }
}

/// Why no backend answers.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No container engine responded.
    #[error(transparent)]
    Engine(#[from] NotFound),
    /// The cluster is unknown, unreachable or closed to the user.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl ConnectError {
    /// The first cause alone, if the message has several lines.
    pub fn brief(&self) -> Option<String> {
        let ConnectError::Engine(error) = self else { return None };
        error.tried.first().map(|first| first.why.clone())
    }
}

/// Connects to the chosen backend. Needs a tokio runtime.
pub async fn connect(choice: &EngineChoice) -> Result<SharedBackend, ConnectError> {
    if choice.is_cluster() {
        return Ok(Cluster::connect(&choice.cluster).await?);
    }
    Ok(Arc::new(discovery::find(choice, &Environment::current()).await?))
}

impl Backend for Client {
    fn product(&self) -> EngineProduct {
        Client::product(self)
    }

    fn engine(&self) -> Option<&Client> {
        Some(self)
    }

    fn with_timeouts(self: Arc<Self>, timeouts: Timeouts) -> SharedBackend {
        Arc::new(Client::with_timeouts(Client::clone(&self), timeouts))
    }

    fn is_local(&self) -> bool {
        self.address().is_local()
    }

    fn info(&self) -> Answer<'_, SystemInfo> {
        Box::pin(Client::info(self))
    }

    fn list(&self) -> Answer<'_, Vec<Deployment>> {
        Box::pin(self.containers(false))
    }

    fn inspect<'a>(&'a self, one: &'a mut Deployment, size: bool) -> Answer<'a, ()> {
        Box::pin(self.inspect_into(one, size))
    }

    fn events(&self, since: Option<Nanos>, until: Option<Nanos>) -> Answer<'_, EventStream> {
        Box::pin(async move { Ok(Client::events(self, since, until).await?.boxed()) })
    }

    fn subject_of(&self, event: &ContainerEvent) -> Deployment {
        Deployment::from_event(event)
    }

    fn usage<'a>(&'a self, id: &'a str, sampler: Option<&'a mut UsageSampler>) -> Answer<'a, Usage> {
        match sampler {
            Some(sampler) => Box::pin(sampler.sample(self, id)),
            None => Box::pin(Client::usage(self, id)),
        }
    }

    fn tunnel<'a>(&'a self, one: &'a Deployment, port: u16) -> BoxFuture<'a, Option<Result<Tunnel, String>>> {
        Box::pin(async move { Some(open_tunnel(self, one, port)?.map_err(no_socket)) })
    }
}

fn no_socket(cause: std::io::Error) -> String {
    format!("cannot create a temporary socket: {cause}")
}

impl From<ClusterError> for ClientError {
    fn from(error: ClusterError) -> ClientError {
        ClientError::Cluster(error.to_string())
    }
}

impl Backend for Cluster {
    fn product(&self) -> EngineProduct {
        EngineProduct::Kubernetes
    }

    fn engine(&self) -> Option<&Client> {
        None
    }

    fn with_timeouts(self: Arc<Self>, _: Timeouts) -> SharedBackend {
        self
    }

    fn is_local(&self) -> bool {
        self.is_inside()
    }

    fn info(&self) -> Answer<'_, SystemInfo> {
        Box::pin(async move {
            self.watch_warnings().await;
            Ok(SystemInfo { name: Some(self.name().to_owned()), ..SystemInfo::default() })
        })
    }

    fn list(&self) -> Answer<'_, Vec<Deployment>> {
        Box::pin(async move { Ok(self.deployments()?) })
    }

    fn inspect<'a>(&'a self, one: &'a mut Deployment, _: bool) -> Answer<'a, ()> {
        Box::pin(async move {
            *one = self.inspect_pod(one).ok_or_else(|| ClientError::NotFound {
                host: self.name().to_owned(),
                resource: one.scoped_name(),
                message: "the pod was deleted".to_owned(),
            })?;
            Ok(())
        })
    }

    fn events(&self, since: Option<Nanos>, until: Option<Nanos>) -> Answer<'_, EventStream> {
        Box::pin(async move { Ok(self.container_events(since, until.is_none()).map(Ok).boxed()) })
    }

    fn subject_of(&self, event: &ContainerEvent) -> Deployment {
        self.deployment_of(&event.id).unwrap_or_default()
    }

    fn usage<'a>(&'a self, id: &'a str, _: Option<&'a mut UsageSampler>) -> Answer<'a, Usage> {
        Box::pin(async move { Ok(self.pod_usage(id).await?) })
    }

    fn tunnel<'a>(&'a self, one: &'a Deployment, port: u16) -> BoxFuture<'a, Option<Result<Tunnel, String>>> {
        Box::pin(async move {
            let forward = self.port_forward(one.replica.as_deref()?, port).await;
            Some(forward.map_err(|error| error.to_string()).and_then(|open| open.map_err(no_socket)))
        })
    }
}
