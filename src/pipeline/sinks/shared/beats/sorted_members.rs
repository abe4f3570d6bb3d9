//! Writes an event in the Beats layout without building its tree, if no two of its names overlap.
//!
//! * All names seen so far are kept in the order of the output, so an event needs no sorting.
//! * A name is directly followed by the names below it. Comparing neighbours therefore finds every conflict.
//! * Other events are left to [`BeatsObject`], and a test checks that both agree.
//!
//! Without it, the benchmark `filebeat` takes twice the CPU time.

use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::time::TimeWriter;
use crate::base::event::{Event, Field, Value};
use crate::base::lexer::short_text::PaddedText;
use crate::base::text::event_fields::{self, is_absent};
use crate::base::text::field_names::{NameId, NameInfo, NameTable};
use crate::base::text::ndjson;
use crate::pipeline::sinks::shared::memo::Memo;

use super::{BeatsObject, LABELS, MAX_SEGMENTS, METADATA, for_each_built_in};

/// Records with more fields are left to the tree, because placing a new name takes time for each known one.
const MAX_FIELDS: usize = 256;

/// A dotted name.
struct BeatsName {
    /// `,"A":{"B":` for `A.B`.
    path: PaddedText,
    /// The end of each segment's key in `path`.
    ends: Vec<usize>,
    /// A custom field of this name is renamed, or is not split at every dot.
    is_unusual: bool,
}

impl NameInfo for BeatsName {
    fn new(name: &str) -> BeatsName {
        let (mut path, mut ends) = (Vec::new(), Vec::new());
        for segment in name.split('.').take(MAX_SEGMENTS + 1) {
            ndjson::write_key(segment, &mut path);
            if let Some(end) = ends.last() {
                path[*end] = b'{';
            }
            ends.push(path.len());
        }
        let is_renamed = name.starts_with(RECORD_PREFIX) || name.starts_with(METADATA);
        let is_unusual = is_renamed || ends.len() > MAX_SEGMENTS || name.split('.').any(str::is_empty);
        BeatsName { path: PaddedText::new(path), ends, is_unusual }
    }
}

/// A thread's names and their order.
#[derive(Default)]
pub(super) struct SortedMembers {
    names: NameTable<BeatsName>,
    order: NameOrder,
    /// The object of the labels; empty without any, and `None` if their names conflict.
    labels: Memo<Option<Vec<u8>>>,
    time: TimeWriter,
}

/// The names in the order of the output. A name's index is its *rank*.
#[derive(Default)]
struct NameOrder {
    /// Each name with the index of its value in the current event: among the record's pairs, then among the others.
    sorted: Vec<(NameId, usize)>,
    /// By id.
    ranks: Vec<usize>,
    /// The ranks that the current event has, as a bit set.
    present: Vec<u64>,
}

impl SortedMembers {
    /// Appends the event with these further members. `None` if it needs the tree; a part may be written by then.
    pub(super) fn write(
        &mut self,
        event: &Event<'_>,
        more: &[(&str, Value<'_>)],
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let (batch, names) = (event.batch, &mut self.names);
        let pairs = Some(batch.record_fields(event.row())).filter(|pairs| pairs.len() <= MAX_FIELDS)?;
        if names.begin() {
            self.order.sorted.clear();
        }
        let mut others = Vec::with_capacity(16);
        for_each_built_in(event, |field, name, value| {
            let name = match field {
                Some(field) => names.field(field, || name.into()),
                None => names.intern(name),
            };
            others.push((name, value));
        });
        if let Value::Json(labels) = event_fields::known(event, Field::LABELS) {
            let object = self.labels.get(labels, || BeatsObject::write_labels(labels)).as_deref()?;
            others.push((names.field(Field::LABELS, || LABELS.into()), Value::Json(object)));
        }
        others.extend(more.iter().map(|(name, value)| (names.intern(name), *value)));
        for (field, _) in batch.columns().iter().filter(|(field, _)| field.known().is_none()) {
            let name = names.field(*field, || field.name().into());
            let value = batch.assigned_value(event.index, *field);
            (!names[name].info.is_unusual || is_absent(value)).then(|| others.push((name, value)))?;
        }
        names.read_keys(event);

        self.order.begin(names);
        for (at, name) in names.keys().iter().enumerate() {
            (!names[*name].info.is_unusual && self.order.mark(*name, at)).then_some(())?;
        }
        for (at, (name, _)) in others.iter().enumerate().filter(|(_, (_, value))| !is_absent(*value)) {
            self.order.mark(*name, pairs.len() + at).then_some(())?;
        }
        let (start, text, mut previous) = (out.len(), batch.text.view(), None::<&BeatsName>);
        for (name, at) in self.order.marked() {
            let (name, pair) = (&names[name].info, pairs.get(at));
            let is_flat = previous.is_some_and(|previous| previous.ends.len() + name.ends.len() == 2);
            if !(is_flat
                && pair.is_some_and(|pair| ndjson::write_short_member(text, &name.path, pair.value, out)))
            {
                let value =
                    pair.map_or_else(|| others[at - pairs.len()].1, |pair| batch.cell_value(pair.value));
                if is_absent(value) {
                    continue;
                }
                write_path(previous, name, out)?;
                ndjson::write_value(value, &mut self.time, out);
            }
            previous = Some(name);
        }
        previous?.ends.iter().for_each(|_| out.push(b'}'));
        out[start] = b'{';
        Some(())
    }
}

/// Closes the objects of the previous name that the next is not in, and opens its own. `None` if it is below that name.
#[inline(always)]
fn write_path(previous: Option<&BeatsName>, next: &BeatsName, out: &mut Vec<u8>) -> Option<()> {
    let (path, mut shared) = (next.path.as_bytes(), 0);
    if let Some(previous) = previous {
        let is_shared = |(a, b): &(&usize, &usize)| a == b && previous.path.as_bytes()[..**a] == path[..**a];
        shared = previous.ends.iter().zip(&next.ends).take_while(is_shared).count();
        previous.ends.get(shared + 1..)?.iter().for_each(|_| out.push(b'}'));
    }
    if shared == 0 {
        next.path.append_to(out);
    } else {
        out.push(b',');
        out.extend_from_slice(&path[next.ends[shared - 1] + 1..]);
    }
    Some(())
}

impl NameOrder {
    /// Starts an event, and gives the names that are new in the table their ranks.
    fn begin(&mut self, names: &NameTable<BeatsName>) {
        self.present.clear();
        self.present.resize(names.count().div_ceil(64), 0);
        if self.sorted.len() == names.count() {
            return;
        }
        let segments = |id: NameId| names[id].name.split('.');
        for new in (self.sorted.len()..names.count()).map(|id| NameId(id as u32)) {
            let rank = self.sorted.partition_point(|(known, _)| segments(*known).lt(segments(new)));
            self.sorted.insert(rank, (new, 0));
        }
        self.ranks.resize(names.count(), 0);
        for (rank, (id, _)) in self.sorted.iter().enumerate() {
            self.ranks[id.0 as usize] = rank;
        }
    }

    /// Notes that a value has this name. Returns `false` if another has it too.
    #[inline(always)]
    fn mark(&mut self, name: NameId, value: usize) -> bool {
        let rank = self.ranks[name.0 as usize];
        self.sorted[rank].1 = value;
        let (word, bit) = (&mut self.present[rank / 64], 1 << (rank % 64));
        std::mem::replace(word, *word | bit) & bit == 0
    }

    /// The marked names and their values in the order of the output.
    #[inline(always)]
    fn marked(&self) -> impl Iterator<Item = (NameId, usize)> {
        let (mut words, mut first, mut bits) = (self.present.iter().enumerate(), 0, 0u64);
        std::iter::from_fn(move || {
            while bits == 0 {
                (first, bits) = words.next().map(|(at, word)| (at * 64, *word))?;
            }
            let rank = first + bits.trailing_zeros() as usize;
            bits &= bits - 1;
            Some(self.sorted[rank])
        })
    }
}
