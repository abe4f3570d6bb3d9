//! The thresholds of the rules. The alerts file and the flags of `mcpp status` set them.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::watch::with_defaults::with_defaults;
use mcpp::base::config::{Interval, Size};
use mcpp::base::event::{MINUTE, Nanos, nanos};
use mcpp::containers::liveness::ProbeLimits;

/// A client corrects its own mistake, and a server restarts, within this time.
pub(super) const CORRECTION_TIME: Nanos = MINUTE;

with_defaults! {
    /// The thresholds of all rules.
    #[derive(Clone, Copy, Debug)]
    pub struct Thresholds {
        /// Percent of the CPU limit.
        pub cpu: f64 = 60.0,
        /// Percent of the memory limit.
        pub memory: f64 = 80.0,
        /// How long usage must stay above its threshold.
        pub sustained: Nanos = MINUTE,
        /// Percent of a deployment's calls that fail.
        pub tool_errors: f64 = 10.0,
        /// The window for those calls.
        pub tool_window: Nanos = 5 * MINUTE,
        /// For crash loops and restarts.
        pub crash_loop: CrashLoop,
        /// For probes.
        pub not_answering: NotAnswering,
        /// For single tools that fail.
        pub tool_failing: ToolFailing,
        /// For single tools that slow down.
        pub slower: Slower,
        /// For missing calls.
        pub silent: Silent,
        /// For missing signals.
        pub coverage_lost: CoverageLost,
        /// For disk space.
        pub log_disk: LogDisk,
    }
}

impl Thresholds {
    /// When probes count as unanswered.
    pub fn probe_limits(&self) -> ProbeLimits {
        ProbeLimits { count: self.not_answering.probes, window: self.not_answering.within.0 }
    }

    /// The longest window in which a rule examines a single tool.
    pub fn tool_rule_window(&self) -> Nanos {
        nanos(self.tool_failing.within.0.max(self.slower.within.0))
    }
}

/// The thresholds of `tool_failing` for some servers or tools.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ToolThresholds {
    /// The name or glob of a template, or of a deployment that has none. Default: all.
    pub server: Option<NameGlob>,
    /// The name or glob of a tool. Default: all.
    pub tool: Option<NameGlob>,
    /// Minimum number of failures.
    #[schemars(range(min = 1))]
    pub failures: Option<u64>,
    /// The share of failed calls that is tolerated.
    #[schemars(range(min = 0, max = 99))]
    pub percent: Option<f64>,
    /// How long clients may wait.
    pub unanswered_for: Option<Interval>,
}

/// A name, in which `*` stands for any text.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
pub struct NameGlob(pub(super) glob::Pattern);

impl TryFrom<String> for NameGlob {
    type Error = String;

    fn try_from(text: String) -> Result<NameGlob, String> {
        glob::Pattern::new(&text)
            .map(NameGlob)
            .map_err(|error| format!("invalid glob '{text}': {}", error.msg))
    }
}

impl Slower {
    /// The highest tolerated 95th percentile of a tool with this usual one, in seconds.
    pub fn tolerated(&self, usual: f64) -> f64 {
        self.p95.0.as_secs_f64().max(self.factor * usual)
    }
}

const fn minutes(count: u64) -> Interval {
    Interval(Duration::from_secs(60 * count))
}

/// Declares the thresholds of default rules, each with its default value.
macro_rules! thresholds {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty = $default:expr,)* })*) => {$(
        with_defaults! {
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
            #[serde(deny_unknown_fields, default)]
            pub struct $name {
                $($(#[$attribute])* pub $field: $type = $default,)*
            }
        }
    )*};
}

thresholds! {
    /// A container crashes repeatedly.
    CrashLoop {
        /// Minimum number of restarts after a crash.
        #[schemars(range(min = 1, max = 100))]
        restarts: u32 = 3,
        /// Time window for counting them.
        within: Interval = minutes(10),
    }
    /// A container should run and does not.
    Down {
        /// How long it must be down.
        #[serde(rename = "for")]
        pending_for: Interval = minutes(2),
    }
    /// A server runs, but does not answer probes or fails them.
    NotAnswering {
        /// Minimum number of consecutive unanswered probes.
        #[schemars(range(min = 1, max = 10))]
        probes: u32 = 3,
        /// Time window for counting them.
        within: Interval = minutes(2),
        /// How long it must then stay unresponsive. A synchronous tool blocks some servers for the length of a call.
        #[serde(rename = "for")]
        pending_for: Interval = minutes(1),
        /// Time after a start in which a server need not answer.
        start_period: Interval = minutes(1),
        /// Whether a probe opens a session, like a client. That can break a server that has only one session. Default: false,
        /// unless a rule reads the probe's metrics.
        handshake: Option<bool> = None,
    }
    /// A tool fails, does not answer, or rejects every call after it has worked.
    ToolFailing {
        /// Minimum number of failures.
        #[schemars(range(min = 1))]
        failures: u64 = 5,
        /// The share of failed calls that is tolerated.
        #[schemars(range(min = 0, max = 99))]
        percent: f64 = 20.0,
        /// Time window for counting.
        within: Interval = minutes(15),
        /// How long clients may wait for a tool without a success, or else twice its longest success.
        unanswered_for: Interval = Interval(Duration::from_secs(90)),
    }
    /// A tool is slower than usual.
    Slower {
        /// The 95th percentile that is always tolerated.
        p95: Interval = Interval(Duration::from_secs(1)),
        /// The tolerated multiple of the usual 95th percentile.
        #[schemars(range(min = 1))]
        factor: f64 = 2.0,
        /// Minimum number of calls, both in the window and before it.
        #[schemars(range(min = 1))]
        calls: u64 = 20,
        /// Time window for the percentile.
        within: Interval = minutes(15),
    }
    /// A template has no calls at a time at which it had calls the day before.
    Silent {
        /// Minimum number of calls the day before.
        #[schemars(range(min = 1))]
        calls: u64 = 20,
        /// Time without calls.
        within: Interval = minutes(60),
    }
    /// Logs fill their file system.
    LogDisk {
        /// The usage above which the rule warns.
        #[schemars(range(min = 0, max = 100))]
        percent: f64 = 85.0,
        /// The usage from which it pages.
        #[schemars(range(min = 0, max = 100))]
        critical_percent: f64 = 95.0,
        /// The size of one log file above which it warns.
        log_size: Size = Size(1 << 30),
    }
    /// A redeployed template has stopped logging calls or durations.
    CoverageLost {
        /// Time after the redeployment.
        after: Interval = minutes(30),
        /// Minimum number of requests since then.
        #[schemars(range(min = 1))]
        requests: u64 = 20,
    }
    /// mcpp cannot observe or deliver.
    Blind {
        /// How long a container engine may be unreachable, or a source or forwarder may fail.
        engine_for: Interval = minutes(2),
        /// How long a sink may fail, or reading may lag.
        sink_for: Interval = minutes(15),
        /// Whether a gap in a log fires, or a forwarder's loss.
        gaps: bool = true,
    }
}

impl ToolFailing {
    /// Whether `failures` or `percent` differs from its default. They then page whatever the failures are about.
    pub(super) fn is_custom(&self) -> bool {
        let usual = ToolFailing::default();
        (self.failures, self.percent) != (usual.failures, usual.percent)
    }
}
