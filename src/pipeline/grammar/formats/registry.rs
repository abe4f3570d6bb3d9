//! Log formats selected by name: `parse: syslog` accepts only syslog.
//!
//! * A named format rejects lines in other formats, which [`parse_line`](super::parse_line) would detect.
//! * The name resolves ambiguous lines (`tracing` with a local time, `access` after a host name).

use super::message::{KeyValuePolicy, finish};
use super::scanner::{LineScanner, level_at};
use super::{ParsedLine, access, dispatch, go, java, level_first, rust, syslog};
use crate::base::lexer::timestamp;

/// A log format that can be selected by name.
struct NamedFormat {
    name: &'static str,
    /// The names under which [`parse_line`](super::parse_line) detects this format.
    detected_as: &'static [&'static str],
    /// Parser for lines that are ambiguous without the name. Tried first.
    parser: Option<fn(&mut LineScanner) -> bool>,
}

const fn detected(name: &'static str, detected_as: &'static [&'static str]) -> NamedFormat {
    NamedFormat { name, detected_as, parser: None }
}

const fn with_parser(name: &'static str, parser: fn(&mut LineScanner) -> bool) -> NamedFormat {
    NamedFormat { name, detected_as: &[], parser: Some(parser) }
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

const FORMATS: &[NamedFormat] = &[
    NamedFormat { name: "access", detected_as: &["access"], parser: Some(access_line) },
    detected("apache-error", &["brackets"]),
    detected("bunyan", &["bunyan"]),
    detected("debug", &["debug"]),
    detected("dotnet", &["dotnet", "serilog", "bars"]),
    detected("env_logger", &["env_logger", "brackets", "leveled", "tracing"]),
    detected("flask", &["flask", "access"]),
    NamedFormat {
        name: "go",
        detected_as: &["go-log", "slog", "zap", "zerolog", "logrus", "klog"],
        parser: Some(go_log),
    },
    detected("java", SHARED),
    with_parser("jul", java::jul),
    with_parser("klog", go::klog),
    detected("logback", SHARED),
    with_parser("logrus", go::logrus),
    detected("loguru", &["loguru", "bars"]),
    detected("monolog", &["monolog"]),
    detected("nest", &["nest"]),
    NamedFormat { name: "nginx", detected_as: &["nginx-error"], parser: Some(access_line) },
    detected("pino-pretty", &["pino-pretty"]),
    detected("python", SHARED),
    detected("ruby", &["ruby"]),
    detected("serilog", &["serilog", "brackets"]),
    detected("slf4j-simple", &["slf4j-simple", "leveled", "python"]),
    NamedFormat { name: "slog", detected_as: &["slog", "go-log"], parser: Some(go_log) },
    detected("spring-boot", &["spring-boot"]),
    detected("structlog", &["structlog", "brackets"]),
    with_parser("syslog", syslog_line),
    with_parser("tracing", tracing_line),
    detected("uvicorn", &["uvicorn", "access", "python"]),
    detected("winston", &["winston", "brackets"]),
    detected("zap", &["zap"]),
    detected("zerolog", &["zerolog"]),
];

/// Format names that [`parse_as`] accepts.
pub const NAMES: [&str; FORMATS.len()] = {
    let mut names = [""; FORMATS.len()];
    let mut at = 0;
    while at < FORMATS.len() {
        names[at] = FORMATS[at].name;
        at += 1;
    }
    names
};

/// Parses a line in the named format. Returns `false` and leaves `parsed` empty on a mismatch or an unknown name.
pub fn parse_as(name: &str, line: &[u8], parsed: &mut ParsedLine) -> bool {
    let Some(named) = FORMATS.iter().find(|named| named.name == name) else {
        parsed.clear();
        return false;
    };
    if let Some(parser) = named.parser
        && parser(&mut LineScanner::new(line, parsed, true))
    {
        parsed.format = named.name;
        return true;
    }
    let matched =
        dispatch(&mut LineScanner::new(line, parsed, true)) && named.detected_as.contains(&parsed.format);
    if matched {
        parsed.format = named.name;
    } else {
        parsed.clear();
    }
    matched
}

fn access_line(f: &mut LineScanner) -> bool {
    access::line(f) || super::fall_back(f, access::morgan)
}

/// Go's `log`, including levels that only slog writes.
fn go_log(f: &mut LineScanner) -> bool {
    let Some(stamp) = timestamp::parse_at(f.line, 0).filter(|stamp| f.at(stamp.end) == Some(b' ')) else {
        f.out.clear();
        return level_first::go_prefix(f);
    };
    f.set_time(stamp);
    go::log(f, f.skip(stamp.end))
}

fn syslog_line(f: &mut LineScanner) -> bool {
    if f.at(0) == Some(b'<') {
        return syslog::priority(f);
    }
    let Some(stamp) = timestamp::parse_at(f.line, 0).filter(|stamp| f.at(stamp.end) == Some(b' ')) else {
        return false;
    };
    f.set_time(stamp);
    syslog::unprioritised(f, stamp.end)
}

/// `tracing` with any timestamp format, or none.
fn tracing_line(f: &mut LineScanner) -> bool {
    let start = f.skip(0);
    let at = match timestamp::parse_at(f.line, start) {
        Some(stamp) if f.at(stamp.end) == Some(b' ') => {
            f.set_time(stamp);
            f.skip(stamp.end)
        }
        _ => start,
    };
    let Some(word) = level_at(f.line, at).filter(|word| f.at(word.end) == Some(b' ')) else { return false };
    f.set_level(at, word);
    let at = f.skip(word.end);
    rust::tracing(f, at, true) || finish(f, "tracing", at, KeyValuePolicy::Strip)
}
