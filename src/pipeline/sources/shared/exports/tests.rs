use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::pipeline::sources::shared::envelope::unwrapper::Unwrapper;

/// The original lines, and whether the export was whole.
fn lines(text: &str) -> (Vec<String>, bool) {
    let mut out = Vec::new();
    let export = Export::detect(text.as_bytes(), &ExportOptions::default()).unwrap();
    let roles = export.roles.clone().unwrap();
    let result = export.convert(
        "x",
        text.as_bytes(),
        &mut out,
        ExportOptions::default(),
        &Progress::default(),
        &mut 0,
    );
    let strip = |row: &str| {
        roles.open(row, &mut Unwrapper::default()).as_ref().map_or(row, |opened| opened.line()).to_owned()
    };
    (String::from_utf8(out).unwrap().lines().map(strip).collect(), result.is_ok())
}

fn pieces(export: &Export, text: &str, step: usize) -> Vec<String> {
    let mut all = Vec::new();
    let mut keep = |piece: Piece<'_>| {
        all.push(format!("{piece:?}"));
        Ok(())
    };
    export.read(&mut BufReader::with_capacity(step, text.as_bytes()), &mut keep).unwrap();
    all
}

#[test]
fn servers_own_logs_are_no_exports() {
    for log in [
        r#"{"timestamp":"2026-01-27T10:00:00Z","level":"info","message":"a","line":12,"fields":{}}"#,
        r#"{"@timestamp":"2026-01-27T10:00:00Z","@level":"info","@message":"a"}"#,
        r#"{"@timestamp":"2026-01-27T10:00:00Z","log.level":"info","message":"a","ecs.version":"1.6.0"}"#,
        r#"{"time":1769500000,"msg":"found","results":[],"data":[{"id":1}]}"#,
        "2026-01-27T10:00:00.123000+00:00 INFO started",
        "2026-01-27T10:00:00.123456+00:00 host sshd[1]: started",
        r#"{"@timestamp":"2026-01-27T10:00:00Z","level":50,"message":"a","deployment":"prod"}"#,
        r#"{"level":"error","msg":"flush failed","events":[{"timestamp":1769500000,"message":"a"}]}"#,
        "[ERROR] down\ntime,message",
        "ERROR expected columns: id, date, content",
        "2026-01-27T10:00:00.123000+00:00 Starting the server",
        "2026-01-27T10:00:00+00:00 tools/call search ok",
        "2026-01-27T10:00:00.123Z\tinfo\tstarted",
        "2026-01-27 10:00:00 INFO the result is\ntime,message",
    ] {
        assert!(Export::detect(format!("{log}\n").as_bytes(), &ExportOptions::default()).is_none(), "{log}");
    }
}

#[test]
fn reading_resumes_after_a_cut_line() {
    let hit = |n: u32| {
        json!({ "_source": { "@timestamp": 1_769_500_000 + n, "message": format!("m{n}") } }).to_string()
    };
    for cut in 1..hit(2).len() {
        let text = [hit(1), hit(2)[..cut].to_owned(), hit(3)].join("\n");
        assert_eq!(lines(&text), (vec!["m1".into(), "m3".into()], false), "{text}");
    }
}

#[test]
fn text_between_records_is_kept() {
    let text = "{\"_source\":{\"message\":\"a\"}}\n{\"_source\":{\"mess\npanic: b\n\tmain.go:1\n";
    assert_eq!(lines(text), (vec!["a".into(), "panic: b".into(), "\tmain.go:1".into()], false));
}

#[test]
fn hand_written_table_keeps_its_order_and_its_rows() {
    let text = "Date, Time, Level, Message\n2026-01-27, 10:00:00, INFO, a, b\n2026-01-27, 10:00:01, ERROR,   c\n\
                2026-01-27, 10:00:02, INFO, d\n2026-01-27, 10:00:03, ERROR,\n";
    assert_eq!(lines(text).0, ["a,b", "  c", "d", ""]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..crate::base::lexer::seeded() })]

    #[test]
    fn lines_come_back_in_the_order_of_their_times(texts in prop::collection::vec(r#"[a ,;"\\\[\]{}é\t]{1,12}"#, 1..6)) {
        let timed = Vec::from_iter(texts.iter().enumerate().map(|(at, text)| ((1_769_500_000 + at).to_string(), text)).rev());
        let document = json!({ "data": { "result": [{ "stream": {}, "values": timed }] } });
        let rows: String = timed.iter().map(|(time, text)| format!("{time};\"{}\"\r\n", text.replace('"', "\"\""))).collect();
        for export in [document.to_string(), format!("{document:#}"), format!("\u{feff}My logs\r\nTime;Message\r\n{rows}")] {
            prop_assert_eq!(lines(&export), (texts.clone(), true), "{}", export);
        }
    }

    #[test]
    fn any_text_gives_the_same_pieces_however_it_arrives(rest in r#"([\[\]{}",:\\\n 1]|"hits"){0,30}"#, step in 1..9_usize) {
        for start in [r#"{"hits":{"hits":[{},"#, "{\"_source\":{}}\n", "time,message\n"] {
            let (export, text) = (Export::detect(start.as_bytes(), &ExportOptions::default()).unwrap(), format!("{start}{rest}"));
            prop_assert_eq!(pieces(&export, &text, step), pieces(&export, &text, 4096));
        }
    }
}
