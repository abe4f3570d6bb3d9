//! Errors of the container engine client.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::ApiVersion;
use crate::base::net::tls::{TlsSettingNames, describe_io_error, explain};
use crate::base::telemetry::error_chain;

/// The settings that remedies for TLS errors name.
pub(crate) const ENGINE_TLS: TlsSettingNames = TlsSettingNames {
    ca: "ca.pem in `DOCKER_CERT_PATH` or the Docker context",
    host: "the engine's address",
    client: Some("cert.pem and key.pem in `DOCKER_CERT_PATH` or the Docker context"),
    plaintext: "unset `DOCKER_TLS_VERIFY` and `DOCKER_TLS`, or use another port",
};

/// A failed request to a container engine.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Connecting failed.
    #[error("cannot reach {host}: {}", describe_io_error(cause, ENGINE_TLS))]
    Unreachable {
        /// The engine's address.
        host: String,
        /// The underlying error.
        cause: io::Error,
    },
    /// The certificates cannot be used.
    #[error("cannot use the certificates for {host}: {why}")]
    Certificates {
        /// The engine's address.
        host: String,
        /// The file and the reason.
        why: String,
    },
    /// The engine accepted the connection, but a read timed out.
    #[error("{host} timed out after {after:?} on {resource}")]
    Timeout {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The timeout that expired.
        after: Duration,
    },
    /// The connection closed before the response was complete.
    #[error("{host} closed the connection during the request for {resource}")]
    Disconnected {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// The response is not a valid API response.
    #[error("invalid response from {host} for {resource}: {why}")]
    InvalidResponse {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The reason.
        why: String,
    },
    /// The response exceeds the size limit.
    #[error("the response from {host} for {resource} is longer than {limit} bytes")]
    TooLarge {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The limit in bytes.
        limit: usize,
    },
    /// The engine is too old.
    #[error("{host} supports API {theirs}, but mcpp needs {oldest} or later")]
    Version {
        /// The engine's address.
        host: String,
        /// The engine's API version.
        theirs: ApiVersion,
        /// The oldest version that mcpp supports.
        oldest: ApiVersion,
    },
    /// Status 404, such as for a removed container.
    #[error("{host}: {resource} not found: {message}")]
    NotFound {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The engine's message.
        message: String,
    },
    /// Status 409: the container's state does not allow the request.
    #[error("{host} reports a conflict for {resource}: {message}")]
    Conflict {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The engine's message.
        message: String,
    },
    /// Status 501, such as for a log driver that does not support reading.
    #[error("{host} does not support {resource}: {message}")]
    Unsupported {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The engine's message.
        message: String,
    },
    /// The failure of a request to a Kubernetes cluster.
    #[error("{0}")]
    Cluster(String),
    /// Any other status.
    #[error("{host} returned {status} for {resource}: {message}")]
    Rejected {
        /// The engine's address.
        host: String,
        /// The requested path.
        resource: String,
        /// The HTTP status.
        status: u16,
        /// The engine's message.
        message: String,
    },
}

impl ClientError {
    pub(super) fn from_status(host: String, resource: String, status: u16, message: String) -> ClientError {
        match status {
            // Podman returns this for a container that is removed during the request.
            500 if message.contains("no such container") => ClientError::NotFound { host, resource, message },
            // Podman's response for the log drivers `none` and `passthrough`.
            500 if message.contains("cannot read logs") => {
                ClientError::Unsupported { host, resource, message }
            }
            404 => ClientError::NotFound { host, resource, message },
            409 => ClientError::Conflict { host, resource, message },
            501 => ClientError::Unsupported { host, resource, message },
            _ => ClientError::Rejected { host, resource, status, message },
        }
    }

    pub(super) fn from_http(host: &str, resource: &str, cause: Arc<hyper::Error>) -> ClientError {
        let (host, resource) = (host.to_owned(), resource.to_owned());
        // With TLS 1.3, a refused client certificate fails the first read, not the handshake.
        if let Some(why) = explain(&cause, ENGINE_TLS) {
            return ClientError::Certificates { host, why };
        }

        // hyper reports an invalid chunk as an I/O error.
        let kind = cause.source().and_then(|source| source.downcast_ref()).map(io::Error::kind);
        if cause.is_parse() || matches!(kind, Some(io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput))
        {
            let why = format!("not valid HTTP ({})", error_chain(&cause));
            return ClientError::InvalidResponse { host, resource, why };
        }
        ClientError::Disconnected { host, resource, cause: io::Error::other(cause) }
    }

    /// The engine's error message, if any.
    pub fn message(&self) -> Option<&str> {
        match self {
            ClientError::NotFound { message, .. }
            | ClientError::Conflict { message, .. }
            | ClientError::Unsupported { message, .. }
            | ClientError::Rejected { message, .. } => Some(message),
            _ => None,
        }
    }

    /// Whether the error is temporary, so that a retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Unreachable { .. }
            | ClientError::Timeout { .. }
            | ClientError::Disconnected { .. } => true,
            ClientError::Rejected { status, .. } => *status >= 500 || *status == 429,
            _ => false,
        }
    }
}
