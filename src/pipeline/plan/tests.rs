use super::*;
use crate::base::config::report::ReportStyle;

const HEAD: &str = "sources: { a: { file: { paths: [a.log] } } }\n";
const TAIL: &str = "\nsinks: { out: { blackhole: {} } }\n";

fn build(text: &str) -> CheckedPipeline {
    let variables = |name: &str| (name == "NEEDLE").then(|| "secretword".to_owned());
    Plan::from_text("test.yaml", text, &CheckOptions { variables: &variables, ..CheckOptions::default() })
}

fn build_valid(text: &str) -> CheckedPipeline {
    let checked = build(text);
    assert!(checked.plan.is_some(), "{text}\n{}", checked.report.to_text(ReportStyle::default()));
    checked
}

fn with_stages(stages: &str) -> String {
    format!("{HEAD}stages: {stages}{TAIL}")
}

#[test]
fn a_file_becomes_a_plan() {
    let text = "
name: demo
start: now
memory: 8MiB
lanes: 2
shutdown: 5s
final_stop: true
sources: { a: { file: { paths: [a.log] } }, b: { stdin: {} } }
stages: [ { parse: auto }, { filter: level >= WARN }, { filter: level >= ERROR } ]
sinks:
  out: { blackhole: {} }
  other: { stages: [ { filter: level == FATAL } ], blackhole: {} }
";
    let plan = build_valid(text).plan.unwrap();
    assert_eq!(plan.name, "demo");
    assert_eq!(
        plan.run,
        RunSettings {
            from_now: true,
            memory: 8 << 20,
            lanes: Some(2),
            shutdown: Duration::from_secs(5),
            final_stop: Some(Duration::from_millis(2500)),
            trends: Duration::from_secs(7 * 24 * 60 * 60),
            api: None
        }
    );
    let sources: Vec<(&str, &str)> = plan.sources.iter().map(|s| (s.name.as_str(), s.kind)).collect();
    assert_eq!(sources, [("a", "file"), ("b", "stdin")]);
    let keys: Vec<&str> =
        plan.stages.iter().chain(&plan.branches[1].stages).map(|s| s.key.as_str()).collect();
    let heads = ["main/parse/0/", "main/filter/0/", "main/filter/1/", "other/filter/0/"];
    assert!(keys.iter().zip(heads).all(|(key, head)| key.starts_with(head)), "{keys:?}");
    assert_eq!(keys.len(), heads.len());
    assert_eq!(plan.branches[0].name, "out");
}

#[test]
fn state_key_changes_only_with_the_settings() {
    let key = |text: &str| build_valid(text).plan.unwrap().stages[0].key.clone();
    let first = key(&with_stages("[ { filter: message contains 'abc' } ]"));
    assert_eq!(
        first,
        key(&format!("# moved\n\n{}", with_stages("[ { filter: \"message contains 'abc'\" } ]")))
    );
    assert_ne!(first, key(&with_stages("[ { filter: message contains 'abd' } ]")));
}

#[test]
fn name_defaults_to_the_file_stem() {
    let text = with_stages("[]");
    assert_eq!(build_valid(&text).plan.unwrap().name, "test");
    let document = |name: &str| PipelineText { name: name.into(), folder: "".into(), text: text.clone() };
    for (file, name) in [("/etc/my pipe.yaml", "my_pipe"), ("..", "pipeline"), ("-", "-")] {
        let plan = Plan::build(&document(file), &CheckOptions::default()).plan.unwrap();
        assert_eq!(plan.name, name);
    }
}

#[test]
fn duplicate_pipeline_names_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let text = format!("name: same\n{}", with_stages("[]"));
    let paths = ["a.yaml", "b.yaml"].map(|name| dir.path().join(name));
    for path in &paths {
        std::fs::write(path, &text).unwrap();
    }
    let all = Plan::load(&paths, &CheckOptions::default()).unwrap();
    assert!(all[0].plan.is_some() && all[1].plan.is_none());

    // The message has a path, whose length decides where it is wrapped.
    let text = all[1].report.to_text(ReportStyle::default());
    assert!(text.replace([' ', '\n', '│'], "").contains("iscalled`same`too"), "{text}");
}

#[test]
fn pipelines_cannot_share_an_output_file() {
    let dir = tempfile::tempdir().unwrap();
    let plan = |(name, out): (&str, &str)| {
        let sinks = format!("sinks: {{ kept: {{ file: {{ path: {out} }} }} }}\n");
        let text = format!("sources: {{ in: {{ stdin: {{}} }} }}\n{sinks}");
        let document = PipelineText { name: name.into(), folder: dir.path().to_owned(), text };
        Plan::build(&document, &CheckOptions::default()).plan.unwrap()
    };
    assert_eq!(find_output_conflict(&[("a.yaml", "out.log"), ("c.yaml", "c.log")].map(plan)), None);
    let output = find_output_conflict(&[("a.yaml", "out.log"), ("b.yaml", "./out.log")].map(plan)).unwrap();
    assert!(
        output.starts_with("sink `kept` of pipeline `b` and sink `kept` of pipeline `a` write to"),
        "{output}"
    );
}

#[test]
fn unreadable_file_is_a_load_error() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("bytes.yaml");
    std::fs::write(&path, [b'a', 0xff]).unwrap();
    for path in [path, dir.path().join("none.yaml"), dir.path().to_owned()] {
        let found = Plan::load(&[path], &CheckOptions::default());
        assert!(matches!(found, Err(LoadError::Unreadable { .. })));
    }
}

#[test]
fn pushdown_applies_only_if_output_is_unchanged() {
    let tools = "{ parse: auto }, { extract: tools }";
    for (stages, searched) in [
        ("{ parse: auto }, { filter: message contains 'quota exceeded' }", Some("\"quota exceeded\"")),
        (
            "{ parse: auto }, { filter: level >= WARN and message matches 'alpha|beta' }",
            Some("\"alpha\", \"beta\""),
        ),
        ("{ parse: auto }, { enrich: {} }, { filter: message contains 'abc' }", Some("\"abc\"")),
        (
            "{ parse: auto }, { filter: not message contains 'x' }, { filter: message contains 'abc' }",
            Some("\"abc\""),
        ),
        ("{ parse: auto }, { set: { a: 1 } }, { filter: b == 'abc' }", Some("\"abc\"")),
        ("{ parse: auto }, { when: a, stages: [ filter: false ] }, { filter: b == 'abc' }", Some("\"abc\"")),
        ("{ parse: auto }, { filter: level >= ERROR }", Some("level ERROR, level FATAL")),
        ("{ parse: auto }, { dedupe: { within: 1m } }, { filter: message contains 'abc' }", None),
        ("{ parse: auto }, { filter: { match: abc, before: 1 } }", None),
        ("{ parse: auto }, { filter: not message contains 'abc' }", None),
        ("{ parse: auto }", None),
    ] {
        let checked = build_valid(&with_stages(&format!("[ {stages} ]")));
        let plan = checked.explain.to_json();
        assert_eq!(plan["searched"]["needles"].as_str(), searched, "{stages}: {plan:#}");
        assert!(searched.is_some() || !plan["not_searched"].as_array().unwrap().is_empty(), "{stages}");
    }
    // The literals of `extract` are searched in addition to the filter's.
    let checked = build_valid(&with_stages(&format!(
        "[ {tools}, {{ filter: message contains 'abc' or exists(tool.name) }} ]"
    )));
    let needles = checked.explain.to_json()["searched"]["needles"].as_str().unwrap_or("").to_owned();
    assert!(needles.contains("\"abc\"") && needles.contains("s/call"), "{needles}");
}

#[test]
fn pushdown_combines_the_filters_of_all_sinks() {
    let text = format!(
        "{HEAD}stages: [ {{ parse: auto }} ]\nsinks:
  a: {{ stages: [ {{ filter: message contains 'alpha' }} ], blackhole: {{}} }}
  b: {{ stages: [ {{ filter: message contains 'beta' }} ], blackhole: {{}} }}\n"
    );
    let plan = build_valid(&text).explain.to_json();
    assert_eq!(plan["searched"]["needles"], "\"alpha\", \"beta\"");
    let all = format!("{text}  c: {{ blackhole: {{}} }}\n");
    let plan = build_valid(&all).explain.to_json();
    assert_eq!(plan["searched"], serde_json::Value::Null);
    assert!(plan["not_searched"].to_string().contains("c: the sink takes every event"), "{plan:#}");
}

#[test]
fn explanations_mask_variable_values() {
    let checked =
        build_valid(&with_stages("[ { parse: auto }, { filter: \"message contains '${NEEDLE}'\" } ]"));
    let text = checked.explain.to_text();
    assert!(text.contains("searched before parsing, by stage 1 (parse): \"${NEEDLE}\""), "{text}");
    assert!(!text.contains("secretword"));
    assert!(!checked.explain.to_json().to_string().contains("secretword"));
}

#[test]
fn examples_of_settings_are_valid() {
    let stages = build::kinds().stages;
    for kind in &stages {
        let example = super::examples::example(kind, kind.name).expect(kind.name);
        let text = format!(
            "{HEAD}stages: [ {{ parse: auto }}, {{ extract: tools }} ]
sinks:\n  out:\n    stages:\n      - {{ {example} }}\n    blackhole: {{}}\n"
        );
        let checked = build(&text);
        let findings = &checked.report.findings;
        // Stages that parse come before `extract`.
        assert!(
            findings.is_empty() || matches!(kind.name, "parse" | "filebeat_hints"),
            "{}",
            checked.report.to_text(ReportStyle::default())
        );
    }
}

#[test]
fn error_in_nested_settings_includes_an_example() {
    for (stage, shown) in [
        ("metrics: { counter: log_events_total }", "metrics: { own: [ { counter:"),
        ("metrics: { own: [ { counter: { name: x_total } } ] }", "metrics: { own: [ { counter:"),
        ("metrics: [ tools ]", "metrics: { own: [ { counter:"),
        ("sample: 0.1", "sample: { rate: 0.1"),
        ("throttle: 5", "throttle: { key:"),
        ("rename: [a, b]", "rename: { msg: message"),
        ("enrich: { environment: test }", "enrich: { host: true, fields:"),
        ("aggregate: 1m", "aggregate: { window: 1m"),
        ("enrich: { lookup: teams.csv }", "lookup: { file: teams.csv"),
    ] {
        let text = format!("{HEAD}sinks: {{ out: {{ stages: [ {{ {stage} }} ], blackhole: {{}} }} }}\n");
        let output = build(&text).report.to_text(ReportStyle::default());
        let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.contains(&format!("for example `{shown}")), "{output}");
        assert!(!output.contains("expected `tools`, found a map"), "{output}");
    }
}

#[test]
fn conditions_that_drop_more_than_intended_cause_a_warning() {
    for (stages, warnings) in [
        ("{ parse: auto }, { filter: 'path != \"/healthz\"' }", vec![]),
        ("{ parse: auto }, { drop: path }, { filter: exists(path) }", vec!["`drop` has removed it"]),
        ("{ parse: auto }, { rename: { path: url } }, { drop: path }", vec!["`rename` has removed it"]),
        (
            "{ parse: auto }, { drop: user }, { dedupe: { by: user.id, within: 1m } }",
            vec!["`drop` has removed it"],
        ),
        (
            "{ parse: auto }, { drop: path }, { enrich: { fields: { path: x } } }, { filter: path == 'x' }",
            vec![],
        ),
        (
            "{ parse: auto }, { drop: labels.team }, { filter: labels.team == 'x' }",
            vec!["`drop` has removed it"],
        ),
        ("{ filter: labels.team == 'x' }, { keep: [labels.team] }, { filter: labels.team == 'x' }", vec![]),
        ("{ parse: auto }, { filter: \"labels.team == 'core-platform'\" }", vec![]),
    ] {
        let checked = build_valid(&with_stages(&format!("[ {stages} ]")));
        let output: Vec<&str> = checked.report.findings.iter().map(|found| found.message.as_str()).collect();
        assert_eq!(output.len(), warnings.len(), "{stages}: {output:?}");
        assert!(
            output.iter().zip(&warnings).all(|(output, part)| output.contains(part)),
            "{stages}: {output:?}"
        );
        // Labels are not part of the line, so they must not be used for prefiltering.
        assert!(!stages.contains("core-platform") || checked.explain.to_json()["searched"].is_null());
    }
}

#[test]
fn invalid_stage_causes_no_follow_up_errors() {
    let checked = build(&with_stages("[ { prase: auto }, { filter: level >= WARN and tool.call } ]"));
    assert_eq!(checked.report.findings.len(), 1, "{}", checked.report.to_text(ReportStyle::default()));
}

#[test]
fn long_chains_of_conditions_are_checked() {
    for operator in [" and ", " or "] {
        let chain: Vec<String> = (0..20_000).map(|n| format!("record.f{n} == 1")).collect();
        build_valid(&with_stages(&format!("[ {{ parse: auto }}, {{ filter: {} }} ]", chain.join(operator))));
    }
}

#[test]
fn deep_nesting_gives_one_short_error() {
    let nested = format!("{}a{}", "(".repeat(100_000), ")".repeat(100_000));
    let text =
        build(&with_stages(&format!("[ {{ filter: {nested} }} ]"))).report.to_text(ReportStyle::default());
    assert!(text.contains("test.yaml:2:85: the expression is nested more than 64 levels deep"), "{text}");
    assert!(text.len() < 300 && text.ends_with("1 error\n"), "{text}");
}

#[test]
fn a_report_counts_the_findings_that_it_omits() {
    let report = build(&with_stages(&"\n- filter: level == WARM".repeat(130))).report;
    assert!(report.to_text(ReportStyle::default()).ends_with("130 errors (30 not shown)\n"));
    assert_eq!(report.to_json()["omitted"], 30);
}
