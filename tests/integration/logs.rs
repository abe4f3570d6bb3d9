//! `mcpp logs` over a real container engine, as a user runs it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use crate::harness::services::{self, BUSYBOX, Container, Engine};
use crate::harness::{Mcpp, isolated, mcpp, test_dir, wait_until, write_file};
use serde_json::Value;

/// Label that identifies the containers of one test.
const RUN: &str = "mcpp.test.logs";

/// `mcpp logs ARGS…` against a container engine.
fn logs(engine: &Engine, args: &[&str]) -> Mcpp {
    mcpp(["--log", "warn", "logs", "--host", engine.host()]).args(args)
}

/// Prints lines `NAME out N` and `NAME err N` on both streams, one every `pause` seconds, then sleeps.
fn counter(name: &str, from: u32, to: u32, pause: &str) -> String {
    format!(
        "i={from}; while [ $i -lt {to} ]; do echo \"INFO <<{name}-out-$i>>\"; echo \"ERROR <<{name}-err-$i>>\" >&2; \
         i=$((i+1)); sleep {pause}; done; sleep 1000"
    )
}

fn start(engine: &Engine, run: &str, name: &str, script: &str) -> Container {
    engine.shell(services::unique(name), script).label("mcpp.collect", "true").label(RUN, run).start()
}

/// The numbers after `<<NAME-`, in output order.
fn numbers(text: &str, name: &str) -> Vec<u32> {
    let head = format!("<<{name}-");
    let found = text.split(&head).skip(1);
    found.map(|rest| rest.split(">>").next().unwrap().parse().unwrap()).collect()
}

#[track_caller]
fn assert_sequence(text: &str, name: &str, to: u32) {
    assert_eq!(numbers(text, name), (0..to).collect::<Vec<_>>(), "{name}");
}

fn wait_for_text(container: &Container, text: &str) {
    wait_until(text, || {
        let (out, err) = container.logs(Vec::<String>::new());
        out.contains(text) || err.contains(text)
    });
}

#[test]
#[ignore = "needs docker"]
fn deployments_are_merged_in_time_order_and_tail_matches_the_container_engine() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let boxes: Vec<Container> = ["a", "b", "c"]
        .iter()
        .map(|name| start(&engine, &run, name, &counter(name, 0, 30, "0.02")))
        .collect();
    for (container, name) in boxes.iter().zip(["a", "b", "c"]) {
        wait_for_text(container, &format!("<<{name}-err-29>>"));
        wait_for_text(container, &format!("<<{name}-out-29>>"));
    }
    let output = logs(&engine, &["--all", "--label", &selected, "--format", "json"]).output().assert_code(0);
    let events = output.json();
    assert_eq!(events.len(), 3 * 30 * 2);
    // The container engine timestamps a line before writing it, so a container's two streams may be slightly out of
    // order.
    let mut latest: BTreeMap<&str, &str> = BTreeMap::new();
    let times: Vec<&str> = events
        .iter()
        .map(|event| {
            let latest = latest.entry(event["deployment"].as_str().unwrap()).or_default();
            *latest = (*latest).max(event["timestamp"].as_str().unwrap());
            *latest
        })
        .collect();
    assert!(times.is_sorted(), "in time order");
    for name in ["a", "b", "c"] {
        assert_sequence(output.text(), &format!("{name}-out"), 30);
        assert_sequence(output.text(), &format!("{name}-err"), 30);
    }

    let (one, id) = (&boxes[0], boxes[0].id());
    let mut both: Vec<String> = Vec::new();
    let (out, err) = one.logs(["--timestamps"]);
    both.extend(out.lines().chain(err.lines()).map(str::to_owned));
    both.sort();
    for target in [one.name(), id, &id[..12]] {
        let raw = logs(&engine, &[target, "--format", "raw", "--timestamps"]).output().assert_code(0);
        let mut lines: Vec<&str> = raw.text().lines().collect();
        lines.sort_unstable();
        assert_eq!(lines.len(), both.len(), "{target}");
        for (line, theirs) in lines.iter().zip(&both) {
            assert_eq!(line.split_once(' ').unwrap().1, theirs.split_once(' ').unwrap().1);
        }
    }
    let tail = logs(&engine, &[one.name(), "--format", "raw", "--tail", "7"]).output().assert_code(0);
    assert_eq!(tail.text(), one.text(["--tail=7"]));

    let middle = both[both.len() / 2].split_once(' ').unwrap().0;
    let (out, err) = one.logs(["--since", middle]);
    let since = logs(&engine, &[one.name(), "--format", "raw", "--since", middle]).output().assert_code(0);
    assert_eq!(since.text().lines().count(), out.lines().count() + err.lines().count());
    let (out, err) = one.logs(["--until", middle]);
    let until = logs(&engine, &[one.name(), "--format", "raw", "--until", middle]).output().assert_code(0);
    let theirs = out.lines().count() + err.lines().count();
    // Container engines differ on whether the bound is inclusive.
    assert!((theirs..=theirs + 2).contains(&until.text().lines().count()));
}

#[test]
#[ignore = "needs docker"]
fn an_excluded_container_is_left_out_and_a_misspelt_name_is_reported() {
    let (engine, run) = (services::docker(), services::unique("run"));
    let [kept, left_out] = ["kept", "other"].map(|name| start(&engine, &run, name, &format!("echo {name}")));
    kept.wait();
    left_out.wait();
    let selected = format!("{RUN}={run}");
    let excluding = |name: &str| {
        logs(&engine, &["--all", "--label", &selected, "--format=raw", "--exclude-container", name]).output()
    };

    let exact = excluding(left_out.name()).assert_code(0);
    assert_eq!(exact.text(), "kept\n");
    assert!(!exact.stderr.contains("nothing is excluded"), "{}", exact.stderr);
    let misspelt =
        excluding("otehr").assert_stderr_contains("nothing is excluded by --exclude-container otehr");
    assert_eq!(misspelt.text().lines().count(), 2);
}

#[test]
#[ignore = "needs docker"]
fn lines_of_a_sparse_stream_keep_the_container_engine_order() {
    let engine = services::docker();
    let script = "i=1; while [ $i -le 15 ]; do echo out $i; [ $i = 3 ] && echo ERROR boom >&2; sleep 0.1; i=$((i+1)); done";
    let container = engine.shell(services::unique("seldom"), script).start();
    container.wait();
    for reader in ["file", "api"] {
        let ours = |more: &[&str]| {
            let args = [container.name(), "--format", "raw", "--read", reader];
            logs(&engine, &args).args(more).output().assert_code(0).text().to_owned()
        };
        assert_eq!(ours(&[]), container.text([""; 0]), "{reader}");
        for tail in ["5", "12", "13", "14"] {
            assert_eq!(
                ours(&["--tail", tail]),
                container.text([format!("--tail={tail}")]),
                "{reader} {tail}"
            );
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn followed_records_of_a_busy_and_a_quiet_container_arrive_in_order() {
    let engine = services::docker();
    let run = services::unique("run");
    let forever = |name: &str, pause: &str| {
        start(&engine, &run, name, &format!("while :; do echo {name}; sleep {pause}; done"))
    };
    let (often, seldom) = (forever("often", "0.1"), forever("seldom", "1.9"));
    wait_for_text(&often, "often");
    wait_for_text(&seldom, "seldom");
    for reader in ["file", "api"] {
        let selected = format!("{RUN}={run}");
        // The window is longer than the delays of a busy machine.
        let mut child = isolated(env!("CARGO_BIN_EXE_mcpp"))
            .args(["logs", "--host", engine.host(), "--label", &selected, "--follow", "--since", "1s"])
            .args(["--read", reader, "--reorder", "900ms", "--format", "json"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (mut times, mut seen) = (Vec::new(), 0);
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            let event: Value = serde_json::from_str(&line.unwrap()).unwrap();
            let time: chrono::DateTime<chrono::Utc> = event["timestamp"].as_str().unwrap().parse().unwrap();
            times.push(time);
            if event["message"] == "seldom" {
                seen += 1;
            }
            if seen == 4 {
                break;
            }
        }
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(times.is_sorted(), "{reader}: {times:?}");
        assert!(seen == 4 && times.len() > seen, "{reader}: {seen} of {times:?}");
    }
}

#[test]
#[ignore = "needs docker"]
fn follow_misses_nothing_while_containers_restart_vanish_and_appear() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let forever = |name: &str| counter(name, 0, 1_000_000, "0.005");
    let stays = start(&engine, &run, "stays", &forever("stays"));
    let restarts = start(&engine, &run, "restarts", &forever("restarts"));
    let goes = start(&engine, &run, "goes", &counter("goes", 0, 40, "0.005"));
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.txt");
    let process = logs(&engine, &["--all", "--follow", "--filter", "ERROR|WARN", "--label", &selected])
        .args(["--format", "raw", "--output"])
        .args([&out])
        .start();
    let text = || std::fs::read_to_string(&out).unwrap_or_default();
    wait_until("the first lines", || {
        ["stays", "restarts"].iter().all(|n| text().contains(&format!("<<{n}-err-20>>")))
    });
    wait_until("the end of one", || text().contains("<<goes-err-39>>"));
    restarts.restart();
    goes.remove();
    let late = start(&engine, &run, "late", &forever("late"));
    wait_until("the new one", || text().contains("<<late-err-60>>"));
    wait_until("a second count", || text().matches("<<restarts-err-60>>").count() >= 1);
    for container in [&stays, &restarts, &late] {
        container.kill();
    }
    let expected: BTreeMap<&str, String> = [("stays", &stays), ("restarts", &restarts), ("late", &late)]
        .map(|(n, c)| (n, c.logs(["--tail=all"]).1))
        .into();
    for (name, theirs) in &expected {
        let head = format!("{name}-err");
        wait_until(name, || numbers(&text(), &head).len() >= numbers(theirs, &head).len());
    }
    let output = process.stop();
    let text = text();
    assert!(!text.contains("-out-"), "filtered");
    for (name, theirs) in &expected {
        let head = format!("{name}-err");
        assert_eq!(numbers(&text, &head), numbers(theirs, &head), "{name}: every line, once, in order");
    }
    assert_sequence(&text, "goes-err", 40);
    for (part, name) in [("joined", late.name()), ("exited", restarts.name())] {
        let found = output.stderr.lines().any(|line| line.contains(part) && line.contains(name));
        assert!(found, "{name} {part}: {}", output.stderr);
    }
}

#[test]
#[ignore = "needs docker"]
fn unknown_target_gets_a_suggestion() {
    let engine = services::docker();
    let template = services::unique("filesystem");
    let there = engine.deployment(&template, BUSYBOX).command(["sleep", "1000"]).start();
    let wrong = template.replace("filesystem", "filesytem");
    let output = logs(&engine, &[&wrong]).output().assert_code(1);
    output
        .assert_stderr_contains(&format!("no deployment '{wrong}'; did you mean '{template}' (1 running)?"));
    let output = logs(&engine, &[]).output().assert_code(2).assert_stderr_contains(there.name());
    output.assert_stderr_contains("mcpp logs");
    logs(&engine, &["--label", "no.such=label"])
        .output()
        .assert_code(0)
        .assert_stderr_contains("no container matches");
    for check in [&["--strict"] as &[&str], &["--fail-on", "level >= ERROR"]] {
        for none in [["--label", "no.such=label"], ["--project", "no-such-project"]] {
            logs(&engine, &none)
                .args(check)
                .output()
                .assert_code(1)
                .assert_stderr_contains("no container matches");
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn unreadable_log_driver_fails_the_command_after_the_other_logs() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let mute = engine
        .shell(services::unique("mute"), "echo hidden")
        .label("mcpp.collect", "true")
        .label(RUN, &run)
        .option("--log-driver=none")
        .start();
    mute.wait();
    logs(&engine, &["--all", "--label", &selected])
        .output()
        .assert_code(1)
        .assert_stderr_contains(mute.name());
    let open = start(&engine, &run, "open", "echo shown");
    open.wait();
    let args = ["--all", "--label", selected.as_str(), "--format", "raw"];
    assert_eq!(
        logs(&engine, &args).output().assert_code(1).assert_stderr_contains(mute.name()).text(),
        "shown\n"
    );
}

#[test]
#[ignore = "needs docker"]
fn lifecycle_events_are_shown_on_request() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let first = start(&engine, &run, "first", "echo ready; sleep 1000");
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.ndjson");
    let text = || std::fs::read_to_string(&out).unwrap_or_default();
    let process = logs(
        &engine,
        &["--all", "--label", &selected, "--follow", "--events", "--format", "json", "--output"],
    )
    .args([&out])
    .start();
    wait_until("the first line", || text().contains("ready"));
    let second = start(&engine, &run, "second", "sleep 0.3; exit 3");
    wait_until("its end", || text().contains("exited with code 3"));
    process.stop();
    let text = text();
    let events: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let of = |container: &Container| -> Vec<String> {
        let own = events.iter().filter(|event| event["deployment"] == container.name());
        own.filter_map(|event| event["event.kind"].as_str().map(str::to_owned)).collect()
    };
    let kinds = of(&second).join(" ");
    assert!(
        kinds.contains("start")
            && (kinds.contains("stop") || kinds.contains("exit") || kinds.contains("die")),
        "{kinds} {events:?}"
    );
    drop(first);
}

#[test]
#[ignore = "needs docker"]
fn oom_health_and_restart_events_have_a_kind() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let first = start(&engine, &run, "first", "echo ready; sleep 1000");
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.ndjson");
    let text = || std::fs::read_to_string(&out).unwrap_or_default();
    let process =
        logs(&engine, &["--label", &selected, "--follow", "--events", "--format", "json", "--output"])
            .args([&out])
            .start();
    wait_until("the first line", || text().contains("ready"));
    let hungry = engine.shell(services::unique("hungry"), "tail /dev/zero; exit 137").label(RUN, &run);
    let hungry = hungry.option("--memory=16m").option("--memory-swap=16m").start();
    let ill = engine.shell(services::unique("ill"), "rm -f /ill; sleep 1000").label(RUN, &run);
    let check = ["--health-cmd=test ! -e /ill", "--health-interval=1s", "--health-retries=1"];
    let ill = check.into_iter().fold(ill, |ill, option| ill.option(option)).start();
    wait_until("its first check", || text().contains(&format!("{} is healthy", ill.name())));
    ill.exec(["touch", "/ill"]);
    wait_until("its second check", || text().contains(&format!("{} is unhealthy", ill.name())));
    ill.restart();
    wait_until("its restart", || text().contains(&format!("{} was restarted", ill.name())));
    wait_until("an end", || text().contains(&format!("{} exited", hungry.name())));
    let gone = hungry.name().to_owned();
    hungry.remove();
    wait_until("its removal", || text().contains(&format!("{gone} was removed")));
    process.stop();
    let text = text();
    let events: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let kinds = |name: &str| -> Vec<(&str, &str)> {
        let own = events.iter().filter(|event| event["deployment"] == name);
        own.filter_map(|event| Some((event["event.kind"].as_str()?, event["level"].as_str()?))).collect()
    };
    let hungry = ["start INFO", "oom ERROR", "exit WARN", "remove INFO"];
    let ill =
        (ill.name(), ["start INFO", "health INFO", "health WARN", "exit WARN", "start INFO", "restart INFO"]);
    for (name, expected) in [(gone.as_str(), &hungry[..]), (ill.0, &ill.1[..])] {
        let mut found: Vec<String> =
            kinds(name).iter().map(|(kind, level)| format!("{kind} {level}")).collect();
        // The kernel may kill more than one process of a container.
        found.dedup();
        let expected: Vec<String> = expected.iter().map(|kind| format!("container_{kind}")).collect();
        assert!(found.starts_with(&expected), "{name}: {found:?}");
        let docs = include_str!("../../docs/reference/containers.md");
        let notices = kinds(name).iter().all(|(kind, _)| docs.contains(&format!("| `{kind}` |")));
        assert!(notices, "docs/reference/containers.md has a table of them: {found:?}");
    }
    drop(first);
}

#[test]
#[ignore = "needs docker"]
fn ctrl_c_exits_with_130_and_a_closed_pipe_with_0() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let busy = start(&engine, &run, "busy", &counter("busy", 0, 1_000_000, "0.01"));
    wait_for_text(&busy, "<<busy-err-3>>");
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.txt");
    let process =
        logs(&engine, &["--all", "--label", &selected, "--follow", "--output"]).args([&out]).start();
    wait_until("a line", || std::fs::metadata(&out).is_ok_and(|file| file.len() > 0));
    process.signal("INT");
    process.wait().assert_code(130);

    let mut child = isolated(env!("CARGO_BIN_EXE_mcpp"))
        .args(["logs", "--host", engine.host(), "--all", "--label", &selected, "--follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut some = [0; 16];
    child.stdout.take().unwrap().read_exact(&mut some).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
#[ignore = "needs docker"]
fn closed_pipe_ends_follow_even_when_idle() {
    let engine = services::docker();
    let run = services::unique("run");
    let quiet = start(&engine, &run, "quiet", "echo ready; exec sleep 1000");
    let mut child = isolated(env!("CARGO_BIN_EXE_mcpp"))
        .args(["logs", "--host", engine.host(), quiet.name(), "--follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // A line with the date may come first.
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains("ready")));
    let mut code = None;
    wait_until("its end", || {
        code = child.try_wait().unwrap();
        code.is_some()
    });
    assert_eq!(code.unwrap().code(), Some(0));
}

#[test]
#[ignore = "needs docker"]
fn idle_stream_shows_its_status_on_a_terminal() {
    let engine = services::docker();
    let run = services::unique("run");
    let quiet = start(&engine, &run, "quiet", "echo INFO nothing; sleep 1000");
    wait_for_text(&quiet, "nothing");
    let mcpp = env!("CARGO_BIN_EXE_mcpp");
    let command = format!(
        "timeout -s INT 12 {mcpp} logs --host {} --all --label {RUN}={run} --follow --filter ERROR",
        engine.host()
    );
    let output = std::process::Command::new("script").args(["-qec", &command, "/dev/null"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("following 1 deployment · 1 line read, 0 match · last line"), "{text:?}");
}

#[test]
#[ignore = "needs docker"]
fn exact_container_name_takes_precedence_over_a_template_name() {
    let engine = services::docker();
    let name = services::unique("server");
    let one = engine.shell(&name, "echo mine").start();
    let other = engine.shell(services::unique("other"), "echo other").label("template", &name).start();
    one.wait();
    other.wait();
    assert_eq!(logs(&engine, &[&name, "--format", "raw"]).output().assert_code(0).text(), "mine\n");
    let all = logs(&engine, &[&format!("template:{name}"), "--format", "raw"]).output().assert_code(0);
    assert_eq!(all.text(), "other\n");
    // No container has both.
    let both = ["--label", "template=x", "--label", &format!("template={name}")];
    assert_eq!(
        logs(&engine, &both).output().assert_code(0).assert_stderr_contains("no container matches").text(),
        ""
    );
}

#[test]
#[ignore = "needs docker"]
fn follow_reports_renames_and_restarts() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let one = start(&engine, &run, "old", "echo ready; exec sleep 1000");
    let new = services::unique("new");
    let dir = crate::harness::test_dir();
    let out = dir.path().join("out.txt");
    let process =
        logs(&engine, &["--all", "--label", &selected, "--follow", "--output"]).args([&out]).start();
    let lines = |name: &str| {
        let text = std::fs::read_to_string(&out).unwrap_or_default();
        text.lines().filter(|line| line.contains(name) && line.contains("ready")).count()
    };
    wait_until("its first line", || lines(one.name()) == 1);
    engine.cli(["rename", one.id(), &new]);
    one.restart();
    wait_until("its second line", || lines(&new) == 1);
    let output = process.stop().assert_stderr_contains(&format!("{} was renamed to {new}", one.name()));
    let output = output
        .assert_stderr_contains(&format!("{new} exited with code 137"))
        .assert_stderr_contains(&format!("{new} started again"));
    assert_eq!(output.stderr.matches("started again").count(), 1, "{}", output.stderr);
}

#[test]
#[ignore = "needs docker"]
fn follow_reports_waiting_for_a_removed_container() {
    let engine = services::docker();
    let gone = engine.shell(services::unique("gone"), "echo ready; exec sleep 1000").start();
    let name = gone.name().to_owned();
    let mut child = isolated(env!("CARGO_BIN_EXE_mcpp"))
        .args(["logs", "--host", engine.host(), &name, "--follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    let mut shown = BufReader::new(child.stdout.take().unwrap());
    shown.read_line(&mut line).unwrap();
    gone.remove();
    let mut notices = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let notices = notices.find(|line| line.contains("was removed"));
    child.kill().unwrap();
    child.wait().unwrap();
    let expected =
        format!("mcpp: {name} was removed; waiting for a new container of that name; press Ctrl-C to exit");
    assert_eq!(notices, Some(expected));
}

#[test]
#[ignore = "needs docker"]
fn own_container_is_neither_suggested_nor_read() {
    let engine = services::docker();
    let run = services::unique("run");
    let other = start(&engine, &run, "other", "echo heard; sleep 1000");
    wait_for_text(&other, "heard");
    let script = format!("echo own; /mcpp logs; /mcpp logs --label {RUN}={run} --format raw");
    let socket = engine.host().strip_prefix("unix://").unwrap();
    let own = engine
        .container(services::unique("a-mcpp"), services::FASTMCP)
        .command(["sh", "-c", &script])
        .label("mcpp.collect", "true")
        .label(RUN, &run)
        .option(format!("--volume={}:/mcpp:ro", env!("CARGO_BIN_EXE_mcpp")))
        .option(format!("--volume={socket}:/var/run/docker.sock"))
        .start();
    own.wait();
    let (shown, reported) = own.logs::<&str>([]);
    assert_eq!(shown, "own\nheard\n", "{reported}");
    assert!(reported.contains("no deployment specified") && reported.contains(other.name()), "{reported}");
    assert!(!reported.contains(own.name()), "{reported}");
}

#[test]
fn error_filter_shows_failed_calls_of_any_level() {
    let log =
        "INFO Tool 'print' completed in 2ms\nDEBUG Tool 'scan' failed after 3ms: lid is open\nINFO idle\n";
    let run = |input: &str, flags: [&str; 2]| {
        mcpp(["logs", "-"]).args(flags).stdin(input.to_owned()).output().assert_code(0).text().to_owned()
    };
    for input in [log, &run(log, ["--format", "json"])] {
        assert_eq!(run(input, ["--filter", "ERROR|WARN"]).trim(), "DEBUG ✗ scan 3 ms lid is open");
        assert_eq!(run(input, ["--filter", "WARN"]), "");
    }
}

#[test]
fn the_stage_filter_keeps_the_errors_that_the_flag_shows() {
    let log =
        "CRITICAL out of memory\nINFO idle\nDEBUG Tool 'scan' failed after 3ms: lid is open\nWARN slow\n";
    let export = mcpp(["logs", "-", "--format=json"]).stdin(log).output().text().to_owned();
    let dir = test_dir();
    for (input, extract) in [(log, "{ extract: tools },"), (&export, "")] {
        let pipeline = format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\n\
             stages: [ {{ parse: auto }}, {extract} {{ filter: {{ match: ERROR|WARN }} }} ]\n\
             sinks: {{ out: {{ console: {{ format: json }} }} }}\n"
        );
        let run = mcpp(["run", "--once", &write_file(dir.path(), "a.yaml", pipeline)]);
        let kept = run.stdin(input.to_owned()).output().assert_code(0).messages();
        assert_eq!(kept, ["out of memory", "Tool 'scan' failed after 3ms: lid is open", "slow"]);
    }
}

#[test]
#[ignore = "needs docker"]
fn context_of_an_exit_is_the_end_of_that_containers_log() {
    let engine = services::docker();
    let run = services::unique("run");
    let selected = format!("{RUN}={run}");
    let _other = start(&engine, &run, "other", &counter("other", 0, 200, "0.01"));
    let script = "until [ -e /go ]; do sleep 0.05; done; for i in 1 2 3 4 5; do echo \"INFO <<step-$i>>\"; sleep 0.1; done; exit 3";
    let failing = start(&engine, &run, "failing", script);
    let command = || logs(&engine, &["--label", &selected, "--events", "-B", "3", "--format", "json"]);
    let follower = command().args(["--follow", "--since=1h"]).start();
    wait_until("the follower", || follower.stdout_so_far().contains(&format!("{} started", failing.name())));
    failing.exec(["touch", "/go"]);
    assert_eq!(failing.wait(), 3);
    let exit = format!("{} exited with code 3", failing.name());
    for flags in [["--tail", "1"], ["--where", "event.kind == \"container_exit\""], ["--filter", "exited"]] {
        let shown = command().args(flags).output().assert_code(0).messages();
        assert_eq!(shown, ["<<step-3>>", "<<step-4>>", "<<step-5>>", &exit], "{flags:?}");
    }
    wait_until("the exit and the last line", || {
        let text = follower.stdout_so_far();
        text.contains(&exit) && text.contains("step-5")
    });
    follower.stop();
}

#[test]
#[ignore = "needs docker"]
fn export_has_the_image_and_the_exit_code() {
    let (engine, dir) = (services::docker(), crate::harness::test_dir());
    let script = "until [ -e /go ]; do sleep 0.05; done; exit 3";
    let one = start(&engine, &services::unique("run"), "failing", &format!("echo ready; {script}"));
    let follower = logs(&engine, &[one.name(), "--events", "--follow", "--format", "json"]).start();
    let plain = logs(&engine, &[one.name(), "--events", "--follow"]).start();
    let sinks = "sinks: { out: { console: { format: json } }, beats: { console: { format: beats } } }";
    let source = format!("{{ host: '{}', targets: [{}], events: true }}", engine.host(), one.name());
    let pipeline = format!(
        "sources: {{ in: {{ docker: {source} }} }}\nstages: [{{ enrich: {{ image: true }} }}]\n{sinks}"
    );
    let pipeline = crate::harness::write_file(dir.path(), "pipeline.yaml", pipeline);
    let enriched = mcpp(["run", &pipeline, "--data-dir"]).args([dir.path().join("data")]).start();
    let wait_for = |text: &str, times: [usize; 3]| {
        for (process, times) in [&follower, &plain, &enriched].into_iter().zip(times) {
            wait_until(text, || process.stdout_so_far().matches(text).count() >= times);
        }
    };
    wait_for("ready", [1, 1, 2]);
    one.exec(["touch", "/go"]);
    wait_for("exited with code 3", [1, 1, 2]);
    let end = format!(r#""event.kind":"container_exit","image":"{BUSYBOX}","exit_code":3"#);
    let (export, enriched) = (follower.stop().text().to_owned(), enriched.stop().text().to_owned());
    assert!(export.contains(&end) && export.matches("exit_code").count() == 1, "{export}");
    assert!(
        enriched.contains(&end) && enriched.lines().all(|line| line.matches(BUSYBOX).count() == 1),
        "{enriched}"
    );
    assert!(plain.stop().text().ends_with("exited with code 3\n"));
    let rest = export[export.find(&end).unwrap()..].lines().next().unwrap().to_owned();
    let again = mcpp(["logs", "-", "--format", "json", "--where", "exit_code == 3"]).stdin(export).output();
    assert!(again.text().ends_with(&format!("{rest}\n")), "{}", again.text());
}

#[test]
fn context_of_an_exported_event_is_from_its_container() {
    let records = ["a a1", "a a2", "b b1", "a exit", "b b2", "a a3", "a a4", "b window"];
    let line = |(second, record): (usize, &&str)| {
        let (name, text) = record.split_once(' ').unwrap();
        let kind = match text {
            "exit" => r#","event.kind":"container_exit""#,
            "window" => r#","event.kind":"window""#,
            _ => "",
        };
        let time = format!("2026-01-27T03:00:0{second}.000000000Z");
        format!("{{\"timestamp\":\"{time}\",\"message\":\"{text}\",\"deployment\":\"{name}\"{kind}}}\n")
    };
    let (dir, export) =
        (crate::harness::test_dir(), records.iter().enumerate().map(line).collect::<String>());
    let path = crate::harness::write_file(dir.path(), "export.ndjson", &export);
    for (flag, expected) in [("-B", "a2 exit"), ("-A", "exit a3"), ("-C", "a2 exit a3")] {
        for command in [mcpp(["logs", "--file", &path]), mcpp(["logs", "-"]).stdin(export.clone())] {
            let shown = command.args(["--events", flag, "1", "--format", "json"]).output().assert_code(0);
            assert_eq!(shown.messages().join(" "), expected, "{flag}");
        }
    }
}

#[test]
fn the_file_that_receives_the_output_is_not_read() {
    let pipeline =
        "sources: { a: { file: { paths: [in/*] } } }\nsinks: { out: { console: { format: raw } } }";
    for command in
        ["logs in/ --format raw", "logs in/a.log in/out --format raw", "run p.yaml --once --data-dir data"]
    {
        let dir = test_dir();
        std::fs::create_dir(dir.path().join("in")).unwrap();
        write_file(dir.path(), "p.yaml", pipeline);
        write_file(dir.path(), "in/a.log", "new\n");
        let output = write_file(dir.path(), "in/out", "earlier\n");
        let line = format!("\"$MCPP\" {command} >>in/out");
        let terminal = crate::harness::spawn_in_pty(&line, dir.path()).wait().assert_code(0);
        assert_eq!(terminal.text().matches("in/out is not read").count(), 1, "{}", terminal.text());
        assert_eq!(std::fs::read_to_string(output).unwrap(), "earlier\nnew\n", "{command}");
    }
    let dir = test_dir();
    let terminal = crate::harness::spawn_in_pty("\"$MCPP\" logs ./out.log >out.log", dir.path()).wait();
    assert!(terminal.text().contains("out.log is not read"), "{}", terminal.text());
}
