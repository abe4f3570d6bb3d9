//! `set`, `drop`, `keep` and `rename` do to an event what they would do to a plain dictionary, in every output format.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use crate::harness::{mcpp, test_dir, write_file};

/// An event's values by their paths. The place in a list is a part such as `#0`.
type Dictionary = Vec<(Vec<String>, Value)>;

#[derive(Clone, Debug)]
enum Edit {
    Set(String),
    Drop(String),
    Keep(Vec<String>),
    Rename(String, String),
}

fn parts(name: &str) -> Vec<String> {
    name.split('.').map(str::to_owned).collect()
}

fn flatten(path: &[String], value: &Value) -> Dictionary {
    let below = |name: &str, inner| flatten(&[path, &parts(name)].concat(), inner);
    match value {
        Value::Object(members) => members.iter().flat_map(|(key, inner)| below(key, inner)).collect(),
        Value::Array(list) => {
            list.iter().enumerate().flat_map(|(at, inner)| below(&format!("#{at}"), inner)).collect()
        }
        _ => vec![(path.to_vec(), value.clone())],
    }
}

/// The number of a path's parts that a name matches, if it covers the path.
fn covered(name: &str, path: &[String]) -> Option<usize> {
    let mut keys = path.iter().enumerate().filter(|(_, part)| !part.starts_with('#'));
    name.split('.').try_fold(0, |_, wanted| {
        keys.next().filter(|(_, key)| wanted == "*" || wanted == *key).map(|(at, _)| at + 1)
    })
}

fn is_in_list(path: &[String]) -> bool {
    path.iter().any(|part| part.starts_with('#'))
}

/// Removes the values that a name covers. Each comes with the length of its match.
fn take(event: &mut Dictionary, name: &str) -> Vec<(usize, Vec<String>, Value)> {
    let taken = event.extract_if(.., |(path, _)| covered(name, path).is_some());
    taken.map(|(path, value)| (covered(name, &path).unwrap(), path, value)).collect()
}

fn apply(event: &mut Dictionary, edit: &Edit) {
    match edit {
        Edit::Drop(name) => drop(take(event, name)),
        Edit::Keep(names) => event.retain(|(path, _)| names.iter().any(|name| covered(name, path).is_some())),
        Edit::Set(name) => {
            let mut places =
                Vec::from_iter(take(event, name).into_iter().map(|(len, path, _)| path[..len].to_vec()));
            places.dedup();
            if places.is_empty() || !places.iter().all(|place| is_in_list(place)) {
                places = vec![parts(name)];
            }
            event.extend(places.into_iter().map(|place| (place, json!("new"))));
        }
        Edit::Rename(old, new) => {
            let target = parts(new);
            let is_sibling = parts(old).split_last().unwrap().1 == target.split_last().unwrap().1;
            let mut elements = Vec::new();
            let mut moved = Dictionary::new();
            for (len, path, value) in take(event, old) {
                let mut place = target.clone();
                if is_in_list(&path[..len]) && is_sibling {
                    place = [&path[..len - 1], &target[target.len() - 1..]].concat();
                    event.retain(|(other, _)| !other.starts_with(&place));
                } else {
                    take(event, new);
                    if is_in_list(&path[..len]) {
                        elements.push(path[..len].to_vec());
                        elements.dedup();
                        place.push(format!("#{}", elements.len() - 1));
                    }
                }
                moved.push(([&place, &path[len..]].concat(), value));
            }
            event.append(&mut moved);
        }
    }
}

fn to_stage(edit: &Edit) -> Value {
    match edit {
        Edit::Set(name) => json!({ "set": { name: "\"new\"" } }),
        Edit::Drop(name) => json!({ "drop": name }),
        Edit::Keep(names) => json!({ "keep": names }),
        Edit::Rename(old, new) => json!({ "rename": { old: new } }),
    }
}

fn edits() -> impl Strategy<Value = Vec<Edit>> {
    let name = r"(user|http|app)(\.[ab]){0,2}";
    let pattern = r"(user|http|app)(\.[aabb*]){0,2}|\*\.[ab]";
    let edit = prop_oneof![
        name.prop_map(Edit::Set),
        pattern.prop_map(Edit::Drop),
        vec(pattern, 2..5).prop_map(Edit::Keep),
        (name, name).prop_map(|(old, new)| Edit::Rename(old, new)),
    ];
    vec(edit, 1..4)
}

/// An object in which each inner object is either nested or spelt as dotted keys.
fn object(keys: &'static str, depth: u32) -> BoxedStrategy<Value> {
    let scalar = prop_oneof!["[a-zé\" ]{4}".prop_map(Value::from), (1..9999).prop_map(Value::from)];
    let value = match depth {
        0 => scalar.boxed(),
        _ => prop_oneof![2 => scalar, 5 => object("[ab]", depth - 1), 1 => vec(object("[ab]", 0), 1..3).prop_map(Value::from)].boxed(),
    };
    let spell = |(key, (value, is_dotted)): (String, (Value, bool))| match value {
        Value::Object(members) if is_dotted => {
            members.into_iter().map(|(inner, value)| (format!("{key}.{inner}"), value)).collect()
        }
        value => vec![(key, value)],
    };
    btree_map(keys, (value, any::<bool>()), 1..=2 + depth as usize / 2)
        .prop_map(move |members| members.into_iter().flat_map(spell).collect())
        .boxed()
}

/// The values without the built-in fields. An index cannot have both `a` and `a.b`, and gets the latter as `a_b`.
fn to_lines(event: Dictionary) -> Vec<String> {
    let lines = event.into_iter().map(|(path, value)| {
        format!("{}={value}", path.join(".").trim_start_matches("mcp.fields.").replace('_', "."))
    });
    let mut own = Vec::from_iter(lines.filter(|line| {
        !["message=", "id=", "event.id=", "@timestamp="].iter().any(|name| line.starts_with(name))
    }));
    own.sort();
    own
}

#[test]
fn stages_agree_with_a_dictionary_or_say_why_not() {
    const CASES: usize = 320;
    let dir = test_dir();
    let mut runner = TestRunner::deterministic();
    let mut equal = 0;
    let mut silent = Vec::new();

    for _ in 0..CASES {
        let (mut record, edits) =
            (object("user|http|app", 2), edits()).new_tree(&mut runner).unwrap().current();
        let mut expected = flatten(&[], &record);
        edits.iter().for_each(|edit| apply(&mut expected, edit));
        let expected = to_lines(expected);

        record["msg"] = json!("m");
        write_file(dir.path(), "in.log", format!("{record}\n"));
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": ["in.log"] }, "stages": [{ "parse": "json" }] } },
            "stages": Vec::from_iter(edits.iter().map(to_stage)),
            "sinks": {
                "json": { "console": { "format": "json" } },
                "ecs": { "elasticsearch": { "endpoints": ["http://127.0.0.1:9"], "format": "ecs" } },
                "otlp": { "otlp": { "url": "http://127.0.0.1:9" } },
            },
        });
        write_file(dir.path(), "p.yaml", pipeline.to_string());
        let output = mcpp(["run", "p.yaml", "--once", "--dry-run"]).current_dir(dir.path()).output();

        let documents = output
            .text()
            .lines()
            .map(|line| serde_json::from_str(line.split_once(" <- ").unwrap().1).unwrap());
        let results = Vec::from_iter(documents.map(|document| to_lines(flatten(&[], &document))));
        let is_refused = results.is_empty() && output.stderr.contains("× no event has a field");
        if results == [&expected[..]; 3] {
            equal += 1;
        } else if !is_refused && !output.stderr.contains("in the elements of a list") {
            silent.push(format!("{record} {edits:?}\nexpected {expected:?}\n{}", output.text()));
        }
    }

    println!("{equal} of {CASES} are equal");
    assert!(silent.is_empty(), "{}", silent.join("\n"));
    assert!(equal * 10 >= CASES * 9);
}

/// The JSON output for one line, without its message.
fn shaped(line: &str, stages: &str) -> Value {
    let dir = test_dir();
    write_file(
        dir.path(),
        "p.yaml",
        format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\nstages: [ parse: auto, {stages} ]\nsinks: {{ out: {{ console: {{ format: json }} }} }}"
        ),
    );
    let mut event = mcpp(["run", "p.yaml", "--once"])
        .current_dir(dir.path())
        .stdin(format!("{line}\n"))
        .output()
        .assert_code(0)
        .json()
        .remove(0);
    event.as_object_mut().unwrap().remove("message");
    event
}

#[test]
fn paths_cover_every_store_but_no_other_field() {
    let constants = "enrich: { fields: { site.zone: a, meta: { team: b, cost: 1 } } }";
    for (line, stages, expected) in [
        (r#"{"severity":"info","level":"gold"}"#, "drop: level", json!({ "record.level": "gold" })),
        (r#"{"id":1,"order":2}"#, "rename: { order: record.id }", json!({ "record.id": 2 })),
        (r#"{"labels":{"team":"a"}}"#, "set: { labels.team: 1 }", json!({ "labels": {}, "labels.team": 1 })),
        (r#"{"user":"ann","user.id":1}"#, "drop: user", json!({})),
        (r#"{"user":"ann","user.id":1}"#, "rename: { user: u }", json!({ "u": "ann", "u.id": 1 })),
        (r#"{"card":"4111","a":1}"#, "set: { card: 'capture(card, \"^(x)\")' }", json!({ "a": 1 })),
        (r#"{"l":[{"card":"4111"}]}"#, "set: { l.card: sha256(l.card) }", json!({ "l": [{}] })),
        (r#"{"size":"-"}"#, "set: { size: float(size) ?? size }", json!({ "size": "-" })),
        (
            r#"{"level":"warn"}"#,
            "set: { level: 'capture(text(level), \"^(x)\")' }",
            json!({ "level": "WARN" }),
        ),
        (r#"{"user.id":1}"#, "set: { user: user ?? 0 }", json!({ "user.id": 1, "user": 0 })),
        (
            r#"{"l":[{"a":1,"b":2}]}"#,
            "rename: { l.a: l.b, l.b: l.a, l: m }",
            json!({ "m": [{ "b": 1, "a": 2 }] }),
        ),
        (r#"{"l":[{"a":1,"b":2}]}"#, "set: { l.a: l.b }", json!({ "l": [{ "a": 1, "b": 2 }] })),
        (r#"{"a.b":1,"a":{"b":2}}"#, "rename: { a.b: c }", json!({ "c": 1, "a": { "b": 2 } })),
        (r#"{"user.id":1}"#, "drop: '`user`'", json!({ "user.id": 1 })),
        (
            r#"{"a.b":1,"l":[{"c":2}]}"#,
            "set: { x: a, y: l.c }, keep: [x, y]",
            json!({ "x": { "b": 1 }, "y": [2] }),
        ),
        (r#"{"a.b":1}"#, "keep: a, filter: a.b == 1", json!({ "a.b": 1 })),
        (
            r#"{"to":[{"mail":"ann"}],"h.x":"bob"}"#,
            "redact: { fields: [to.mail, h.*] }",
            json!({ "to": [{ "mail": "***" }], "h.x": "***" }),
        ),
        ("text", &format!("{constants}, drop: [site, meta.cost]"), json!({ "meta": { "team": "b" } })),
        (
            "text",
            &format!("{constants}, keep: [site, meta.cost]"),
            json!({ "site.zone": "a", "meta.cost": 1 }),
        ),
        (
            "text",
            &format!("{constants}, rename: {{ site: s, meta.cost: c }}"),
            json!({ "s.zone": "a", "c": 1, "meta": { "team": "b" } }),
        ),
    ] {
        assert_eq!(shaped(line, stages), expected, "{stages}");
    }
}

#[test]
fn renames_of_a_name_and_of_one_below_it_are_warned_about() {
    for (renames, warning) in [
        ("a: x, a.b: y", "`a.b` is below `a`, whose rename may keep a copy"),
        ("x: a, y: a.b", "`a.b` is below `a`, whose rename may overwrite"),
    ] {
        let dir = test_dir();
        let pipeline = format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\nstages: [ parse: auto, rename: {{ {renames} }} ]\nsinks: {{ out: {{ console: {{}} }} }}"
        );
        mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline)])
            .output()
            .assert_code(0)
            .assert_stderr_contains(warning);
    }
}
