//! Translates Filebeat's processors to stages.

use std::collections::BTreeSet;

use crate::base::config::suggest;
use crate::base::event::field::RECORD_PREFIX;

use super::condition::{Predicate, is_taken};
use super::fields::{DECODED_MESSAGE, nested_name, reference};
use super::patterns::{Tokenizer, regex_from_go, time_format};
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{flag, has_variable_in_key, list, map, quote, text};

/// Appends the stages for a processor's options. Returns `None` if it stopped after reporting a problem.
type Processor = fn(&Setting, &mut StageList) -> Option<()>;

const PROCESSORS: &[(&str, Processor)] = &[
    ("add_docker_metadata", add_docker_metadata),
    ("add_fields", add_fields),
    ("add_host_metadata", add_host_metadata),
    ("add_kubernetes_metadata", add_kubernetes_metadata),
    ("add_labels", add_labels),
    ("add_tags", add_tags),
    ("convert", convert),
    ("copy_fields", copy_fields),
    ("decode_json_fields", decode_json_fields),
    ("dissect", dissect),
    ("drop_fields", drop_fields),
    ("include_fields", include_fields),
    ("rename", rename),
    ("replace", replace),
    ("timestamp", timestamp),
];

/// Filebeat's data types and the functions that convert to them.
#[rustfmt::skip]
const TYPES: [(&str, &str); 7] = [
    ("integer", "int"), ("long", "int"), ("float", "float"), ("double", "float"), ("boolean", "bool"), ("string", "text"),
    ("ip", "text"),
];

/// Appends the stages for a list of processors.
pub(super) fn translate(processors: Vec<&Setting>, out: &mut StageList) {
    for item in processors {
        let first = out.stages.len();
        if let Some(condition) = item.get("if") {
            let (mut then, mut otherwise) = (out.branch(), out.branch());
            translate(item.require("then").map(Setting::items).unwrap_or_default(), &mut then);
            translate(item.items_at("else"), &mut otherwise);
            out.push_when(Predicate::parse(condition, &out.fields), then, otherwise);
        } else if let [(name, options)] = item.entries()[..] {
            translate_one(name, options, out);
        } else {
            item.mark_read();
            item.error(
                "expected one processor",
                "begin each processor with `- `, and indent its options below its name",
            );
        }
        let added = out.stages.split_off(first);
        if added.iter().any(has_variable_in_key) && !item.has_errors() {
            item.error("a variable cannot name a field that is written", "write the field's name out");
        }
        out.stages.extend(added.into_iter().map(|stage| item.locate(stage)));
    }
}

fn translate_one(name: &str, options: &Setting, out: &mut StageList) {
    if name == "drop_event" {
        // A misspelt `when` must not drop every event.
        if !options.is_empty() && options.require("when").is_none() {
            return;
        }
        return out.filter(Predicate::of(options, &out.fields).negate(), options);
    }
    let Some((_, processor)) = PROCESSORS.iter().find(|(known, _)| *known == name) else {
        let names = PROCESSORS.iter().map(|(name, _)| *name).chain(["drop_event"]);
        return match suggest::near_miss(name, names).filter(|near| strsim::osa_distance(name, near) <= 2) {
            Some(near) => options.refuse(&format!("did you mean `{near}`?")),
            None if only_adds_fields(name) => {
                options.mark_read();
                options.note(&format!("`{}` is not carried over, so events lack its fields", name.escape_debug()));
            }
            None => options.refuse("it may remove or mask data; delete it, import the file, and add a stage such as `set` or `redact`"),
        };
    };
    options.accept(&["ignore_missing", "ignore_failure", "fail_on_error", "tag"]);
    let mut then = out.branch();
    processor(options, &mut then);
    out.push_when(Predicate::of(options, &out.fields), then, out.branch());
}

/// Whether an unsupported processor can be skipped without exposing or losing data.
fn only_adds_fields(name: &str) -> bool {
    name.starts_with("add_") || matches!(name, "community_id" | "dns" | "fingerprint" | "registered_domain")
}

fn add_host_metadata(options: &Setting, out: &mut StageList) -> Option<()> {
    options.accept(&["netinfo", "cache"]);
    options.note("`add_host_metadata` adds only the host's name");
    for name in ["host.name", "host.hostname"] {
        let name = out.fields.add(name);
        out.push("enrich", map([("host_into", text(name))]));
    }
    Some(())
}

fn add_docker_metadata(options: &Setting, out: &mut StageList) -> Option<()> {
    // The metadata comes from the files next to the log.
    options.accept(&["host", "match_source", "match_source_index"]);
    if out.fields.names.contains("container.id") {
        out.fields.names.extend(["container.image.name", "container.labels"].map(str::to_owned));
        out.push("enrich", map([("image", flag(true)), ("labels", flag(true))]));
    }
    Some(())
}

/// The input takes the connection's options, and finds each log's pod by its path.
fn add_kubernetes_metadata(options: &Setting, out: &mut StageList) -> Option<()> {
    options.mark_read();
    if out.fields.names.contains("container.name") {
        out.add_pod();
    }
    Some(())
}

fn add_fields(options: &Setting, out: &mut StageList) -> Option<()> {
    out.add_constants(options.text_at("target").unwrap_or("fields"), options.require("fields")?);
    Some(())
}

fn add_labels(options: &Setting, out: &mut StageList) -> Option<()> {
    out.add_constants("labels", options.require("labels")?);
    Some(())
}

fn add_tags(options: &Setting, out: &mut StageList) -> Option<()> {
    out.add_tags(options.text_at("target").unwrap_or("tags"), options.require("tags")?);
    Some(())
}

fn drop_fields(options: &Setting, out: &mut StageList) -> Option<()> {
    let fields = options.require("fields")?.items();
    fields
        .iter()
        .filter(|field| !field.text().starts_with('/'))
        .for_each(|field| out.fields.check_exists(field));
    if fields.iter().any(|field| field.text() == "message")
        && (out.fields.names.remove(DECODED_MESSAGE) || out.fields.is_open)
    {
        out.push("drop", text(DECODED_MESSAGE));
    }
    remove(fields, out);
    Some(())
}

fn remove(fields: Vec<&Setting>, out: &mut StageList) {
    let mut dropped = BTreeSet::new();
    for field in fields {
        match field.text() {
            // Filebeat never removes these.
            "@timestamp" | "type" => {}
            "message" => out.clear_message(),
            name if name.starts_with('/') => field.refuse("list the names instead of a regular expression"),
            name => {
                dropped.extend(out.fields.dotted_keys(name));
                for name in out.fields.subtree(name) {
                    dropped.extend(out.fields.mcpp_names(&name));
                    out.fields.names.remove(&name);
                }
            }
        }
    }
    if !dropped.is_empty() {
        out.push("drop", list(dropped.into_iter().map(text)));
    }
}

/// Removes a field whose value was copied to `copy`, unless that failed because of its type or size.
fn remove_if_set(field: &Setting, copy: &str, out: &mut StageList) {
    let mut copied = out.branch();
    remove(vec![field], &mut copied);
    let is_set = format!("exists({})", reference(&out.fields.mcpp_name(copy)));
    out.push_when(Predicate::Expression(is_set), copied, out.branch());
}

fn include_fields(options: &Setting, out: &mut StageList) -> Option<()> {
    let fields = options.require("fields")?.items();
    fields.iter().for_each(|field| out.fields.check_exists(field));
    let mut listed: Vec<&str> = fields.into_iter().map(Setting::text).collect();
    let dotted: Vec<String> = listed.iter().filter_map(|name| out.fields.dotted_keys(name)).collect();
    if !listed.contains(&"stream") && !out.fields.subtree("stream").is_empty() {
        out.push("drop", text("stream"));
    }
    if !listed.contains(&"message") {
        out.clear_message();
    } else if out.fields.names.contains(DECODED_MESSAGE) {
        listed.push(DECODED_MESSAGE);
    }
    let names = listed.into_iter().chain(["@timestamp", "@metadata", "message", "type"]);
    let retained: BTreeSet<String> = names.flat_map(|name| out.fields.subtree(name)).collect();
    let kept = retained.iter().flat_map(|name| out.fields.mcpp_names(name));
    out.push("keep", list(kept.chain(dotted).map(text)));
    out.fields = out.fields.only(retained);
    Some(())
}

/// Translates the pairs of `rename` or `copy_fields`, which overwrite nothing. A target that exists fails the whole processor, or with
/// `fail_on_error: false` only its pair.
fn without_overwriting(
    options: &Setting,
    verb: &str,
    out: &mut StageList,
    apply: impl Fn(&Setting, &Setting, &str, &mut StageList),
) -> Option<()> {
    let fails_whole = options.get("fail_on_error").is_none() || options.is_on("fail_on_error");
    let (mut applied, mut conflicts, mut freed) = (out.branch(), Vec::new(), Vec::new());
    let mut filled: Vec<(&str, &str)> = Vec::new();
    for pair in options.require("fields")?.items() {
        let (from, to) = (pair.require("from")?, pair.require("to")?.text());
        if fails_whole {
            // An earlier pair fills the target, if the event has that pair's source.
            let earlier = filled.iter().filter(|(_, target)| *target == to);
            conflicts.extend(earlier.map(|(source, _)| (to, is_taken(source, &out.fields))));
            filled.retain(|(_, target)| verb != "rename" || *target != from.text());
            filled.push((from.text(), to));

            let is_freed = freed.iter().any(|old| to == *old || to.starts_with(&format!("{old}.")));
            conflicts.extend((!is_freed).then(|| (to, is_taken(to, &out.fields))));
            freed.extend((verb == "rename").then(|| from.text()));
            apply(pair, from, to, &mut applied);
        } else {
            let mut then = applied.branch();
            apply(pair, from, to, &mut then);
            applied.push_when(is_taken(to, &applied.fields).negate(), then, applied.branch());
        }
    }

    let mut failed = out.branch();
    let error = |to: &str| {
        quote(&format!(
            "failed to {verb} fields in processor: target field {to} already exists, drop or rename this field first"
        ))
    };
    conflicts.retain(|(_, is_taken)| *is_taken != Predicate::Constant(false));
    if let Some(((last, _), others)) = conflicts.split_last() {
        let others =
            others.iter().map(|(to, is_taken)| format!("if {} then {} else ", is_taken.to_text(), error(to)));
        failed.set([("error.message", String::from_iter(others) + &error(last))]);
    }
    out.push_when(Predicate::any(conflicts.into_iter().map(|(_, is_taken)| is_taken)), failed, applied);
    Some(())
}

fn rename(options: &Setting, out: &mut StageList) -> Option<()> {
    without_overwriting(options, "rename", out, |pair, from, to, out| {
        let names = out.fields.movable_subtree(from.text());
        if names.is_empty()
            || out.fields.label(from.text()).is_some()
            || matches!(from.text(), "message" | "stream" | "@timestamp")
        {
            copy(from, to, out);
            return remove_if_set(from, to, out);
        }
        // A nested field may be stored inside its parent or beside it, so it moves first.
        let has_members = names.len() > 1;
        for name in names {
            let mut old = out.fields.mcpp_name(&name);
            // Without the prefix, a field that no event has is reported during the run.
            let is_optional = options.is_on("ignore_missing") || name == from.text() && has_members;
            if !out.fields.names.remove(&name) && is_optional && old == name {
                old.insert_str(0, RECORD_PREFIX);
            }
            let new = out.fields.add(&name.replacen(from.text(), to, 1));
            out.push("rename", pair.locate(map([(old, text(new))])));
        }
    })
}

fn copy_fields(options: &Setting, out: &mut StageList) -> Option<()> {
    without_overwriting(options, "copy", out, |_, from, to, out| copy(from, to, out))
}

/// Copies a field with the fields nested in it.
fn copy(from: &Setting, to: &str, out: &mut StageList) {
    let mut names = out.fields.movable_subtree(from.text());
    if names.is_empty() {
        names.push(from.text().to_owned());
    }
    for name in names {
        if let Some(value) = out.fields.read(&name, from) {
            out.set([(name.replacen(from.text(), to, 1), format!("({value})"))]);
        }
    }
}

fn convert(options: &Setting, out: &mut StageList) -> Option<()> {
    let renames =
        options.get("mode").and_then(|mode| mode.choose(&[("copy", false), ("rename", true)])) == Some(true);
    for pair in options.require("fields")?.items() {
        let from = pair.require("from")?;
        let to = pair.text_at("to").unwrap_or(from.text());
        let function = pair.get("type").and_then(|ty| ty.choose(&TYPES)).unwrap_or_default();
        let Some(value) = out.fields.read(from.text(), from) else { continue };
        let mut converted = out.branch();
        // A value that cannot be converted stays.
        let fallback = if to == from.text() { format!(" ?? {value}") } else { String::new() };
        converted.set([(to, format!("{function}({value}){fallback}"))]);
        let is_valid = match pair.get("type").is_some_and(|ty| ty.resolved().eq_ignore_ascii_case("ip")) {
            true => Predicate::Expression(format!(r#"ip_in({value}, ["0.0.0.0/0", "::/0"])"#)),
            false => Predicate::Constant(true),
        };
        out.push_when(is_valid, converted, out.branch());
        if renames && to != from.text() {
            remove_if_set(from, to, out);
        }
    }
    Some(())
}

fn replace(options: &Setting, out: &mut StageList) -> Option<()> {
    /// Replaces a result that `set` cannot hold, because the original may contain a secret.
    const TOO_LONG: &str = "[removed: over 1 MiB]";
    for rule in options.require("fields")?.items() {
        let (field, pattern) = (rule.require("field")?, rule.require("pattern")?);
        let regex = quote(&regex_from_go(pattern.text()));
        let replacement = quote(rule.text_at("replacement").unwrap_or_default());
        if let Some(value) = out.fields.read(field.text(), field) {
            let mut matched = out.branch();
            matched.set([(
                field.text(),
                format!("replace_regex({value}, {regex}, {replacement}) ?? {TOO_LONG:?}"),
            )]);
            out.push_when(Predicate::matches(&value, pattern), matched, out.branch());
        }
    }
    Some(())
}

fn decode_json_fields(options: &Setting, out: &mut StageList) -> Option<()> {
    options.accept(&["overwrite_keys", "add_error_key"]);
    if options.int_at("max_depth").is_some_and(|depth| depth > 1) {
        options
            .get("max_depth")?
            .skip("JSON inside strings stays text; add a `decode_json_fields` for such a field");
    }
    if options.is_on("process_array") {
        options.get("process_array")?.skip("only objects are decoded; import the file and use `parse_json`");
    }
    let target = options.text_at("target");
    for field in options.require("fields")?.items() {
        if out.fields.read(field.text(), field).is_some() {
            out.decode_json(field.text(), target.unwrap_or(field.text()), false, options);
        }
    }
    Some(())
}

fn dissect(options: &Setting, out: &mut StageList) -> Option<()> {
    /// The temporary object with the regular expression's groups.
    const GROUPS: &str = "dissect_groups";
    options.accept(&["overwrite_keys"]);
    let (field, prefix) = (
        options.text_at("field").unwrap_or("message"),
        options.text_at("target_prefix").unwrap_or("dissect"),
    );
    let trim = trim_pattern(options);
    let pattern = options.require("tokenizer")?;
    let tokenizer = Tokenizer::parse(pattern.text()).inspect_err(|help| pattern.refuse(help)).ok()?;
    let source = out.fields.read(field, options)?;
    let group = |name: &str| match &trim {
        Some(trim) => format!("replace_regex({GROUPS}.{name}, {trim}, \"\")"),
        None => format!("{GROUPS}.{name}"),
    };
    let (mut values, mut typed) = (Vec::new(), Vec::new());
    for (key, parts) in &tokenizer.keys {
        let terms: Vec<String> =
            parts.iter().flat_map(|part| [quote(part.separator), group(&part.group)]).collect();
        let value = terms[1..].join(" + ");
        values.push((nested_name(prefix, key), value.clone()));
        match TYPES.iter().find(|(ty, _)| *ty == parts[0].ty) {
            Some((_, "text")) => {}
            // A value that cannot be converted stays text.
            Some((_, function)) => typed.push((nested_name(prefix, key), format!("{function}({value})"))),
            None => pattern.refuse(&suggest::help(parts[0].ty, TYPES.map(|(ty, _)| ty)).unwrap_or_default()),
        }
    }
    let regex = pattern.locate(text(tokenizer.regex));
    out.push(
        "parse",
        map([("field", text(source.trim_matches('`'))), ("regex", regex), ("into", text(GROUPS))]),
    );
    let (mut matched, mut failed) = (out.branch(), out.branch());
    if !tokenizer.pairs.is_empty() {
        let [names, values] = [0, 1]
            .map(|side| tokenizer.pairs.iter().map(|pair| group(&pair[side])).collect::<Vec<_>>().join(", "));
        add_named_values(prefix, &format!("[{names}], [{values}]"), &mut matched);
    }
    for values in [values, typed].into_iter().filter(|values| !values.is_empty()) {
        matched.set(values);
    }
    matched.push("drop", text(GROUPS));
    failed.set([("log.flags", r#"["dissect_parsing_error"]"#)]);
    out.push_when(Predicate::Expression(format!("exists({})", reference(GROUPS))), matched, failed);
    Some(())
}

/// Adds fields whose names are in the text. `lists` are the arguments of `object`.
fn add_named_values(prefix: &str, lists: &str, out: &mut StageList) {
    const PAIRS: &str = "dissect_pairs";
    out.fields.has_json = true;
    if !prefix.is_empty() {
        let old = out.fields.may_be_decoded(prefix).then(|| reference(&out.fields.mcpp_name(prefix)));
        let old = old.map(|old| format!(", {old} ?? \"\"")).unwrap_or_default();
        return out.set([(prefix, format!("object({lists}{old})"))]);
    }
    out.push("set", map([(PAIRS, text(format!("object({lists})")))]));
    out.push("parse", map([("field", text(PAIRS)), ("format", text("json")), ("into", text("record"))]));
    out.push("drop", text(PAIRS));
    out.fields.is_open = true;
}

/// The quoted regular expression for the characters that `dissect` trims.
fn trim_pattern(options: &Setting) -> Option<String> {
    let class = format!("[{}]+", regex::escape(options.text_at("trim_chars").unwrap_or(" ")));
    let sides = [("none", None), ("left", Some("^X")), ("right", Some("X$")), ("all", Some("^X|X$"))];
    Some(quote(&options.get("trim_values")?.choose(&sides)??.replace('X', &class)))
}

fn timestamp(options: &Setting, out: &mut StageList) -> Option<()> {
    options.accept(&["test", "id"]);
    let target = options.text_at("target_field").unwrap_or("@timestamp");
    let zone = options.text_at("timezone").map(|zone| format!(", {}", quote(zone))).unwrap_or_default();
    let (field, layouts) = (options.require("field")?, options.require("layouts")?.items());
    let value = match field.text() {
        // Decoded JSON keeps a time that is not RFC 3339 in the record.
        "@timestamp" if out.fields.is_open => reference("record.@timestamp"),
        name => out.fields.read(name, field)?,
    };
    let attempt =
        |layout: &Setting| format!("time({value}, {}{zone})", quote(&time_format(layout.resolved())));
    out.set([(target, layouts.into_iter().map(attempt).collect::<Vec<_>>().join(" ?? "))]);
    Some(())
}
