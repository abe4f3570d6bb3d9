//! Log formats selected by name: `parse: syslog` accepts only syslog.
//!
//! * A named format rejects lines in other formats, which [`parse_line`](super::parse_line) would detect.
//! * The name resolves ambiguous lines (`tracing` with a local time, `access` after a host name).

use super::scanner::{LineScanner, level_at};
use super::time_first::{KeyValuePolicy, finish};
use super::timestamps;
use super::{ParsedLine, access, dispatch, go, java, level_first, rust, syslog};

/// A log format that can be selected by name.
struct NamedFormat {
    name: &'static str,
    /// The names under which [`parse_line`](super::parse_line) detects this format.
    finds: &'static [&'static str],
    /// Parser for lines that are ambiguous without the name. Tried first.
    reads: Option<fn(&mut LineScanner) -> bool>,
}

const fn found(name: &'static str, finds: &'static [&'static str]) -> NamedFormat {
    NamedFormat { name, finds, reads: None }
}

const fn read(name: &'static str, reads: fn(&mut LineScanner) -> bool) -> NamedFormat {
    NamedFormat { name, finds: &[], reads: Some(reads) }
}

/// Layouts shared between languages, which a single line cannot distinguish.
const SHARED: &[&str] = &[
    "python",
    "logback",
    "brackets",
    "bars",
    "timestamp",
    "leveled",
    "flask",
    "loguru",
    "structlog",
    "uvicorn",
    "tomcat",
    "spring-boot",
    "slf4j-simple",
    "winston",
    "tracing",
    "env_logger",
    "debug",
    "jul",
    "python-warning",
    "access",
    "tornado",
];

const NAMED: &[NamedFormat] = &[
    read("access", access_line),
    found("apache-error", &["brackets"]),
    found("bunyan", &["bunyan"]),
    found("debug", &["debug"]),
    found("dotnet", &["dotnet", "serilog", "bars"]),
    found("env_logger", &["env_logger", "brackets", "leveled", "tracing"]),
    found("flask", &["flask", "access"]),
    NamedFormat {
        name: "go",
        finds: &["go-log", "slog", "zap", "zerolog", "logrus", "klog"],
        reads: Some(go_log),
    },
    found("java", SHARED),
    read("jul", java::jul),
    read("klog", go::klog),
    found("logback", SHARED),
    read("logrus", go::logrus),
    found("loguru", &["loguru", "bars"]),
    found("monolog", &["monolog"]),
    found("nest", &["nest"]),
    NamedFormat { name: "nginx", finds: &["nginx-error"], reads: Some(access_line) },
    found("pino-pretty", &["pino-pretty"]),
    found("python", SHARED),
    found("ruby", &["ruby"]),
    found("serilog", &["serilog", "brackets"]),
    found("slf4j-simple", &["slf4j-simple", "leveled", "python"]),
    NamedFormat { name: "slog", finds: &["slog", "go-log"], reads: Some(go_log) },
    found("spring-boot", &["spring-boot"]),
    found("structlog", &["structlog", "brackets"]),
    read("syslog", syslog_line),
    read("tracing", tracing_line),
    found("uvicorn", &["uvicorn", "access", "python"]),
    found("winston", &["winston", "brackets"]),
    found("zap", &["zap"]),
    found("zerolog", &["zerolog"]),
];

/// Format names that [`parse_as`] accepts.
pub const NAMES: [&str; NAMED.len()] = {
    let mut names = [""; NAMED.len()];
    let mut at = 0;
    while at < NAMED.len() {
        names[at] = NAMED[at].name;
        at += 1;
    }
    names
};

/// Parses a line in the named format. Returns `false` and leaves `parsed` empty on a mismatch or an unknown name.
pub fn parse_as(name: &str, line: &[u8], parsed: &mut ParsedLine) -> bool {
    let Some(named) = NAMED.iter().find(|named| named.name == name) else {
        parsed.clear();
        return false;
    };
    if let Some(reads) = named.reads
        && reads(&mut LineScanner::new(line, parsed, true))
    {
        parsed.notation = named.name;
        return true;
    }
    let understood =
        dispatch(&mut LineScanner::new(line, parsed, true)) && named.finds.contains(&parsed.notation);
    if understood {
        parsed.notation = named.name;
    } else {
        parsed.clear();
    }
    understood
}

fn access_line(f: &mut LineScanner) -> bool {
    access::line(f) || {
        f.out.clear();
        access::morgan(f)
    }
}

/// Go's `log`, including levels that only slog writes.
fn go_log(f: &mut LineScanner) -> bool {
    let Some(stamp) = timestamps::stamp(f.line, 0).filter(|stamp| f.at(stamp.end) == Some(b' ')) else {
        f.out.clear();
        return level_first::go_prefix(f);
    };
    f.time(stamp);
    go::log(f, f.skip(stamp.end))
}

fn syslog_line(f: &mut LineScanner) -> bool {
    if f.at(0) == Some(b'<') {
        return syslog::priority(f);
    }
    let Some(stamp) = timestamps::stamp(f.line, 0).filter(|stamp| f.at(stamp.end) == Some(b' ')) else {
        return false;
    };
    f.time(stamp);
    syslog::unprioritised(f, stamp.end)
}

/// `tracing` with any timestamp format, or none.
fn tracing_line(f: &mut LineScanner) -> bool {
    let start = f.skip(0);
    let at = match timestamps::stamp(f.line, start) {
        Some(stamp) if f.at(stamp.end) == Some(b' ') => {
            f.time(stamp);
            f.skip(stamp.end)
        }
        _ => start,
    };
    let Some(word) = level_at(f.line, at).filter(|word| f.at(word.end) == Some(b' ')) else { return false };
    f.level(at, word);
    let at = f.skip(word.end);
    rust::tracing(f, at, true) || finish(f, "tracing", at, KeyValuePolicy::Cut)
}
