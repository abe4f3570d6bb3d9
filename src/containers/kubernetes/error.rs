//! Errors of the Kubernetes client.

use serde::Deserialize;

/// A failed connection or request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The kubeconfig, its context or its credential plugin is unusable. The text has the remedy.
    #[error("{0}")]
    Settings(String),
    /// The API server does not answer.
    #[error("cannot reach the Kubernetes API server {server}: {why}")]
    Unreachable {
        /// Its address.
        server: String,
        /// The cause.
        why: String,
    },
    /// Status 401.
    #[error(
        "{server} rejects the credentials, which may have expired; log in again, until `kubectl get pods` works"
    )]
    Unauthorized {
        /// The API server's address.
        server: String,
    },
    /// Status 403.
    #[error("missing permission: {message}; {}", role_with(message))]
    Forbidden {
        /// The API server's message, which names the user, verb, resource and namespace.
        message: String,
    },
    /// Any other status, or an error inside a watch.
    #[error("the Kubernetes API server returned {status}: {message}")]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The API server's message.
        message: String,
    },
    /// A node with this name has stopped reporting, and does not answer.
    #[error("its node {0} is not ready")]
    NodeLost(String),
    /// An error that the kubelet has put in place of a log.
    #[error("the kubelet reports: {0}")]
    Kubelet(String),
    /// The response is not the expected JSON.
    #[error("invalid response from the Kubernetes API server: {0}")]
    InvalidResponse(String),
}

/// The body of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub code: u16,
    pub message: String,
}

impl Status {
    pub(super) fn into_error(self, server: &str) -> ClusterError {
        // The message begins with the object, which would make each pod's refusal a new one.
        let reason = self.message.split_once(" is forbidden: ").map_or(&*self.message, |(_, reason)| reason);
        match self.code {
            401 => ClusterError::Unauthorized { server: server.to_owned() },
            403 => ClusterError::Forbidden { message: reason.to_owned() },
            status => ClusterError::Rejected { status, message: self.message },
        }
    }
}

/// Names a built-in role that has the permission that `message` asks for.
fn role_with(message: &str) -> &'static str {
    if message.contains("portforward") {
        "the role `edit` has it"
    } else if message.contains("\"nodes") {
        "the role `system:kubelet-api-admin` has it"
    } else {
        "the role `view` has it"
    }
}
