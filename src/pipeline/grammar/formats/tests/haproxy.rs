//! HAProxy's HTTP log.

use std::collections::BTreeMap;

use chrono::DateTime;
use proptest::prelude::*;
use proptest::sample::select;

use super::super::{FieldValue, LineTime, ParsedLine, has_header, parse_line};
use super::assert_table;
use crate::base::event::{Level, SECOND};

fn fields_of(line: &str, parsed: &ParsedLine) -> BTreeMap<&'static str, String> {
    let to_text = |value: &FieldValue| match value {
        FieldValue::Text(range) | FieldValue::Escaped(range) | FieldValue::Json(range) => {
            line[range.clone()].to_owned()
        }
        FieldValue::Int(number) => number.to_string(),
        FieldValue::Float(number) => number.to_string(),
    };
    parsed.implied_fields.iter().map(|(name, value)| (*name, to_text(value))).collect()
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn a_request_has_its_time_and_fields_bare_and_after_any_syslog_header(
        // The request may end in the next year.
        start in prop_oneof![1_500_000_000_000i64..2_000_000_000_000, 1_798_761_540_000i64..1_798_761_600_000],
        millis in 0i64..90_000,
        (ip, port) in ("[1-9][0-9]?(\\.[1-9][0-9]?){3}|::1|::ffff:10\\.0\\.0\\.7|2001:db8::7|fd00::a", 1..=u16::MAX),
        (frontend, server) in ("[a-z][a-z_-]{0,9}~?", "[a-z][a-z0-9.]{0,9}|<NOSRV>"),
        (method, path, status) in (select(vec!["GET", "POST", "DELETE"]), "(https://shop\\.test)?/[a-z/?=&]{0,20}", 100u16..600),
        (plus, bytes) in ("\\+?", 0..u32::MAX),
        captures in "(\\{[a-zA-Z (;|]{0,20}\\} ){0,2}",
        tls in select(vec!["", " 0/0/0/0/0 shop.test/TLSv1.3/TLS_AES_256_GCM_SHA384"]),
    ) {
        let [began, ended] = [start, start + millis].map(|time| DateTime::from_timestamp_millis(time).unwrap());
        let text = format!(
            "{ip}:{port} [{}] {frontend} pool/{server} 0/-1/2/3/{plus}{millis} {status} {plus}{bytes} - - sH-- 1/1/0/0/{plus}0 0/0 \
             {captures}\"{method} {path} HTTP/1.1\"{tls}",
            began.format("%d/%b/%Y:%T%.3f")
        );
        let (old, new) = (ended.format("%b %e %T"), ended.format("%FT%T+00:00"));
        let (own, logged) = (LineTime::Local(start * 1_000_000), ended.timestamp() * SECOND);

        for (header, time, level) in [
            (String::new(), own, None),
            ("<6>".to_owned(), own, Some(Level::Info)),
            (format!("{old} lb haproxy[7]: "), LineTime::Local(logged), None),
            (format!("<134>{old} haproxy[7]: "), LineTime::Local(logged), Some(Level::Info)),
            (format!("{new} lb haproxy[7]: "), LineTime::Known(logged), None),
            (format!("<134>1 {new} lb haproxy 7 - - "), LineTime::Known(logged), Some(Level::Info)),
        ] {
            let (line, mut parsed) = (header + &text, ParsedLine::default());
            prop_assert!(parse_line(line.as_bytes(), &mut parsed) && has_header(line.as_bytes()), "{line}");
            prop_assert_eq!((parsed.time, parsed.level), (Some(time), level), "{}", line);
            prop_assert!(line[parsed.message.clone()].contains(&format!("{frontend} pool/{server} ")), "{line}");

            let fields = fields_of(&line, &parsed);
            for (name, value) in [
                ("client.ip", ip.clone()),
                ("client.port", port.to_string()),
                ("http.method", method.to_owned()),
                ("http.path", path.clone()),
                ("http.version", "1.1".to_owned()),
                ("http.status", status.to_string()),
                ("http.bytes", bytes.to_string()),
                ("http.duration_ms", millis.to_string()),
                ("haproxy.frontend", frontend.clone()),
                ("haproxy.backend", "pool".to_owned()),
                ("haproxy.server", server.clone()),
                ("haproxy.termination_state", "sH--".to_owned()),
            ] {
                prop_assert_eq!(fields.get(name), Some(&value), "{} of {}", name, line);
            }
        }
    }
}

#[test]
fn a_request_without_an_answer_has_no_status_and_a_connection_is_no_request() {
    assert_table(&[
        (
            "unix:1 [04/May/2026:10:00:00.120] in in/<NOSRV> -1/-1/-1/-1/8 -1 0 - - CR-- 2/2/0/0/0 0/0 \"<BADREQ>\"",
            "access 2026-05-04T10:00:00.12 - [] in in/<NOSRV> -1/-1/-1/-1/8 -1 0 - - CR-- 2/2/0/0/0 0/0 \"<BADREQ>\" | http.bytes: int 0 | http.duration_ms: float 8 | haproxy.frontend: in | haproxy.backend: in | haproxy.server: <NOSRV> | haproxy.termination_state: CR--",
        ),
        ("10.0.0.7:4100 [04/May/2026:10:00:00.120] in db/one 0/0/5007 212 -- 0/0/0/0/3 0/0", "none"),
    ]);
}
