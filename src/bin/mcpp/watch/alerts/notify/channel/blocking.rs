//! Runs one asynchronous request on the calling thread.

use std::time::Duration;

use mcpp::base::net::tasks;
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

/// Time limit of a request, including the connection.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for a request to `target`. Notifications are rare, so each has its own runtime and connection.
pub fn wait<T>(target: &str, request: impl Future<Output = T>) -> Result<T, RequestError> {
    let runtime = mcpp::base::net::local_runtime();
    let runtime = runtime.map_err(|cause| RequestError::unreachable(&cause))?;
    let result = tasks::block_on(&runtime, async { tokio::time::timeout(TIMEOUT, request).await });
    // Dropping the runtime would wait for a hanging name lookup.
    runtime.shutdown_background();
    result.map_err(|_| RequestError::Retryable {
        reason: format!("{target} did not respond in time"),
        after: None,
    })
}
