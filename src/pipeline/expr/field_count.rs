//! One count for each field that a question names: present, absent, or of another type.
//!
//! An expression counts while it is evaluated, so `exists(a) and a > 1` never misses `a`.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::{Expr, ExprNode, FieldRef, ValueExpr};
use crate::base::event::{Field, Value};
use crate::base::text::human::clean;
use crate::base::text::template::to_utf8;

/// A field that this many events have lacked, before any had it, is probably a mistake.
pub const ENOUGH_ABSENCES: u64 = 100;

/// An example is masked before it is shortened, so more than the shown part is kept.
const MAX_EXAMPLE_LEN: usize = 4096;

/// What the events have shown about a field. The lanes share it.
#[derive(Debug, Default)]
pub struct FieldCount {
    is_present: AtomicBool,
    /// Counted until the field is present, and only up to about [`ENOUGH_ABSENCES`].
    absent: AtomicU64,
    other_type: AtomicU64,
    /// Whether a value of another type was compared with a quantity, and starts like one, perhaps after a sign.
    may_be_quantity: AtomicBool,
    example: OnceLock<String>,
}

impl FieldCount {
    /// Counts an event that has the field, or lacks it.
    #[inline]
    pub fn note(&self, is_present: bool) {
        if self.is_present() {
            return;
        }
        if is_present {
            self.is_present.store(true, Relaxed);
        } else if self.absent() < ENOUGH_ABSENCES {
            self.add_absent(1);
        }
    }

    /// Counts several events without the field.
    pub fn add_absent(&self, events: u64) {
        self.absent.fetch_add(events, Relaxed);
    }

    /// Counts a value that could not be compared or converted. A log's own way to say "none" is no value.
    #[cold]
    pub fn note_other_type(&self, value: Value<'_>, wants_quantity: bool) {
        let mut scratch = Vec::new();
        let text = to_utf8(value, &mut scratch);
        if matches!(&*text, b"" | b"-" | b"null") {
            return;
        }
        self.other_type.fetch_add(1, Relaxed);
        self.may_be_quantity.fetch_or(wants_quantity && text.iter().take(3).any(u8::is_ascii_digit), Relaxed);
        self.note_example(value);
    }

    /// Keeps the first value that a step could not use.
    pub fn note_example(&self, value: Value<'_>) {
        self.example.get_or_init(|| {
            let mut scratch = Vec::new();
            let text = to_utf8(value, &mut scratch);
            clean(&text[..text.len().min(MAX_EXAMPLE_LEN)], true).into_owned()
        });
    }

    /// Whether any event had the field.
    #[inline]
    pub fn is_present(&self) -> bool {
        self.is_present.load(Relaxed)
    }

    /// The events that lacked the field before that.
    #[inline]
    pub fn absent(&self) -> u64 {
        self.absent.load(Relaxed)
    }

    /// The values of another type.
    pub fn other_type(&self) -> u64 {
        self.other_type.load(Relaxed)
    }

    /// Whether one of them may be a quantity in another spelling, such as `1,250`.
    pub fn may_be_quantity(&self) -> bool {
        self.may_be_quantity.load(Relaxed)
    }

    /// The first value that could not be used, unmasked.
    pub fn example(&self) -> Option<&str> {
        self.example.get().map(String::as_str)
    }
}

/// What an expression expects of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldRole {
    /// It needs the value.
    Read,
    /// It may be missing, as for `exists` and `??`.
    Tested,
    /// It is one of several spellings, of which most are missing.
    Alternative,
}

/// One mention of a field in an expression.
pub struct FieldUse<'a> {
    /// The field.
    pub field: Field,
    /// Its place in the expression.
    pub range: Range<usize>,
    /// What the expression expects.
    pub role: FieldRole,
    name: &'a FieldRef,
}

impl<'a> FieldUse<'a> {
    fn new(name: &'a FieldRef, role: FieldRole) -> FieldUse<'a> {
        FieldUse { field: name.field, range: name.range.clone(), role, name }
    }

    /// Lets the evaluation count what it finds here, also in later clones of the expression.
    pub fn count_in(&self, count: &Arc<FieldCount>) {
        self.name.count.get_or_init(|| count.clone());
    }
}

impl Expr {
    /// The mentions of fields, from left to right.
    pub fn field_uses(&self) -> Vec<FieldUse<'_>> {
        let mut uses = Vec::new();
        if !self.field_names().is_empty() {
            self.root.visit_fields(&mut |name, role| uses.push(FieldUse::new(name, role)));
        }
        uses
    }

    /// Whether no event without the field satisfies the condition.
    pub fn requires(&self, field: Field) -> bool {
        requires(&self.root, field)
    }
}

impl ValueExpr {
    /// The mentions of fields, from left to right.
    pub fn field_uses(&self) -> Vec<FieldUse<'_>> {
        let mut uses = Vec::new();
        self.root.visit_fields(&mut |name, role| uses.push(FieldUse::new(name, role)));
        uses
    }
}

fn requires(node: &ExprNode, field: Field) -> bool {
    match node {
        ExprNode::And(nodes) => nodes.iter().any(|node| requires(node, field)),
        ExprNode::Or(nodes) => nodes.iter().all(|node| requires(node, field)),
        ExprNode::Exists(name) | ExprNode::Is(name) => name.field == field,
        ExprNode::Compare(compare) => compare.subject.field == field && !compare.holds_if_missing(),
        _ => false,
    }
}
