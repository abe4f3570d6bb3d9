//! The dashboard in the browser: one page, and the API that `protocol` describes.
//!
//! * It counts and judges nothing. Rows are the terminal's snapshot, and a range is a run of `analyze` or `query`.
//! * `access` checks every request before `routes` sees it.
//! * Secrets are masked before a search sees a line.
//! * No parameter reaches a container engine or names a file. Keys are looked up in the snapshot.
//! * It has its own thread, and no lane waits for a browser.
//!
//! `web/check --write` builds `bin/mcpp/dashboard/web/page.html`.

mod access;
mod archive;
mod changes;
mod criteria;
mod download;
mod exported_rows;
mod filter;
mod full_record;
mod histogram;
mod history;
mod host_pipeline;
mod line;
mod line_pages;
mod line_scan;
mod params;
mod problem;
mod protocol;
mod read_queue;
mod recording;
mod reports;
mod routes;
mod rows;
mod search;
mod server_name;
mod server_page;
mod sessions;
mod sign_outs;
mod state;
mod stream;
mod viewers;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::watch;

use crate::watch::fleet::snapshot::scope::FleetScope;
use access::{Access, StoredToken};
pub(crate) use host_pipeline::HostPipeline;
use mcpp::base::net::http_server::HttpServer;
use mcpp::base::net::web_config::WebConfig;
use mcpp::base::net::worker::Worker;
use mcpp::pipeline::engine::tap::BatchObserver;
use mcpp::read::LogReadError;
pub(crate) use recording::{Recording, Survey};
use routes::Routes;
use sign_outs::SignOuts;
pub(crate) use state::PageHost;
use state::WebState;

/// Why the dashboard did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebError {
    #[error("cannot serve the dashboard on {0}: {1}; choose another address with --web or web.listen")]
    Listen(SocketAddr, io::Error),
    #[error("cannot keep the dashboard's token: {0}; name a writable --data-dir, or set web.token")]
    Token(io::Error),
    #[error(transparent)]
    Read(#[from] LogReadError),
}

/// Serves until dropped.
pub(crate) struct WebServer {
    /// The page's address.
    pub(crate) address: String,
    /// The token, unless the user has set one.
    pub(crate) generated_token: Option<StoredToken>,
    /// Needs the batches of the pipeline that has the `web:`.
    pub(crate) observer: Option<BatchObserver>,
    _worker: Worker,
}

impl WebServer {
    /// Starts watching the servers of `scope`, and listens.
    pub(crate) fn start(config: WebConfig, scope: FleetScope, host: PageHost) -> Result<WebServer, WebError> {
        let listen = config.listen;
        let cannot_listen = move |cause| WebError::Listen(listen, cause);
        let listener = mcpp::base::net::listen(listen).map_err(cannot_listen)?;
        listener.set_nonblocking(true).map_err(cannot_listen)?;
        let address = page_address(&config, listener.local_addr().map_err(cannot_listen)?);
        let (token, generated_token) = match &config.token {
            Some(token) => (token.clone(), None),
            None => {
                let stored = access::stored_token(scope.data_dir.as_deref()).map_err(WebError::Token)?;
                (stored.text.clone(), Some(stored))
            }
        };
        let sign_outs = SignOuts::new(scope.data_dir.as_deref());
        let (started, result) = mpsc::channel();
        let serve = async move || {
            let listener = tokio::net::TcpListener::from_std(listener).map_err(cannot_listen);
            let (listener, state) =
                match listener.and_then(|listener| Ok((listener, WebState::start(scope, host)?))) {
                    Ok(parts) => parts,
                    Err(error) => return drop(started.send(Err(error))),
                };
            drop(started.send(Ok(state.pipeline().and_then(|pipeline| pipeline.observer(&state.viewers)))));
            let server = HttpServer {
                tls: config.tls.clone(),
                handler: Arc::new(Routes {
                    access: Access::new(config, &token, sign_outs),
                    state: state.clone(),
                }),
                max_connections: 256,
                header_timeout: Duration::from_secs(90),
                drain_timeout: Duration::ZERO,
            };
            let (_never_sent, shutdown) = watch::channel(false);
            tokio::join!(server.serve(listener, shutdown), state.keep_current(), state.keep_indexed());
        };
        let worker = Worker::start("web", serve).map_err(LogReadError::Spawn)?;
        let observer = result.recv().map_err(|_| LogReadError::Panicked)??;
        Ok(WebServer { address, generated_token, observer, _worker: worker })
    }
}

fn page_address(config: &WebConfig, mut bound: SocketAddr) -> String {
    if bound.ip().is_unspecified() {
        bound.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let scheme = if config.tls.is_some() { "https" } else { "http" };
    config.url.as_ref().map_or_else(|| format!("{scheme}://{bound}/"), ToString::to_string)
}
