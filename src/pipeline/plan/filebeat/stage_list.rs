//! A list of stages under construction, with the operations that inputs, processors and outputs share.

use crate::base::config::document::{Node, NodeValue};

use super::condition::Predicate;
use super::fields::{DECODED_MESSAGE, FieldSet, nested_name, reference};
use super::patterns::split_container_values;
use super::setting::Setting;
use super::tree::{flag, list, map, quote, text};

/// A larger JSON object stays text: a record holds at most 65,535 fields, and later stages need room for theirs.
const MAX_MEMBERS: usize = 60_000;

/// The field that holds `tags` while JSON is decoded.
const CONFIGURED_TAGS: &str = "configured_tags";

#[derive(Default)]
pub(super) struct StageList {
    pub stages: Vec<Node>,
    /// The fields after the last stage.
    pub fields: FieldSet,
}

impl StageList {
    pub fn push(&mut self, kind: &str, mut settings: Node) {
        if matches!(kind, "drop" | "keep" | "rename" | "set") {
            self.make_literal(&mut settings, kind != "set");
        }
        // Filebeat's processors never change the text that a field came from.
        if let ("parse", NodeValue::Map(entries)) = (kind, &mut settings.value) {
            let option = flag(true);
            entries.push(("keep_text".to_owned(), option.range.clone(), option));
        }
        self.stages.push(map([(kind, settings)]));
    }

    /// Puts the names of fields into backticks where they could cover more than in Filebeat, to which a decoded key with a dot
    /// is no path. `has_names` is false if only the keys of the settings are names.
    fn make_literal(&self, settings: &mut Node, has_names: bool) {
        let literal = |name: &str| {
            let has_members = self.fields.subtree(name).iter().any(|other| other != name);
            let may_cover_more = self.fields.has_json || self.fields.is_open || has_members;
            if may_cover_more && !name.ends_with(".*") { format!("`{name}`") } else { name.to_owned() }
        };

        match &mut settings.value {
            NodeValue::Text { text: name, .. } if has_names => {
                *settings = Node { range: settings.range.clone(), ..text(literal(name)) }
            }
            NodeValue::List(items) => items.iter_mut().for_each(|item| self.make_literal(item, has_names)),
            NodeValue::Map(entries) => {
                for (key, _, value) in entries {
                    *key = literal(key);
                    self.make_literal(value, has_names);
                }
            }
            _ => {}
        }
    }

    /// An empty list that starts with the current fields.
    pub fn branch(&self) -> StageList {
        StageList { stages: Vec::new(), fields: self.fields.clone() }
    }

    /// Appends two branches, of which a condition selects one.
    pub fn push_when(&mut self, condition: Predicate, then: StageList, otherwise: StageList) {
        match condition {
            Predicate::Constant(value) => {
                let selected = if value { then } else { otherwise };
                self.stages.extend(selected.stages);
                self.fields = selected.fields;
            }
            _ if then.stages.is_empty() && otherwise.stages.is_empty() => {}
            _ if then.stages.is_empty() => self.push_when(condition.negate(), otherwise, then),
            Predicate::Expression(when) => {
                self.stages.push(map([
                    ("when", text(when)),
                    ("stages", list(then.stages)),
                    ("else", list(otherwise.stages)),
                ]));
                self.fields = then.fields;
                self.fields.merge(otherwise.fields);
            }
        }
    }

    /// Keeps the events that match a condition from `setting`.
    pub fn filter(&mut self, condition: Predicate, setting: &Setting) {
        if condition != Predicate::Constant(true) {
            self.push("filter", setting.locate(text(condition.to_text())));
        }
    }

    /// Sets fields to the values of expressions.
    pub fn set(&mut self, values: impl IntoIterator<Item = (impl AsRef<str>, impl Into<String>)>) {
        let values =
            map(values.into_iter().map(|(name, value)| (self.fields.add(name.as_ref()), text(value))));
        self.push("set", values);
    }

    /// Adds `kubernetes.*` and the image.
    pub fn add_pod(&mut self) {
        self.fields.add("container.image.name");
        let target = self.fields.add("kubernetes");
        self.push("enrich", map([("image", flag(true)), ("pod_into", text(target))]));
    }

    /// Removes the message: the Beats layout omits an empty one.
    pub fn clear_message(&mut self) {
        self.set([("message", quote(""))]);
    }

    pub fn add_constants(&mut self, prefix: &str, values: &Setting) {
        let (mut constants, mut replaced) = (Vec::new(), Vec::new());
        for (name, value) in values.leaves().into_iter().filter(|(_, value)| !value.is_empty()) {
            match nested_name(prefix, &name).as_str() {
                "tags" => self.add_tags("tags", value),
                name if name == "message" || value.has_container_values() => {
                    self.set([(name, text_expression(value))])
                }
                name => {
                    replaced.extend(self.fields.may_be_decoded(name).then(|| text(format!("record.{name}"))));
                    constants.push((self.fields.add(name), value.to_node()));
                }
            }
        }
        if !replaced.is_empty() {
            self.push("drop", list(replaced));
        }
        if !constants.is_empty() {
            self.push("enrich", values.locate(map([("fields", map(constants))])));
        }
    }

    pub fn add_tags(&mut self, target: &str, tags: &Setting) {
        let tags: Vec<String> = tags.items().into_iter().map(text_expression).collect();
        let existing = match self.fields.subtree(target).is_empty() {
            true => String::new(),
            false => format!("({} ?? []) + ", reference(&self.fields.mcpp_name(target))),
        };
        self.set([(target, format!("{existing}[{}]", tags.join(", ")))]);
    }

    /// Applies `fields`, `fields_under_root` and `tags` of an input or of the whole file.
    pub fn add_fields_and_tags(&mut self, section: &Setting) {
        let prefix = if section.is_on("fields_under_root") { "" } else { "fields" };
        match section.get("fields") {
            Some(fields) if fields.is_list() => {
                fields.skip("Filebeat ignores a list here too; remove each `-`")
            }
            Some(fields) => self.add_constants(prefix, fields),
            None => {}
        }
        if let Some(tags) = section.get("tags") {
            self.add_tags("tags", tags);
        }
    }

    /// Gives events the members of Docker's JSON wrapper, as if it had been decoded into `target`.
    pub fn add_docker_wrapper(&mut self, target: &str, options: &Setting) {
        options.accept(&["add_error_key", "expand_keys", "ignore_decoding_error", "overwrite_keys"]);
        let members = [("log", "message"), ("time", "text(engine_time)"), ("stream", "stream")]
            .map(|(name, value)| (nested_name(target, name), value));
        let is_copied = Predicate::Expression(format!("exists({})", reference(&members[0].0)));
        self.set(members.into_iter().filter(|(name, _)| name != "stream"));
        let mut copied = self.branch();
        copied.clear_message();
        self.push_when(is_copied, copied, self.branch());
    }

    /// Decodes the JSON object in a field into `target`; an empty target is the top level. With `consumes`, a decoded
    /// message is removed.
    pub fn decode_json(&mut self, field: &str, target: &str, consumes: bool, options: &Setting) {
        options.accept(&["ignore_decoding_error"]);
        let overwrites = options.is_on("overwrite_keys");
        let source = self.fields.mcpp_name(field);
        let (mut valid, mut invalid) = (self.branch(), self.branch());
        let into = match target {
            "" => "record".to_owned(),
            "message" => valid.fields.add(DECODED_MESSAGE),
            _ => valid.fields.add(target),
        };
        // Tags select routes, so a line's own must not displace the configured ones.
        let keeps_tags = target.is_empty() && !overwrites && self.fields.names.contains("tags");
        if keeps_tags {
            valid.push("rename", map([("record.tags", text(CONFIGURED_TAGS))]));
        }
        valid.push("parse", map([("field", text(&source)), ("format", text("json")), ("into", text(into))]));
        valid.fields.has_json = true;
        if keeps_tags {
            valid.push("rename", map([(format!("record.{CONFIGURED_TAGS}"), text("tags"))]));
        }
        let marks_errors = options.is_on("add_error_key");
        let error = nested_name(if consumes { target } else { "" }, "error");
        if marks_errors {
            let key = options.text_at("message_key").filter(|_| consumes);
            valid.mark_unusable_members(&source, key, overwrites && target.is_empty(), &error);
        }
        if consumes || target == "message" {
            valid.clear_message();
        }
        if target.is_empty() && field == "message" && !consumes && !overwrites {
            // Later processors would not mask this part of the message.
            valid.push("drop", text(DECODED_MESSAGE));
        }
        valid.fields.expands_keys |= options.is_on("expand_keys");
        valid.fields.is_open |= target.is_empty();
        if target.is_empty() && !consumes {
            valid.prefer_decoded(&|_| overwrites, overwrites && !self.fields.is_in_input);
        }
        if target.is_empty() && (consumes || overwrites) {
            let time = overwrites.then(|| text("timestamp"));
            valid
                .push("rename", map([(DECODED_MESSAGE, Some(text("message"))), ("record.@timestamp", time)]));
        }
        if marks_errors {
            invalid.mark_undecoded(field, &source, &error, consumes);
        }
        // A member takes five bytes, so the members of a short text need no counting.
        let is_object = format!(
            r#"(type_of(parse_json({0})) == "object" and (length({0}) <= {1} or length(parse_json({0})) <= {MAX_MEMBERS}))"#,
            reference(&source),
            5 * MAX_MEMBERS,
        );
        let needs_no_test = Predicate::Constant(valid.stages.len() == 1 && invalid.stages.is_empty());
        self.push_when(Predicate::any([needs_no_test, Predicate::Expression(is_object)]), valid, invalid);
    }

    /// Lets a decoded line's own values replace the selected [metadata](FieldSet::metadata). With `replaces_objects`, a text
    /// such as `"agent":"curl"` replaces the whole object.
    pub fn prefer_decoded(&mut self, is_selected: &dyn Fn(&str) -> bool, replaces_objects: bool) {
        let names = self.fields.metadata.intersection(&self.fields.names).filter(|name| is_selected(name));
        let names = Vec::from_iter(names.cloned());
        let root = |name: &str| name.split('.').next().unwrap_or_default().to_owned();

        for names in names.chunk_by(|a, b| root(a) == root(b)) {
            let root = root(&names[0]);
            let (mut merged, mut replaced) = (self.branch(), self.branch());
            merged.set(names.iter().map(|name| (name, format!("record.{name} ?? {name}"))));
            replaced.push("drop", list(names.iter().map(text)));

            // The Beats layout decides about a text in `log`.
            if replaces_objects && root != "log" {
                let is_text =
                    format!(r#"(exists(record.{root}) and not type_of(record.{root}) == "object")"#);
                self.push_when(Predicate::Expression(is_text), replaced, self.branch());
            }
            // A key with dots counts only with `expand_keys`.
            let is_object = Predicate::Expression(format!(
                r#"(exists(record.{root}) and type_of(record.{root}) == "object")"#
            ));
            let may_have = Predicate::any([Predicate::Constant(self.fields.expands_keys), is_object]);
            self.push_when(may_have, merged, self.branch());
        }
    }

    /// Marks text that was not decoded. An input needs an object, while `decode_json_fields` accepts any JSON, and passes
    /// over a field that is no text.
    fn mark_undecoded(&mut self, field: &str, source: &str, error: &str, is_input: bool) {
        let value = reference(source);
        if is_input {
            let condition = format!(r#"(not type_of(parse_json({value})) == "object")"#);
            return self.mark_error(
                error,
                condition,
                [("message", quote("Error decoding JSON: not a JSON object"))],
            );
        }
        // An input that has decoded its line leaves an empty message, where Filebeat has none.
        let is_set = if field == "message" { r#" and message != """# } else { "" };
        let condition = format!(
            r#"(type_of({value}) == "text"{is_set} and not exists(parse_json({value})) and trim({value}) != "null")"#
        );
        let message = quote("parsing input as JSON: invalid JSON");
        self.mark_error(error, condition, [("message", message), ("data", value), ("field", quote(field))]);
    }

    /// Marks a decoded object that has no text under `message_key`, or that `overwrites` fields with unusable values.
    fn mark_unusable_members(
        &mut self,
        source: &str,
        message_key: Option<&str>,
        overwrites: bool,
        error: &str,
    ) {
        /// Filebeat's two layouts of `@timestamp`.
        const TIME: &str =
            r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(([.,]\d+)?(Z|[+-]\d\d:\d\d)|[.,]\d{3}[+-]\d{4})$";
        let member = |key: &str| format!("parse_json({})[{}]", reference(source), quote(key));
        let mut mark = |condition, message| self.mark_error(error, condition, [("message", message)]);
        if let Some(key) = message_key {
            let [missing, no_text] =
                [format!("Key '{key}' not found"), format!("Value of key '{key}' is not a string")]
                    .map(|text| quote(&text));
            let value = member(key);
            mark(
                format!(r#"(not type_of({value}) == "text")"#),
                format!("if exists({value}) then {no_text} else {missing}"),
            );
        }
        for (key, valid, fault, end) in
            [("@timestamp", TIME, "parse error on ", ")"), ("type", "^[^_]", "invalid value [", "])")]
        {
            let (value, start) = (member(key), format!("{key} not overwritten ("));
            let is_text = format!(r#"type_of({value}) == "text""#);
            if overwrites {
                mark(
                    format!(r#"(exists({value}) and not ({is_text} and {value} matches "{valid}"))"#),
                    format!(
                        r#"if {is_text} then "{start}{fault}" + text({value}) + "{end}" else "{start}not string)""#
                    ),
                );
            }
        }
    }

    /// Sets the object `error` of the events that meet the condition, as `add_error_key` does.
    fn mark_error<const N: usize>(&mut self, error: &str, condition: String, members: [(&str, String); N]) {
        let mut marked = self.branch();
        let members = members.into_iter().chain([("type", quote("json"))]);
        marked.set(members.map(|(name, value)| (format!("{error}.{name}"), value)));
        self.push_when(Predicate::Expression(condition), marked, self.branch());
    }
}

/// The expression for a text that may have values of a discovered container.
pub(super) fn text_expression(setting: &Setting) -> String {
    let mut terms = Vec::new();
    for (literal, value) in split_container_values(setting.text_with_container_values()) {
        terms.push(quote(literal));
        if let Some((name, default)) = value {
            let field = FieldSet::of_container().read(name, setting).unwrap_or_else(|| quote(""));
            terms.push(
                default.map_or_else(|| field.clone(), |default| format!("({field} ?? {})", quote(default))),
            );
        }
    }
    terms.join(" + ")
}
