//! The responses under `api/`. An unknown value is absent, never 0.
//!
//! `MCPP_BLESS=1 tests/run --bins web::protocol` generates `web/dashboard/protocol.ts` from these types.

use serde::Serialize;
use serde_json::value::RawValue;

use crate::analyze::report::Timestamp;
use mcpp::base::config::web::Permission;
use mcpp::base::text::json_yaml::is_null;

/// Defines the types, and for tests their declarations in TypeScript. A type after `as` replaces the derived one there.
macro_rules! responses {
    (
        enums { $($(#[doc = $enum_doc:tt])* $enum:ident { $($variant:ident),+ })+ }
        $(
            $(#[doc = $doc:tt])*
            struct $name:ident { $($(#[$($attribute:tt)+])* $field:ident: $type:ty $(as $script:tt)?,)+ }
        )+
    ) => {
        $(
            $(#[doc = $enum_doc])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
            #[cfg_attr(test, derive(ts_rs::TS))]
            #[serde(rename_all = "snake_case")]
            pub(super) enum $enum { $($variant),+ }
        )+
        $(
            $(#[doc = $doc])*
            #[derive(Clone, Debug, Serialize)]
            #[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
            pub(super) struct $name {$(
                $(#[$($attribute)+])*
                $(#[cfg_attr(test, ts(type = $script))])?
                #[serde(skip_serializing_if = "is_null")]
                pub(super) $field: $type,
            )+}
        )+

        #[cfg(test)]
        fn declarations() -> Vec<String> {
            vec![$(tests::declare::<$enum>(),)+ $(tests::declare::<$name>(),)+]
        }
    };
}

/// The start and the end of a part of a text, in UTF-16 units.
pub(super) type TextSpan = [usize; 2];

responses! {
    enums {
        /// The source of earlier lines. With `none`, requests for them are 409.
        HistoryKind { Archive, Containers, Files, None }
        /// The colour of a state.
        Tone { Down, Warning, Ok, Idle }
        /// Whether an alert sends notifications.
        AlertState { Firing, Silenced }
        /// `lifecycle` is a start, an exit or a gap.
        LineKind { FailedCall, Lifecycle }
        /// A `table` is for `query`, and the others for `lines` and `stream`.
        SearchKind { Words, Condition, Table }
        /// The type of a value in JSON. A `keyword` is true, false or null.
        ValueKind { Text, Number, Keyword, Object, List }
    }

    /// `GET session`. Without a session it is 401: `POST login` with `{token}` starts one, and `POST logout` ends it.
    struct Session {
        /// The name that a sign-in proxy gives.
        user: Option<String>,
        /// `restart` includes stopping.
        allow: Vec<Permission> as "Array<Permission>",
        history: HistoryKind,
        /// False if all servers forward their lines, and for files.
        has_engines: bool,
        files: Option<OpenFiles>,
    }

    /// The files that the page shows instead of running servers.
    struct OpenFiles {
        /// As the user has named them.
        title: String,
        /// The latest time in them when mcpp started. A range such as `1h` ends there.
        last: Option<Timestamp>,
    }

    /// A finding or an alert.
    struct Reason {
        state: &'static str,
        tone: Tone,
        text: String,
        /// Log text, possibly of several lines.
        cause: Option<String>,
        alert: Option<AlertState>,
        silenced_until: Option<Timestamp>,
        /// The alerts that a silence of this reason covers.
        silence_target: String,
    }

    /// A row of the terminal's list: a server, an engine's problems, or an alert without a listed server.
    struct Row {
        /// `NAME`, `NAMESPACE/NAME` or either with `@HOST`.
        key: String,
        name: String,
        /// `LOST`, `DOWN`, `HANG`, `WARN`, `ALERT`, `stop`, `ok`, `up`, or `–` for a forwarded server without findings.
        state: &'static str,
        tone: Tone,
        is_server: bool,
        /// True for a server, and for the alerts of a removed one.
        has_log: bool,
        container: Option<String>,
        template: Option<String>,
        /// Its Compose project.
        project: Option<String>,
        team: Option<String>,
        host: Option<String>,
        /// The start of the state.
        since: Option<Timestamp>,
        /// Worst first. Empty if nothing needs attention.
        reasons: Vec<Reason>,
        /// Its place in a group, or the age of a forwarded server's last line.
        remark: Option<String>,
        cpu: Option<String>,
        memory: Option<String>,
        /// In the last 15 minutes.
        calls: Option<u64>,
        failures: Option<u64>,
        silenced_until: Option<Timestamp>,
        /// The alerts that a silence of this row covers.
        silence_target: String,
        is_running: bool,
        can_restart: bool,
    }

    /// The numbers of servers by state, and of alerts.
    struct FleetCounts {
        down: u64,
        warning: u64,
        ok: u64,
        /// The part of `ok` that no probe, health check or call confirms.
        running: u64,
        stopped: u64,
        forwarded: usize,
        lost_hosts: usize,
        /// Without the silenced ones.
        alerts: usize,
        silenced_alerts: usize,
        calls_unknown: usize,
    }

    /// A silence in force, whether or not its alerts fire.
    struct ActiveSilence {
        target: String,
        until: Timestamp,
        comment: Option<String>,
    }

    /// The facts about all rows.
    struct FleetSummary {
        /// Whether an engine has yet to answer for the first time.
        is_loading: bool,
        counts: FleetCounts,
        silences: Vec<ActiveSilence>,
        /// Warnings: a stopped monitor, a failing sink.
        notes: Vec<String>,
        /// Says which containers are shown, if the user has not selected them.
        selection_notice: Option<String>,
        /// In minutes, of the times of day in findings.
        utc_offset: i32,
    }

    /// The event `fleet` of `GET stream`: on connect with all rows, then on every change, and at least every 5 seconds.
    struct FleetEvent {
        now: Timestamp,
        /// The new and changed rows.
        rows: Vec<Box<RawValue>> as "Row[]",
        /// The keys of all rows, worst first. Absent if unchanged.
        order: Option<Vec<String>>,
        #[serde(flatten)]
        summary: FleetSummary,
    }

    /// A record of several lines.
    struct Folded {
        lines: usize,
        /// The line that says most, such as a traceback's exception.
        headline: String,
    }

    /// The text around a match.
    struct Excerpt {
        text: String,
        marks: Vec<TextSpan>,
    }

    /// A record. Its cursor is `TIME_ID`, which also orders records.
    ///
    /// With `after`, `GET stream` sends lists of the selected ones as the event `lines`: in no order, and possibly twice.
    struct Line {
        id: String,
        /// In the first second of 1970 if neither it nor an earlier record of its file has a time.
        time: Timestamp,
        /// Without a host.
        server: String,
        container: Option<String>,
        level: Option<&'static str>,
        kind: Option<LineKind>,
        /// At most 2,000 bytes, with newlines.
        text: String,
        is_cut: Option<bool>,
        folded: Option<Folded>,
        /// The matches in the headline, or without one in the text.
        marks: Option<Vec<TextSpan>>,
        /// Set if only the rest of the record has a match.
        excerpt: Option<Excerpt>,
    }

    /// The event `skipped` of `GET stream`: lines that matched, but that the browser did not take in time.
    struct Skipped {
        count: u64,
        from: Timestamp,
        to: Timestamp,
    }

    /// `GET search?q=`: how the text is understood.
    struct SearchReading {
        kind: SearchKind,
        /// Its parts with their operators. Absent if it selects all lines.
        expression: Option<String>,
        /// Whether it also finds the lines that have its text as it is.
        includes_text: bool,
        warnings: Vec<super::problem::Problem>,
    }

    /// The period that a response was read for, and the reasons why records of it may be missing.
    struct Coverage {
        since: Timestamp,
        until: Timestamp,
        /// The time of the archive's oldest record, if that is after `since`.
        starts: Option<Timestamp>,
        notes: Vec<String>,
    }

    /// `GET lines` with a selection and `limit` (1,000 at most): the latest lines, or those `before`, `after` or `around`
    /// a cursor or a time. Only `around` includes the cursor's own line.
    struct Lines {
        /// Oldest first.
        lines: Vec<Line>,
        /// Whether the period has further lines. Always false for the direction that was not read.
        has_older: bool,
        has_newer: bool,
        coverage: Coverage,
    }

    /// `GET histogram` with a selection. Its counts are by level: none, then TRACE to FATAL.
    struct Histogram {
        step_ms: i64,
        /// The number since 1970 and the counts of each step that has lines.
        buckets: Vec<(i64, [u64; 7])>,
        /// These include the lines without a time.
        totals: [u64; 7],
        /// The first 2,000 servers that have lines, also removed ones.
        servers: Vec<String>,
        coverage: Coverage,
        /// When to read a range without an end again.
        refresh_ms: u64,
    }

    /// A field of a record, or a part of one.
    struct FieldNode {
        name: String,
        kind: ValueKind,
        /// Absent if `children` has all of it.
        value: Option<String>,
        /// The expression that selects the records with this value.
        condition: Option<String>,
        /// Of a text, the members of the JSON at its end.
        children: Vec<FieldNode>,
    }

    /// `GET record?server=&at=CURSOR`: a line in full. 404 if its log was rotated or removed.
    struct FullRecord {
        text: String,
        /// The matches of `q`.
        marks: Vec<TextSpan>,
        /// The names and values of its export's members, as text.
        fields: Vec<[String; 2]>,
        /// The same members with their parts.
        tree: Vec<FieldNode>,
        /// The id of its session, if it is about a call.
        session: Option<String>,
    }

    /// A session in a list. `mcpp sessions` has the meanings.
    struct SessionSummary {
        id: String,
        shown_digits: usize,
        client: Option<String>,
        user: Option<String>,
        is_inferred: bool,
        start: Timestamp,
        end: Timestamp,
        calls: Option<u64>,
        failed: Option<u64>,
        repeats: Option<u64>,
        response_bytes: Option<u64>,
    }

    /// `GET sessions` with servers and a period: the latest ones, oldest first. `failed=true` selects those with a failure.
    struct SessionList {
        rows: Vec<SessionSummary>,
        /// The number that the rows are the latest of.
        total: u64,
        /// What the logs do not show.
        notes: Vec<String>,
        coverage: Coverage,
    }

    /// `GET sessions` with `id` and `zone` too: the output of `mcpp sessions --id`. 404 if the period has no such session.
    struct SessionText {
        text: String,
        coverage: Coverage,
    }

    /// `GET query` with a selection and `zone`. With `format=csv` or `json`, `text` replaces the rows.
    struct Table {
        columns: Vec<String>,
        /// At most 1,000, formatted as by `mcpp query`.
        rows: Vec<Box<RawValue>> as "string[][]",
        is_cut: bool,
        text: Option<String>,
        coverage: Coverage,
    }

    /// `GET report` with servers and a period. `compare=true` compares with the period of equal length before it.
    struct RangeReport {
        data: Box<RawValue> as "PageData",
        coverage: Coverage,
        /// How long after `coverage.until` a range without an end is read again.
        refresh_ms: u64,
    }

    /// A tool in the last 15 minutes.
    struct RecentTool {
        name: String,
        calls: Option<u64>,
        failures: Option<u64>,
        p50_ms: Option<f64>,
        p95_ms: Option<f64>,
        last_error: Option<String>,
    }

    /// The calls of a tool that have not ended.
    struct OpenCalls {
        tool: String,
        count: u64,
        oldest: Option<Timestamp>,
    }

    /// A member of a group, or a pod.
    struct Replica {
        key: Option<String>,
        text: String,
    }

    /// `GET servers/KEY`, with the key percent-encoded. A template's key gives its worst row. 404 if no row fits.
    struct Server {
        row: Row,
        tools: Vec<RecentTool>,
        open_calls: Vec<OpenCalls>,
        replicas: Vec<Replica>,
        /// The names and values of `mcpp status --detailed`.
        facts: Vec<(&'static str, String)>,
    }

    /// The highest values of one step.
    struct UsageSample {
        time: Timestamp,
        cpu_percent: Option<f64>,
        memory_bytes: Option<f64>,
    }

    /// `GET servers/KEY/usage` with a period. Empty unless a pipeline records trends.
    struct Usage {
        step_ms: i64,
        samples: Vec<UsageSample>,
    }

    /// Calls, errors or durations that a log does not show.
    struct MissingSignal {
        signal: &'static str,
        why: String,
    }

    /// A change that makes calls visible.
    struct AdvisedFix {
        r#where: &'static str,
        what: String,
        paste: String,
    }

    /// `GET servers/KEY/advice`: the findings of `mcpp doctor`. 409 without a container.
    struct Advice {
        missing: Vec<MissingSignal>,
        fixes: Vec<AdvisedFix>,
    }

    /// `POST servers/KEY/restart` and `…/stop` with `{}`, `POST silences` with `{server, target, duration}`, and
    /// `DELETE silences` with `{target}`. The target is a `silence_target`.
    struct ChangeResult {
        done: String,
    }
}

#[cfg(test)]
mod tests {
    use ts_rs::{Config, TS};

    use super::*;
    use crate::dashboard::web::problem::Problem;

    const HEAD: &str = "// The responses under `api/`, from src/bin/mcpp/dashboard/web/protocol.rs: MCPP_BLESS=1 tests/run --bins web::protocol\n\n\
                        import type { PageData } from \"../shared/data\";\n";

    pub(super) fn declare<T: TS>() -> String {
        let config = Config::default().with_large_int("number");
        format!("\n{}export {}\n", T::docs().unwrap_or_default(), T::decl(&config).replace(" \n", "\n"))
    }

    /// The library's types derive nothing for the binary's tests.
    fn declare_permission() -> String {
        let all = <Permission as clap::ValueEnum>::value_variants();
        let names: Vec<_> = all.iter().map(|one| serde_json::to_string(one).unwrap()).collect();
        format!("\n/**\n * A kind of change.\n */\nexport type Permission = {};\n", names.join(" | "))
    }

    #[test]
    fn the_pages_declarations_are_those_of_the_responses() {
        let others = [declare::<Timestamp>(), declare_permission(), declare::<Problem>()];
        let expected = [HEAD, &others.concat(), &declarations().concat()].concat();

        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/web/dashboard/protocol.ts");
        if std::env::var_os("MCPP_BLESS").is_some() {
            std::fs::write(path, &expected).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == expected, "{path} is stale; see its first line");
    }
}
