//! An answer is called whole, and a gate passes, exactly if the inputs have all records of the period. The generators know that.

use chrono::{DateTime, SecondsFormat};
use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::services::{self, unique};
use crate::harness::{ProcessOutput, mcpp, test_dir, write_file};

const CALL: &str = "INFO Tool 'ship' completed in 12.50ms";

/// The time of a second of the tests' day.
fn time(second: usize) -> String {
    let time = DateTime::from_timestamp(1_773_100_800 + second as i64, 0).unwrap();
    time.to_rfc3339_opts(SecondsFormat::Nanos, true)
}

fn ok(body: String) -> Reply {
    Reply::Bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into())
}

/// The seconds since 1970 in a request's `since`.
fn since_of(path: &str) -> i64 {
    let value = path.split(['?', '&']).find_map(|pair| pair.strip_prefix("since="));
    value.map_or(0, |value| value.split('.').next().unwrap().parse().unwrap())
}

/// The container `shop`, which was created at second 0, on an engine whose files cannot be read.
#[derive(Clone, Default)]
struct Shop {
    log_config: Value,
    /// The seconds of the lines that the engine has kept.
    lines: Vec<usize>,
    /// The seconds of its crashes, each of which a restart has followed.
    crashes: Vec<usize>,
    /// The engine has forgotten the events before this second.
    events_from: usize,
    /// It was started by hand after its last crash, and other containers have filled the engine's history since.
    was_started_by_hand: bool,
}

impl Shop {
    fn serve(self) -> MockEngine {
        let last_crash = self.crashes.last().copied();
        let (restarts, other_events) =
            if self.was_started_by_hand { (0, 256) } else { (self.crashes.len(), 1) };
        let inspected = json!({
            "Id": "shop", "Name": "/shop", "Created": time(0), "RestartCount": restarts,
            "State": { "Status": "running", "StartedAt": time(last_crash.unwrap_or(0)), "FinishedAt": last_crash.map(time) },
            "Config": { "Tty": true },
            "HostConfig": { "LogConfig": self.log_config },
        });
        let listed =
            json!([{ "Id": "shop", "Names": ["/shop"], "State": "running", "Created": 1_773_100_800 }]);

        MockEngine::with_containers(listed, move |path| {
            let is_wanted = |second: &usize| 1_773_100_800 + *second as i64 >= since_of(path);
            match path.split('?').next()? {
                "/containers/shop/json" => Some(Reply::Json(200, inspected.clone())),
                "/containers/shop/logs" => {
                    let lines = self.lines.iter().copied().filter(is_wanted);
                    Some(ok(lines.map(|second| format!("{} {CALL}\n", time(second))).collect()))
                }
                "/events" => {
                    let crashes = self.crashes.iter().map(|second| (*second, "shop", "die"));
                    let mut events = Vec::from_iter(
                        crashes.chain(vec![(self.events_from, "other", "create"); other_events]),
                    );
                    events.retain(|(second, ..)| *second >= self.events_from && is_wanted(second));
                    events.sort_unstable();
                    let to_line = |(second, id, action): (usize, &str, &str)| {
                        let actor = json!({ "ID": id, "Attributes": { "name": id, "exitCode": "1" } });
                        let nanos = (1_773_100_800 + second as i64) * 1_000_000_000;
                        format!(
                            "{}\n",
                            json!({ "Type": "container", "Action": action, "Actor": actor, "timeNano": nanos })
                        )
                    };
                    Some(ok(events.into_iter().map(to_line).collect()))
                }
                _ => None,
            }
        })
    }
}

fn on_shop(engine: &MockEngine, words: &[&str], since: Option<usize>) -> ProcessOutput {
    let since = since.map(|second| format!("--since={}", time(second)));
    mcpp(words).args(["shop", "--host", &engine.host()]).args(since).output()
}

/// A log of three files with 4 kB each, as `json-file` rotates it. Returns the seconds of the lines that are left.
fn rotate(lines: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut files: Vec<(usize, Vec<usize>)> = vec![(0, Vec::new())];
    for second in lines {
        if files.last().unwrap().0 >= 4000 {
            files.push((0, Vec::new()));
        }
        let stored = json!({ "log": format!("{CALL}\n"), "stream": "stdout", "time": time(second) });
        let file = files.last_mut().unwrap();
        file.0 += stored.to_string().len() + 1;
        file.1.push(second);
    }
    files.split_off(files.len().saturating_sub(3)).into_iter().flat_map(|(_, lines)| lines).collect()
}

#[test]
fn a_command_succeeds_exactly_if_rotation_has_left_the_period() {
    const COMMANDS: [&[&str]; 6] = [
        &["logs"],
        &["logs", "--fail-on", "level >= ERROR"],
        &["analyze", "--assert", "errors == 0"],
        &["query", "stats count()"],
        &["metrics"],
        &["sessions"],
    ];
    let mut codes = Vec::new();
    for seed in 0..20 {
        let mut choices = Choices(seed << 8);
        // A server may be silent for a long time before its first line.
        let first = choices.pick(&[0, 900]);
        let written = first..first + [1, 50, 150, 400][seed as usize % 4];
        let lines = rotate(written.clone());
        let kept_from = lines[0];
        let since = [None, Some(first), Some(kept_from), Some(written.end - 1), Some(0)][seed as usize % 5];
        let log_config = json!({ "Type": "json-file", "Config": { "max-size": "4k", "max-file": "3" } });
        let engine = Shop { log_config, lines, ..Shop::default() }.serve();

        let is_rotated = kept_from > first;
        let lacks_records = is_rotated && since.is_some_and(|since| since < kept_from);
        let is_whole = !is_rotated || since >= Some(kept_from);
        println!("{written:?}, kept from {kept_from}, since {since:?}");

        let done = on_shop(&engine, COMMANDS[seed as usize % COMMANDS.len()], since)
            .assert_code(lacks_records.into());
        assert_eq!(
            done.stderr.contains(&format!("starts at {}", time(kept_from))),
            !is_whole,
            "{}",
            done.stderr
        );
        assert_eq!(on_shop(&engine, &["analyze"], since).text().contains("no gaps"), is_whole);
        let report = on_shop(&engine, &["analyze", "--format=json"], since).json_document();
        assert_eq!([&report["whole"], &report["partial"]], [is_whole, lacks_records]);
        codes.push((is_whole, lacks_records));
    }
    for outcome in [(true, false), (false, false), (false, true)] {
        assert!(codes.contains(&outcome), "no seed has led to {outcome:?}");
    }
}

#[test]
fn a_log_of_one_file_vouches_for_its_start_only_if_it_begins_with_its_container() {
    for (first, code) in [(20, 0), (900, 1)] {
        let log_config = json!({ "Type": "json-file", "Config": { "max-size": "10m" } });
        let engine = Shop { log_config, lines: vec![first, 1000], ..Shop::default() }.serve();

        on_shop(&engine, &["logs", "--fail-on", "level >= ERROR"], Some(0)).assert_code(code);
        on_shop(&engine, &["logs"], Some(0)).assert_code(0);
    }
}

#[test]
fn forgotten_exits_are_a_gap_of_the_periods_that_may_have_them() {
    const GATE: [&str; 4] = ["logs", "--events", "--fail-on", "exit_code == 137"];
    for (events_from, since, forgotten) in
        [(0, None, 0), (0, Some(5), 0), (45, None, 4), (45, Some(5), 4), (45, Some(45), 0), (90, Some(60), 0)]
    {
        let crashes = vec![10, 20, 30, 40, 50];
        let engine = Shop { lines: vec![1, 100], crashes, events_from, ..Shop::default() }.serve();
        println!("events from {events_from}, since {since:?}");

        let fails = forgotten > 0 && since.is_some();
        let report = on_shop(&engine, &["analyze"], since).assert_code(fails.into());
        assert_eq!(report.text().contains("no gaps"), forgotten == 0, "{}", report.text());
        assert_eq!(report.text().contains("has forgotten 4 exits of shop"), forgotten > 0);
        on_shop(&engine, &GATE, since).assert_code((forgotten > 0).into());
        on_shop(&engine, &["analyze", "--assert", "errors == 0"], since).assert_code(fails.into());
        on_shop(&engine, &["logs", "--fail-on", "level >= ERROR"], since).assert_code(0);
    }
}

#[test]
fn a_start_by_hand_does_not_hide_forgotten_exits() {
    let shop = Shop { lines: vec![1, 100], crashes: vec![10, 50], events_from: 45, ..Shop::default() };
    let engine = Shop { was_started_by_hand: true, ..shop }.serve();

    for (since, may_lack_exits) in [(5, true), (45, false)] {
        let report = on_shop(&engine, &["analyze"], Some(since)).assert_code(0).text().to_owned();
        assert_eq!(report.contains("no gaps"), !may_lack_exits, "{report}");
        on_shop(&engine, &["logs", "--events", "--fail-on", "exit_code == 137"], Some(since))
            .assert_code(may_lack_exits.into());
    }
}

#[test]
fn an_engine_that_does_not_answer_about_its_events_leaves_the_gaps_unknown() {
    let engine = MockEngine::with_containers(
        json!([{ "Id": "shop", "Names": ["/shop"], "State": "running" }]),
        |path| {
            Some(match path.split('?').next()? {
                "/containers/shop/json" => Reply::Json(
                    200,
                    json!({ "Id": "shop", "Name": "/shop", "State": { "Status": "running" }, "Config": { "Tty": true } }),
                ),
                "/containers/shop/logs" => ok(format!("{} {CALL}\n", time(1))),
                "/events" => Reply::Json(403, json!({ "message": "as the test wishes" })),
                _ => return None,
            })
        },
    );
    assert!(on_shop(&engine, &["analyze"], None).text().contains("1 record, gaps unknown"));
}

/// A relay's log with a call in each of the seconds 0 to 9 and 20 to 29. `mark` is a further line at second 20.
fn relay_log(mark: Option<Value>) -> String {
    let line = |second: usize, level: &str, members: Value| {
        let members = members.to_string();
        format!(
            "{{\"time\":\"{}\",\"level\":\"{level}\",\"logger\":\"mcpp.wrap\",{}\n",
            time(second),
            &members[1..]
        )
    };
    let call = |second: usize| {
        let members = json!({
            "message": "tool call finished", "gen_ai.tool.name": "ship", "mcpp.call": second.to_string(), "duration_ms": 1.5,
        });
        line(second, "info", members)
    };
    (0..10).map(call).chain(mark.map(|mark| line(20, "warn", mark))).chain((20..30).map(call)).collect()
}

#[test]
fn the_lines_that_a_relay_has_dropped_are_a_gap() {
    const COMMANDS: [&[&str]; 6] = [
        &["analyze"],
        &["analyze", "--assert", "error_rate <= 1%"],
        &["logs", "--quiet", "--fail-on", "exists(tool.error)"],
        &["query", "stats count()"],
        &["query", "where exists(tool.error) | stats count()"],
        &["metrics"],
    ];
    let dir = test_dir();
    let message = "dropped 2000 lines because stderr was not read; the counts of tool calls are too low";
    let dropped = write_file(
        dir.path(),
        "shop.log",
        relay_log(Some(json!({ "message": message, "mcpp.dropped": 2000 }))),
    );
    let export = write_file(
        dir.path(),
        "export.json",
        mcpp(["logs", &dropped, "--format=json"]).output().assert_code(0).text(),
    );
    let quoting =
        write_file(dir.path(), "pay.log", relay_log(Some(json!({ "message": r#"{"mcpp.dropped":7}"# }))));

    for command in COMMANDS {
        println!("{command:?}");
        for log in [&dropped, &export] {
            let done = mcpp(command)
                .args([log])
                .output()
                .assert_code(1)
                .assert_stderr_contains("dropped 2,000 lines");
            assert!(!done.text().contains("no gaps"));
        }
        mcpp(command).args([&dropped, "--since", &time(21)]).output().assert_code(0);
        mcpp(command).args([&dropped, "--until", &time(5)]).output().assert_code(0);
        mcpp(command).args([&quoting]).output().assert_code(0);
    }
}

#[test]
fn an_export_is_whole_only_with_its_last_page() {
    let entry = |at: usize| json!({ "timestamp": time(at), "textPayload": CALL, "logName": "shop" });
    let event =
        |at: usize| json!({ "timestamp": 1_773_100_800_000 + at, "message": CALL, "logStreamName": "shop" });
    let log = |at: usize| json!({ "timestamp": time(at), "message": CALL, "service": "shop" });
    let hit =
        |at: usize| json!({ "_id": at.to_string(), "_source": { "@timestamp": time(at), "message": CALL } });
    let pages = |at: usize, next: Value| {
        [
            json!({ "entries": [entry(at)], "nextPageToken": next }),
            json!({ "events": [event(at)], "nextToken": next }),
            json!({ "events": [event(at)], "NextToken": next }),
            json!({ "data": [{ "attributes": log(at) }], "meta": { "page": { "after": next } } }),
            json!({ "logs": [{ "content": log(at) }], "nextLogId": next }),
            json!({ "_scroll_id": "abc", "hits": { "total": { "value": 2, "relation": "eq" }, "hits": [hit(at)] } }),
        ]
    };

    let dir = test_dir();
    for (first, last) in pages(0, json!("more")).into_iter().zip(pages(1, Value::Null)) {
        println!("{first}");
        let joined = write_file(dir.path(), "all.json", format!("{first}\n{last}\n"));
        let [first, last] = [("1.json", first), ("2.json", last)]
            .map(|(name, page)| write_file(dir.path(), name, format!("{page}\n")));

        let of_page =
            mcpp(["analyze", &first]).output().assert_code(1).assert_stderr_contains("export all pages");
        assert!(of_page.text().starts_with("PARTIAL") && !of_page.text().contains("no gaps"));
        mcpp(["logs", &first]).output().assert_code(1);
        assert!(mcpp(["analyze", &joined]).output().assert_code(0).text().contains("no gaps"));
        assert!(!mcpp(["analyze", &first, &last]).output().assert_code(0).text().contains("no gaps"));
    }
}

/// An event as a pipeline's archive has it, with further `members` before its id.
fn archived(second: usize, members: &str) -> String {
    let time = time(second);
    format!(
        r#"{{"timestamp":"{time}","level":"INFO","message":"done","deployment":"shop"{members},"id":"{second:032x}"}}"#
    ) + "\n"
}

#[test]
fn a_report_on_an_export_with_a_gap_or_a_cut_record_is_not_whole() {
    let gap = archived(1, r#","event.kind":"gap""#).replace("INFO", "WARN");
    let dir = test_dir();
    for (line, of_levels, of_text) in [
        (archived(1, ""), 0, 0),
        (gap, 1, 1),
        (archived(1, r#","cut":true"#), 0, 1),
        (archived(1, "")[..70].to_owned() + "\n", 1, 1),
    ] {
        println!("{line}");
        let path = write_file(dir.path(), "export.json", archived(0, "") + &line + &archived(2, ""));
        assert_eq!(mcpp(["analyze", &path]).output().assert_code(0).text().contains("no gaps"), of_text == 0);
        mcpp(["logs", &path, "--fail-on", "level >= ERROR"]).output().assert_code(of_levels);
        mcpp(["logs", &path, "--fail-on", "message contains \"password\""]).output().assert_code(of_text);
    }
}

#[test]
fn a_resent_batch_counts_once_in_any_file() {
    const EVENTS: usize = 600;
    for seed in 0..6 {
        let mut choices = Choices(seed << 8);
        let mut files = vec![String::new(); 1 + choices.below(3)];
        for start in (0..EVENTS).step_by(100) {
            let batch = String::from_iter(
                (start..start + 100).map(|at| archived(at, r#","tool":"ship","tool_call":true"#)),
            );
            for _ in 0..if start == 0 { 2 } else { 1 + choices.below(3) } {
                let file = choices.below(files.len());
                files[file] += &batch;
            }
        }
        let dir = test_dir();
        let paths = Vec::from_iter(
            (0..).zip(files).map(|(at, text)| write_file(dir.path(), &format!("part{at}.ndjson"), text)),
        );

        let report = mcpp(["analyze", "--format=json"]).args(&paths).output().assert_code(0).json_document();
        assert_eq!([&report["records"], &report["tools"][0]["calls"]], [EVENTS; 2]);
        let counted = mcpp(["query", "stats count()", "--format=json"]).args(&paths).output().json_document();
        assert_eq!(counted["count"], EVENTS);
        assert_eq!(mcpp(["logs", "--format=json"]).args(&paths).output().json().len(), EVENTS);
    }
}

#[test]
fn a_resent_line_counts_once_although_its_receiver_has_dated_it_again() {
    let log = archived(0, "") + &archived(0, "").replace(&time(0), &time(9));
    assert_eq!(mcpp(["analyze", "-", "--format=json"]).stdin(log).output().json_document()["records"], 1);
}

#[test]
fn a_resent_line_of_a_pipeline_without_parse_counts_once() {
    let line = |at: usize| format!("{{\"message\":\"INFO paid\",\"id\":\"{at:032x}\"}}\n");
    let log = String::from_iter([0, 1, 2, 1, 2].map(line));
    assert_eq!(mcpp(["analyze", "-", "--format=json"]).stdin(log).output().json_document()["records"], 3);
}

#[test]
fn a_search_for_a_word_does_not_skip_a_relays_report_of_dropped_lines() {
    let (dir, calls) = (test_dir(), relay_log(None).repeat(1000));
    let marked = relay_log(Some(json!({ "message": "lines were dropped", "mcpp.dropped": 7 })));
    let path = write_file(dir.path(), "relay.log", [&*calls, &marked, &calls].concat());

    let output =
        mcpp(["query", r#"where message contains "refused" | stats count()"#]).args([&path]).output();
    output.assert_code(1).assert_stderr_contains("dropped 7 lines");
}

#[test]
fn records_that_only_share_an_id_of_their_own_all_count() {
    let id = "7".repeat(32);
    let own = format!("{{\"level\":\"error\",\"msg\":\"no stock\",\"id\":\"{id}\"}}\n").repeat(2);
    let exported = archived(0, "") + &archived(0, "").replace("done", "sent");

    let without_origin = archived(0, "").replace(r#","deployment":"shop""#, "");
    let like_exported = without_origin.replace(&time(0), &time(9)) + &without_origin;

    for log in [own, exported, like_exported] {
        assert_eq!(mcpp(["analyze", "-", "--format=json"]).stdin(log).output().json_document()["records"], 2);
    }
}

#[test]
fn the_format_does_not_change_the_selection() {
    let dir = test_dir();
    let labels =
        json!({ "com.docker.compose.project": "here", "com.docker.compose.project.working_dir": dir.path() });
    let listed = json!([{ "Id": "shop", "Names": ["/shop"], "State": "running", "Labels": labels }]);
    let engine = MockEngine::with_containers(listed, move |path| {
        Some(match path.split('?').next()? {
            "/containers/shop/json" => {
                let config = json!({ "Tty": true, "Labels": labels });
                Reply::Json(
                    200,
                    json!({ "Id": "shop", "Name": "/shop", "State": { "Status": "running" }, "Config": config }),
                )
            }
            "/containers/shop/logs" => ok(format!("{} {CALL}\n", time(1))),
            // A labelled server of another project has crashed, and was removed.
            "/events" => {
                let attributes = json!({ "name": "stranger", "com.docker.compose.project": "there", "mcpp.collect": "true", "exitCode": "3" });
                let actor = json!({ "ID": "stranger", "Attributes": attributes });
                ok(format!(
                    "{}\n",
                    json!({ "Type": "container", "Action": "die", "Actor": actor, "time": 1_773_100_801 })
                ))
            }
            _ => return None,
        })
    });

    let commands: [&[&str]; 6] = [
        &["logs", "--all", "--events"],
        &["analyze", "--all"],
        &["query", "stats count() by deployment", "--all"],
        &["status"],
        &["list"],
        &["doctor"],
    ];
    for command in commands {
        for format in ["--format=text", "--format=json"] {
            let run = mcpp(command).args([format, "--host", &engine.host()]).current_dir(dir.path());
            let done = run.output().assert_code(0);
            assert!(
                done.text().contains("shop") && !done.text().contains("stranger"),
                "{command:?} {format}: {}",
                done.text()
            );
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn a_period_of_a_real_log_succeeds_exactly_if_no_line_is_rotated_away() {
    let engine = services::docker();
    let settings: [(&[&str], &[usize]); 5] = [
        (&[], &[3000]),
        (&["--log-opt=max-size=20k"], &[10, 3000]),
        (&["--log-opt=max-size=100k", "--log-opt=max-file=3"], &[10, 2000, 3000, 9000]),
        (&["--log-opt=max-size=20k", "--log-opt=max-file=3", "--log-opt=compress=true"], &[10, 3000]),
        (&["--log-driver=local", "--log-opt=max-size=20k", "--log-opt=max-file=3"], &[10, 3000]),
    ];
    for (options, counts) in settings {
        for &lines in counts {
            let script = format!("for n in $(seq {lines}); do echo INFO request $n; done");
            let builder = engine.shell(unique("coverage"), &script);
            let container = options.iter().fold(builder, |builder, option| builder.option(*option)).start();
            container.wait();

            for method in ["--read=auto", "--read=api"] {
                println!("{options:?}, {lines} lines, {method}");
                let logs =
                    || mcpp(["logs", container.name(), "--host", engine.host(), method, "--format=json"]);
                let kept = logs().output().assert_code(0);
                let is_rotated = kept.json().len() < lines;
                assert_eq!(kept.stderr.contains("starts at"), is_rotated, "{}", kept.stderr);

                let gate = |since: &str| logs().args(["--fail-on=level >= ERROR", "--since", since]).output();
                gate("1d").assert_code(is_rotated.into());
                gate(kept.json()[0]["timestamp"].as_str().unwrap()).assert_code(0);
            }
        }
    }
}
