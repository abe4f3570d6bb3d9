//! Runs bollard requests over the client's connections, with its API version, timeouts, size limit and errors.

use std::io;
use std::sync::Mutex;

use bollard::errors::Error;
use bollard::{BollardRequest, ClientVersion, Docker};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};

use super::connect::{Socket, handshake};
use super::{Client, ClientError};
use crate::base::net::tasks;
use crate::base::telemetry::error_chain;

/// bollard buffers responses without a limit, so the connection ends after this many bytes.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;

const FRAMED_OUTPUT: &str = "application/vnd.docker.multiplexed-stream";

impl Client {
    /// Makes one request with bollard. `path` names it in errors.
    pub(in crate::containers) async fn with_bollard<T>(
        &self,
        path: &str,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        self.with_body(path, None, request).await
    }

    /// Like [`Client::with_bollard`], but sends `body` in place of the request's, and with the engine's newest API.
    /// bollard's types drop the settings that their version of the API lacks.
    pub(super) async fn with_body<T>(
        &self,
        path: &str,
        body: Option<String>,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        let (host, resource, after) = (self.address().to_string(), path.to_owned(), self.timeouts.read);
        let exchange = tokio::time::timeout(after, self.exchange(path, MAX_RESPONSE_BYTES, body, request));
        exchange.await.unwrap_or(Err(ClientError::Timeout { host, resource, after }))
    }

    /// Makes one request whose body or response is streamed, and may have any size and duration.
    pub(super) async fn stream_with_bollard<T>(
        &self,
        path: &str,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        self.exchange(path, u64::MAX, None, request).await
    }

    async fn exchange<T>(
        &self,
        path: &str,
        limit: u64,
        body: Option<String>,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        let socket = self.inner.dialer.dial(self.timeouts.connect).await?;
        let result = async { request(self.bollard_over(socket, limit, body).await?).await }.await;
        let (host, resource) = (self.address().to_string(), path.to_owned());
        result.map_err(|error| match error {
            Error::DockerResponseServerError { status_code, message } => {
                ClientError::from_status(host, resource, status_code, message)
            }
            // The engine has sent its status before it fails.
            Error::DockerStreamError { error } => ClientError::from_status(host, resource, 500, error),
            Error::IOError { .. } | Error::HyperResponseError { .. } => {
                ClientError::Disconnected { host, resource, cause: io::Error::other(error) }
            }
            _ => ClientError::InvalidResponse { host, resource, why: error_chain(&error) },
        })
    }

    async fn bollard_over(
        &self,
        socket: Box<dyn Socket>,
        limit: u64,
        body: Option<String>,
    ) -> Result<Docker, Error> {
        let (sender, connection) = handshake(socket, limit).await?;
        // The task ends when the sender and the response are dropped.
        tasks::spawn(connection.with_upgrades());
        let sender = Mutex::new(sender);
        let api = if body.is_some() { self.newest_api() } else { self.api() };
        let transport = move |mut request: BollardRequest| {
            // bollard builds an absolute URL, which only a proxy expects.
            let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
            *request.uri_mut() = path.parse().expect("a path is a URL");
            request.headers_mut().insert(HOST, HeaderValue::from_static("engine"));
            if let Some(body) = &body {
                *request.body_mut() = bollard::body_full(body.clone().into());
            }
            let response = sender.lock().expect("sending does not panic").send_request(request);
            async {
                let mut response = response.await?;
                // mcpp attaches to nothing that has a terminal. Podman and older Docker do not say that such output has frames,
                // and bollard would ask on this connection, which is taken.
                if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(FRAMED_OUTPUT));
                }
                Ok(response)
            }
        };
        let version = ClientVersion { major_version: api.major as usize, minor_version: api.minor as usize };
        Docker::connect_with_custom_transport(transport, Some("http://engine"), u64::MAX, &version)
    }
}
