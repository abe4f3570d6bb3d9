//! Interns field names, so that an encoder decides once per name how to write it.
//!
//! * The members of a program's records vary from line to line, but they come from a small set.
//! * Each encoder has one table per thread. What it stores depends on the name alone, not on a sink's settings.
//! * Names come from log text, so the table is emptied when it grows large. An id is valid only for the current event.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Index;
use std::rc::Rc;

use crate::base::event::{Batch, Event, Field, Span};
use crate::base::lexer::short_text::{BLOCK, PaddedText, have_prefix};

/// The table is emptied before an event if it has more names, or more bytes of names.
const MAX_NAMES: usize = 2048;
const MAX_BYTES: usize = 128 << 10;

/// A name that is taken is changed at most this often, so that many equal names do not take quadratic time and space.
const MAX_CHANGES: usize = 32;

/// The index of short names has 2 to the power of this many slots.
const RECENT_BITS: u32 = 8;

/// Fields are numbered consecutively, so few pipelines have two that share a slot.
const FIELD_SLOTS: usize = 512;

/// What an encoder derives from a name.
pub trait NameInfo {
    /// Derives it.
    fn new(name: &str) -> Self;
}

/// A name's number in a [`NameTable`]. Numbers are consecutive from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameId(pub u32);

/// An interned name.
pub struct NameEntry<T> {
    /// The name, unescaped and with invalid UTF-8 replaced.
    pub name: Rc<str>,
    /// What the encoder derived from it.
    pub info: T,
    /// The field that [`NameTable::field`] gave this name; of several, a custom one.
    pub field: Option<Field>,
    /// The last event whose record had this key, and the index of its last such pair.
    key_in: (u64, usize),
    /// The last event in which the name was taken.
    taken_in: u64,
}

/// A slot of the index of short names.
#[derive(Clone, Copy)]
struct RecentName {
    block: [u8; BLOCK],
    /// Too large for any name if the slot is empty.
    length: u32,
    id: NameId,
}

/// The names that an encoder has seen, and their use in the current event.
pub struct NameTable<T> {
    entries: Vec<NameEntry<T>>,
    ids: HashMap<Rc<str>, NameId>,
    /// Finds most names faster than `ids`. A name is in the slot of its hash or in the neighbour.
    recent: Box<[RecentName; 1 << RECENT_BITS]>,
    /// The names of the fields that were written last, by the field's number.
    fields: Box<[Option<(Field, NameId)>; FIELD_SLOTS]>,
    bytes: usize,
    /// The number of the current event, from 1.
    event: u64,
    /// The key of each pair of the current record.
    keys: Vec<NameId>,
    has_duplicates: bool,
    /// The last number that a name of the current event got.
    numbered: usize,
}

impl<T> Default for NameTable<T> {
    fn default() -> NameTable<T> {
        NameTable {
            entries: Vec::new(),
            ids: HashMap::new(),
            recent: Box::new(
                [RecentName { block: [0; BLOCK], length: u32::MAX, id: NameId(0) }; 1 << RECENT_BITS],
            ),
            fields: Box::new([None; FIELD_SLOTS]),
            bytes: 0,
            event: 0,
            keys: Vec::new(),
            has_duplicates: false,
            numbered: 0,
        }
    }
}

impl<T> Index<NameId> for NameTable<T> {
    type Output = NameEntry<T>;

    fn index(&self, id: NameId) -> &NameEntry<T> {
        &self.entries[id.0 as usize]
    }
}

impl<T: NameInfo> NameTable<T> {
    /// Starts an event. Returns `true` if the table is empty, so that earlier ids are invalid.
    #[inline]
    pub fn begin(&mut self) -> bool {
        if self.entries.len() > MAX_NAMES || self.bytes > MAX_BYTES {
            *self = NameTable::default();
        }
        (self.event, self.numbered) = (self.event + 1, 0);
        self.entries.is_empty()
    }

    /// Interns the keys of the event's record. Returns whether each is stored exactly as its name: valid UTF-8 without a
    /// backslash. Call it once per event.
    #[inline]
    pub fn read_keys(&mut self, event: &Event<'_>) -> bool {
        let (batch, text, mut is_literal) = (event.batch, event.batch.text.view(), true);
        let pairs = batch.record_fields(event.row());
        let mut keys = std::mem::take(&mut self.keys);
        keys.resize(pairs.len(), NameId(0));
        self.has_duplicates = false;
        for (at, (pair, key)) in pairs.iter().zip(&mut keys).enumerate() {
            let known = text
                .onwards(pair.key)
                .first_chunk()
                .and_then(|block| self.find_recent(block, pair.key.len()));
            *key = known.unwrap_or_else(|| self.intern_key(batch, pair.key, &mut is_literal));
            let (last_event, _) =
                std::mem::replace(&mut self.entries[key.0 as usize].key_in, (self.event, at));
            self.has_duplicates |= last_event == self.event;
        }
        self.keys = keys;
        is_literal
    }

    #[inline(never)]
    fn intern_key(&mut self, batch: &Batch, key: Span, is_literal: &mut bool) -> NameId {
        let mut scratch = Vec::new();
        let name = String::from_utf8_lossy(batch.text.plain(key, &mut scratch));
        *is_literal &= matches!(name, Cow::Borrowed(_)) && !batch.text.stored(key).contains(&b'\\');
        self.intern(&name)
    }

    /// The id of a name.
    pub fn intern(&mut self, name: &str) -> NameId {
        let mut block = [0; BLOCK];
        block.iter_mut().zip(name.bytes()).for_each(|(to, from)| *to = from);
        if let Some(id) = self.find_recent(&block, name.len()) {
            return id;
        }
        let id = self.ids.get(name).copied().unwrap_or_else(|| self.insert(name));
        // A key with the same bytes could be an escaped form of another name.
        if name.len() <= BLOCK && !name.contains('\\') {
            let (slot, recent) =
                (slot_of(&block, name.len()), RecentName { block, length: name.len() as u32, id });
            self.recent[slot ^ 1] = std::mem::replace(&mut self.recent[slot], recent);
        }
        id
    }

    /// Like [`NameTable::intern`], for a name that is used for many events.
    #[inline(always)]
    pub fn intern_padded(&mut self, name: &PaddedText) -> NameId {
        let known = name.as_block().and_then(|block| self.find_recent(block, name.as_bytes().len()));
        known.unwrap_or_else(|| self.intern(&String::from_utf8_lossy(name.as_bytes())))
    }

    fn insert(&mut self, name: &str) -> NameId {
        let (id, info, name) = (NameId(self.entries.len() as u32), T::new(name), Rc::<str>::from(name));
        self.bytes += name.len();
        self.entries.push(NameEntry { name: name.clone(), info, field: None, key_in: (0, 0), taken_in: 0 });
        self.ids.insert(name, id);
        id
    }

    /// Looks up the first `length` bytes of a block.
    #[inline(always)]
    fn find_recent(&self, block: &[u8; BLOCK], length: usize) -> Option<NameId> {
        let slot = (length <= BLOCK).then(|| slot_of(block, length))?;
        let find = |slot: usize| {
            let recent = &self.recent[slot];
            (recent.length as usize == length && have_prefix(&recent.block, block, length))
                .then_some(recent.id)
        };
        find(slot).or_else(|| find(slot ^ 1))
    }

    /// The id of a field's name in this encoder's output. `name` must always give the same name for a field.
    #[inline(always)]
    pub fn field(&mut self, field: Field, name: impl FnOnce() -> Cow<'static, str>) -> NameId {
        match self.fields[field.number() % FIELD_SLOTS] {
            Some((known, id)) if known == field => id,
            _ => self.intern_field(field, &name()),
        }
    }

    #[cold]
    fn intern_field(&mut self, field: Field, name: &str) -> NameId {
        let id = self.intern(name);
        // A custom field has a higher number than the built-in ones.
        let known = &mut self.entries[id.0 as usize].field;
        *known = Some(field).max(*known);
        self.fields[field.number() % FIELD_SLOTS] = Some((field, id));
        id
    }

    /// The number of names.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The keys of the current record.
    #[inline(always)]
    pub fn keys(&self) -> &[NameId] {
        &self.keys
    }

    /// The key of the current record's pair `at`; `None` if a later pair has the same key, because the last one wins.
    #[inline(always)]
    pub fn last_key(&self, at: usize) -> Option<NameId> {
        Some(self.keys[at]).filter(|id| !self.has_duplicates || self[*id].key_in.1 == at)
    }

    /// Whether the current record has a key of this name.
    pub fn has_key(&self, name: &str) -> bool {
        self.ids.get(name).is_some_and(|id| self[*id].key_in.0 == self.event)
    }

    /// Marks a name as used in the current event. Returns `false` if it was used before.
    #[inline(always)]
    pub fn take(&mut self, id: NameId) -> bool {
        std::mem::replace(&mut self.entries[id.0 as usize].taken_in, self.event) != self.event
    }

    /// Takes the first name that is free, starting with `name` and applying `change` to get the next. After
    /// [`MAX_CHANGES`] the name gets a number instead.
    pub fn take_free(&mut self, mut name: String, change: impl Fn(&mut String)) -> NameId {
        for _ in 0..MAX_CHANGES {
            let id = self.intern(&name);
            if self.take(id) {
                return id;
            }
            change(&mut name);
        }
        loop {
            self.numbered += 1;
            let id = self.intern(&format!("{name}{}", self.numbered));
            if self.take(id) {
                return id;
            }
        }
    }
}

/// Hashes the first and the last eight bytes of a name that fits a block.
#[inline(always)]
fn slot_of(block: &[u8; BLOCK], length: usize) -> usize {
    let word = |at: usize| block[at..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
    // The shift drops the bytes after a shorter name, and leaves nothing of an empty one.
    let sample = word(0) ^ word(length.saturating_sub(8).min(BLOCK - 8)).wrapping_mul(3) << 1;
    let sample = sample.unbounded_shl(8 * 8u32.saturating_sub(length as u32)) ^ length as u64;
    ((sample ^ sample >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - RECENT_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    impl NameInfo for () {
        fn new(_name: &str) {}
    }

    #[test]
    fn names_that_share_a_prefix_or_a_slot_keep_their_ids() {
        let mut table = NameTable::<()>::default();
        let names: Vec<String> =
            (0..40).flat_map(|length| ["a", "\0", "é"].map(|c| c.repeat(length))).collect();
        let names: Vec<String> = names.into_iter().chain((0..1000).map(|at| format!("key{at}"))).collect();
        let ids: Vec<NameId> = names.iter().map(|name| table.intern(name)).collect();
        for (name, id) in names.iter().zip(ids) {
            assert_eq!((table.intern(name), &*table[id].name), (id, name.as_str()));
        }
    }

    #[test]
    fn many_equal_names_become_distinct_and_stay_short() {
        let mut table = NameTable::<()>::default();
        table.begin();
        let mut ids: Vec<u32> =
            (0..2_000).map(|_| table.take_free("a".to_owned(), |name| name.push('_')).0).collect();
        ids.dedup();
        assert_eq!((ids.len(), table.count()), (2_000, 2_000));
        assert!(table.entries.iter().all(|entry| entry.name.len() < 40));
    }

    #[test]
    fn ever_new_names_do_not_grow_the_table() {
        let mut table = NameTable::<()>::default();
        for at in 0..10_000 {
            table.begin();
            table.intern(&format!("{at:0width$}", width = if at < 5_000 { 1 } else { 1000 }));
            assert!(table.count() <= MAX_NAMES + 1 && table.bytes <= MAX_BYTES + 1000);
        }
    }
}
