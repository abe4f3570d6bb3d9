//! The standard grok patterns: those of the `grok` crate, and Logstash's later changes to them.
//!
//! A wider definition can match earlier in a record or take text from its neighbour, and so change the fields of a
//! record that already matches. The two editions are therefore separate, and a rule tries the base edition first.
//! A pattern that matches everything thus also takes the records that an earlier one matches only in the later edition.
//!
//! The changes are adapted from `patterns/legacy` of <https://github.com/logstash-plugins/logstash-patterns-core> 4.3.1,
//! copyright Elastic and contributors, under the Apache License 2.0. Those that rename a field or narrow a pattern are
//! left out.

use std::sync::LazyLock;

/// A set of standard definitions.
#[derive(Clone, Copy)]
pub(super) enum Edition {
    /// The patterns of the `grok` crate.
    Base,
    /// The same with [`WIDENINGS`] and [`ADDITIONS`].
    Extended,
}

/// Replaces a part of a definition.
struct Widening {
    name: &'static str,
    from: &'static str,
    to: &'static str,
}

/// Changes that let a definition match more text.
const WIDENINGS: &[Widening] = &[
    Widening { name: "BACULA_LOGLINE", from: " JobId %{INT:jobid}:", to: "(?: JobId %{INT:jobid})?:?" },
    Widening { name: "BACULA_LOG_NOOPEN", from: r"\s+", to: r"\s*" },
    Widening { name: "BACULA_LOG_NOOPENDIR", from: r"\s+", to: r"\s*" },
    Widening { name: "BACULA_LOG_NOSTAT", from: r"\s+", to: r"\s*" },
    Widening { name: "BACULA_LOG_NO_AUTH", from: "%{HOSTNAME}", to: "%{DATA}" },
    Widening { name: "BIND9", from: "client ", to: r"client(?::? @0x\h+)? " },
    Widening {
        name: "ELB_ACCESS_LOG",
        from: "%{INT:backend_response:int}",
        to: "(?:%{INT:backend_response:int}|-)",
    },
    Widening { name: "EXIM_PID", from: "%{POSINT}", to: "%{POSINT:pid}" },
    Widening { name: "EXIM_REMOTE_HOST", from: r"\])", to: r"\])(?::%{POSINT:remote_port})?" },
    Widening { name: "HTTPD24_ERRORLOG", from: "%{WORD:module}", to: "%{WORD:module}?" },
    Widening { name: "HTTPD_COMMONLOG", from: "%{NUMBER:response}", to: "(?:%{NUMBER:response}|-)" },
    Widening { name: "JAVAFILE", from: "_", to: "_$" },
    Widening { name: "LOGLEVEL", from: "[Ii]nfo|INFO", to: "[Ii]nfo?(?:rmation)?|INFO?(?:RMATION)?" },
    Widening { name: "MONTH", from: "[Jj]ul(?:y)?", to: "[Jj]ul(?:y|i)?" },
    Widening { name: "SQUID3", from: "%{POSINT:status_code}", to: "%{NONNEGINT:status_code}" },
    Widening { name: "SQUID3", from: "%{IPORHOST:server}", to: "(?:%{IPORHOST:server}|-)" },
];

/// The definitions that the crate lacks, by name.
const ADDITIONS: &[(&str, &str)] = &[
    ("EXIM", "%{EXIM_MESSAGE_ARRIVAL}"),
    (
        "EXIM_MESSAGE_ARRIVAL",
        "%{EXIM_DATE:timestamp} (?:%{EXIM_PID} )?%{EXIM_MSGID:exim_msgid} (?<exim_flags><=) (?<exim_status>[a-z:] )?\
         %{EMAILADDRESS:exim_sender_email}%{EXIM_NAMED_FIELDS}(?: for %{EMAILADDRESS:exim_recipient_email})?",
    ),
    (
        "EXIM_NAMED_FIELDS",
        "(?: (?:%{EXIM_REMOTE_HOST}|%{EXIM_INTERFACE}|%{EXIM_PROTOCOL}|%{EXIM_MSG_SIZE}|%{EXIM_HEADER_ID}|\
         %{EXIM_SUBJECT}|%{EXIM_UNKNOWN_FIELD}))*",
    ),
    ("EXIM_UNKNOWN_FIELD", "[A-Za-z0-9]{1,4}=%{NOTSPACE}"),
];

type Definitions = Vec<(&'static str, String)>;

static BASE: LazyLock<Definitions> =
    LazyLock::new(|| ::grok::patterns().iter().map(|(name, text)| (*name, correct(name, text))).collect());

static EXTENDED: LazyLock<Definitions> = LazyLock::new(|| {
    let mut definitions = BASE.clone();
    for (name, text) in &mut definitions {
        for widening in WIDENINGS.iter().filter(|widening| widening.name == *name) {
            *text = text.replace(widening.from, widening.to);
        }
    }

    definitions.extend(ADDITIONS.iter().map(|(name, text)| (*name, (*text).to_owned())));
    definitions
});

impl Edition {
    /// The names and their definitions.
    pub(super) fn definitions(self) -> &'static [(&'static str, String)] {
        match self {
            Edition::Base => &BASE,
            Edition::Extended => &EXTENDED,
        }
    }
}

/// Corrects one of the crate's definitions for both editions.
fn correct(name: &str, text: &str) -> String {
    match name {
        // The standard `IPV6` ends inside an embedded IPv4 address, and takes the rest of the record for a zone. The
        // first look-ahead spares an IPv4 address its many alternatives.
        "IPV6" => {
            let address = text.trim_end_matches("(%.+)?");
            format!(r"(?=\h{{0,4}}:){address}(?!\h|(?::\d+)?\.\d+\.\d)(?:%[\w.-]*\w)?")
        }
        "BACULA_LOG_FATAL_CONN" | "BACULA_LOG_NO_CONNECT" => {
            text.replace("%{GREEDYDATA}", "%{GREEDYDATA:berror}")
        }
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pipeline::stages::testing;

    fn fields(patterns: &[&str], line: &str) -> String {
        let stage = testing::stage("parse", json!({ "grok": patterns, "multiline": "off" })).unwrap();
        let mut batch = testing::batch(&[line]);
        testing::apply(&stage, &mut batch);
        testing::show_own(&batch, 0)
    }

    #[test]
    fn each_widening_changes_one_place() {
        for Widening { name, from, .. } in WIDENINGS {
            let definition = BASE.iter().find(|(known, _)| known == name).unwrap();
            assert_eq!(definition.1.matches(from).count(), 1, "{name}");
        }
    }

    #[test]
    fn later_forms_match() {
        for (pattern, line, field) in [
            ("%{LOGLEVEL:a} ", "INF ready", "a=INF"),
            ("%{LOGLEVEL:a}:", "Information: ready", "a=Information"),
            ("%{MONTH:a}", "3. Juli", "a=Juli"),
            ("%{JAVASTACKTRACEPART}", "at shop.Cart$1.run(Cart$1.java:7)", "file=Cart$1.java"),
            ("%{HTTPD_ERRORLOG}", "[Tue Mar 03 10:00:00.1 2026] [:error] [pid 7] boom", "loglevel=error"),
            ("%{COMMONAPACHELOG}", r#"192.0.2.1 - - [03/Mar/2026:10:00:00 +0000] "GET /" - 5"#, "bytes=5"),
            ("%{SQUID3}", "1772532000.1 4 192.0.2.1 NONE/000 0 GET /a - NONE/- -", "status_code=000"),
            ("%{BACULA_LOGLINE}", "03-Mar 10:00 vault: Cannot open /a: ERR=busy", "berror=busy"),
            (
                "%{EXIM}",
                "2026-03-03 10:00:00 1aaaaa-000001-AA <= ann@example.com H=mx [192.0.2.1]:25",
                "remote_port=25",
            ),
        ] {
            let found = fields(&[pattern], line);
            assert!(found.contains(field), "{pattern}: {found}");
        }
    }

    #[test]
    fn a_match_of_the_base_edition_keeps_its_fields() {
        assert_eq!(fields(&["%{LOGLEVEL:a}"], "infra ERROR"), "a=ERROR");
        assert_eq!(fields(&["%{JAVAFILE:a}"], "Cart$1.java"), "a=Cart");
        assert_eq!(fields(&["%{EXIM_REMOTE_HOST}%{GREEDYDATA:a}"], "H=[::1]:25"), "remote_host=::1 a=:25");
        assert_eq!(fields(&["%{LOGLEVEL:a}", "%{WORD:b}"], "INF"), "b=INF");
    }
}
