//! Finds the fields of a gate that cannot match, because the records have their values under another name or in
//! another form.
//!
//! * Every selected record counts, because the first one with a similar name may come late.
//! * A field that is merely absent is no obstacle: a log without errors has no `error.message`.
//! * The exception is an exemption such as `deployment != "db"`, which is false for a record without a deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use super::name_likeness::{Likeness, likeness};
use crate::base::event::field::{FILE, LABEL_PREFIX, RECORD_PREFIX};
use crate::base::event::{Batch, Field, Value};
use crate::pipeline::expr::operations::OperationKind;
use crate::pipeline::expr::{EvalScratch, Expr};
use crate::pipeline::stages::watch::leaves;

/// A longer name is rather data.
const MAX_NAME_LEN: usize = 100;

/// The number of related names with which a gate is tried, for each of its fields.
const MAX_VARIANTS: usize = 64;

/// Watches the fields of a gate that records must bring themselves.
#[derive(Debug, Default)]
pub(super) struct FieldWatch {
    names: Vec<WatchedName>,
    comparisons: Vec<WatchedComparison>,
    exemption: Option<WatchedExemption>,
}

#[derive(Debug)]
struct WatchedExemption {
    field: Field,
    /// The gate that exempts no record for lacking the field.
    intended: Expr,
    has_matched: AtomicBool,
}

#[derive(Debug)]
struct WatchedName {
    field: Field,
    /// The whole gate, if it reads the field's value and not only whether it exists.
    reader: Option<Expr>,
    is_found: AtomicBool,
    /// The name that was probably meant.
    meant: OnceLock<String>,
    /// The gate with a related name in place of the field.
    variants: Mutex<BTreeMap<String, Option<Expr>>>,
}

#[derive(Debug)]
struct WatchedComparison {
    comparison: Expr,
    field: Field,
    wants_unit: bool,
    has_compared: AtomicBool,
    /// Whether a record has a quantity that it cannot compare.
    has_missed: AtomicBool,
}

impl FieldWatch {
    pub(super) fn new(gate: &Expr) -> FieldWatch {
        let mut watch = FieldWatch { exemption: WatchedExemption::new(gate), ..FieldWatch::default() };
        let mut is_read = BTreeMap::new();
        for operation in gate.operations() {
            match operation.kind {
                OperationKind::Read(field) => _ = is_read.insert(field, true),
                OperationKind::Test(field) => _ = is_read.entry(field).or_insert(false),
                OperationKind::Compare { comparison, wants_unit } => {
                    watch.comparisons.extend(WatchedComparison::new(comparison, wants_unit));
                }
            }
        }

        for (field, is_read) in is_read.into_iter().filter(|(field, _)| !is_provided(*field)) {
            watch.names.push(WatchedName {
                field,
                reader: is_read.then(|| gate.clone()),
                is_found: AtomicBool::new(false),
                meant: OnceLock::new(),
                variants: Mutex::default(),
            });
        }
        watch
    }

    pub(super) fn observe(&self, batch: &Batch) {
        let mut names = None;
        for watched in self.names.iter().filter(|watched| !watched.is_found.load(Ordering::Relaxed)) {
            if batch.alive().any(|at| batch.has_value(at, watched.field, watched.field.name())) {
                watched.is_found.store(true, Ordering::Relaxed);
            } else if watched.meant.get().is_none()
                && let Some(meant) = watched.find_meant(batch, names.get_or_insert_with(|| names_in(batch)))
            {
                watched.meant.get_or_init(|| meant);
            }
        }
        self.comparisons.iter().for_each(|watched| watched.observe(batch));
        if let Some(exemption) = &self.exemption {
            exemption.observe(batch);
        }
    }

    /// The reasons why the gate could not match, each with its remedy.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let of_names = self.names.iter().filter_map(WatchedName::obstacle);
        let of_comparisons = self.comparisons.iter().filter_map(WatchedComparison::obstacle);
        let of_exemption = self.exemption.as_ref().and_then(WatchedExemption::obstacle);
        of_names.chain(of_comparisons).chain(of_exemption).collect()
    }
}

impl WatchedExemption {
    fn new(gate: &Expr) -> Option<WatchedExemption> {
        let (field, intended) = gate.with_container_fields()?;
        Some(WatchedExemption { field, intended, has_matched: AtomicBool::new(false) })
    }

    fn observe(&self, batch: &Batch) {
        let mut scratch = EvalScratch::default();
        if batch.alive().any(|at| self.intended.eval(batch, at, &mut scratch)) {
            self.has_matched.store(true, Ordering::Relaxed);
        }
    }

    fn obstacle(&self) -> Option<String> {
        let name = self.field.name();
        self.has_matched.load(Ordering::Relaxed).then(|| {
            format!("a record would match, but has no `{name}`, which makes `!=` and `not in` false; write `not {name} == …`")
        })
    }
}

impl WatchedName {
    fn own_name(&self) -> &str {
        self.field.name().trim_start_matches(RECORD_PREFIX)
    }

    fn find_meant(&self, batch: &Batch, names: &BTreeSet<Vec<u8>>) -> Option<String> {
        let mut related = Vec::new();
        for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
            match likeness(self.own_name(), name) {
                Likeness::NearMiss => return Some(leaves::to_shown(name)),
                Likeness::Related => related.push(name),
                Likeness::Unrelated => {}
            }
        }
        related.into_iter().find(|name| self.matches_with(name, batch)).map(leaves::to_shown)
    }

    /// Whether the gate would match a record if it read `name` in place of the field.
    fn matches_with(&self, name: &str, batch: &Batch) -> bool {
        let Some(gate) = &self.reader else { return false };
        let mut variants = self.variants.lock().unwrap_or_else(PoisonError::into_inner);
        if variants.len() < MAX_VARIANTS && !variants.contains_key(name) {
            variants.insert(name.to_owned(), renamed(gate, self.field.name(), name));
        }

        let Some(Some(variant)) = variants.get(name) else { return false };
        let mut scratch = EvalScratch::default();
        batch.alive().any(|at| variant.eval(batch, at, &mut scratch))
    }

    fn obstacle(&self) -> Option<String> {
        if self.is_found.load(Ordering::Relaxed) {
            return None;
        }

        let (name, meant) = (self.field.name(), self.meant.get()?);
        Some(if meant == self.own_name() {
            format!("records have `{name}` only inside a list; name one value, as in `a[0].b`")
        } else {
            format!("no record has the field `{name}`, but some have `{meant}`; correct the name")
        })
    }
}

impl WatchedComparison {
    /// `None` unless it compares one field whose type only the records show.
    fn new(comparison: Expr, wants_unit: bool) -> Option<WatchedComparison> {
        let [(name, _)] = comparison.field_names()[..] else { return None };
        let field = Field::named(name);
        (!is_provided(field)).then(|| WatchedComparison {
            comparison,
            field,
            wants_unit,
            has_compared: AtomicBool::new(false),
            has_missed: AtomicBool::new(false),
        })
    }

    fn observe(&self, batch: &Batch) {
        for at in batch.alive() {
            if self.has_compared.load(Ordering::Relaxed) {
                return;
            }

            let is_quantity = match batch.value(at, self.field) {
                Value::Missing => continue,
                Value::Text(text) | Value::Escaped(text) => text.first().is_some_and(u8::is_ascii_digit),
                Value::Json(text) => self.wants_unit && text.first().is_some_and(u8::is_ascii_digit),
                _ => self.wants_unit,
            };
            if self.comparison.can_compare(batch, at) {
                self.has_compared.store(true, Ordering::Relaxed);
            } else if is_quantity {
                self.has_missed.store(true, Ordering::Relaxed);
            }
        }
    }

    fn obstacle(&self) -> Option<String> {
        if self.has_compared.load(Ordering::Relaxed) || !self.has_missed.load(Ordering::Relaxed) {
            return None;
        }

        let remedy = if self.wants_unit {
            "compare a plain number with a number"
        } else {
            "give both sides the same type"
        };
        Some(format!("`{}` fits no value of `{}`; {remedy}", self.comparison.as_str(), self.field.name()))
    }
}

/// Whether mcpp itself provides a field, so that its name is spelt correctly.
fn is_provided(field: Field) -> bool {
    field.known().is_some() || field.is_pattern() || field.is_export_key() || field.name() == FILE
}

/// The names of the values that the selected records have.
fn names_in(batch: &Batch) -> BTreeSet<Vec<u8>> {
    let mut names = BTreeSet::new();
    let mut add = |name: &[u8], value: Value<'_>| {
        if name.len() <= MAX_NAME_LEN
            && !matches!(value, Value::Json(b"null" | [b'[', ..]))
            && !names.contains(name)
        {
            names.insert(name.to_vec());
        }
    };

    let mut origins = BTreeSet::new();
    for at in batch.alive() {
        let row = &batch.rows[at];
        leaves::of_record(batch, at, &mut add);
        if origins.insert(row.origin) {
            for (label, _) in &batch.origin(row).origin.labels {
                add(format!("{LABEL_PREFIX}{label}").as_bytes(), Value::Bool(true));
            }
        }
    }
    for (field, _) in batch.columns().iter().filter(|(field, _)| field.known().is_none()) {
        if batch.alive().any(|at| batch.has_value(at, *field, field.name())) {
            add(field.name().as_bytes(), Value::Bool(true));
        }
    }
    names
}

/// The gate with another name for one of its fields. `None` if that is no valid name, or one of mcpp's own.
fn renamed(gate: &Expr, old: &str, new: &str) -> Option<Expr> {
    let field = Field::named(new);
    if is_provided(field) || field.alias_target().is_some() {
        return None;
    }

    let mut text = gate.as_str().to_owned();
    for (_, range) in gate.field_names().into_iter().rev().filter(|(name, _)| *name == old) {
        text.get(range.clone())?;
        text.replace_range(range, new);
    }
    Expr::parse(text.as_str()).ok()
}
