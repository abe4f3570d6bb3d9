//! The static schema of events at one point in a pipeline.

use std::sync::LazyLock;

use super::field::{Field, FieldType, KNOWN, PATTERN};

/// Whether every event has the field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// Every event has it.
    Always,
    /// Some events have it.
    Maybe,
}

/// A field of a schema.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SchemaField {
    /// The field.
    pub field: Field,
    /// Type of its values.
    pub ty: FieldType,
    /// Whether every event has it.
    pub presence: Presence,
    /// Kind of the source or stage that sets it, for messages.
    pub from: String,
}

/// Every event has a pattern. Its type is unknown, because a record's own field of that name takes precedence.
static PATTERN_FIELD: LazyLock<SchemaField> = LazyLock::new(|| SchemaField {
    field: Field::named(PATTERN),
    ty: FieldType::Json,
    presence: Presence::Always,
    from: "message".to_owned(),
});

/// The fields that events have at one point of a pipeline, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Schema {
    fields: Vec<SchemaField>,
    /// Whether events may have further fields that are only known at run time.
    pub open: bool,
    /// Whether earlier stages may have dropped events.
    pub filtered: bool,
    /// Whether a stage before this point has parsed the records.
    pub parsed: bool,
    /// Whether the source delivers parsed events, which a first `parse` for other sources leaves unchanged.
    pub parsed_by_source: bool,
    /// Whether only some of the paths to this point parse their records.
    pub partly_parsed: bool,
    /// The earlier stage that removed or replaced parsed values which the raw text still has, such as the level.
    pub edited_by: Option<&'static str>,
    /// Whether `parse` has told the later stages to leave `message` and `raw` as they are.
    pub keeps_text: bool,
    /// Whether `message` and `raw` may show values of `set`, which the log does not have.
    pub has_set_text: bool,
    /// Whether this point is inside a `when` that may select only some lines of a record, so that they cannot be joined.
    pub conditional: bool,
    /// The earlier stage whose results are lost if `parse` joins lines here.
    pub lost_by_joining: Option<&'static str>,
    /// Whether events may be the elements of a list, which lack the text of their record.
    pub unnested: bool,
    /// Whether every event has passed a `redact`.
    pub redacted: bool,
    /// Whether no event can come from a file.
    pub without_files: bool,
    /// Whether no event can have a container's image or labels.
    pub without_containers: bool,
    /// The labels of containers, one field each: `labels.NAME`.
    labels: Option<SchemaField>,
    /// Removed fields, each with the kind of the stage that removed it.
    removed: Vec<(Field, &'static str)>,
}

impl Schema {
    /// This schema after a stage that drops events.
    pub fn to_filtered(&self) -> Schema {
        Schema { filtered: true, ..self.clone() }
    }

    /// The schema of events that come from either of two paths.
    pub fn union(&self, other: &Schema) -> Schema {
        let partly_parsed = (self.parsed != other.parsed).then_some("parse");
        let survives_joining = self.parsed_by_source || other.parsed_by_source;
        let mut both = Schema {
            fields: Vec::new(),
            open: self.open || other.open,
            filtered: self.filtered || other.filtered,
            parsed: self.parsed && other.parsed,
            parsed_by_source: self.parsed_by_source && other.parsed_by_source,
            partly_parsed: partly_parsed.is_some() || self.partly_parsed || other.partly_parsed,
            edited_by: self.edited_by.or(other.edited_by),
            keeps_text: self.keeps_text && other.keeps_text,
            has_set_text: self.has_set_text || other.has_set_text,
            conditional: self.conditional,
            unnested: self.unnested || other.unnested,
            redacted: self.redacted && other.redacted,
            without_files: self.without_files && other.without_files,
            without_containers: self.without_containers && other.without_containers,
            lost_by_joining: partly_parsed
                .filter(|_| !survives_joining)
                .or(self.lost_by_joining)
                .or(other.lost_by_joining),
            labels: self.labels.clone().or_else(|| other.labels.clone()),
            removed: self.removed.iter().filter(|(field, _)| other.is_removed(*field)).copied().collect(),
        };
        both.fields.extend(self.iter().map(|field| other.widen(field)));
        let only_other = other.iter().filter(|field| self.iter().all(|own| own.field != field.field));
        both.fields.extend(only_other.map(|field| self.widen(field)));
        both
    }

    /// Extends another schema's field to the events of this one.
    fn widen(&self, field: &SchemaField) -> SchemaField {
        let mut field = field.clone();
        let own = self.get(field.field);
        if own.map_or(self.open && field.field.known().is_none(), |own| own.ty != field.ty) {
            field.ty = FieldType::Json;
        }
        if own.is_none_or(|own| own.presence != field.presence) {
            field.presence = Presence::Maybe;
        }
        // Pushdown assumes that the fields of these stages come from the text, so both paths must agree.
        if let Some(own) = own.filter(|_| matches!(field.from.as_str(), "parse" | "extract")) {
            field.from.clone_from(&own.from);
        }
        field
    }

    /// The field, if events have it. Container labels and `pattern` resolve without being listed.
    pub fn get(&self, field: Field) -> Option<&SchemaField> {
        let listed = self.fields.iter().find(|f| f.field == field);
        let listed = listed.or_else(|| field.is_pattern().then(|| &*PATTERN_FIELD));
        listed.or_else(|| self.labels.as_ref().filter(|_| field.is_label() && !self.is_removed(field)))
    }

    /// Declares that events may have container labels, set by the source kind `from`.
    pub fn set_labels(&mut self, from: &str) {
        let (field, ty, presence) = (Field::LABELS, FieldType::Json, Presence::Maybe);
        self.labels = Some(SchemaField { field, ty, presence, from: from.to_owned() });
    }

    /// Copies the label declaration from another schema.
    pub fn copy_labels(&mut self, from: &Schema) {
        self.labels.clone_from(&from.labels);
    }

    /// The kind of the stage that removed this field or its parent object.
    pub fn removed_by(&self, name: &str) -> Option<&'static str> {
        let covers = |field: &Field| {
            let inside = name.strip_prefix(field.name());
            inside.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.removed.iter().find(|(field, _)| covers(field)).map(|(_, by)| *by)
    }

    fn is_removed(&self, field: Field) -> bool {
        !self.removed.is_empty() && self.removed_by(field.name()).is_some()
    }

    /// Marks the records as parsed, which restores all their own fields.
    pub fn mark_parsed(&mut self) {
        (self.parsed, self.partly_parsed) = (true, false);
        self.removed.clear();
    }

    /// Adds or replaces a field.
    pub fn set(&mut self, field: Field, ty: FieldType, presence: Presence, from: &str) {
        self.removed.retain(|(removed, _)| *removed != field);
        let new = SchemaField { field, ty, presence, from: from.to_owned() };
        match self.fields.iter_mut().find(|f| f.field == field) {
            Some(old) => *old = new,
            None => self.fields.push(new),
        }
    }

    /// Adds a [`KNOWN`] field with its built-in type.
    pub fn set_known(&mut self, field: Field, presence: Presence, from: &str) {
        if let Some(known) = field.known() {
            self.set(field, known.ty, presence, from);
        }
    }

    /// Removes a field; `by` is the kind of the stage that does so.
    pub fn remove(&mut self, field: Field, by: &'static str) {
        let stays_in_text =
            self.keeps_text || by == "rename" || matches!(field, Field::LEVEL | Field::TIMESTAMP);
        if stays_in_text && self.get(field).map_or(self.open, |old| old.from == "parse") {
            self.edited_by = Some(by);
        }
        self.fields.retain(|f| f.field != field);
        self.removed.push((field, by));
    }

    /// The fields, in order.
    pub fn iter(&self) -> impl Iterator<Item = &SchemaField> {
        self.fields.iter()
    }

    /// Field names for "did you mean" hints, including built-in fields that are not set here.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.fields.iter().map(|f| f.field.name().to_owned()).collect();
        for name in KNOWN.iter().map(|known| known.name).chain([PATTERN]) {
            if !names.iter().any(|n| n == name) {
                names.push(name.to_owned());
            }
        }
        names
    }
}
