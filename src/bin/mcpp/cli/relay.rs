//! `mcpp wrap` and `mcpp proxy`: run between an MCP client and its server, and log each tool call.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use hyper::header::HeaderName;
use hyper::http::uri::Authority;
use ipnet::IpNet;

use super::{CommandError, CommandResult};
use mcpp::base::config::{ListenAddress, units};
use mcpp::mcp::relay::proxy::{HostRewrite, ProxyOptions, Upstream};
use mcpp::mcp::relay::{self, LogOptions, RelayError};

/// The id of `--log FILE`, which in other commands is a log level.
pub(super) const LOG_FILE: &str = "log_file";

const WRAP_EXAMPLES: &str = "\
Examples:
  mcpp wrap -- node server.js
  mcpp wrap --as files --log ~/mcp/calls.log -- npx -y @modelcontextprotocol/server-filesystem ~/notes

Messages pass unchanged. Signals go to the server, and mcpp exits with its code.
Read the calls with `mcpp logs --tools`; in a container, `status`, `metrics` and `monitor` count them too.";

const PROXY_EXAMPLES: &str = "\
Examples:
  mcpp proxy --listen 0.0.0.0:9000 --upstream http://0.0.0.0:8000 -- python server.py
  mcpp proxy --listen 0.0.0.0:9000 --upstream http://shop:8000 --as shop
  mcpp proxy --listen 127.0.0.1:9000 --upstream https://mcp.example.com --host-header mcp.example.com

Clients use the proxy's address with the server's path, such as http://localhost:9000/mcp.";

/// The flags of both commands.
#[derive(Clone, Debug, Args)]
struct CallLogFlags {
    /// Count the calls for this deployment.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Append the calls to a file instead of stderr. It is rotated at 10 MiB, and may be shared.
    #[arg(long = "log", id = LOG_FILE, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Log the start of each call's arguments, and each resource's URI, with secrets masked.
    #[arg(long)]
    arguments: bool,
    /// Log the start of each result, with secrets masked.
    #[arg(long)]
    results: bool,
    /// Log the text of each failure, with secrets masked.
    #[arg(long)]
    errors: bool,
    /// Set the level of mcpp's own diagnostics.
    // It has the id of the global `--log`, and so replaces it.
    #[arg(long = "log-level", id = "log", value_name = "LEVEL", hide = true)]
    _level: Option<String>,
}

/// Arguments of `mcpp wrap`.
#[derive(Clone, Debug, Args)]
#[command(after_help = WRAP_EXAMPLES)]
pub struct WrapArgs {
    #[command(flatten)]
    log: CallLogFlags,
    /// The server's program and arguments.
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// Arguments of `mcpp proxy`.
#[derive(Clone, Debug, Args)]
#[command(after_help = PROXY_EXAMPLES)]
pub struct ProxyArgs {
    /// Accept clients on this address; 9000 is loopback, and :9000 every interface.
    #[arg(long, value_name = "ADDRESS", value_parser = ListenAddress::parse_flag)]
    listen: SocketAddr,
    /// Forward to the server at this URL. Requests keep their own path. The host 0.0.0.0 means this machine,
    /// at the address that the client has reached.
    #[arg(long, value_name = "URL")]
    upstream: Upstream,
    /// Send this Host header instead of the client's, for a server that accepts only its own name. The proxy then
    /// checks Host and Origin itself.
    #[arg(long, value_name = "HOST")]
    host_header: Option<Authority>,
    /// Also accept this domain name in Host and Origin. It needs --host-header.
    #[arg(long, value_name = "HOST", requires = "host_header")]
    allow_host: Vec<Authority>,
    /// Take the client's address from X-Forwarded-For if a request comes from this address or network; repeatable.
    #[arg(long, value_name = "NETWORK", value_parser = parse_network)]
    trusted_proxy: Vec<IpNet>,
    /// Log the user that a trusted proxy names in this header, such as X-Forwarded-User.
    #[arg(long, value_name = "NAME", requires = "trusted_proxy", value_parser = parse_user_header)]
    user_header: Option<HeaderName>,
    #[command(flatten)]
    log: CallLogFlags,
    /// Start the server with this program and arguments, and exit when it does.
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

fn parse_user_header(text: &str) -> Result<HeaderName, &'static str> {
    let name =
        HeaderName::try_from(text).map_err(|_| "expected a header's name, such as X-Forwarded-User")?;
    if matches!(name.as_str(), "authorization" | "proxy-authorization" | "cookie" | "mcp-session-id") {
        return Err(
            "this header has credentials, which are never logged; let the proxy name the user in another",
        );
    }
    Ok(name)
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    units::parse_network(text)
        .ok_or_else(|| "expected an address or a network, such as 10.0.0.0/8".to_owned())
}

impl CallLogFlags {
    fn to_options(&self) -> LogOptions {
        LogOptions {
            service: self.name.clone(),
            file: self.file.as_deref().map(expand_home),
            arguments: self.arguments,
            results: self.results,
            errors: self.errors,
        }
    }
}

/// Expands a leading `~`, because desktop clients start their servers without a shell.
fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}

/// Runs `mcpp wrap` and returns the exit code.
pub fn wrap(args: &WrapArgs) -> CommandResult {
    relay::wrap::run(&args.command, args.log.to_options()).map_err(CommandError::from)
}

/// Runs `mcpp proxy` and returns the exit code.
pub fn proxy(args: &ProxyArgs) -> CommandResult {
    let options = ProxyOptions {
        listen: args.listen,
        upstream: args.upstream.clone(),
        host: args.host_header.clone().map(|host| HostRewrite { host, allowed: args.allow_host.clone() }),
        trusted_proxies: args.trusted_proxy.clone(),
        user_header: args.user_header.clone(),
        command: args.command.clone(),
    };
    relay::proxy::run(options, args.log.to_options()).map_err(CommandError::from)
}

impl From<RelayError> for CommandError {
    fn from(error: RelayError) -> CommandError {
        CommandError::new(error.exit_code(), [error])
    }
}
