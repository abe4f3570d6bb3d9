//! Record boundaries, times and levels in the output of runtimes and gateways.

use super::*;
use crate::base::event::time::to_rfc3339;

/// Parses a file, and checks that escaped lines in batches of one, with the state restored in between, give the same.
fn events(text: &str) -> Vec<Event> {
    let parse = Parse::default();
    let lines: Vec<Line<'_>> = text.lines().map(|line| (NO_TIME, OutputStream::None, line)).collect();
    let (mut state, mut found) = (parse.new_state(), Vec::new());
    for (seq, line) in text.lines().enumerate() {
        let escaped = serde_json::to_string(line).unwrap();
        let mut batch =
            batch_of(&[(NO_TIME, OutputStream::None, &escaped[1..escaped.len() - 1])], seq as u64);
        batch.rows[0].raw = batch.rows[0].raw.escaped(true);
        parse.apply(&mut state, &mut batch, 0);
        found.extend(events_of(&batch));
        state = ParseState::restore(&state.save()).unwrap();
    }
    let mut last = batch_of(&[], 0);
    parse.flush(&mut state, &mut last, 0, FlushReason::EndOfInput);
    found.extend(events_of(&last));
    assert_eq!(found, parse_all(&parse, &lines), "{text}");
    found
}

/// Checks each record's level and number of lines, written as `ERROR:3 -:1`.
fn assert_records(table: &[(&str, &str)]) {
    let show = |event: &Event| format!("{}:{}", event.level.map_or("-", Level::as_str), event.records);
    let found = |text| events(text).iter().map(show).collect::<Vec<_>>().join(" ");
    let all = table.iter().map(|(text, expected)| (text, expected, found(text)));
    let wrong: Vec<_> = all.filter(|(_, expected, found)| *expected != found).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn header_with_escapes_is_recognised_when_its_stack_is_in_the_next_batch() {
    let text =
        "2026-11-22T19:46:58.458Z\tERROR\tsdk/main.go:212\tcall ended\nmain.main.func10\n\t/srv/main.go:212";
    assert_eq!(events(text).len(), 1);
}

#[test]
fn zones_shift_the_time_and_do_not_hide_the_level() {
    for (zone, utc) in [
        ("+04", "08:00"),
        ("-11", "23:00"),
        ("AEDT", "01:00"),
        ("WIB", "05:00"),
        ("WEST", "11:00"),
        ("GMT+05:30", "06:30"),
        ("+0100 CET", "11:00"),
        ("+0400 +04", "08:00"),
        ("IST", "12:00"),
        ("UZT", "12:00"),
    ] {
        let event = events(&format!("2026-05-04 12:00:00.250 {zone} [9] WARNING:  slow")).remove(0);
        assert_eq!((&to_rfc3339(event.time)[11..16], event.level), (utc, Some(Level::Warn)), "{zone}");
    }
    for text in ["-12 degrees", "POST [7] sent", "WEST gate open"] {
        assert_eq!(events(&format!("2026-05-04 12:00:00 {text}"))[0].message, text);
    }
}

#[test]
fn postgres_level_follows_a_custom_prefix() {
    assert_records(&[("2026-05-04 12:00:00 +04 [9]: [3-1] user=m,db=mill FATAL:  no role", "FATAL:1")]);
}

#[test]
fn date_order_follows_earlier_lines_or_the_engine_time() {
    let found = events("30/04/2026 12:00:00 INFO a\n01/05/2026 12:00:00 +0200 INFO b");
    assert_eq!(&to_rfc3339(found[1].time)[..13], "2026-05-01T10");
    let line = (found[1].time + 5 * SECOND, OutputStream::Stdout, "01/05/2026 10:00:00 INFO b");
    assert_eq!(parse_all(&Parse::default(), &[line])[0].time, found[1].time);
}

#[test]
fn padded_coloured_and_implied_levels_are_read() {
    assert_records(&[
        (r#"{"level":" INFO","msg":"a"}"#, "INFO:1"),
        (r#"level="warn " msg=a"#, "WARN:1"),
        (r#"{"level":"\u001b[1m\u001B[38;5;9mERROR \u001b[0m","msg":"a"}"#, "ERROR:1"),
        (r#"{"level":"error budget","msg":"a"}"#, "-:1"),
        (&"{\"@t\":\"2026-05-04T12:00:00Z\",\"@m\":\"a\"}\n".repeat(2), "INFO:1 INFO:1"),
        (r#"{"@t":"2026-05-04T12:00:00Z","@m":"a","@l":"Odd"}"#, "-:1"),
    ]);
}

#[test]
fn own_level_overrides_the_syslog_priority() {
    assert_records(&[
        ("<27>May  4 12:00:00 box mill[3]: INFO:mill.wheel:turning", "INFO:1"),
        (r#"<30>1 2026-05-04T12:00:00Z box mill 3 - - {"level":50,"msg":"stuck"}"#, "ERROR:1"),
        ("<27>May  4 12:00:00 box mill[3]: info page is missing", "ERROR:1"),
        ("<27>May  4 12:00:00 box mill[3]: config: missing", "ERROR:1"),
        (r#"{"PRIORITY":"3","MESSAGE":"level=debug msg=turning"}"#, "DEBUG:1"),
    ]);
}

#[test]
fn journal_bytes_are_text_even_with_a_prefilter() {
    let line = format!(r#"{{"PRIORITY":"4","MESSAGE":{:?}}}"#, b"\x1b[1mwheel\x1b[0m stuck\r");
    let parse = Parse { prefilter: LiteralFilter::new(&["wheel"]), ..Parse::default() };
    let found = parse_all(&parse, &[(NO_TIME, OutputStream::None, line.as_str()); 2]);
    assert_eq!(found.iter().map(|event| &event.message).collect::<Vec<_>>(), ["wheel stuck"; 2]);
}

#[test]
fn envoy_and_istio_access_logs_have_http_fields() {
    for details in ["UT", r#"UT "-" "-""#, r#"UT response_timeout - "TLS error: 1 2 3""#] {
        let line =
            format!(r#"[2026-05-04T12:00:00.1Z] "GET /sse HTTP/2" 504 {details} 0 24 1500 - "-" "a b" "id""#);
        let values: Vec<String> = parse_one(&line).1.into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["GET", "/sse", "2", "Int(504)", "Int(24)", "Float(1500.0)", "a b"], "{line}");
    }
}

const TRACEBACK: &str = "Traceback (most recent call last):\n  File \"mill.py\", line 4, in turn\n";

#[test]
fn client_disconnect_is_one_info_line() {
    let router = format!("ERROR:mcp.server:Error in message router\n{TRACEBACK}");
    assert_eq!(events(&format!("{router}anyio.ClosedResourceError"))[0].message, "Error in message router");
    assert_records(&[
        (&format!("{router}anyio.ClosedResourceError"), "INFO:4"),
        (
            r#"{"level":"ERROR","message":"SSE response error","exc_info":"Traceback\nanyio.BrokenResourceError"}"#,
            "INFO:1",
        ),
        (&format!("Error in standalone SSE writer\n{TRACEBACK}KeyError: 1"), "ERROR:4"),
        (&format!("Error calling tool 'turn'\n{TRACEBACK}anyio.ClosedResourceError"), "ERROR:4"),
    ]);
}

#[test]
fn consecutive_stack_traces_are_separate_records() {
    let traces = [
        "RangeError: too far\n    at turn (/mill.js:1:2) {\n  code: 7\n}\n",
        "Error: stuck\n    at turn (/mill.js:1:2)\n",
        "org.mill.WheelException: a\n\tat org.mill.A.b(A.java:1)\nCaused by: java.io.IOException\n\t... 2 more\n",
        "Exception in thread \"main\" java.lang.Error\n\tat org.mill.A.b(A.java:1)\n",
        "2026-05-04 12:00:00 ERROR turn failed\njava.io.IOException: a\n\tat org.mill.A.b(A.java:1)\n",
        &format!("{TRACEBACK}OSError: dry\n"),
    ];
    for first in traces {
        for second in traces {
            let expected = format!("ERROR:{} ERROR:{}", first.lines().count(), second.lines().count());
            assert_records(&[(&format!("{first}{second}"), &expected)]);
        }
    }
}

const REPORTS: [(&str, &str); 11] = [
    (
        "[#|2026-05-04T12:00:00.1+0200|WARNING|gf|a.b|_T=1;|\n  low\n\n2026-05-04 12:00:00 water|#]\n  next",
        "WARN:4 -:1",
    ),
    (
        "[#|2026-05-04T12:00:00Z|INFO|gf|||cut\n[#|2026-05-04T12:00:00Z|SEVERE|gf|||a \"b\"|#]",
        "INFO:1 ERROR:1",
    ),
    (
        "E, [2026-05-04T12:00:00.1 #3] ERROR -- : [a] [7f]   \n[a] [7f] Mill::Dry (no):\n[a] [7f] m.rb:1:in 'x'\n[a] [80] next",
        "ERROR:3 -:1",
    ),
    (
        "[7f] Started\n[7f]   \n[7f] KeyError (no):\n[7f]   \n[7f] rack (3.0) m.rb:1:in `x'\n[7f] Done",
        "-:1 ERROR:4 -:1",
    ),
    (
        "W, [2026-05-04T12:00:00.1 #3]  WARN -- : dry (Mill::Dry)\n/m.rb:1:in 'x'\n/m.rb:9:in '<main>'\nready",
        "WARN:3 -:1",
    ),
    ("m.rb:1:in 'x': dry (IOError)\n\tfrom m.rb:9:in '<main>'\nready", "ERROR:2 -:1"),
    (
        "12:00:00.100 [error] GenServer Mill terminating\n** (KeyError) no\nsuch key\n    (mill 1.0) m.ex:4: M.x/1\nLast message: :turn\nState: %{\n  a: 1\n}\nready",
        "ERROR:8 -:1",
    ),
    (
        "12:00:00.100 [error] #PID<0.9.0> running Mill terminated\nServer: a:80 (http)\nRequest: GET /\n** (exit) dry",
        "ERROR:4",
    ),
    ("** (KeyError) a\n    m.ex:4: M.x/1\n** (KeyError) b\n    m.ex:4: M.x/1", "ERROR:2 ERROR:2"),
    (
        "=WARNING REPORT==== 4-May-2026::12:00:00.1 ===\nLow\n{dry,[]}\n=CRASH REPORT==== 4-May-2026::12:00:01 ===\n  crasher:\n\nready",
        "WARN:3 ERROR:3 -:1",
    ),
    (KLOG, "INFO:6"),
];

const KLOG: &str = "I0504 12:00:00.100000 1 m.go:4] \"Ran\" out=<\n\t2026-05-04 12:00:00 ERROR \"a\"\n\tb\n > err=<\n\tc\n > pod=\"p\"";

#[test]
fn reports_of_runtimes_are_whole() {
    assert_records(&REPORTS);
    assert_eq!(events(REPORTS[0].0)[0].message, "low\n\n2026-05-04 12:00:00 water");
}

#[test]
fn klog_values_of_several_lines_are_fields() {
    let lines: Vec<Line<'_>> =
        KLOG.lines().chain(["next"]).map(|line| (NO_TIME, OutputStream::None, line)).collect();
    let mut batch = batch_of(&lines, 0);
    Parse::default().apply(&mut ParseState::default(), &mut batch, 0);
    let fields = batch.record_fields(&batch.rows[0]).iter();
    let values: Vec<String> = fields.map(|field| plain(&batch, batch.cell_value(field.value))).collect();
    assert_eq!(values[..3], ["2026-05-04 12:00:00 ERROR \"a\"\nb", "c", "p"]);
}

const DOCUMENTS: [(&str, &str); 6] = [
    ("{\"level\":\"warn\",\"msg\":\"a {\",\n\"list\":[\n{\"b\":\"]\"}\n]}\n\"next\"", "WARN:4 -:1"),
    ("{\n\"a\":{\n\"b\":1\n},\n\"level\":\"info\"\n}\nready", "INFO:6 -:1"),
    ("{\"level\":\"warn\",\"list\":[1,\n{\"level\":\"info\"}", "-:1 INFO:1"),
    ("{\"level\":\"warn\",\nready", "-:1 -:1"),
    (r#"{"level":"info","msg":"}{"}{"level":"warn"} {"level":"error"}"#, "INFO:1 WARN:1 ERROR:1"),
    (r#"{"level":"info"} and {"level":"warn"}"#, "-:1"),
];

#[test]
fn each_json_object_is_a_record_wherever_lines_break() {
    assert_records(&DOCUMENTS);
    let mut batch = batch_of(&[(NO_TIME, OutputStream::None, DOCUMENTS[4].0)], 0);
    batch.set(0, Field::EVENT_KIND, crate::base::event::Cell::Int(7));
    Parse::default().apply(&mut ParseState::default(), &mut batch, 0);
    assert!(batch.rows.is_sorted_by(|a, b| a.key < b.key));
    assert_eq!((batch.counts.emitted, &*plain(&batch, batch.value(2, Field::EVENT_KIND))), (2, "Int(7)"));
}

const PREFIXED: [(&str, &str); 13] = [
    ("3/10 sacks\rWARNING: torn", "WARN:1"),
    (
        "- mill: ERROR:m:turn failed\n- mill: Traceback (most recent call last):\n- mill:   File \"m.py\", line 1\n- mill: OSError: dry\n- oven:   hot\n  > done",
        "ERROR:4 -:1 -:1",
    ),
    ("- mill: {\"level\":\"warn\",\"msg\":\"low\"}\n- oven: level=info msg=hot", "WARN:1 INFO:1"),
    (
        "- mill: [05/04/26 12:00:00] INFO     Grinding all   m.py:1\n- mill:                              wheat",
        "INFO:2",
    ),
    ("ERROR: check failed:\n- name: required\n- size: too big", "ERROR:3"),
    ("- name: mill\n  size: 3", "-:2"),
    ("INFO: start\n 10%|#  |\r 20%|## |\r2026-05-04 12:00:00 ERROR dry", "INFO:1 ERROR:1"),
    (
        "100%|#|\r100%|#| 9/9 [00:01<00:00, 9it/s]Traceback (most recent call last):\n  File \"m.py\", line 1\nOSError",
        "ERROR:3",
    ),
    ("ERROR: no user a\rINFO: fine", "ERROR:1"),
    ("> Ready\n  - Calling tool turn with arguments: {}\n    tool_call: grind", "-:1 -:1 -:1"),
    (
        "INFO: group\n      2026-05-04 12:00:00 WARN low\n        {\"level\":\"error\"}",
        "INFO:1 WARN:1 ERROR:1",
    ),
    ("INFO: output was:\n      2026-05-04 12:00:00 WARN low", "INFO:2"),
    ("info: Mill.Wheel[0]\n      tool_call: grind", "INFO:2"),
];

#[test]
fn records_are_found_behind_prefixes() {
    assert_records(&PREFIXED);
    let (event, fields, _) = parse_one("- mill: WARNING:wheel:low");
    assert_eq!((&*event.message, fields), ("low", vec![("gateway.server".into(), "mill".into())]));
    assert_eq!(events("- size: 3")[0].message, "- size: 3");
}

proptest::proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn mixed_and_truncated_lines_do_not_depend_on_batches(
        picks in proptest::collection::vec((0..1000usize, 1..4usize, 1..200usize), 1..5),
    ) {
        let lines: Vec<&str> = REPORTS.iter().chain(&DOCUMENTS).chain(&PREFIXED).flat_map(|(text, _)| text.lines()).collect();
        let picked = picks.iter().flat_map(|&(start, count, length)| {
            lines[start % lines.len()..].iter().take(count).map(move |line| &line[..length.min(line.len())])
        });
        events(&picked.collect::<Vec<_>>().join("\n"));
    }
}

#[test]
fn gateway_records_are_whole_and_have_their_level() {
    let rule = "─".repeat(37);
    let boxed = format!(
        "╭─ Traceback (most recent call last) ─╮\n╰{rule}╯\nKeyError: the shop has no shelf named \nbasement\nready"
    );
    assert_records(&[
        ("[supergateway] Child stderr: WARNING:shop:low stock", "WARN:1"),
        ("08:00:00 - LiteLLM Proxy:WARNING: shop.py:12 - low stock", "WARN:1"),
        ("2026-05-01 08:00:00,100 - WARNING - ", "WARN:1"),
        (&boxed, "ERROR:4 -:1"),
    ]);
}

#[test]
fn level_follows_process_pairs() {
    assert_records(&[
        ("2026-05-04T12:00:00.250Z pid=7 tid=x9 class=Mail::Send WARN: late", "WARN:1"),
        ("2026-05-04T12:00:00.250Z pid=7 said that ERROR: is a word", "-:1"),
    ]);
}

#[test]
fn numbered_frames_join_their_record() {
    assert_records(&[
        ("2026.05.04 12:00:00.250000 [ 3 ] {} <Error> Disk: full\n\n0. write() @ 0x1f\n1. ?", "ERROR:4"),
        ("2026.05.04 12:00:00.250000 [ 3 ] {} <Error> Disk: full\n1. Buy a disk", "ERROR:1 -:1"),
    ]);
}

#[test]
fn start_time_dates_only_access_records_without_another_time() {
    let time = |more: &str| events(&format!(r#"{{"start_time":"2026-05-04T12:00:00.250Z",{more}}}"#))[0].time;
    assert!(to_rfc3339(time(r#""response_code":204"#)).starts_with("2026-05-04T12:00:00.25"));
    assert!(to_rfc3339(time(r#""response_code":204,"ts":"2026-05-04T12:00:09Z""#)).contains("12:00:09"));
    assert_eq!(time(r#""room":4"#), NO_TIME);
}

#[test]
fn only_a_frame_shows_that_lines_belong_to_an_exceptions_message() {
    const HEADER: &str = "2026-05-04 15:00:02.100 [main] ERROR c.a.Shop - Cannot start";
    let java = format!(
        "{HEADER}\njava.lang.IllegalStateException: two routes:\nFirst\n\n1) Second\n\tat a.B.c(B.java:1)"
    );

    assert_records(&[
        (&java, "ERROR:6"),
        (&format!("{java}\nCaused by: a.b.Broken: one\nTwo\n\tat a.B.d(B.java:2)\nReady"), "ERROR:9 -:1"),
        (
            "Error: Cannot find module 'a'\nRequire stack:\n- /app/b.js\n    at load (node:loader:1:2)",
            "ERROR:4",
        ),
        (
            "Error: Command failed: git status\nfatal: no repository\n\n    at run (node:errors:1:2)",
            "ERROR:4",
        ),
        ("WARN retry after IOException\nReady\nDatabase is gone\n    at b (c.js:1:2)", "WARN:1 -:1 ERROR:2"),
        ("Error: no cache\nlistening on 80\nready", "ERROR:1 -:1 -:1"),
        ("Error: no cache\nlistening on 80\nTypeError: a\n    at b (c.js:1:2)", "ERROR:1 -:1 ERROR:2"),
        ("Error: no cache\nready\nRequest failed: Error: a\n    at b (c.js:1:2)", "ERROR:1 -:1 ERROR:2"),
        (&format!("Error: no cache\nready\n{HEADER}\n\tat a.B.c(B.java:1)"), "ERROR:1 -:1 ERROR:2"),
    ]);
    assert_eq!(events(&format!("Error: no cache\n{}", "ready\n".repeat(100))).len(), 101);
}
