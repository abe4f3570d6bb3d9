//! The formats that the manual lists, as templates, and records generated from them.

use chrono::{DateTime, Utc};
use serde_json::{Map, Value, json};

use crate::harness::choices::Choices;

/// How a format spells INFO, WARN and ERROR.
type Spelling = [&'static str; 3];

const UPPER: Spelling = ["INFO", "WARN", "ERROR"];
const LONG: Spelling = ["INFO", "WARNING", "ERROR"];
const PADDED: Spelling = ["INFO    ", "WARNING ", "ERROR   "];
const LOWER: Spelling = ["info", "warn", "error"];
const TITLE: Spelling = ["Information", "Warning", "Error"];
const SHORT: Spelling = ["INF", "WRN", "ERR"];
const LETTER: Spelling = ["I", "W", "E"];
const PRIORITY: Spelling = ["14", "12", "11"];
const NONE: Spelling = [""; 3];

/// A template has `strftime`'s codes, `LEVEL`, `TEXT`, `NAME`, `HOST`, `PATH` and `STATUS`. `NAME` is the logger.
#[derive(Clone, Copy)]
pub struct Format {
    pub template: &'static str,
    levels: Spelling,
    /// The field that `HOST` becomes.
    host: &'static str,
}

const fn format(template: &'static str, levels: Spelling, host: &'static str) -> Format {
    Format { template, levels, host }
}

#[rustfmt::skip]
pub const FORMATS: &[Format] = &[
    // pino, bunyan, winston, zap, structlog, python-json-logger, logstash-logback, Serilog, tracing, journalctl, MongoDB
    format(r#"{"level":LEVEL,"time":%s%3f,"pid":7,"hostname":"HOST","msg":"TEXT"}"#, ["30", "40", "50"], "hostname"),
    format(r#"{"name":"NAME","hostname":"HOST","pid":7,"level":LEVEL,"msg":"TEXT","time":"%FT%T%.3fZ","v":0}"#, ["30", "40", "50"], "hostname"),
    format(r#"{"level":"LEVEL","message":"TEXT","service":"HOST","timestamp":"%FT%T%.3fZ"}"#, LOWER, "service"),
    format(r#"{"level":"LEVEL","ts":%s%.3f,"logger":"NAME","msg":"TEXT","app":"HOST"}"#, LOWER, "app"),
    format(r#"{"event":"TEXT","level":"LEVEL","host":"HOST","timestamp":"%FT%T%.3fZ"}"#, LOWER, "host"),
    format(r#"{"asctime":"%F %T,%3f","levelname":"LEVEL","name":"NAME","message":"TEXT"}"#, LONG, ""),
    format(r#"{"@timestamp":"%FT%T%.3fZ","level":"LEVEL","logger_name":"NAME","message":"TEXT"}"#, UPPER, ""),
    format(r#"{"@t":"%FT%T%.3fZ","@l":"LEVEL","@m":"TEXT"}"#, TITLE, ""),
    format(r#"{"timestamp":"%FT%T%.3fZ","level":"LEVEL","fields":{"message":"TEXT"},"target":"NAME"}"#, UPPER, ""),
    format(r#"{"__REALTIME_TIMESTAMP":"%s%6f","PRIORITY":"LEVEL","_HOSTNAME":"HOST","SYSLOG_IDENTIFIER":"NAME","MESSAGE":"TEXT"}"#, ["6", "4", "3"], "_HOSTNAME"),
    format(r#"{"t":{"$date":"%FT%T%.3f+00:00"},"s":"LEVEL","c":"NETWORK","id":23,"ctx":"HOST","msg":"TEXT"}"#, LETTER, "ctx"),
    // logfmt and slog
    format(r#"time=%FT%T%.3fZ level=LEVEL msg="TEXT" host=HOST"#, UPPER, "host"),
    // syslog
    format("%b %e %T HOST NAME[7]: TEXT", NONE, "syslog.host"),
    format("%b %d %T HOST NAME: TEXT", NONE, "syslog.host"),
    format("%FT%T%.6f+00:00 HOST NAME[7]: TEXT", NONE, "syslog.host"),
    format("%FT%T%.6f+00:00 HOST kernel: TEXT", NONE, "syslog.host"),
    format("%FT%T+0000 HOST NAME[7]: TEXT", NONE, "syslog.host"),
    format("<LEVEL>1 %FT%T%.3fZ HOST NAME 7 - - TEXT", PRIORITY, "syslog.host"),
    format("<LEVEL>%b %e %T HOST NAME[7]: TEXT", PRIORITY, "syslog.host"),
    // logging, Rich, loguru, structlog, uvicorn
    format("%F %T,%3f - NAME - LEVEL - TEXT", LONG, ""),
    format("%FT%T LEVEL TEXT", LONG, ""),
    format("LEVEL:NAME:TEXT", LONG, ""),
    format("NAME | LEVEL | TEXT", LONG, ""),
    format("[%m/%d/%y %T] LEVEL TEXT                          server.py:12", PADDED, ""),
    format("%F %T%.3f | LEVEL | NAME:run:14 - TEXT", PADDED, ""),
    format("%F %T [LEVEL] TEXT            host=HOST", ["info     ", "warning  ", "error    "], "host"),
    format("LEVEL TEXT", ["INFO:    ", "WARNING: ", "ERROR:   "], ""),
    // pino-pretty, winston, bunyan, NestJS, debug
    format("[%T%.3f] LEVEL (7): TEXT", UPPER, ""),
    format("%FT%T%.3fZ LEVEL: TEXT", LOWER, ""),
    format("[%FT%T%.3fZ] LEVEL: NAME/7 on web-1: TEXT", UPPER, ""),
    format("[Nest] 7  - %m/%d/%Y, %-I:%M:%S %p LEVEL [NAME] TEXT", ["    LOG", "   WARN", "  ERROR"], ""),
    format("%FT%T%.3fZ shop:db TEXT", NONE, ""),
    // log, slog, zap, zerolog, logrus, klog, tracing, env_logger
    format("%Y/%m/%d %T TEXT", NONE, ""),
    format("[NAME] %Y/%m/%d %T TEXT", NONE, ""),
    format("%Y/%m/%d %T LEVEL TEXT host=HOST", UPPER, "host"),
    format("%FT%T%.3fZ\tLEVEL\tNAME\tmain.go:12\tTEXT\t{\"host\": \"HOST\"}", UPPER, "host"),
    format("%FT%TZ LEVEL TEXT host=HOST", SHORT, "host"),
    format("LEVEL[%FT%TZ] TEXT       host=HOST", ["INFO", "WARN", "ERRO"], "host"),
    format("LEVEL%m%d %T%.6f       7 main.go:12] TEXT", LETTER, ""),
    format("%FT%T%.6fZ LEVEL shop::db: TEXT", [" INFO", " WARN", "ERROR"], ""),
    format("[%FT%TZ LEVEL NAME] TEXT", ["INFO ", "WARN ", "ERROR"], ""),
    // logback and log4j2, Spring Boot, java.util.logging, GlassFish
    format("%F %T%.3f [main] LEVEL com.acme.Shop - TEXT", ["INFO ", "WARN ", "ERROR"], ""),
    format("%FT%T%.3fZ LEVEL 7 --- [           main] com.acme.Shop      : TEXT", [" INFO", " WARN", "ERROR"], ""),
    format("%b %d, %Y %-I:%M:%S %p com.acme.Shop run\nLEVEL: TEXT", ["INFO", "WARNING", "SEVERE"], ""),
    format("[#|%FT%T%.3f+0000|LEVEL|glassfish|com.acme.Shop|_ThreadID=1;|TEXT|#]", ["INFO", "WARNING", "SEVERE"], ""),
    // .NET, Serilog, Ruby and Rails, Sidekiq, Elixir, Erlang, PHP, PostgreSQL, MySQL, ClickHouse, Redis, Couchbase
    format("LEVEL: Acme.Shop[7]\n      TEXT", ["info", "warn", "fail"], ""),
    format("%F %T%.3f +00:00 [LEVEL] TEXT", SHORT, ""),
    format("E, [%FT%T%.6f #7] LEVEL -- NAME: TEXT", [" INFO", " WARN", "ERROR"], ""),
    format("%FT%T%.3fZ pid=7 tid=HOST LEVEL: TEXT", UPPER, "tid"),
    format("%T%.3f [LEVEL] TEXT", ["info", "warning", "error"], ""),
    format("%FT%T%.6f+00:00 LEVEL: TEXT", ["info", "warning", "error"], ""),
    format(r#"[%FT%T%.6f+00:00] NAME.LEVEL: TEXT {"host":"HOST"} []"#, LONG, "host"),
    format("%F %T%.3f UTC [7] LEVEL:  TEXT", ["LOG", "WARNING", "ERROR"], ""),
    format("%FT%T%.6fZ 7 [LEVEL] TEXT", ["Note", "Warning", "ERROR"], ""),
    format("%Y.%m.%d %T%.6f [ 7 ] {} <LEVEL> TEXT", TITLE, ""),
    format("7:M %d %b %Y %T%.3f LEVEL TEXT", ["*", "#", ""], ""),
    format("[ns_server:LEVEL,%FT%T%.3fZ,ns_1@web-1:shop<0.7.0>:shop:run:12]TEXT", LOWER, ""),
    // nginx, Apache, Envoy and Istio, uvicorn, morgan, gin
    format("%Y/%m/%d %T [LEVEL] 7#7: TEXT", LOWER, ""),
    format("[%a %b %d %T%.6f %Y] [NAME:LEVEL] [pid 7] TEXT", LOWER, ""),
    format(r#"198.51.100.7 - - [%d/%b/%Y:%T +0000] "POST PATH HTTP/1.1" STATUS 90 "-" "node""#, NONE, ""),
    format(r#"HOST - ann [%d/%b/%Y:%T +0000] "GET PATH HTTP/1.1" STATUS 90"#, NONE, "client.ip"),
    format(r#"[%FT%T%.3fZ] "POST PATH HTTP/1.1" STATUS - 12 90 3 2 "-" "node" "id" "shop" "10.0.0.1:80""#, NONE, ""),
    format(r#"LEVEL     172.18.0.1:50000 - "POST PATH HTTP/1.1" STATUS OK"#, ["INFO:", "", ""], ""),
    format("POST PATH STATUS 3.1 ms - 90", NONE, ""),
    format(r#"10.0.1.2:33317 [%d/%b/%Y:%T%.3f] in mcp/one 1/0/3/6/10 STATUS 90 - - ---- 1/1/1/1/0 0/0 "POST PATH HTTP/1.1""#, NONE, ""),
    format(r#"%b %e %T HOST haproxy[7]: 10.0.1.2:33317 [%d/%b/%Y:%T.000] in mcp/one 1/0/3/6/10 STATUS 90 - - ---- 1/1/1/1/0 0/0 "POST PATH HTTP/1.1""#, NONE, "syslog.host"),
    format(r#"[GIN] %Y/%m/%d - %T | STATUS |    1.2ms |   10.0.0.1 | POST     "PATH""#, NONE, ""),
    // Docker's MCP gateway
    format("- HOST: %F %T,%3f - NAME - LEVEL - TEXT", LONG, "gateway.server"),
];

/// Messages, with `ID` for a record's mark. Some have a header's parts inside.
const TEXTS: [&str; 6] = [
    "step ID is done",
    "order ID stored for 10 users",
    "the child said ERROR: ID is gone",
    "job ID is due at 2025-03-10 03:00:00 INFO later",
    "sending INFO to the client ID",
    "got ID, 20:15:00 WARN is its last line",
];

/// Messages that would be whole lines of another log.
const QUOTED_LINES: [&str; 2] = ["2025-03-10 03:00:00,123 - db - DEBUG - ID is open", "FATAL: ID is gone"];

/// A generated record, with the values that went into it.
pub struct Record {
    pub id: String,
    pub text: String,
    pub time: DateTime<Utc>,
    /// The part of a time in RFC 3339 that the format has, and where that starts.
    shown_time: (usize, String),
    values: Map<String, Value>,
}

impl Format {
    /// The messages that it may have. Only a library's keys tell a record that quotes a line from a shipper's row.
    pub fn texts(&self) -> Vec<&'static str> {
        let keys = ["msg", "event", "levelname", "logger_name", "@m", "target"];
        let is_librarys = keys.iter().any(|key| self.template.contains(&format!("\"{key}\":")))
            || self.template.contains(" msg=");
        TEXTS.into_iter().chain(QUOTED_LINES.into_iter().filter(|_| is_librarys)).collect()
    }

    pub fn record(&self, number: usize, time: DateTime<Utc>, text: &str, choices: &mut Choices) -> Record {
        let id = format!("r{number}x");
        let host = choices.pick(&["web-1", "db-02", "mail.example.org"]);
        let name = choices.pick(&["shop", "cron", "sshd"]);
        let status = choices.pick(&[200, 404, 502]);
        let text = text.replace("ID", &id);
        let path = format!("/mcp/{id}");
        let spelt = Vec::from_iter(UPPER.into_iter().zip(self.levels).filter(|(_, word)| !word.is_empty()));
        let level = (!spelt.is_empty()).then(|| choices.pick(&spelt));

        let mut values = Map::from_iter([("level".to_owned(), json!(level.map(|(level, _)| level)))]);
        let mut line = time.format(self.template).to_string();
        line = line.replace("LEVEL", level.map_or("", |(_, word)| word));
        for (placeholder, key, value) in [
            ("HOST\"", self.host, json!(host)),
            ("HOST ", self.host, json!(host)),
            ("HOST:", self.host, json!(host)),
            ("=HOST", self.host, json!(host)),
            ("STATUS", "http.status", json!(status)),
            ("PATH", "http.path", json!(path)),
            ("TEXT", "message", json!(text)),
        ] {
            if line.contains(placeholder) {
                let word = placeholder.trim_matches(|sign: char| !sign.is_ascii_uppercase());
                let shown = value.as_str().map_or(value.to_string(), str::to_owned);
                line = line.replace(placeholder, &placeholder.replace(word, &shown));
                values.insert(key.to_owned(), value);
            }
        }
        let named = line.replace("_HOSTNAME", "\0").replace("NAME", name).replace('\0', "_HOSTNAME");
        if named != line {
            values.insert("logger".to_owned(), json!(name));
        }
        Record { id, text: named, time, shown_time: self.shown_time(time), values }
    }

    fn shown_time(&self, time: DateTime<Utc>) -> (usize, String) {
        let has = |codes: &[&str]| codes.iter().any(|code| self.template.contains(code));
        let whole = time.format("%FT%T%.3f").to_string();
        let start = if has(&["%F", "%Y", "%y", "%s"]) {
            0
        } else if has(&["%b", "%m"]) {
            "2025-".len()
        } else if has(&["%T"]) {
            "2025-03-10T".len()
        } else {
            return (0, String::new());
        };
        let end = if has(&["3f", "6f"]) { whole.len() } else { whole.len() - ".000".len() };
        (start, whole[start..end].to_owned())
    }
}

impl Record {
    /// Whether an event has this record's time and values.
    pub fn is_read_as(&self, event: &Value) -> bool {
        let (start, time) = &self.shown_time;
        event["timestamp"].as_str().unwrap_or_default().get(*start..).is_some_and(|own| own.starts_with(time))
            && self.values.iter().all(|(key, value)| event[key] == *value)
    }
}
