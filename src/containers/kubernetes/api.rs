//! Raw requests to the API server, through `kube`, which reads the kubeconfig and runs credential plugins.
//!
//! * The client is rebuilt from the kubeconfig when its certificate expires or the server rejects it, so that a new
//!   login reaches a running process.
//! * No error repeats a credential plugin's environment or output, or a line of the kubeconfig.

mod kubeconfig;
mod proxy;
mod retry;

use std::sync::Once;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use hyper::header::ACCEPT;
use hyper::{Request, Response};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::Portforwarder;
use kube::client::{AuthError, Body};
use kube::config::{AuthInfo, ExecInteractiveMode};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::error::{ClusterError, Status};
use crate::base::event::{SECOND, unix_now};
use crate::base::net::private_key::UnusableKey;
use crate::base::net::tasks;
use crate::containers::discovery::ClusterChoice;
use kubeconfig::load_config;
use retry::Retries;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum wait for a response's headers, and for the whole of one that is not streamed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Minimum time between two rebuilds of the client, each of which runs the credential plugin three times.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// Size limit for a response that is not streamed. A page of pods uses a twentieth of it.
const MAX_RESPONSE_BYTES: usize = 128 << 20;

/// Size limit for an error body.
const MAX_ERROR_BYTES: usize = 16 << 10;

/// A connection to one API server.
pub(super) struct Api {
    choice: ClusterChoice,
    target: ApiTarget,
    session: Mutex<ApiSession>,
    busy_warning: Once,
}

/// The cluster that the settings name.
#[derive(PartialEq, Eq)]
struct ApiTarget {
    server: String,
    /// `None` inside a pod.
    context: Option<String>,
    namespace: String,
}

struct ApiSession {
    client: Client,
    built_at: Instant,
    is_rejected: bool,
}

/// A streamed response body. Dropping it closes the connection.
pub struct ResponseBody {
    body: Body,
    server: String,
}

/// One connection to a pod's port.
pub(super) struct PortForward {
    forwarder: Portforwarder,
    port: u16,
}

/// Builds a client. Only the first one may ask the user for anything.
async fn build(choice: &ClusterChoice, is_first: bool) -> Result<(Client, ApiTarget), ClusterError> {
    let (mut config, context) = load_config(choice).map_err(ClusterError::Settings)?;
    // A watch or a followed log may be quiet for any time.
    (config.connect_timeout, config.read_timeout) = (Some(CONNECT_TIMEOUT), None);
    config.default_retry = false;
    let plugin = config.auth_info.exec.as_mut().and_then(|exec| {
        if !is_first {
            exec.interactive_mode = Some(ExecInteractiveMode::Never);
        }
        exec.command.clone()
    });
    let url = &config.cluster_url;
    let port = url.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    let server =
        format!("{}://{}{port}", url.scheme_str().unwrap_or("https"), url.host().unwrap_or_default());
    let target = ApiTarget { server, context, namespace: config.default_namespace.clone() };
    let user = config.auth_info.clone();
    let built = tasks::spawn_blocking(move || Client::try_from(config)).await;
    match built.map_err(|cause| ClusterError::Settings(cause.to_string()))? {
        Ok(client) => Ok((client, target)),
        Err(kube::Error::Auth(cause)) => Err(credentials_error(&cause, plugin.as_deref())),
        Err(cause) => {
            let cause =
                unusable_key(&user).map_or_else(|| cause.to_string(), |form| format!("client-key: {form}"));
            Err(ClusterError::Settings(format!("cannot use the kubeconfig for {}: {cause}", target.server)))
        }
    }
}

/// The form of the user's private key, if it needs converting.
fn unusable_key(user: &AuthInfo) -> Option<UnusableKey> {
    // `kube` exposes an embedded key only by serialising it.
    let bytes = match serde_json::to_value(user).ok()?["client-key-data"].as_str() {
        Some(data) => STANDARD.decode(data).ok()?,
        None => std::fs::read(user.client_key.as_ref()?).ok()?,
    };
    UnusableKey::recognise(&bytes)
}

fn credentials_error(cause: &AuthError, plugin: Option<&str>) -> ClusterError {
    let plugin = plugin
        .map_or_else(|| "the credential plugin".to_owned(), |name| format!("the credential plugin {name}"));
    let remedy = "log in again, until `kubectl get pods` works";
    ClusterError::Settings(match cause {
        AuthError::AuthExecStart(cause) => format!("cannot run {plugin}: {cause}; install it"),
        AuthError::AuthExecRun { out, .. } => format!("{plugin} failed ({}); {remedy}", out.status),
        AuthError::AuthExecParse(_) => format!("{plugin} printed no credentials; {remedy}"),
        other => format!("cannot get credentials: {other}; {remedy}"),
    })
}

fn unreachable(server: &str, why: String) -> ClusterError {
    ClusterError::Unreachable { server: server.to_owned(), why }
}

fn from_kube(error: kube::Error, server: &str) -> ClusterError {
    match error {
        kube::Error::Api(status) => Status { code: status.code, message: status.message }.into_error(server),
        kube::Error::Auth(cause) => credentials_error(&cause, None),
        other => {
            let causes =
                std::iter::successors(Some(&other as &dyn std::error::Error), |error| error.source());
            match causes.clone().find_map(|cause| cause.downcast_ref::<AuthError>()) {
                Some(cause) => credentials_error(cause, None),
                None => unreachable(server, causes.last().map(ToString::to_string).unwrap_or_default()),
            }
        }
    }
}

impl Api {
    /// Reads the settings and obtains credentials, without a request.
    pub(super) async fn connect(choice: &ClusterChoice) -> Result<Api, ClusterError> {
        let (client, target) = build(choice, true).await?;
        // A later `kubectl config use-context` must not move this process.
        let choice = ClusterChoice { context: target.context.clone(), ..choice.clone() };
        let session = Mutex::new(ApiSession { client, built_at: Instant::now(), is_rejected: false });
        Ok(Api { choice, target, session, busy_warning: Once::new() })
    }

    /// The name of the context, or else the server's address.
    pub(super) fn name(&self) -> &str {
        self.target.context.as_ref().unwrap_or(&self.target.server)
    }

    /// The context's or the service account's namespace.
    pub(super) fn namespace(&self) -> &str {
        &self.target.namespace
    }

    /// Whether the credentials are those of this process's pod.
    pub(super) fn is_inside(&self) -> bool {
        self.target.context.is_none()
    }

    async fn client(&self) -> Result<Client, ClusterError> {
        let mut session = self.session.lock().await;
        let has_expired =
            session.client.valid_until().is_some_and(|end| end.as_second() <= unix_now() / SECOND);
        if (session.is_rejected || has_expired) && session.built_at.elapsed() >= RENEWAL_INTERVAL {
            session.built_at = Instant::now();
            (session.client, session.is_rejected) = (build(&self.choice, false).await?.0, false);
        }
        Ok(session.client.clone())
    }

    /// Awaits a request within the timeout, and notes whether the credentials have failed.
    async fn finish<T>(
        &self,
        request: impl Future<Output = Result<T, ClusterError>>,
    ) -> Result<T, ClusterError> {
        let late = || unreachable(&self.target.server, format!("no response within {RESPONSE_TIMEOUT:?}"));
        let result = timeout(RESPONSE_TIMEOUT, request).await.unwrap_or_else(|_| Err(late()));
        if matches!(result, Err(ClusterError::Unauthorized { .. })) {
            self.session.lock().await.is_rejected = true;
        }
        result
    }

    /// Sends a request until its result is final.
    async fn send(&self, path: &str, accept: Option<&str>) -> Result<Response<Body>, ClusterError> {
        let server = &self.target.server;
        let mut retries = Retries::default();
        loop {
            let client = self.client().await?;
            let request = Request::get(path)
                .header(ACCEPT, accept.unwrap_or("application/json, */*"))
                .body(Body::empty());
            let request = request
                .map_err(|cause| ClusterError::Settings(format!("invalid request {path}: {cause}")))?;
            let result = self.finish(async { Ok(client.send(request).await) }).await?;

            let delay = match &result {
                Ok(response) => retries.after_response(response.status(), response.headers()),
                Err(error) => retries.after_error(error),
            };
            let Some(delay) = delay else { return result.map_err(|error| from_kube(error, server)) };
            if result.is_ok() {
                self.busy_warning.call_once(|| {
                    tracing::warn!("the Kubernetes API server {server} is busy; waiting for it")
                });
            }
            drop(result);
            sleep(delay).await;
        }
    }

    /// Requests a path. A status other than 2xx is an error.
    pub(super) async fn get(&self, path: &str, accept: Option<&str>) -> Result<ResponseBody, ClusterError> {
        let server = &self.target.server;
        let response = self.send(path, accept).await?;
        self.finish(async {
            let code = response.status();
            let body = ResponseBody { body: response.into_body(), server: server.clone() };
            if code.is_success() {
                return Ok(body);
            }
            let text = body.read_all(MAX_ERROR_BYTES).await.unwrap_or_default();
            let parsed = serde_json::from_slice::<Status>(&text).map(|status| status.message);
            let message = parsed.unwrap_or_else(|_| String::from_utf8_lossy(&text).trim().to_owned());
            Err(Status { code: code.as_u16(), message }.into_error(server))
        })
        .await
    }

    /// Requests a path, and returns the whole body.
    pub(super) async fn read(&self, path: &str, accept: Option<&str>) -> Result<Vec<u8>, ClusterError> {
        let body = self.get(path, accept).await?;
        self.finish(body.read_all(MAX_RESPONSE_BYTES)).await
    }

    /// Opens one connection to a pod's port.
    pub(super) async fn port_forward(
        &self,
        namespace: &str,
        pod: &str,
        port: u16,
    ) -> Result<PortForward, ClusterError> {
        let pods = kube::Api::<Pod>::namespaced(self.client().await?, namespace);
        let open = async {
            pods.portforward(pod, &[port]).await.map_err(|error| from_kube(error, &self.target.server))
        };
        Ok(PortForward { forwarder: self.finish(open).await?, port })
    }
}

impl ResponseBody {
    /// The next piece, or `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClusterError> {
        while let Some(frame) = self.body.frame().await {
            if let Ok(data) = frame.map_err(|error| from_kube(error, &self.server))?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    async fn read_all(mut self, limit: usize) -> Result<Vec<u8>, ClusterError> {
        let mut all = Vec::new();
        while let Some(piece) = self.next().await? {
            all.extend_from_slice(&piece);
            if all.len() > limit {
                return Err(ClusterError::InvalidResponse(format!("it is longer than {limit} bytes")));
            }
        }
        Ok(all)
    }
}

impl PortForward {
    /// Copies between the port and `socket`, until either side closes or the kubelet reports an error.
    pub(super) async fn carry(mut self, mut socket: UnixStream) {
        let Some((mut stream, failure)) =
            self.forwarder.take_stream(self.port).zip(self.forwarder.take_error(self.port))
        else {
            return;
        };
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut socket, &mut stream) => {}
            Some(why) = failure => tracing::debug!(why, "a port-forward has failed"),
        }
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        self.forwarder.abort();
    }
}
