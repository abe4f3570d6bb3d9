//! Requests that change a container, a network or a volume. Bodies are JSON in the format of the engine's API.

use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, VolumeCreateRequest};
use bollard::query_parameters::{
    CreateContainerOptions, RemoveContainerOptions, RemoveVolumeOptions, RenameContainerOptions,
    RestartContainerOptions, StopContainerOptions, TagImageOptions,
};
use serde_json::{Value, from_value};

use super::{Client, ClientError, Timeouts};

/// The container engine responds only after the container's stop timeout, which is 10 seconds by default.
const ACTION_TIMEOUT: Duration = Duration::from_secs(180);

impl Client {
    /// Creates a container and returns its id.
    pub async fn create(&self, name: &str, body: Value) -> Result<String, ClientError> {
        let options = CreateContainerOptions { name: Some(name.to_owned()), ..Default::default() };
        let create = async |docker: Docker| {
            docker.create_container(Some(options), ContainerCreateBody::default()).await
        };
        Ok(self.send_settings("/containers/create", body, create).await?.id)
    }

    /// Starts the container. Succeeds if it already runs.
    pub async fn start(&self, id: &str) -> Result<(), ClientError> {
        self.act("containers", id, "/start", async |docker, id| {
            docker.start_container(id, None).await.map(drop)
        })
        .await
    }

    /// Stops the container like [`Client::stop`] if it runs, then starts it. Returns once it has started.
    pub async fn restart(&self, id: &str, grace: Option<Duration>) -> Result<(), ClientError> {
        let options =
            grace.map(|grace| RestartContainerOptions { t: Some(grace.as_secs() as i32), signal: None });
        self.act("containers", id, "/restart", async |docker, id| docker.restart_container(id, options).await)
            .await
    }

    /// Stops the container, killing it after `grace`, or else after its own stop timeout. Succeeds if it is already
    /// stopped.
    pub async fn stop(&self, id: &str, grace: Option<Duration>) -> Result<(), ClientError> {
        let seconds = grace.map(|grace| grace.as_secs_f64().ceil() as i32);
        let options = seconds.map(|seconds| StopContainerOptions { t: Some(seconds), signal: None });
        let client =
            self.waiting(ACTION_TIMEOUT + Duration::from_secs(seconds.unwrap_or(0).unsigned_abs().into()));
        client
            .act("containers", id, "/stop", async |docker, id| {
                docker.stop_container(id, options).await.map(drop)
            })
            .await
    }

    /// Freezes the container's processes.
    pub async fn pause(&self, id: &str) -> Result<(), ClientError> {
        self.act("containers", id, "/pause", async |docker, id| docker.pause_container(id).await).await
    }

    /// Lets the processes of a paused container continue.
    pub async fn unpause(&self, id: &str) -> Result<(), ClientError> {
        self.act("containers", id, "/unpause", async |docker, id| docker.unpause_container(id).await).await
    }

    /// Gives the container another name.
    pub async fn rename(&self, id: &str, name: &str) -> Result<(), ClientError> {
        let options = RenameContainerOptions { name: name.to_owned() };
        self.act("containers", id, "/rename", async |docker, id| docker.rename_container(id, options).await)
            .await
    }

    /// Kills and removes the container. `with_volumes` also removes the volumes that have no name.
    pub async fn remove(&self, id: &str, with_volumes: bool) -> Result<(), ClientError> {
        let options = Some(RemoveContainerOptions { v: with_volumes, force: true, link: false });
        self.act("containers", id, "", async |docker, id| docker.remove_container(id, options).await).await
    }

    /// Gives an image the name `repository:tag`.
    pub async fn tag(&self, id: &str, repository: &str, tag: &str) -> Result<(), ClientError> {
        let options = Some(TagImageOptions { repo: Some(repository.to_owned()), tag: Some(tag.to_owned()) });
        self.act("images", id, "/tag", async |docker, id| docker.tag_image(id, options).await).await
    }

    /// Creates a network.
    pub async fn create_network(&self, body: Value) -> Result<(), ClientError> {
        let create = async |docker: Docker| docker.create_network(Default::default()).await.map(drop);
        self.send_settings("/networks/create", body, create).await
    }

    /// Attaches a container to a further network.
    pub async fn connect_network(&self, name: &str, body: Value) -> Result<(), ClientError> {
        let connect = async |docker: Docker| docker.connect_network(name, Default::default()).await;
        self.send_settings(&format!("/networks/{name}/connect"), body, connect).await
    }

    /// Removes a network.
    pub async fn remove_network(&self, name: &str) -> Result<(), ClientError> {
        self.act("networks", name, "", async |docker, name| docker.remove_network(name).await).await
    }

    /// Creates a volume.
    pub async fn create_volume(&self, body: Value) -> Result<(), ClientError> {
        let create = async |docker: Docker, _: &str| {
            docker.create_volume(from_value::<VolumeCreateRequest>(body)?).await.map(drop)
        };
        self.act("volumes", "create", "", create).await
    }

    /// Removes a volume that no container uses.
    pub async fn remove_volume(&self, name: &str) -> Result<(), ClientError> {
        let remove =
            async |docker: Docker, name: &str| docker.remove_volume(name, None::<RemoveVolumeOptions>).await;
        self.act("volumes", name, "", remove).await
    }

    /// Makes a request for `/kind/name` and `suffix`. `request` receives the name.
    async fn act<T>(
        &self,
        kind: &str,
        name: &str,
        suffix: &str,
        request: impl AsyncFnOnce(Docker, &str) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        let client = self.waiting(self.timeouts.read.max(ACTION_TIMEOUT));
        client
            .with_bollard(&format!("/{kind}/{name}{suffix}"), async |docker| request(docker, name).await)
            .await
    }

    async fn send_settings<T>(
        &self,
        path: &str,
        body: Value,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        let client = self.waiting(self.timeouts.read.max(ACTION_TIMEOUT));
        client.with_body(path, Some(body.to_string()), request).await
    }

    fn waiting(&self, read: Duration) -> Client {
        self.clone().with_timeouts(Timeouts { read, ..self.timeouts })
    }
}
