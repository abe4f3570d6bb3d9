//! `mcpp benchmark`: calls a server's tools repeatedly, and prints their durations and the container's usage.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::deployments::{DeploymentFormat, humanize};
use super::engine_flags::{self, BackendFlags};
use super::server_flags::{FoundServer, ServerFlags, usage_lines};
use super::status::parse_interval;
use super::terminal::terminal_width;
use super::{CommandError, CommandResult, FAILED, INTERRUPTED, fail, print, print_notice, signals, usage};
use crate::analyze::benchmark::{self, CallResults, Load, Measurements, ToolCall};
use crate::watch::health::phrases::argument;
use mcpp::base::config::suggest;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::net::tasks;
use mcpp::base::text::human::table::{TableCell, framed, pairs, wrap};
use mcpp::base::text::human::{self, blank_controls};
use mcpp::base::text::json_yaml::{decimal, object, to_json};
use mcpp::base::wording::count;
use mcpp::base::wording::grouped;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::mcp::client::ToolInfo;

const EXAMPLES: &str = "\
Examples:
  mcpp benchmark filesystem-prod
  mcpp benchmark github --tool search_code --args '{\"q\": \"auth\"}' --duration 10s --concurrency 2
  mcpp benchmark --duration 10s -- node server.js

The calls are real, and follow each other without a pause. Without --tool, mcpp calls only the tools that declare
readOnlyHint and require no argument. The exit code is 1 if no call succeeded or the server stopped accepting sessions.";

/// The id of `--tool`.
pub(super) const CALLED_TOOL: &str = "called_tool";

/// Arguments of `mcpp benchmark`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, override_usage = usage_lines("benchmark"))]
pub struct BenchmarkArgs {
    #[command(flatten)]
    server: ServerFlags,
    /// Call this tool, even if it writes; repeatable.
    #[arg(id = CALLED_TOOL, long = "tool", value_name = "TOOL")]
    pub tools: Vec<String>,
    /// Pass these arguments, as a JSON object. Give one for each --tool, in the same order.
    #[arg(long = "args", value_name = "JSON")]
    pub arguments: Vec<String>,
    /// Start calls for this long.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_interval)]
    pub duration: Duration,
    /// Call from N sessions at once. Each starts its own COMMAND.
    #[arg(long, value_name = "N", default_value = "5", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub concurrency: u16,
    /// Count a call as failed after this long.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_interval)]
    pub timeout: Duration,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    #[command(flatten)]
    engine: BackendFlags,
}

impl BenchmarkArgs {
    /// Pairs each `--tool` with its `--args`.
    fn named_calls(&self) -> Result<Vec<ToolCall>, CommandError> {
        // Repeatable flags are split at line breaks, which JSON may contain.
        let text = self.arguments.join("\n");
        let objects: Result<Vec<Map<String, Value>>, _> =
            serde_json::Deserializer::from_str(&text).into_iter().collect();
        let objects = objects.map_err(|why| {
            usage(format!(r#"--args: {why}; write a JSON object, such as '{{"path": "/data"}}'"#))
        })?;
        if !objects.is_empty() && objects.len() != self.tools.len() {
            return Err(usage("give one --args for each --tool, and '{}' for a tool without arguments"));
        }
        let objects = objects.into_iter().chain(std::iter::repeat(Map::new()));
        let call =
            |(tool, object): (&String, _)| ToolCall { tool: tool.clone(), arguments: Value::Object(object) };
        Ok(self.tools.iter().zip(objects).map(call).collect())
    }
}

/// Runs the benchmark and prints its results. A signal ends it early.
pub fn run(args: &BenchmarkArgs) -> CommandResult {
    let named = args.named_calls()?;
    let (stop, mut stopped) = watch::channel(false);
    let caught = signals::listen(stop, INTERRUPTED)?;
    tasks::block_on(&engine_flags::runtime()?, async {
        let find = async {
            let mut server = args.server.find(&args.engine, args.timeout).await?;
            if let Some((client, one)) = &mut server.container {
                let engine = StatusCollector::start(client).await;
                *one = engine.inspect(one.clone(), false).await.unwrap_or(one.clone());
                *client = engine.backend;
            }
            Ok::<_, CommandError>(server)
        };
        let server = tokio::select! {
            found = find => found?,
            _ = stopped.wait_for(|stop| *stop) => return Ok(INTERRUPTED),
        };
        let container = server.container.as_ref().map(|(client, one)| (client, one));
        let calls = choose_calls(&server, named)?;
        if container.is_some_and(|(_, one)| one.is_balancer()) {
            print_notice("memory and CPU are the balancer's; name a replica to measure a server's");
        }
        if let Some(replica) = container.and_then(|(_, one)| one.replica.as_ref()) {
            let way = if container.is_some_and(|(backend, _)| backend.is_local()) {
                ""
            } else {
                "; times include a port-forward"
            };
            let usage = if args.duration < benchmark::MIN_SAMPLED_IN_CLUSTER {
                "; its CPU and memory need --duration 1m"
            } else {
                ""
            };
            print_notice(&format!("calling only the pod {}{way}{usage}", replica.pod));
        }
        let load =
            Load { calls, duration: args.duration, concurrency: args.concurrency, timeout: args.timeout };
        if std::io::stderr().is_terminal() {
            let names = Vec::from_iter(load.calls.iter().map(|call| call.tool.as_str())).join(", ");
            let time = human::duration(nanos(load.duration));
            print_notice(&format!("calling {names} for {time}; Ctrl-C ends early"));
        }
        let endpoint = server.offer.to_calling_endpoint();
        let measured = benchmark::run(&load, &endpoint, container, stopped).await;
        let code = print(&match args.format {
            DeploymentFormat::Json => to_json(&to_output(&server, &load, &measured, caught.any())),
            DeploymentFormat::Text => to_table(&server, &load, &measured, caught.any()),
        });
        if caught.any() {
            return Ok(INTERRUPTED);
        }
        if let Some((lost, error)) = &measured.lost_sessions {
            let (address, all) = (server.url.as_ref().unwrap_or(&server.name), load.concurrency);
            let hint = container
                .map(|(_, one)| format!("; see `mcpp status {}`", one.to_arguments()))
                .unwrap_or_default();
            return Err(fail(format!("{lost} of {all} sessions ended early: {address} {error}{hint}")));
        }
        if measured.results.iter().all(|tool| tool.durations.count() == 0) {
            return Err(fail("no call succeeded"));
        }
        Ok(code)
    })
}

fn required_arguments(tool: &ToolInfo) -> impl Iterator<Item = String> {
    tool.arguments().into_iter().filter_map(|(name, is_required)| is_required.then_some(name))
}

/// Checks the `named` calls against the offered tools. Without any, selects the tools that are safe to call.
fn choose_calls(server: &FoundServer, named: Vec<ToolCall>) -> Result<Vec<ToolCall>, CommandError> {
    let (name, offered) = (&server.name, &server.offer.tools);
    let command = if server.container.is_some() { format!("mcpp benchmark {name} ") } else { String::new() };
    for call in &named {
        let Some(tool) = offered.iter().find(|tool| tool.name == call.tool) else {
            let help = suggest::help(&call.tool, offered.iter().map(|tool| tool.name.as_str()));
            let help = help.unwrap_or_else(|| "it offers none".to_owned());
            return Err(fail(format!("{name} has no tool '{}'; {help}", call.tool)));
        };
        for missing in required_arguments(tool).filter(|key| call.arguments.get(key).is_none()) {
            print_notice(&format!("{} requires the argument '{missing}'; add it to --args", tool.name));
        }
    }
    if !named.is_empty() {
        return Ok(named);
    }
    let safe = offered.iter().filter(|tool| tool.is_read_only() && required_arguments(tool).next().is_none());
    let calls = Vec::from_iter(safe.map(|tool| ToolCall { tool: tool.name.clone(), arguments: json!({}) }));
    if !calls.is_empty() {
        return Ok(calls);
    }
    if offered.is_empty() {
        return Err(fail(format!("{name} offers no tools")));
    }
    // Names come from the server, and must not turn a pasted line into another command.
    let suggestion = |tool: &ToolInfo| {
        let keys = required_arguments(tool).map(|key| format!("\"{}\": …", argument(&key).unwrap_or("…")));
        let keys = Vec::from_iter(keys).join(", ");
        let flag = if keys.is_empty() { keys } else { format!(" --args '{{{keys}}}'") };
        let effect = if tool.is_read_only() { "read-only" } else { "may write" };
        format!("  {command}--tool {}{flag}  # {effect}\n", argument(&tool.name).unwrap_or("…"))
    };
    let message =
        format!("nothing was called: no tool of {name} is read-only and works without arguments; name one:");
    Err(CommandError::new(FAILED, [message]).with_hint(&String::from_iter(offered.iter().map(suggestion))))
}

/// The mean, median, 95th percentile and maximum.
fn statistics(results: &CallResults) -> [Option<Nanos>; 4] {
    let [median, p95, max] =
        [results.durations.percentile(50.0), results.durations.percentile(95.0), results.durations.max()]
            .map(|time| time.map(u64::cast_signed));
    [results.mean(), median, p95, max]
}

fn rate(results: &CallResults, measured: &Measurements) -> f64 {
    decimal(results.counts.calls as f64 / measured.elapsed.as_secs_f64())
}

fn to_output(
    server: &FoundServer,
    load: &Load,
    measured: &Measurements,
    is_stopped: bool,
) -> impl serde::Serialize {
    let tools = load.calls.iter().zip(&measured.results).map(|(call, results)| {
        let [mean, median, p95, max] = statistics(results).map(|time| time.map(|time| decimal(time as f64 / 1e6)));
        object! {
            tool: &call.tool,
            calls: results.counts.calls,
            failures: results.counts.failures,
            failures_by_kind: object! {
                transport: results.transport_failures, protocol: results.protocol_failures, tool: results.tool_failures,
            },
            top_failure: results.top_cause().map(|cause| object! { reason: &cause.latest.1, count: cause.count }),
            calls_per_second: rate(results, measured),
            mean_ms: mean, median_ms: median, p95_ms: p95, max_ms: max,
        }
    });
    let usage = &measured.usage;
    object! {
        deployment: &server.name,
        url: &server.url,
        duration_seconds: decimal(measured.elapsed.as_secs_f64()),
        concurrency: load.concurrency,
        partial: is_stopped || measured.lost_sessions.is_some(),
        tools: Vec::from_iter(tools),
        container: server.container.as_ref().map(|(_, one)| object! {
            memory_usage: usage.memory,
            memory_peak: usage.peak_memory,
            memory_limit: one.own_memory_limit(),
            cpu_percent: usage.mean_cpu().map(decimal),
            cpu_peak_percent: usage.peak_cpu.map(decimal),
            cpu_limit: one.own_cpu_limit(),
            throttled_percent: usage.throttling.percent().map(decimal),
        }),
    }
}

fn to_table(server: &FoundServer, load: &Load, measured: &Measurements, is_stopped: bool) -> String {
    let (mut rows, mut failures, width) = (Vec::new(), String::new(), terminal_width());
    for (call, results) in load.calls.iter().zip(&measured.results) {
        let [calls, failed] = [results.counts.calls, results.counts.failures].map(grouped);
        let cells = [&call.tool, &calls, &failed, &format!("{:.1}", rate(results, measured))];
        let times = statistics(results).map(|time| TableCell::or_unknown(time.map(human::duration)));
        rows.push(cells.map(|text| TableCell::new(text)).into_iter().chain(times).collect());
        if let Some(cause) = results.top_cause() {
            let line =
                format!("✗ {}, {} of {failed} failures: {}", call.tool, grouped(cause.count), cause.latest.1);
            failures += &wrap(&line, width);
        }
    }
    let usage = &measured.usage;
    let memory = usage.memory.zip(usage.peak_memory);
    let memory = memory.map(|(last, peak)| format!("{} (peak {})", human::bytes(last), human::bytes(peak)));
    let cpu = usage.mean_cpu().zip(usage.peak_cpu);
    let cpu = cpu.map(|(mean, peak)| format!("{} (peak {})", human::percent(mean), human::percent(peak)));
    let (sessions, time) =
        (count(load.concurrency.into(), "session"), human::duration(nanos(measured.elapsed)));
    let header = ["Tool", "Calls", "Failed", "Calls/s", "Mean", "Median", "p95", "Max"];
    format!(
        "{}: {sessions} for {time}{}\n",
        blank_controls(&server.name),
        if is_stopped { ", interrupted" } else { "" }
    ) + &framed(&header, &rows, &[0], width, false)
        + &failures
        + &server
            .container
            .as_ref()
            .map(|(_, one)| pairs(humanize::usage_rows(one, memory, cpu, usage.throttling), ""))
            .unwrap_or_default()
}
