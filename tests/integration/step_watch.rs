//! A step without effect gets one warning with its place, and a step that applies sometimes gets none.

use std::path::Path;

use mcpp::pipeline::engine::{self, EngineOptions, Extent, Forwarding, Purpose};
use mcpp::pipeline::plan::{CheckOptions, Plan};
use serde_json::json;

use crate::harness::{mcpp, test_dir, wait_until, write_file};

/// Only the last of these records has `rare`.
fn log() -> String {
    let record = json!({
        "time": "2026-03-10T10:00:00Z", "msg": "login of ann@example.com", "id": "ord-1", "status": 200, "duration": 0.7,
        "email": "ann@example.com", "at": "2026/03/10 token=hunter2x", "user": "ann", "user.age": 7, "items": [{ "sku": 1 }],
        "by": { "u20264711": { "role": 1 } },
    });
    format!("{record}\n").repeat(1500) + "{\"msg\":\"last\",\"rare\":1}\n"
}

/// Writes a pipeline that has the stages in its fourth line.
fn write_pipeline(dir: &Path, stages: &str, rest: &str) {
    write_file(dir, "in.log", log());
    write_file(dir, "codes.csv", "status,text\n200,fine\n");
    let sinks = format!("sinks:\n  out: {{ stages: [ {stages} ], file: {{ path: out }} }}");
    write_file(
        dir,
        "p.yaml",
        format!(
            "sources: {{ in: {{ file: {{ paths: [in.log] }} }} }}\nstages: [ parse: auto ]\n{sinks}\n{rest}"
        ),
    );
}

fn warnings(stages: &str) -> Vec<String> {
    let dir = test_dir();
    write_pipeline(dir.path(), stages, "");
    let output = mcpp(["run", "--once", "p.yaml"]).current_dir(dir.path()).output().assert_code(0);
    output.stderr.lines().filter(|line| line.contains("p.yaml:")).map(str::to_owned).collect()
}

#[test]
fn every_kind_of_stage_reports_a_misspelt_name() {
    for kind in mcpp::pipeline::stages::KINDS {
        let settings = match kind.name {
            "parse" => r"{ field: NAME, regex: '(?P<digit>\d)' }",
            "filter" => "NAME >= 500",
            "when" => "NAME >= 500, stages: [ filter: false ]",
            "set" => "{ class: NAME / 100 }",
            "unnest" => "NAME as one",
            "enrich" => "{ lookup: { file: codes.csv, key: NAME, on: status } }",
            "redact" => "{ fields: [NAME] }",
            "sample" => "{ rate: 0.5, by: NAME }",
            "throttle" => "{ key: NAME, limit: 1, per: 1m }",
            "dedupe" => "{ by: NAME, within: 1m }",
            "drop" => "NAME",
            "keep" => "[NAME, email, user, user.age]",
            "rename" => "{ NAME: code }",
            "metrics" => "{ tools: false, own: [ { counter: lines_total, labels: [NAME] } ] }",
            "aggregate" => "{ window: 1m, by: NAME, fields: { lines: count } }",
            // Their settings name no field that events must have.
            "extract" | "period" | "dedot" | "filebeat_hints" => continue,
            other => panic!("add settings for `{other}`"),
        };
        let stage = format!("{{ {}: {settings} }}", kind.name);

        let expected =
            format!("p.yaml:4: `{}`: no event so far has a field `staus`; did you mean `status`?", kind.name);
        let found = warnings(&stage.replace("NAME", "staus"));
        assert!(matches!(&found[..], [only] if only.contains(&expected)), "{found:?}");
        assert_eq!(warnings(&stage.replace("NAME", "status")), [""; 0]);
    }
}

#[test]
fn mistakes_get_one_warning_without_a_secret() {
    for (stages, expected) in [
        (r#"filter: emial == "nobody""#, "did you mean `email`?"),
        ("filter: exists(emial)", "did you mean `email`?"),
        (r#"filter: id == "ord-1""#, "write `record.id`"),
        (
            "filter: duration > 500ms",
            "could not use 1,500 values of `duration`, as where `duration` is `0.7`",
        ),
        ("filter: items.sku == 1", "cannot read `items.sku`"),
        (r#"set: { timestamp: 'time(at, "%d.%m.%Y")' }"#, "`2026/03/10 token=********`"),
        ("parse: { grok: '^%{IP:peer} ' }", "no text so far matches its `grok`"),
        ("parse: { field: email, format: json }, redact: { email: true }", "has the form `xxx@xxxxxxx.xxx`"),
        ("filter: http.status >= 500", "field `http.status`"),
        (r#"filter: items == "a""#, "could not use"),
        ("set: { user: int(user) }", "has removed 1,500 values of `user`"),
        ("rename: { at: timestamp }", "no value so far fits `timestamp`"),
        ("rename: { status: items.sku }", "in the elements of a list"),
        ("parse: { csv: [name, password, role] }", "has the form"),
        ("filter: role == 1", "did you mean `by.*.role`?"),
        ("rename: { items.sku: host }", "cannot read `items.sku`"),
    ] {
        let found = warnings(stages);
        assert!(
            matches!(&found[..], [only] if only.contains(expected) && !only.contains("hunter2x")),
            "{stages}: {found:?}"
        );
    }
}

#[test]
fn steps_that_apply_sometimes_or_rightly_find_nothing_are_quiet() {
    for stages in [
        "filter: rare > 5",
        "filter: duration > 0.5",
        r#"filter: email == "nobody""#,
        "filter: exists(other) and other > 1",
        r#"filter: http.status > 499 or labels.team == "a" or level >= ERROR"#,
        "drop: [rare, record.other]",
        "set: { a: other ?? 1, b: a + 1 }",
        "drop: [email, user]",
    ] {
        assert_eq!(warnings(stages), [""; 0], "{stages}");
    }
}

#[test]
fn a_run_without_an_end_warns_while_it_runs() {
    let dir = test_dir();
    write_pipeline(dir.path(), "filter: code > 1", "");
    let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    wait_until("the warning", || process.stderr_so_far().contains("field `code`"));
    assert_eq!(process.stop().assert_code(0).stderr.matches("field `code`").count(), 1);
}

#[test]
fn commands_judge_names_and_comparisons_by_the_data() {
    let dir = test_dir();
    let path = write_file(dir.path(), "in.log", log());
    for (condition, expected) in
        [("duration > 500ms", "has no unit"), (r#"id == "ord-1""#, "`record.id`"), ("staus > 1", "`status`")]
    {
        mcpp(["logs", &path, "--where", condition]).output().assert_code(0).assert_stderr_contains(expected);
        mcpp(["query", &format!("where {condition} | stats count()"), &path])
            .output()
            .assert_code(0)
            .assert_stderr_contains(expected);
    }
    mcpp(["query", "stats max(duration)", &path]).output().assert_code(0).assert_no_stderr();
}

#[test]
fn the_tests_of_a_file_are_judged_together() {
    let dir = test_dir();
    let tests = ["a", "b"].map(|key| json!({ "name": key, "input": json!({ "msg": "m", key: 1 }).to_string(), "expect": { "out": [{ "message": "m" }] } }));
    write_pipeline(dir.path(), "drop: [a, b, c]", &format!("tests: {}", json!(tests)));
    let output = mcpp(["test", "p.yaml"])
        .current_dir(dir.path())
        .output()
        .assert_code(0)
        .assert_stderr_contains("field `c`");
    assert_eq!(output.stderr.matches("no event so far").count(), 1);
}

fn files_in(dir: &Path, ending: &str) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_string_lossy().ends_with(ending)).collect()
}

#[test]
#[ignore = "slow"]
fn shipped_pipelines_warn_about_no_sample() {
    let options = CheckOptions {
        variables: &|name| name.ends_with("URL").then(|| "http://127.0.0.1:9".to_owned()),
        ..CheckOptions::default()
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folders = files_in(&root.join("fixtures/samples"), "");
    let samples = Vec::from_iter(folders.iter().flat_map(|folder| files_in(folder, ".log")));
    let mut runs = 0;
    let mut warnings = Vec::new();

    for pipeline in files_in(&root.join("pipelines"), ".yaml") {
        for sample in &samples {
            let Some(mut plan) =
                Plan::load(std::slice::from_ref(&pipeline), &options).unwrap().remove(0).plan
            else {
                println!("{} needs variables", pipeline.display());
                break;
            };
            // A topic has the JSON of an agent, and no server's own lines.
            if plan.watch.is_empty() || plan.sources.iter().any(|source| source.kind == "kafka") {
                break;
            }

            let local = json!({ "sources": { "in": { "file": { "paths": [sample] } } }, "sinks": { "out": { "blackhole": {} } } }).to_string();
            let local = || Plan::from_text("local", &local, &options).plan.unwrap();
            plan.sources = local().sources;
            plan.branches.iter_mut().for_each(|branch| branch.sink = local().branches.remove(0).sink);

            let watch = plan.watch.collect();
            engine::run(
                plan,
                EngineOptions::new(Purpose::Forward(Forwarding::default()), Extent::ToEnd),
                &tokio::sync::watch::Sender::new(false),
            )
            .unwrap();
            let found = watch.unknown_fields().into_iter().chain(watch.other_warnings());
            warnings.extend(found.map(|warning| format!("{}: {warning}", sample.display())));
            runs += 1;
        }
    }
    assert!(runs > samples.len() && warnings.is_empty(), "{}", warnings.join("\n"));
}
