//! Checks that the built-in fields of `base/event/field.rs` displace no field of a record.

use std::collections::BTreeSet;

use mcpp::base::event::field::{ALIASES, KNOWN};
use serde_json::{Value as Json, json};

use crate::harness::isolated;

/// Every name that mcpp itself writes, reads or uses.
fn all_names() -> BTreeSet<&'static str> {
    let others = [
        "name",
        "log",
        "fields",
        "record",
        "Properties",
        "pid",
        "hostname",
        "cut",
        "raw_base64",
        "span",
        "attr",
        "free",
    ];
    let known = KNOWN.iter().flat_map(|field| [field.name, field.json]).filter(|name| !name.is_empty());
    known.chain(ALIASES.iter().flat_map(|(_, names)| names.iter().copied())).chain(others).collect()
}

/// Whether the event contains a record member under its own name or its documented replacement.
fn has(event: &Json, name: &str, value: &Json) -> bool {
    let mut names = vec![name.to_owned(), format!("record.{name}")];
    let fields =
        ALIASES.iter().filter(|(_, names)| names.contains(&name)).map(|(field, _)| field.name().to_owned());
    names.extend(fields);
    match name {
        "name" => names.push("logger".to_owned()),
        "log" => names.push("message".to_owned()),
        _ => {}
    }
    if name == "fields" && value.is_object() {
        // Its members are fields of the record.
        return value
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| has(event, name, value) || has(event, &format!("fields.{name}"), value));
    }
    names.iter().any(|name| match (&event[name], value) {
        (Json::String(found), Json::String(own)) if name == "timestamp" => {
            found[..19] == own[..19.min(own.len())]
        }
        (Json::String(found), Json::String(own)) if name == "message" => found == own,
        (Json::String(found), Json::String(own)) if name == "level" => found.eq_ignore_ascii_case(own),
        // A message is always a string.
        (Json::String(found), own) if name == "message" => {
            serde_json::from_str::<Json>(found).is_ok_and(|found| found == *own)
        }
        (found, own) => found == own || found.is_number() && found.as_f64() == own.as_f64(),
    })
}

#[test]
fn record_members_are_output_regardless_of_name() {
    let dir = tempfile::tempdir().unwrap();
    let id = "3f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a90123f4e5d6c7b8a9012";
    let values = [
        json!("some text"),
        json!(""),
        json!(123_456),
        json!(7.5),
        json!(true),
        json!(["a"]),
        json!({ "inner": "x", "free": "y" }),
        json!("2019-05-05T10:00:00Z"),
        json!("error"),
    ];
    let beside = [
        "",
        r#""free":"z","#,
        r#""time":"2026-01-27T16:47:30.5Z","level":"info","msg":"m","logger":"l","#,
        r#""timestamp":"2026-01-27T16:47:30.500000000Z","level":"INFO","message":"m","#,
    ];
    let mut records = Vec::new();
    for name in all_names() {
        for value in &values {
            for before in beside {
                if !before.contains(&format!("\"{name}\":")) {
                    records.push((name, value, format!("{{{before}\"{name}\":{value}}}")));
                }
            }
        }
    }
    let plain: String = records.iter().map(|(_, _, record)| format!("{record}\n")).collect();
    let wrapped: String = records
        .iter()
        .map(|(_, _, record)| {
            let line =
                json!({ "log": format!("{record}\n"), "stream": "stdout", "time": "2026-01-27T16:47:31.5Z" });
            format!("{line}\n")
        })
        .collect();
    std::fs::create_dir(dir.path().join(id)).unwrap();
    std::fs::write(dir.path().join(format!("{id}/{id}-json.log")), wrapped).unwrap();
    let config = json!({ "ID": id, "Name": "/demo", "Config": { "Image": "demo:1", "Labels": {} } });
    std::fs::write(dir.path().join(format!("{id}/config.v2.json")), config.to_string()).unwrap();
    std::fs::write(dir.path().join("plain.log"), plain).unwrap();
    for source in ["file: { paths: [plain.log] }", "container_files: { paths: ['*/*-json.log'] }"] {
        let pipeline = format!(
            "sources: {{ in: {{ {source} }} }}\nstages: [ {{ parse: auto }} ]\nsinks: {{ out: {{ console: {{ format: json }} }} }}\n"
        );
        std::fs::write(dir.path().join("p.yaml"), pipeline).unwrap();
        let run = isolated(env!("CARGO_BIN_EXE_mcpp"))
            .args(["run", "p.yaml", "--once"])
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
        let events: Vec<Json> = run
            .stdout
            .split(|b| *b == b'\n')
            .filter(|l| !l.is_empty())
            .map(|l| serde_json::from_slice(l).unwrap())
            .collect();
        assert_eq!(events.len(), records.len());
        let lost: Vec<String> = records
            .iter()
            .zip(&events)
            .filter(|((name, value, _), event)| !has(event, name, value))
            .map(|((_, _, record), event)| format!("{record}\n    {event}"))
            .collect();
        assert!(lost.is_empty(), "{source}: {} of {}:\n{}", lost.len(), records.len(), lost.join("\n"));
    }
}

#[test]
fn no_name_refers_to_two_fields() {
    for names in [
        KNOWN.iter().map(|f| f.name).collect::<Vec<_>>(),
        KNOWN.iter().map(|f| f.json).filter(|n| !n.is_empty()).collect(),
        KNOWN.iter().map(|f| f.ecs).filter(|n| !n.is_empty()).collect(),
        KNOWN.iter().map(|f| f.otlp).filter(|n| !n.is_empty()).collect(),
    ] {
        let mut once = names.clone();
        once.sort_unstable();
        once.dedup();
        assert_eq!(once.len(), names.len(), "{names:?}");
    }
}
