//! The result of an analysis. Every format shows it, and `--format json` prints it with these keys.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Nanos, time};
use mcpp::base::telemetry::coverage::Hole;
use mcpp::mcp::calls::conversation::starts::ProblemKind;
use mcpp::mcp::calls::failure_evidence::LoggedCause;
use mcpp::mcp::calls::tool_lists::ChangeKind;
use mcpp::read::{Completeness, Effect};

/// A point in time, written as RFC 3339 with nanoseconds, as in an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Time", type = "string"))]
pub struct Timestamp(pub Nanos);

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&time::to_rfc3339(self.0))
    }
}

fn zone_name<S: Serializer>(zone: &Option<DefaultZone>, to: S) -> Result<S::Ok, S::Error> {
    zone.map(|zone| zone.to_string()).serialize(to)
}

/// The findings about one period. A *server* is a template, or a deployment without one.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Complete records, including container events.
    pub records: u64,
    /// Damaged lines, which count nowhere else.
    pub unparsed: u64,
    /// Whether an input was not read to its end, or lacks records of the period.
    pub partial: bool,
    /// Whether every input vouches for all of the period, and nothing is missing.
    pub whole: bool,
    /// What the inputs lack.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingPart>,
    /// The logs without times and levels, of one huge record, or with records that may have been misread.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_understood: Vec<String>,
    /// The rare errors that share a group, because there were too many different ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folded_errors: Option<u64>,
    /// The zone in which the formats for people show times; UTC if there is none.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "zone_name")]
    pub zone: Option<DefaultZone>,
    /// Places at which log text is known to be missing.
    pub gaps: u64,
    /// The time of the first record that is no outlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<Timestamp>,
    /// The time of the last such record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Timestamp>,
    /// Records whose time is over a year from the others. They count everywhere but in charts.
    pub outliers: u64,
    /// Records per level, and `none`.
    pub levels: BTreeMap<&'static str, u64>,
    /// By server and name.
    pub deployments: Vec<DeploymentRow>,
    /// Worst first: by errors, then by p95.
    pub tools: Vec<ToolRow>,
    /// Most frequent first.
    pub error_groups: Vec<ErrorGroup>,
    /// By time.
    pub exits: Vec<Exit>,
    /// By time.
    pub crash_loops: Vec<CrashLoop>,
    /// By time.
    pub changes: Vec<Change>,
    /// Those without a later success first, then the latest. This list and the next four need a relay's lines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub start_problems: Vec<StartProblem>,
    /// Worst first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<RequestRow>,
    /// Worst first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<ClientRow>,
    /// Largest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tool_lists: Vec<ToolListRow>,
    /// By time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tool_changes: Vec<ToolChangeRow>,
    /// The most wasteful first. They need a relay's lines, or spans with arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loops: Vec<LoopRow>,
    /// Why the loops could not be found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loops_unknown: Option<String>,
    /// The start of the clearest rise in failed calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub onset: Option<Onset>,
    /// Present with `--compare`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compare: Option<Comparison>,
    /// The length of the buckets in every `series`: a round time such as 0.1 seconds or 5 minutes. Buckets start at its
    /// multiples.
    #[serde(skip)]
    pub step: Nanos,
    /// What a page calls the containers of Compose.
    #[serde(skip)]
    pub short_names: BTreeMap<String, String>,
}

impl Report {
    /// Says how whole it is. The readers have found `gaps`, and `has_shortfall` if the read has failed in part.
    pub fn add_completeness(&mut self, completeness: &Completeness, gaps: u64, has_shortfall: bool) {
        // The gaps of containers are also records.
        self.gaps = self.gaps.max(gaps) + completeness.gaps();
        self.partial = has_shortfall || completeness.is_partial();
        self.whole = completeness.is_whole() && !self.partial && self.gaps == 0 && self.unparsed == 0;

        let to_part = |hole: &Hole| MissingPart {
            log: hole.log.clone(),
            cause: (&hole.cause).into(),
            before: hole.covered_from().map(Timestamp),
            text: hole.to_string(),
        };
        self.missing = completeness.holes_from(Effect::Mention).map(to_part).collect();
    }
}

/// Records that an input lacks.
#[derive(Debug, Serialize)]
pub struct MissingPart {
    /// The container or the file.
    pub log: String,
    /// Why they are missing.
    pub cause: &'static str,
    /// The time before which they were logged, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Timestamp>,
    /// The same as a sentence, with the remedy.
    pub text: String,
}

/// Which signals of tool calls a log shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// Calls.
    pub calls: bool,
    /// Failed calls.
    pub errors: bool,
    /// Durations.
    pub duration: bool,
}

/// One deployment, or a file whose lines name none.
#[derive(Debug, Default, Serialize)]
pub struct DeploymentRow {
    /// Its name.
    pub deployment: String,
    /// Its server.
    pub server: String,
    /// Its records.
    pub records: u64,
    /// Its tool calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls: Option<u64>,
    /// Its failed calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<u64>,
    /// The signals that its log shows.
    pub coverage: Coverage,
}

/// One tool of a server.
#[derive(Debug, Default, Serialize)]
pub struct ToolRow {
    /// Its server.
    pub server: String,
    /// Its name, if the log gives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// Its calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls: Option<u64>,
    /// Its failed calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<u64>,
    /// Those that their callers have caused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller_errors: Option<u64>,
    /// The calls whose outcome is unknown, such as tasks that no client has polled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unknown: Option<u64>,
    /// The share of failed calls, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_rate: Option<f64>,
    /// The median duration. Percentiles are nearest-rank.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<f64>,
    /// The 95th percentile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95_ms: Option<f64>,
    /// The 99th percentile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
    /// The longest duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ms: Option<f64>,
    /// The reason of its latest failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The line that the server logs with its failures, and the evidence for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logged: Option<LoggedCause>,
    /// The failed calls that only the server's own lines show, because their clients go past its proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past_proxy: Option<u64>,
    /// The size of its successful responses, if a relay has logged them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<ResultCost>,
    /// Its calls over time.
    #[serde(skip)]
    pub series: Vec<CallBucket>,
}

/// The size of a tool's responses. Tokens are estimated.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ResultCost {
    /// The mean length.
    pub mean_bytes: u64,
    /// The greatest length.
    pub max_bytes: u64,
    /// The mean in tokens.
    pub mean_tokens: u64,
    /// The sum in tokens.
    pub tokens: u64,
}

/// A tool that sessions call again and again, with the same arguments and the same outcome.
#[derive(Debug, Default, Serialize)]
pub struct LoopRow {
    /// Its server.
    pub server: String,
    /// Its name.
    pub tool: String,
    /// The sessions that do so.
    pub sessions: u64,
    /// Their wasted calls.
    pub repeats: u64,
    /// The estimated tokens of those requests and responses, if the log has their sizes.
    pub tokens: Option<u64>,
    /// The id of the session that has wasted most.
    pub session: String,
}

/// Failed starts or handshakes with one cause.
#[derive(Debug, Serialize)]
pub struct StartProblem {
    /// The server.
    pub server: String,
    /// What has failed.
    pub kind: ProblemKind,
    /// The latest, as a sentence.
    pub cause: String,
    /// Their number.
    pub count: u64,
    /// The time of the first.
    pub first: Timestamp,
    /// The time of the last.
    pub last: Timestamp,
    /// Whether the same step has succeeded since.
    #[serde(rename = "over")]
    pub is_over: bool,
    /// The last lines on stderr before the latest exit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr: Option<String>,
}

/// The requests of one method other than `tools/call`.
#[derive(Debug, Serialize)]
pub struct RequestRow {
    /// The server.
    pub server: String,
    /// The method.
    pub method: String,
    /// Their number.
    pub requests: u64,
    /// The failed ones.
    pub errors: u64,
    /// For the requests in an access log, the status of the latest failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The median duration, accurate to 5 %.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<f64>,
    /// The 95th percentile, likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95_ms: Option<f64>,
}

/// One client of a server.
#[derive(Debug, Serialize)]
pub struct ClientRow {
    /// The server.
    pub server: String,
    /// The name that the client gives itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Its successful handshakes.
    pub sessions: u64,
    /// Its tool calls.
    pub calls: u64,
    /// Its failed calls.
    pub errors: u64,
}

/// A server's latest list of tools. Tokens are estimated.
#[derive(Debug, Serialize)]
pub struct ToolListRow {
    /// The server.
    pub server: String,
    /// The number of tools.
    pub tools: u64,
    /// The length of their definitions.
    pub bytes: u64,
    /// The same in tokens.
    pub tokens: u64,
    /// The tools without a call in the period, largest first.
    pub unused: Vec<String>,
    /// The tokens of their definitions.
    pub unused_tokens: u64,
}

/// A tool that differs from the previous list of the same client.
#[derive(Debug, Serialize)]
pub struct ToolChangeRow {
    /// The server.
    pub server: String,
    /// The tool.
    pub tool: String,
    /// How it differs.
    pub kind: ChangeKind,
    /// The time of the list.
    pub timestamp: Timestamp,
    /// The time of the server's redeploy, if that was within the day before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeploy: Option<Timestamp>,
}

/// A tool's calls in one time bucket. All buckets of a report have the same length.
#[derive(Debug, Default)]
pub struct CallBucket {
    /// The start.
    pub start: Nanos,
    /// The calls.
    pub calls: u64,
    /// The failed calls.
    pub errors: u64,
    /// Durations in ascending order, each with its number of calls. They are accurate to 5 %, and the last is exact.
    pub durations: Vec<(Nanos, u64)>,
}

/// Errors of one server, and of one tool unless they have one cause in several, that differ only in their values. An error is a failed call, or a record of level
/// ERROR or higher.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ErrorGroup {
    /// The server.
    pub server: String,
    /// The tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The tools, if it has several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<String>,
    /// The reason, with `<*>` in place of values.
    pub pattern: String,
    /// The number of errors.
    pub count: u64,
    /// The time of the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<Timestamp>,
    /// The time of the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Timestamp>,
    /// The whole text of the first.
    pub example: String,
    /// For a traceback, the last frame outside libraries: `/app/server.py in get_page`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frame: Option<String>,
    /// The start and count of each time bucket with errors.
    #[serde(skip)]
    pub series: Vec<(Nanos, u64)>,
}

/// The end of a container's run.
#[derive(Debug, Serialize)]
pub struct Exit {
    /// The deployment.
    pub deployment: String,
    /// Its server.
    pub server: String,
    /// The time.
    pub timestamp: Timestamp,
    /// The exit code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<i64>,
    /// `out of memory`, or the last error of a run that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether it counts towards a crash loop.
    #[serde(rename = "crash")]
    pub is_crash: bool,
}

/// Crashes of one deployment in quick succession.
#[derive(Debug, Serialize)]
pub struct CrashLoop {
    /// The deployment.
    pub deployment: String,
    /// Its server.
    pub server: String,
    /// The number of crashes.
    pub exits: u64,
    /// The time of the first.
    pub first: Timestamp,
    /// The time of the last.
    pub last: Timestamp,
    /// The cause of the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// A change to a server.
#[derive(Debug, Serialize)]
pub struct Change {
    /// `redeploy`: a new container has replaced an earlier one.
    pub kind: &'static str,
    /// The server.
    pub server: String,
    /// The new deployment.
    pub deployment: String,
    /// Its start.
    pub timestamp: Timestamp,
    /// Its image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The image of the replaced container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_before: Option<String>,
}

/// The start of a rise in failed calls.
#[derive(Debug, Serialize)]
pub struct Onset {
    /// The first failure.
    pub timestamp: Timestamp,
    /// The server.
    pub server: String,
    /// The tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The time of the server's redeploy, if that was within the hour before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeploy: Option<Timestamp>,
}

/// The differences from an earlier period. The lists are absent if that period has no records.
#[derive(Debug, Default, Serialize)]
pub struct Comparison {
    /// The value of `--compare`.
    pub against: String,
    /// The records of the earlier period.
    pub records: u64,
    /// Error groups of this period only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<Vec<ErrorGroup>>,
    /// Error groups of the earlier period only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gone: Option<Vec<ErrorGroup>>,
    /// Tools whose p95 has risen markedly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slower: Option<Vec<SlowerTool>>,
}

/// A tool that is slower than in the earlier period.
#[derive(Debug, Serialize)]
pub struct SlowerTool {
    /// Its server.
    pub server: String,
    /// Its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// Its calls with a duration in this period.
    pub calls: u64,
    /// Its p95 in this period.
    pub p95_ms: f64,
    /// Its p95 in the earlier period.
    pub p95_ms_before: f64,
}
