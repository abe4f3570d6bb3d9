//! `mcpp healthcheck`: queries the health of a running mcpp, for images without curl.

use mcpp::base::config::ListenAddress;
use mcpp::base::net::tasks;
use mcpp::base::telemetry::error_chain;
use std::net::Ipv4Addr;
use std::time::Duration;

use clap::Args;

use super::{CommandResult, DONE, engine_flags, fail};

const EXAMPLES: &str = "\
Examples:
  mcpp healthcheck
  mcpp healthcheck --ready --api 127.0.0.1:9600
  HEALTHCHECK CMD [\"mcpp\", \"healthcheck\"]      (in a Dockerfile)";

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `mcpp healthcheck`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct HealthcheckArgs {
    /// Address of the API: `api: listen:` in the pipeline file.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9600")]
    pub api: ListenAddress,
    /// Also fail if a source cannot read, or a sink has been failing for 30 s.
    #[arg(long)]
    pub ready: bool,
}

/// Returns 0 if mcpp is healthy; otherwise prints the reason and returns 1.
pub fn run(args: &HealthcheckArgs) -> CommandResult {
    let path = if args.ready { "readyz" } else { "healthz" };
    let mut address = args
        .api
        .resolve()
        .map_err(|error| fail(format!("{error}; give --api the value of `api: listen:`")))?;
    if address.ip().is_unspecified() {
        // A listener on all addresses may have only IPv4.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let url = format!("http://{address}/{path}");
    let runtime = engine_flags::runtime()?;
    let result = tasks::block_on(&runtime, async {
        let client = mcpp::base::config::http_defaults::plain_client(TIMEOUT)?;
        let response = client.get(&url).send().await?;
        let status = response.status();
        Ok::<_, reqwest::Error>((status, response.text().await?))
    });
    match result {
        Ok((status, _)) if status.is_success() => Ok(DONE),
        Ok((status, body)) => Err(fail(format!("{url} returned {status}: {}", body.trim()))),
        Err(error) => {
            Err(fail(format!("{url}: {}; start `mcpp run` with --api at this address", error_chain(&error))))
        }
    }
}
