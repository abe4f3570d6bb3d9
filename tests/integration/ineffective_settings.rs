//! Settings that are valid but do not have their apparent effect get a warning, and their corrections get none.

use crate::harness::{mcpp, test_dir, write_file};

const FILE: &str = "in: { file: { paths: [in.log] } }";

/// Returns the output of a command, with white space and the frames of diagnostics collapsed.
fn messages(command: &[&str], sources: &str, stages: &str, format: &str) -> String {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "{\"msg\":\"took 12 or 12ms\",\"user\":\"ada\"}\n".repeat(3));
    std::fs::create_dir_all(dir.path().join("pods/ns_web_1/app")).unwrap();
    write_file(dir.path(), "pods/ns_web_1/app/0.log", "2026-01-27T16:47:30Z stdout F one\n");
    for (name, text) in
        [("good", "user,team\nada,a\n"), ("header", "user,team\n"), ("bars", "user|team\nada|a\n")]
    {
        write_file(dir.path(), name, text);
    }
    let sinks = format!("out: {{ file: {{ path: out, format: '{format}' }} }}");
    write_file(
        dir.path(),
        "p.yaml",
        format!("sources: {{ {sources} }}\nstages: [ {stages} ]\nsinks: {{ {sinks} }}"),
    );
    let output = mcpp(command).args(["p.yaml"]).current_dir(dir.path()).output();
    let text = format!("{} {}", output.text(), output.stderr);
    text.split_whitespace().filter(|word| *word != "│").collect::<Vec<_>>().join(" ")
}

/// Asserts that the first of two settings gets the warning and the second does not.
#[track_caller]
fn assert_warns(warning: &str, settings: [&str; 2], output: impl Fn(&str) -> String) {
    let [bad, good] = settings.map(output);
    assert!(bad.contains(warning), "{}: {bad}", settings[0]);
    assert!(!good.contains(warning) && !good.contains(['⚠', '×']), "{}: {good}", settings[1]);
}

#[test]
fn check_warns_about_stages() {
    let lookup = |file: &str| format!("enrich: {{ lookup: {{ file: {file}, key: user }} }}");
    for (warning, bad, good) in [
        ("undoes the earlier `drop`", "drop: level; parse: json", "drop: user; parse: json"),
        ("undoes the earlier `keep`", "keep: user; parse: json", "parse: json; keep: user"),
        (
            "undoes the earlier `set`",
            "set: { level: WARN }; parse: json",
            "set: { user: sha256(user) }; parse: json",
        ),
        ("one key, not a path", "redact: { names: [user.email] }", "redact: { names: [email] }"),
        ("write `record.host`", "filter: host == 'a'", "filter: record.host == 'a'"),
        ("add it to `keep`", "keep: level; filter: status == 500", "keep: status; filter: status == 500"),
        ("no row with a key", &lookup("header"), &lookup("good")),
        ("no column besides the key", &lookup("bars"), &lookup("good")),
    ] {
        let check = |stages: &str| {
            let stages = stages.replace("; ", " }, { ");
            messages(&["check"], FILE, &format!("{{ parse: auto }}, {{ {stages} }}"), "json")
        };
        assert_warns(warning, [bad, good], check);
    }
}

#[test]
fn check_warns_about_stages_that_depend_on_their_surroundings() {
    let check = |sources: &str, stages: &str, format: &str| messages(&["check"], sources, stages, format);
    let containers = "in: { container_files: { paths: ['pods/*/*/*.log'] } }";
    for (setting, other) in
        [("path", "in: { stdin: {} }"), ("offset", "in: { stdin: {} }"), ("image", FILE), ("labels", FILE)]
    {
        let stage = format!("enrich: {{ {setting}: true }}");
        assert_warns("adds nothing", [other, containers], |sources| check(sources, &stage, "json"));
    }
    for stage in ["drop: timestamp", "rename: { deployment: app }"] {
        let orders = [format!("{stage}, parse: auto"), format!("parse: auto, {stage}")];
        assert_warns("undoes the earlier", [&orders[0], &orders[1]], |stages| check(FILE, stages, "json"));
    }
    assert_warns("writes a time although", ["beats", "json"], |format| {
        check(FILE, "drop: timestamp", format)
    });
}

#[test]
fn check_warns_about_formats() {
    let stages = "{ parse: auto }, { extract: tools }, { drop: user }";
    for (warning, formats) in [
        ("enrich: { image: true }", ["{image}", "{record.image}"]),
        ("did you mean `tool.name`", ["{tool}", "{tool.name}"]),
    ] {
        assert_warns(warning, formats, |format| messages(&["check"], FILE, stages, format));
    }
}

#[test]
fn check_warns_about_a_level_filter_on_an_unparsed_source() {
    assert_warns("was not parsed", ["", "{ parse: auto }"], |own| {
        let sources = format!(
            "a: {{ stdin: {{}}, stages: [ {{ parse: json }} ] }}, b: {{ file: {{ paths: [in.log] }}, stages: [{own}] }}"
        );
        messages(&["check"], &sources, "{ filter: level >= WARN }", "json")
    });
}

#[test]
fn check_and_run_warn_about_selectors_that_reject_everything() {
    for command in [&["check"][..], &["run", "--once"]] {
        for (warning, kind, selectors) in [
            ("covers every matching file", "file", ["exclude: ['*.log']", "exclude: ['*.gz']"]),
            ("no container matches", "container_files", ["names: [other]", "names: ['*']"]),
            ("no container matches", "container_files", ["labels: { a: b }", "labels: {}"]),
        ] {
            assert_warns(warning, selectors, |selector| {
                let source = format!("in: {{ {kind}: {{ paths: ['pods/*/*/*.log'], {selector} }} }}");
                messages(command, &source, "", "json")
            });
        }
    }
}

#[test]
fn run_warns_about_values_that_are_left_out() {
    for (warning, stages) in [
        ("no event so far has a field", ["set: { env: production }", "set: { who: user }"]),
        ("`rename`: no event so far", ["rename: { deployment: who }", "rename: { user: who }"]),
        ("does not write `level`", ["set: { level: user }", "set: { level: WARN }"]),
        (
            "leaves out values of `x`",
            [r"parse: { regex: 'took (?P<x:duration>\w+)' }", r"parse: { regex: 'or (?P<x:duration>\w+)' }"],
        ),
    ] {
        assert_warns(warning, stages, |stage| {
            messages(&["run", "--once"], FILE, &format!("{{ parse: auto }}, {{ {stage} }}"), "json")
        });
    }
}

/// Runs a stage on one line, with `API_TOKEN` set, and returns the warnings.
fn warnings(line: &str, stages: &str) -> String {
    let dir = test_dir();
    write_file(dir.path(), "in.log", format!("{line}\n"));
    let sinks = "sinks: { out: { file: { path: out } } }";
    write_file(
        dir.path(),
        "p.yaml",
        format!("sources: {{ {FILE} }}\nstages: [ parse: auto, {stages} ]\n{sinks}"),
    );
    let run = mcpp(["run", "--once", "p.yaml"]).current_dir(dir.path()).env("API_TOKEN", "hunter2hunter2");
    run.output().assert_code(0).stderr
}

#[test]
fn run_warns_about_a_zone_for_a_time_that_is_already_read() {
    let line = r#"{"msg":"m","time":"2026-01-27 10:00:00","at":"2026-01-27 10:00:00"}"#;
    assert_warns("set `timezone` in `parse`", ["time", "at"], |field| {
        warnings(line, &format!(r#"set: {{ timestamp: 'time({field}, "%F %T", "Europe/Berlin")' }}"#))
    });
}

#[test]
fn a_warning_about_a_missing_field_hides_a_variables_value() {
    let text = warnings(r#"{"msg":"m"}"#, "set: { key: '${API_TOKEN}' }");
    assert!(text.contains("no event so far has a field") && !text.contains("hunter2"), "{text}");
}
