//! Per-partition state of `parse`: open records, and the time zone and the scale of levels inferred for each stream.
//!
//! * There is one [`StreamState`] per origin and stream, up to [`MAX_SLOTS`]; the least recently used is evicted first.
//! * An open record's text is limited by `max_record` and need not be UTF-8.
//! * Text is shared, so a clone copies only a few pointers per slot.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::continuation::{ContinuationState, SavedContinuation};
use super::joined_rows::JoinedRows;
use super::unwrap_decision::{SavedDecision, UnwrapState};
use crate::base::event::level::LevelScales;
use crate::base::event::time_resolution::ZoneState;
use crate::base::event::{
    EventKey, FileOffset, Nanos, Origin, OutputStream, SharedOrigin, StageState, Wrapping, escape,
};
use crate::pipeline::grammar::level_scale::LevelScale;

/// Maximum number of (origin, stream) pairs tracked per partition.
pub const MAX_SLOTS: usize = 1024;

/// Version of the serialised format.
const VERSION: u64 = 1;

/// State for one stream of one origin.
#[derive(Clone, Debug)]
pub struct StreamState {
    /// Hash of the origin; 0 is the partition's own.
    pub origin: u64,
    /// The output stream.
    pub stream: OutputStream,
    /// Number of the last batch that used this slot.
    pub last_used: u64,
    /// State for resolving timestamps.
    pub zone_state: ZoneState,
    /// The scale of its levels.
    pub scale: LevelScale,
    /// The number of the last line that has started a text record without a time.
    pub last_untimed: Option<u64>,
    /// The open record, if any. Boxed, because idle streams have none.
    pub buffered: Option<Box<OpenRecordState>>,
    /// The records before the open one that a stack frame may yet join with it, oldest first.
    pub undecided: Vec<OpenRecordState>,
}

/// An open record buffered between batches.
#[derive(Clone, Debug)]
pub struct OpenRecordState {
    /// The text, in pieces of decreasing size so that appending a line stays cheap.
    pub pieces: Vec<Arc<[u8]>>,
    /// The text is a single, still JSON-escaped line.
    pub escaped: bool,
    /// Length of the first line in `pieces`.
    pub first_len: u32,
    /// Key of its first record.
    pub key: EventKey,
    /// Source position of its first record.
    pub position: u64,
    /// File offset of its first record.
    pub offset: FileOffset,
    /// Seed of the event id.
    pub seed: u128,
    /// Engine time of its first record.
    pub engine_time: Nanos,
    /// Time of its first record, as the decoder set it.
    pub timestamp: Nanos,
    /// Engine time of its last record.
    pub last_time: Nanos,
    /// Records joined so far.
    pub records: u32,
    /// Lines joined so far. A line that the container engine split has several records.
    pub lines: u32,
    /// One of its records was truncated.
    pub cut: bool,
    /// Its first record is a fragment that awaits its continuation.
    pub partial: bool,
    /// The record's origin; `None` means the partition's own.
    pub origin: Option<Arc<SharedOrigin>>,
    /// The envelope of the last row that has joined it, if any.
    pub last_envelope: String,
    /// What the rows after its first have added.
    pub joined_rows: JoinedRows,
    /// The multiline state.
    pub state: ContinuationState,
    /// When the last line was read. Used for records without an engine time.
    pub seen_at: Nanos,
    /// The first line had no prefilter hit, so its text was not validated. Not saved, because the next run may use a
    /// different prefilter.
    pub unseen: bool,
}

impl OpenRecordState {
    /// Length of the text in bytes.
    pub fn len(&self) -> usize {
        self.pieces.iter().map(|p| p.len()).sum()
    }

    /// The bytes of its text and of the envelopes that it keeps.
    pub fn memory(&self) -> usize {
        let first_envelope = self.origin.as_ref().map_or(0, |origin| origin.envelope.len());
        self.len() + self.joined_rows.bytes() + first_envelope + self.last_envelope.len()
    }

    /// Unescapes the text.
    pub fn make_plain(&mut self) {
        if !self.escaped {
            return;
        }
        let plain = escape::unescaped(&self.pieces.concat());
        self.first_len = plain.len() as u32;
        self.pieces = vec![plain.into()];
        self.escaped = false;
    }

    /// Adds a line.
    pub fn push(&mut self, text: Vec<u8>) {
        let mut text = text;
        while let Some(last) = self.pieces.last()
            && last.len() <= text.len()
        {
            let mut joined = Vec::with_capacity(last.len() + text.len());
            joined.extend_from_slice(last);
            joined.extend_from_slice(&text);
            text = joined;
            self.pieces.pop();
        }
        self.pieces.push(text.into());
    }
}

/// The state of `parse` for one partition.
#[derive(Clone, Debug, Default)]
pub struct ParseState {
    /// One slot per origin and stream.
    pub slots: Vec<StreamState>,
    /// Number of batches seen.
    pub batches: u64,
    /// Where the records have their lines.
    pub unwrap: UnwrapState,
    /// The scale of the levels that the records around those lines have.
    pub envelope_scale: LevelScale,
    /// The state for resolving their times.
    pub envelope_clock: ZoneState,
}

/// The slot of each origin and stream. It is built for each batch, so that a clone of the state need not copy it.
#[derive(Default)]
pub(super) struct SlotIndex(FxHashMap<u64, [Option<usize>; 3]>);

impl SlotIndex {
    pub(super) fn rebuild(&mut self, slots: &[StreamState]) {
        self.0.clear();
        for (at, slot) in slots.iter().enumerate().rev() {
            self.set(slot, Some(at));
        }
    }

    /// The slot of an origin and stream, if there is one.
    pub(super) fn find(&self, origin: u64, stream: OutputStream) -> Option<usize> {
        self.0.get(&origin)?[stream as usize]
    }

    fn slots_of(&self, origin: u64) -> [Option<usize>; 3] {
        self.0.get(&origin).copied().unwrap_or_default()
    }

    fn set(&mut self, slot: &StreamState, at: Option<usize>) {
        self.0.entry(slot.origin).or_default()[slot.stream as usize] = at;
    }
}

impl ParseState {
    /// Adds a slot.
    pub(super) fn add(&mut self, index: &mut SlotIndex, origin: u64, stream: OutputStream) -> usize {
        // Most partitions have one slot, and there may be very many partitions.
        if self.slots.is_empty() {
            self.slots.reserve_exact(1);
        }
        let is_syslog = index
            .slots_of(origin)
            .into_iter()
            .flatten()
            .any(|other| self.slots[other].scale == LevelScale::Syslog);
        self.slots.push(StreamState {
            origin,
            stream,
            last_used: self.batches,
            zone_state: ZoneState::default(),
            scale: if is_syslog { LevelScale::Syslog } else { LevelScale::default() },
            last_untimed: None,
            buffered: None,
            undecided: Vec::new(),
        });
        let at = self.slots.len() - 1;
        index.set(&self.slots[at], Some(at));
        at
    }

    /// Removes a slot. The last one takes its place.
    pub(super) fn swap_remove(&mut self, index: &mut SlotIndex, slot: usize) {
        index.set(&self.slots.swap_remove(slot), None);
        if let Some(moved) = self.slots.get(slot) {
            index.set(moved, Some(slot));
        }
    }

    /// Sets a slot's scale. Syslog's holds for the origin's other streams too: stderr may have only the errors.
    pub(super) fn set_scale(&mut self, index: &SlotIndex, slot: usize, scale: LevelScale) {
        let previous = std::mem::replace(&mut self.slots[slot].scale, scale);
        if scale != LevelScale::Syslog || previous == scale {
            return;
        }

        let origin = self.slots[slot].origin;
        for other in index.slots_of(origin).into_iter().flatten() {
            self.slots[other].scale = scale;
        }
    }

    /// Sums up the scales of all streams.
    pub fn level_scales(&self) -> LevelScales {
        let mut all = LevelScales::default();
        for scale in self.slots.iter().map(|slot| slot.scale).chain([self.envelope_scale]) {
            all.has_syslog |= scale == LevelScale::Syslog;
            all.has_guessed |= scale.is_guessed();
        }
        all
    }
}

impl StageState for ParseState {
    fn pending_keys(&self) -> Vec<EventKey> {
        let mut keys: Vec<EventKey> = self
            .slots
            .iter()
            .flat_map(|s| s.undecided.iter().chain(s.buffered.as_deref()))
            .map(|h| h.key)
            .collect();
        keys.sort_unstable();
        keys
    }

    fn save(&self) -> Value {
        let slots: Vec<SavedStreamState> = self.slots.iter().map(SavedStreamState::from_state).collect();
        let mut saved = serde_json::json!({ "version": VERSION, "batches": self.batches, "slots": slots });
        let decisions = self.unwrap.save();
        if !decisions.is_empty() {
            saved["unwrap"] = serde_json::json!(decisions);
            saved["envelope_clock"] = serde_json::json!(self.envelope_clock);
        }
        if !self.envelope_scale.is_new() {
            saved["envelope_scale"] = serde_json::json!(self.envelope_scale);
        }
        saved
    }

    fn restore(saved: &Value) -> Result<ParseState, String> {
        let version = saved.get("version").and_then(Value::as_u64);
        if version != Some(VERSION) {
            return Err(format!("parse: saved state has version {version:?}, expected version {VERSION}"));
        }
        let saved: SavedParseState =
            serde_json::from_value(saved.clone()).map_err(|e| format!("parse: {e}"))?;
        let mut slots = Vec::with_capacity(saved.slots.len().min(MAX_SLOTS));
        for slot in saved.slots.into_iter().take(MAX_SLOTS) {
            slots.push(slot.into_state()?);
        }
        Ok(ParseState {
            slots,
            batches: saved.batches,
            unwrap: UnwrapState::restore(saved.unwrap),
            envelope_scale: saved.envelope_scale,
            envelope_clock: saved.envelope_clock,
        })
    }
}

#[derive(Deserialize)]
struct SavedParseState {
    batches: u64,
    slots: Vec<SavedStreamState>,
    #[serde(default)]
    unwrap: Vec<SavedDecision>,
    #[serde(default)]
    envelope_scale: LevelScale,
    #[serde(default)]
    envelope_clock: ZoneState,
}

#[derive(Serialize, Deserialize)]
struct SavedStreamState {
    origin: String,
    stream: OutputStream,
    used: u64,
    clock: ZoneState,
    #[serde(default, skip_serializing_if = "LevelScale::is_new")]
    scale: LevelScale,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_untimed: Option<u64>,
    held: Option<SavedOpenRecord>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    undecided: Vec<SavedOpenRecord>,
}

#[derive(Serialize, Deserialize)]
struct SavedOpenRecord {
    text: SavedText,
    escaped: bool,
    first: u32,
    key: EventKey,
    place: u64,
    #[serde(default)]
    offset: FileOffset,
    #[serde(default)]
    lines: u32,
    seed: String,
    engine_time: Nanos,
    timestamp: Nanos,
    last_time: Nanos,
    records: u32,
    cut: bool,
    partial: bool,
    origin: Option<SavedRecordOrigin>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    last_envelope: String,
    #[serde(default, skip_serializing_if = "JoinedRows::is_empty")]
    joined_rows: JoinedRows,
    state: SavedContinuation,
    seen_at: Nanos,
}

#[derive(Serialize, Deserialize)]
struct SavedRecordOrigin {
    deployment: Option<String>,
    template: Option<String>,
    container: Option<String>,
    image: Option<String>,
    labels: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    envelope: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    prefix: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wrapping: Option<Wrapping>,
}

impl SavedStreamState {
    fn from_state(slot: &StreamState) -> SavedStreamState {
        SavedStreamState {
            origin: format!("{:x}", slot.origin),
            stream: slot.stream,
            used: slot.last_used,
            clock: slot.zone_state,
            scale: slot.scale,
            last_untimed: slot.last_untimed,
            held: slot.buffered.as_deref().map(SavedOpenRecord::from_state),
            undecided: slot.undecided.iter().map(SavedOpenRecord::from_state).collect(),
        }
    }

    fn into_state(self) -> Result<StreamState, String> {
        if self.held.is_none() && !self.undecided.is_empty() {
            return Err("parse: undecided records lack their open record".to_owned());
        }

        Ok(StreamState {
            origin: u64::from_str_radix(&self.origin, 16).map_err(|e| format!("parse: origin: {e}"))?,
            stream: self.stream,
            last_used: self.used,
            zone_state: self.clock,
            scale: self.scale,
            last_untimed: self.last_untimed,
            buffered: self.held.map(SavedOpenRecord::into_state).transpose()?.map(Box::new),
            undecided: self
                .undecided
                .into_iter()
                .map(SavedOpenRecord::into_state)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Saved as plain text if it is valid UTF-8, otherwise as base64.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum SavedText {
    Base64(String),
    Plain { plain: String },
}

impl SavedText {
    fn from_bytes(text: Vec<u8>) -> SavedText {
        match String::from_utf8(text) {
            Ok(plain) => SavedText::Plain { plain },
            Err(error) => SavedText::Base64(BASE64.encode(error.as_bytes())),
        }
    }

    fn into_bytes(self) -> Result<Vec<u8>, String> {
        match self {
            SavedText::Plain { plain } => Ok(plain.into_bytes()),
            SavedText::Base64(text) => {
                BASE64.decode(&text).map_err(|e| format!("parse: text of an open record: {e}"))
            }
        }
    }
}

impl SavedOpenRecord {
    fn from_state(record: &OpenRecordState) -> SavedOpenRecord {
        SavedOpenRecord {
            text: SavedText::from_bytes(record.pieces.concat()),
            escaped: record.escaped,
            first: record.first_len,
            key: record.key,
            place: record.position,
            offset: record.offset,
            lines: record.lines,
            seed: format!("{:x}", record.seed),
            engine_time: record.engine_time,
            timestamp: record.timestamp,
            last_time: record.last_time,
            records: record.records,
            cut: record.cut,
            partial: record.partial,
            origin: record.origin.as_ref().map(|o| SavedRecordOrigin {
                deployment: o.origin.deployment.clone(),
                template: o.origin.template.clone(),
                container: o.origin.container.clone(),
                image: o.origin.image.clone(),
                labels: o.origin.labels.clone(),
                envelope: o.envelope.clone(),
                prefix: o.prefix.clone(),
                wrapping: o.wrapping,
            }),
            last_envelope: record.last_envelope.clone(),
            joined_rows: record.joined_rows.clone(),
            state: record.state.into(),
            seen_at: record.seen_at,
        }
    }

    fn into_state(self) -> Result<OpenRecordState, String> {
        let text = self.text.into_bytes()?;
        if self.first as usize > text.len() {
            return Err("parse: an open record is shorter than its first line".to_owned());
        }
        let mut record = OpenRecordState {
            pieces: vec![text.into()],
            escaped: self.escaped,
            first_len: self.first,
            key: self.key,
            position: self.place,
            offset: self.offset,
            lines: self.lines.max(1),
            seed: u128::from_str_radix(&self.seed, 16).map_err(|e| format!("parse: seed: {e}"))?,
            engine_time: self.engine_time,
            timestamp: self.timestamp,
            last_time: self.last_time,
            records: self.records,
            cut: self.cut,
            partial: self.partial,
            origin: self.origin.map(|o| {
                let mut shared = SharedOrigin::with_envelope(
                    Origin {
                        deployment: o.deployment,
                        template: o.template,
                        container: o.container,
                        image: o.image,
                        labels: o.labels,
                        ..Origin::default()
                    },
                    o.envelope,
                );
                Arc::make_mut(&mut shared).wrapping = o.wrapping;
                Arc::make_mut(&mut shared).prefix = o.prefix;
                shared
            }),
            last_envelope: self.last_envelope,
            joined_rows: self.joined_rows,
            state: self.state.into(),
            seen_at: self.seen_at,
            unseen: false,
        };
        if !escape::is_escaped(&record.pieces[0]) {
            record.make_plain();
        }
        Ok(record)
    }
}
