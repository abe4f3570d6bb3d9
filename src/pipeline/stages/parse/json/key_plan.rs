//! Fast path for documents whose keys have occurred before, as in most lines of a program.
//!
//! * A key is resolved once. The plan keeps the text that leads to its value, its role, and the keys that have followed it, so
//!   the combination of keys may vary. That text is compared rather than parsed, and only the values are scanned.
//! * The general scanners are the specification, and teach the plan. A test checks that both give the same records.

use std::collections::HashMap;

use super::member_use::{MemberUse, Ranks};
use super::{
    DIALECT_KEYS, JsonReader, JsonRecord, has_text, is_in_seconds, push_pair, read_level, read_time, scalar,
};
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::{Batch, Levels, Span};
use crate::base::lexer::short_text::{BLOCK, differing_bytes, find_backslash};
use crate::pipeline::grammar::key_aliases::{AMBIGUOUS_RANK, KeyRole};

/// Keys come from log text. A document that exceeds one of these limits is not learnt.
const MAX_STEPS: usize = 4096;
const MAX_SUCCESSORS: usize = 16;
const MAX_LEAD_LEN: usize = 128;

/// After this many such documents the plan is reset, because its keys may no longer be used.
const MAX_REFUSALS: u32 = 1 << 14;

/// The members of a document, each with the role of its key.
pub(super) type Members = Vec<(JsonMember, Option<KeyRole>)>;

/// The way from one value to the next.
#[derive(Debug)]
struct Step {
    /// The text between them, with the quotes of strings: `","level":"`.
    lead: Box<[u8]>,
    /// The start of `lead`, and a bit for each of its bytes there.
    block: [u8; BLOCK],
    mask: u32,
    target: Target,
    /// The range of the key in `lead`.
    key: (u8, u8),
    role: Option<KeyRole>,
    /// The key is one of [`DIALECT_KEYS`].
    is_of_dialect: bool,
    /// The index of the steps that may follow.
    next: u16,
}

/// What a step leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    String,
    OtherValue,
    End,
}

/// The keys of the documents that one lane has read. In `ESCAPED` text, a backslash precedes each quote.
#[derive(Debug, Default)]
pub(super) struct KeyPlan<const ESCAPED: bool> {
    /// The steps that may start a document, and then those that may follow each lead.
    successors: Vec<Vec<Step>>,
    index_of_lead: HashMap<Box<[u8]>, u16>,
    steps: usize,
    refusals: u32,
}

/// What the keys of a scanned document show.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedKeys {
    /// One of them is among [`DIALECT_KEYS`].
    pub has_dialect: bool,
}

/// The first of the steps whose lead starts a text.
#[inline(always)]
fn find_step<'s>(steps: &'s [Step], text: &[u8]) -> Option<&'s Step> {
    if let Some(block) = text.first_chunk() {
        let step = steps.iter().find(|step| differing_bytes(&step.block, block) & step.mask == 0)?;
        if step.lead.len() <= BLOCK {
            return Some(step);
        }
    }
    find_any_step(steps, text)
}

/// The same for a long lead or a short text.
#[cold]
#[inline(never)]
fn find_any_step<'s>(steps: &'s [Step], text: &[u8]) -> Option<&'s Step> {
    steps.iter().find(|step| text.starts_with(&step.lead))
}

impl<const ESCAPED: bool> KeyPlan<ESCAPED> {
    /// Finds the members of the document in the first `length` bytes of `text`, unless it takes an unknown step.
    // Inlined, its loop would share the registers with the whole parser.
    #[inline(never)]
    pub(super) fn scan(&self, text: &[u8], length: usize, members: &mut Members) -> Option<ScannedKeys> {
        members.clear();
        let mut steps = self.successors.first()?;
        let mut has_dialect = false;
        let mut at = 0;

        loop {
            let step = find_step(steps, text.get(at..)?)?;
            let key = (at + usize::from(step.key.0), at + usize::from(step.key.1));
            let start = at + step.lead.len();

            let (value, kind) = match step.target {
                Target::String => {
                    // The next lead starts with the closing quote.
                    at = if ESCAPED {
                        start + find_backslash(text.get(start..)?)?
                    } else {
                        json::string(text, start - 1)? - 1
                    };
                    ((start - 1, at + 1), JsonType::String)
                }
                Target::OtherValue => {
                    let kind;
                    (at, kind) = Self::other_value(text, start)?;
                    ((start, at), kind)
                }
                Target::End => {
                    let is_whole = text.get(start..length)?.iter().all(u8::is_ascii_whitespace);
                    return is_whole.then_some(ScannedKeys { has_dialect });
                }
            };

            members.push((JsonMember { key, value, kind }, step.role));
            has_dialect |= step.is_of_dialect;
            steps = &self.successors[usize::from(step.next)];
        }
    }

    /// The end and the type of a value that is no string. In escaped text, it cannot be nested either.
    #[inline(always)]
    fn other_value(text: &[u8], start: usize) -> Option<(usize, JsonType)> {
        match text.get(start)? {
            b'"' => None,
            b'{' | b'[' if ESCAPED => None,
            _ => json::inlined_value(text, start, json::MAX_DEPTH - 1),
        }
    }

    /// Adds the steps of a document that a general scanner has read.
    #[inline(never)]
    pub(super) fn learn(&mut self, text: &[u8], members: &Members) {
        if self.add_steps(text, members).is_none() {
            self.refusals += 1;
        }
        if self.refusals == MAX_REFUSALS {
            *self = KeyPlan::default();
        }
    }

    /// Returns `None` at a limit.
    fn add_steps(&mut self, text: &[u8], members: &Members) -> Option<()> {
        if self.successors.is_empty() {
            self.successors.push(Vec::new());
        }

        let mut from = 0;
        let mut at = 0;
        for (member, role) in members {
            let is_string = member.kind == JsonType::String;
            let lead = &text[at..member.value.0 + usize::from(is_string)];
            let key = (member.key.0 - at, member.key.1 - at);
            from = self.add_step(from, lead, |step| {
                step.target = if is_string { Target::String } else { Target::OtherValue };
                step.key = (key.0 as u8, key.1 as u8);
                step.role = *role;
                step.is_of_dialect = DIALECT_KEYS.contains(&&lead[key.0..key.1]);
            })?;
            at = member.value.1 - usize::from(is_string);
        }
        self.add_step(from, text[at..].trim_ascii_end(), |_| {}).map(drop)
    }

    /// Lets a lead follow the one with the index `from`, and returns its own index. `describe` completes a new step to a value.
    fn add_step(&mut self, from: u16, lead: &[u8], describe: impl FnOnce(&mut Step)) -> Option<u16> {
        let known = &self.successors[usize::from(from)];
        if let Some(step) = known.iter().find(|step| *step.lead == *lead) {
            return Some(step.next);
        }
        if self.steps == MAX_STEPS || known.len() == MAX_SUCCESSORS || lead.len() > MAX_LEAD_LEN {
            return None;
        }

        // `,"n":` would also match `,"n":"`, so the longer one must come first.
        let place = known.iter().position(|step| lead.starts_with(&step.lead)).unwrap_or(known.len());
        let next = *self.index_of_lead.entry(lead.into()).or_insert_with(|| {
            self.successors.push(Vec::new());
            (self.successors.len() - 1) as u16
        });
        let mut step = Step {
            lead: lead.into(),
            block: std::array::from_fn(|at| lead.get(at).copied().unwrap_or(0)),
            mask: !u32::MAX.unbounded_shl(lead.len() as u32),
            target: Target::End,
            key: (0, 0),
            role: None,
            is_of_dialect: false,
            next,
        };
        describe(&mut step);

        self.successors[usize::from(from)].insert(place, step);
        self.steps += 1;
        Some(next)
    }
}

impl JsonReader {
    /// Reads the scanned members if those with a role are a valid time, level, message and logger, at most one of each.
    // Inlined to avoid copying the large return value.
    #[inline(always)]
    pub(super) fn read_simple(
        &mut self,
        batch: &mut Batch,
        span: Span,
        dropped_levels: Levels,
    ) -> Option<JsonRecord> {
        let text = batch.text.stored(span);
        let mut doc = JsonRecord::default();
        for (member, role) in &self.members {
            let Some(role) = *role else { continue };
            match MemberUse::of(role, member.kind, &Ranks::default()) {
                MemberUse::Time(_) if doc.time.is_none() => {
                    doc.time = Some(read_time(text, member, &mut self.iso)?);
                    doc.in_seconds = is_in_seconds(&text[member.value.0..member.value.1]);
                }
                MemberUse::Level(_) if doc.level.is_none() => {
                    let (level, word) = read_level(text, member, self.scale)?;
                    doc.level = Some(level);
                    doc.extra.level_text = scalar(span, word);
                }
                MemberUse::Message(..AMBIGUOUS_RANK) if doc.message.is_none() => {
                    doc.message = Some(scalar(span, *member));
                }
                MemberUse::Logger(_) if doc.extra.logger.is_empty() && has_text(member) => {
                    doc.extra.logger = scalar(span, *member);
                }
                _ => return None,
            }
        }

        if doc.level.is_none() || !dropped_levels.has(doc.level) {
            let start = batch.pairs.len();
            for (member, role) in &self.members {
                if role.is_none() && member.kind != JsonType::Null {
                    push_pair(&mut batch.pairs, span, *member, text);
                }
            }
            doc.rest_at = start as u32;
            doc.rest_len = (batch.pairs.len() - start).min(usize::from(u16::MAX)) as u16;
        }
        Some(doc)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::base::event::{Buffer, Identity, PartitionId, Row, Text, escape};

    /// What a reader makes of a line, which `after` follows in its buffer.
    fn read(reader: &mut JsonReader, line: &str, after: &str, is_escaped: bool, dropped: Levels) -> String {
        let mut bytes = Vec::new();
        if is_escaped {
            escape::escape_into(line.as_bytes(), &mut bytes);
        } else {
            bytes.extend_from_slice(line.as_bytes());
        }
        let span = Span::in_buf(0, bytes.len()).escaped(is_escaped);
        bytes.extend_from_slice(after.as_bytes());

        let partition = PartitionId {
            key: String::new(),
            name: String::new(),
            path: None,
            identity: Identity::Container,
            origin: Arc::default(),
        };
        let mut batch = Batch::new(Arc::new(partition), Text::new(Buffer { bytes, lease: None }));
        let doc = if is_escaped {
            reader.read_escaped(&mut batch, &Row::default(), span, dropped)
        } else {
            reader.read_strict(&mut batch, &Row::default(), span, dropped)
        };
        format!("{doc:?} {:?}", batch.pairs)
    }

    fn learn(reader: &mut JsonReader, line: &str) {
        read(reader, line, "", false, Levels::default());
    }

    fn is_known(reader: &JsonReader, line: &str) -> bool {
        reader.plain_plan.scan(line.as_bytes(), line.len(), &mut Vec::new()).is_some()
    }

    #[test]
    fn known_keys_are_found_in_a_new_combination() {
        let mut reader = JsonReader::default();
        for line in [r#"{"a":1,"b":2,"c":3}"#, r#"{"z":1,"b":2,"d":"x"}"#, r#"{"a":1,"b":"x"}"#] {
            assert!(!is_known(&reader, line), "{line}");
            learn(&mut reader, line);
        }

        for line in [r#"{"a":[7],"b":null,"d":"a \"b\""}"#, r#"{"z":1,"b":2,"c":3} "#, r#"{"a":1,"b":""}"#] {
            assert!(is_known(&reader, line), "{line}");
        }
    }

    #[test]
    fn keys_that_never_repeat_take_bounded_memory_and_are_forgotten() {
        let mut reader = JsonReader::default();
        for line in 0..MAX_REFUSALS / 2 {
            let members = Vec::from_iter((0..4).map(|key| format!("\"k{line}_{key}\":1")));
            learn(&mut reader, &format!("{{{}}}", members.join(",")));
        }
        let long = Vec::from_iter((0..2 * MAX_STEPS).map(|key| format!("\"k{key}\":1")));
        let mut other = JsonReader::default();
        learn(&mut other, &format!("{{{}}}", long.join(",")));

        for plan in [&reader.plain_plan, &other.plain_plan] {
            assert!(plan.successors.iter().map(Vec::len).sum::<usize>() <= MAX_STEPS);
            assert!(plan.index_of_lead.len() <= MAX_STEPS);
        }
        (0..MAX_REFUSALS).for_each(|_| learn(&mut reader, r#"{"usual":1}"#));
        assert!(is_known(&reader, r#"{"usual":2}"#));
    }

    const KEYS: [&str; 25] = [
        "time",
        "ts",
        "level",
        r"l\u0065vel",
        "severity",
        "msg",
        "message",
        "logger",
        "name",
        "pid",
        "tool",
        "event",
        "n",
        "a.b",
        "fields",
        "log",
        "@t",
        "MESSAGE",
        "cwd",
        "debug",
        "response_code",
        "start_time",
        "",
        r#"a\"\u00e9"#,
        "a_key_that_is_longer_than_one_block_of_text",
    ];
    const VALUES: [&str; 19] = [
        "\"2025-01-27T16:47:30.5Z\"",
        "\"2025-01-27T16:47:31Z\"",
        "1737996450",
        "1737996450.25",
        "\"INFO\"",
        "\"warn\"",
        "30",
        "\"\"",
        "\"a text\"",
        "\"ERROR: a \\\"quote\\\"\"",
        "true",
        "null",
        "{}",
        "[1,{\"level\":\"é\"}]",
        "-1.5e3",
        // These are invalid.
        "01",
        "\"open",
        "\"\\x\"",
        "",
    ];
    const ENDS: [&str; 6] = ["}", "}", " } ", "}}", ",}", ""];
    const AFTER: [&str; 3] =
        ["", "\n{\"time\":\"2025-01-27T16:47:30.5Z\",\"n\":1}", "\"}                                "];

    proptest! {
        #[test]
        fn the_plan_and_the_general_reader_agree(
            keys in prop::collection::vec(0..KEYS.len(), 1..7),
            lines in prop::collection::vec(
                (prop::collection::vec(prop::option::weighted(0.8, 0..VALUES.len()), 7), 0..ENDS.len(), 0..AFTER.len()),
                2..30,
            ),
            gap in " ?",
            is_escaped: bool,
            drops_all: bool,
        ) {
            let dropped = if drops_all { Levels::ALL } else { Levels::default() };
            let mut warm = JsonReader::default();
            // The second round finds every line that can be learnt.
            for (values, end, after) in lines.iter().chain(&lines) {
                let member = |(key, value): (&usize, &Option<usize>)| {
                    Some(format!("\"{}\":{gap}{}", KEYS[*key], VALUES[(*value)?]))
                };
                let members = Vec::from_iter(keys.iter().zip(values).filter_map(member));
                let line = format!("{{{}{}", members.join(&format!(",{gap}")), ENDS[*end]);

                let read = |reader: &mut JsonReader| read(reader, &line, AFTER[*after], is_escaped, dropped);
                prop_assert_eq!(read(&mut warm), read(&mut JsonReader::default()), "{}", line);
            }
        }
    }
}
