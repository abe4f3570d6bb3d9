//! Checks that `docs/reference/fields.md` matches the table in `base/event/field.rs`.

use std::collections::BTreeSet;
use std::fmt::Write;

use mcpp::base::event::field::{ALIASES, KNOWN};
use serde_json::{Value as Json, json};

use crate::harness::isolated;

const HEAD: &str = "\
# Fields

<!-- generated: MCPP_BLESS=1 tests/run fields:: -->

An event has these built-in fields, plus those of its log line. Use them in [expressions](expressions.md) and settings:

```console
mcpp logs --all --where 'level >= WARN or tool.duration > 500ms'
```

*NDJSON* is the key in exported lines; fields without one are not exported. An unknown value is an absent key, never null.
`tool.duration` is in milliseconds there, in nanoseconds elsewhere. Times are RFC 3339 in UTC with nine digits.

| field | type | NDJSON | Elasticsearch (ECS) | OpenTelemetry | made by | meaning |
|---|---|---|---|---|---|---|
";

const NAMES: &str = "
## Other fields

- A line's own fields keep their names, unless the name is built in: a logged `id` becomes `record.id`. In expressions,
  `record.NAME` selects any of them.
- `labels.NAME` is a label of the container, such as `labels.team`. It does not require `enrich`.
- `pattern` is the message with its [values masked](query.md#patterns), such as `timeout after <*> on <*>`. It is exported only
  after `set: { pattern: pattern }`.
- A line's own field `pattern` takes precedence, and `exists`, `drop`, `keep` and `rename` see only that field.
  `pattern(message)` is always the masked message.

## Names in records

`parse` reads these members of a JSON record as built-in fields. The value is written under the name of the field, so a record's `target`
is `logger` in the output; conditions, templates and settings accept both names. If a record has several keys for one field, one is
read and the others stay fields of the record, under their own names. So does a value that cannot be parsed, such as an unknown level, or
a time that is more than a day from the container engine's.

`name` is read as the logger in records of Python, pino and bunyan; a text `log` is the message. `event`, `text` and `M` are the
message only if the record also has a time or a level.
The members of a `fields` object become top-level fields; a member whose name is already taken becomes `fields.NAME`.

| field | names in records |
|---|---|
";

fn name(text: &str) -> String {
    if text.is_empty() { "–".to_owned() } else { format!("`{text}`") }
}

#[test]
fn fields_page_is_up_to_date() {
    let mut page = HEAD.to_owned();
    for field in KNOWN {
        writeln!(
            page,
            "| `{}` | {} | {} | {} | {} | {} | {} |",
            field.name,
            field.ty,
            name(field.json),
            name(field.ecs),
            name(field.otlp),
            field.from,
            field.doc
        )
        .unwrap();
    }
    page.push_str(NAMES);
    for (field, names) in ALIASES {
        let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
        writeln!(page, "| `{}` | {} |", field.name(), names.join(" ")).unwrap();
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/fields.md");
    if std::env::var_os("MCPP_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), page, "run MCPP_BLESS=1 tests/run fields::");
}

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
