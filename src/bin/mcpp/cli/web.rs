//! Starts the dashboard in the browser, for `mcpp dashboard --web`, `mcpp monitor` and `mcpp run`.

use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use clap::Args;
use hyper::http::uri::Authority;
use tokio::sync::watch;

use super::{CommandError, CommandResult, DONE, FAILED, engine_flags, fail, print_notice, signals, usage};
use crate::dashboard::web::{HostPipeline, PageHost, WebError, WebServer};
use crate::watch::fleet::snapshot::scope::FleetScope;
use mcpp::base::config::ListenAddress;
use mcpp::base::config::web::Permission;
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::net::http_server::stopped;
use mcpp::base::net::tasks;
use mcpp::base::net::web_config::WebConfig;
use mcpp::base::telemetry::Progress;
use mcpp::pipeline::plan::Plan;

/// The flags that override `web:` in the files.
#[derive(Clone, Debug, Args)]
pub(super) struct WebFlags {
    /// Serve the dashboard to browsers at this address. Default: web.listen in the files, else 127.0.0.1:8090.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    web: Option<Option<SocketAddr>>,
    /// Let users of the page make these changes, separated by commas: silence, restart.
    #[arg(long, value_name = "CHANGES", value_enum, value_delimiter = ',', action = clap::ArgAction::Set, hide_possible_values = true)]
    allow: Vec<Permission>,
    /// Accept this host name for the page, besides localhost and IP addresses; repeatable.
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    allow_host: Vec<Authority>,
    /// Serve the page without TLS on an address other than loopback.
    #[arg(long, hide_short_help = true)]
    insecure: bool,
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    ListenAddress::parse_flag(text).map_err(|why| format!("{why}; put targets or files before --web"))
}

impl WebFlags {
    pub(super) fn is_set(&self) -> bool {
        self.web.is_some()
    }

    /// Applies the flags to the settings of the files.
    pub(super) fn to_config(
        &self,
        of_files: Option<WebConfig>,
        is_read_only: bool,
    ) -> Result<WebConfig, CommandError> {
        let mut config = of_files.unwrap_or_default();
        config.listen = self.web.flatten().unwrap_or(config.listen);
        config.allow.extend(&self.allow);
        config.allow.retain(|_| !is_read_only);
        config.allow_host.extend_from_slice(&self.allow_host);
        config.insecure |= self.insecure;
        if config.is_exposed() {
            return Err(usage(format!(
                "on {}, the token and the logs would cross the network unencrypted; use an SSH tunnel to the default \
                 address, set web.tls in a file for --alerts, or add --insecure",
                config.listen
            )));
        }
        Ok(config)
    }
}

/// Serves until a signal arrives.
pub(super) fn serve(config: WebConfig, scope: FleetScope, host: PageHost) -> CommandResult {
    let (stop, mut shutdown) = watch::channel(false);
    signals::listen(stop, FAILED)?;
    let _server = start(config, scope, host)?;
    tasks::block_on(&engine_flags::runtime()?, stopped(&mut shutdown));
    Ok(DONE)
}

/// Starts the server of a plan that has `web:`.
pub(super) fn start_beside(
    plan: &Plan,
    progress: &Arc<Progress>,
    data_dir: &Path,
) -> Result<Option<WebServer>, CommandError> {
    let Some(web) = &plan.web else { return Ok(None) };
    let scope = FleetScope::from_plan(plan, web, Some(data_dir.to_owned()));
    let pipeline = HostPipeline::new(plan, web, &scope, progress.clone());
    start(web.config.clone(), scope, PageHost::Pipeline(pipeline)).map(Some)
}

fn start(config: WebConfig, scope: FleetScope, host: PageHost) -> Result<WebServer, CommandError> {
    let server = WebServer::start(config, scope, host).map_err(|error| match error {
        WebError::Read(error) => error.into(),
        other => fail(other),
    })?;
    let sign_in = match &server.generated_token {
        None => String::new(),
        Some(token) if io::stderr().is_terminal() => format!("#token={}", percent_encode(&token.text)),
        // Other output ends up in logs, which more people read.
        Some(token) => format!(" and its token is in {}", token.path.display()),
    };
    print_notice(&format!("the dashboard is at {}{sign_in}", server.address));
    Ok(server)
}
