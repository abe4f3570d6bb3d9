//! Requests that stream: image pulls, tar archives, and the output of containers.

use crate::base::lexer::percent::percent_encode;
use std::collections::HashMap;
use std::io;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::query_parameters::{AttachContainerOptions, CreateImageOptions, UploadToContainerOptions};
use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Client, ClientError, ReadTimeout, Timeouts};
use crate::containers::log_frames;

/// A stream that is silent for this long has failed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Size limit for the kept part of a container's standard error.
const MAX_STDERR_BYTES: usize = 64 << 10;

/// Limit on the last lines of a log.
const MAX_LAST_LINES_BYTES: usize = 4 << 20;

impl Client {
    /// Pulls an image with a tag or digest. `progress` receives the bytes downloaded and the total that is known so far.
    pub async fn pull(
        &self,
        reference: &str,
        credentials: Option<DockerCredentials>,
        progress: impl Fn(u64, u64),
    ) -> Result<(), ClientError> {
        let options = CreateImageOptions { from_image: Some(reference.to_owned()), ..Default::default() };
        self.stream_with_bollard("/images/create", async |docker| {
            let (mut updates, mut layers) =
                (docker.create_image(Some(options), None, credentials), HashMap::new());
            while let Some(update) = next(&mut updates).await? {
                if let (Some("Downloading"), Some(detail)) =
                    (update.status.as_deref(), update.progress_detail)
                {
                    layers.insert(
                        update.id,
                        [detail.current, detail.total].map(|n| n.unwrap_or(0).max(0) as u64),
                    );
                    let sum = |at: usize| layers.values().map(|layer| layer[at]).fold(0, u64::saturating_add);
                    progress(sum(0), sum(1));
                }
            }
            Ok(())
        })
        .await
    }

    /// Has the engine ask a registry for an image, and fails unless it could be pulled.
    pub async fn find_in_registry(
        &self,
        reference: &str,
        credentials: Option<DockerCredentials>,
    ) -> Result<(), ClientError> {
        let find = async |docker: bollard::Docker| {
            docker.inspect_registry_image(reference, credentials).await.map(drop)
        };
        let client = self.clone().with_timeouts(Timeouts { read: REGISTRY_TIMEOUT, ..self.timeouts });
        client.with_bollard(&format!("/distribution/{reference}/json"), find).await
    }

    /// Sends a path of the container to `out` as a tar archive. Ends early if `out` is closed.
    pub async fn download(
        &self,
        id: &str,
        path: &str,
        out: mpsc::Sender<Vec<u8>>,
    ) -> Result<(), ClientError> {
        let path = format!("/containers/{}/archive?path={}", percent_encode(id), percent_encode(path));
        let mut body = self.get(&path, ReadTimeout::Enabled).await?;
        loop {
            let mut bytes = Vec::new();
            let has_more = body.read(&mut bytes).await?;
            if out.send(bytes).await.is_err() || !has_more {
                return Ok(());
            }
        }
    }

    /// Unpacks a tar archive into a directory of the container, with the owners that it names.
    pub async fn upload(&self, id: &str, dir: &str, tar: mpsc::Receiver<Vec<u8>>) -> Result<(), ClientError> {
        let options = UploadToContainerOptions {
            path: dir.to_owned(),
            copy_uidgid: Some("false".to_owned()),
            no_overwrite_dir_non_dir: None,
        };
        let body = bollard::body_stream(ReceiverStream::new(tar).map(Into::into));
        self.stream_with_bollard(&format!("/containers/{id}/archive"), async |docker| {
            docker.upload_to_container(id, Some(options), body).await
        })
        .await
    }

    /// Starts the container and sends its standard output to `out`. Returns the start of its standard error. Ends early
    /// if `out` is closed.
    pub async fn run_attached(&self, id: &str, out: mpsc::Sender<Vec<u8>>) -> Result<String, ClientError> {
        let options =
            AttachContainerOptions { stream: true, stdout: true, stderr: true, ..Default::default() };
        self.stream_with_bollard(&format!("/containers/{id}/attach"), async |docker| {
            let mut attached = docker.attach_container(id, Some(options)).await?;
            if let Err(error) = self.start(id).await {
                return Ok(Err(error));
            }
            let mut stderr = Vec::new();
            while let Some(piece) = next(&mut attached.output).await? {
                match piece {
                    LogOutput::StdErr { message } if stderr.len() < MAX_STDERR_BYTES => {
                        stderr.extend(message)
                    }
                    LogOutput::StdErr { .. } => {}
                    other => {
                        if out.send(other.into_bytes().into()).await.is_err() {
                            break;
                        }
                    }
                }
            }
            Ok(Ok(String::from_utf8_lossy(&stderr).into_owned()))
        })
        .await?
    }

    /// Runs the container until the engine reports its exit, and returns its exit code and the start of its standard error.
    ///
    /// Its output ends earlier. In between, Podman copies files through the namespace of a process that has ended.
    pub async fn run_to_exit(&self, id: &str) -> Result<(Option<i64>, String), ClientError> {
        let (sender, mut output) = mpsc::channel(1);
        let discard = async { while output.recv().await.is_some() {} };
        let (stderr, ()) = tokio::join!(self.run_attached(id, sender), discard);
        let stderr = stderr?;

        loop {
            let container = self.inspect(id).await?;
            if !container.state.is_active() {
                return Ok((container.exit_code, stderr));
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// The last lines of the container's log, as far as they can be read.
    pub async fn last_lines(&self, id: &str, count: usize) -> Vec<String> {
        let path = format!("/containers/{}/logs?stdout=1&stderr=1&tail={count}", percent_encode(id));
        let body = match self.get(&path, ReadTimeout::Enabled).await {
            Ok(mut body) => body.read_start(MAX_LAST_LINES_BYTES).await,
            Err(error) => {
                tracing::debug!(%error, "cannot read the last lines");
                return Vec::new();
            }
        };
        String::from_utf8_lossy(&log_frames::to_text(&body)).lines().map(str::to_owned).collect()
    }
}

async fn next<T>(stream: &mut (impl Stream<Item = Result<T, Error>> + Unpin)) -> Result<Option<T>, Error> {
    let item = tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await;
    item.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.transpose()
}
