//! Decides whether the rows of a log are envelopes, and where they have their parts.
//!
//! * The user's names come first, then those of a known service, then the values in a sample.
//! * A field or the rest of a line is the log line if enough of its values parse as one. Names play no part.
//! * A field is the time if nearly all its values are times, the level if nearly all are levels, and the message if they are
//!   running text. Names only break ties.
//! * Only the server needs the catalog of names, because its content cannot show it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use memchr::memmem;

use super::catalog::{CATALOG, FORM_MEMBER, Form};
use super::fields::{Fields, Value};
use super::layout::Part;
use super::parts::Parts;
use super::place::{LinePlace, Padding, SEPARATORS, prefix_shape};
use super::sampled_form::SampledForm;
use super::service_prefix::names_servers;
use super::signs::{Signs, level_of_document};
use super::text_fields::{FlatValue, flat_values, of_form};
use super::text_header::{self, MAX_LEADING_LINES};
use super::unwrapper::Unwrapper;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::{Level, Nanos, SECOND, json};
use crate::base::lexer::ansi;
use crate::base::lexer::export_line::{is_whole_export_line, starts_like_export};
use crate::base::lexer::short_text::lossy_str;
use crate::base::lexer::timestamp::{self, LineTime};
use crate::base::masking::secret_names::{NameKind, kind_of};
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};
use crate::pipeline::grammar::line_shape::{is_frame, is_goroutine};

/// The most parts that a prefix may have.
const MAX_PREFIX_PARTS: usize = 10;

/// The records in which prefixes are tried, which costs a parse for each candidate, and those that rule out most.
const PREFIX_SAMPLE: usize = 100;
const PREFIX_PROBES: usize = 20;

/// Fewer lines may start alike by chance.
const MIN_CONSTANT_SAMPLE: usize = 5;

/// Fewer lines may start with another level than their row's by chance, as `DEBUG mode is forbidden` does.
const MIN_CONTRADICTIONS: usize = 3;

/// The times that a number in an unknown field may stand for: 2001 to 2100.
const PLAUSIBLE_TIMES: std::ops::Range<Nanos> = 1_000_000_000 * SECOND..4_100_000_000 * SECOND;

/// Times in no order are within this period of each other. Random ids and birthdays are not.
const MAX_UNORDERED_PERIOD: u64 = 366 * 86_400 * SECOND.unsigned_abs();

/// The most fields of one record that may get a role. Each costs a pass over the sample.
const MAX_SAMPLED_FIELDS: usize = 256;

/// The parts of a name that speak for a time.
const TIME_WORDS: [&str; 2] = ["time", "date"];

/// The most envelopes around one line.
const MAX_ENVELOPES: usize = 3;

/// The most fields that tell writers apart.
const MAX_WRITER_FIELDS: usize = 4;

/// A record of the sample.
struct SampledRecord<'a> {
    text: &'a [u8],
    fields: BTreeMap<String, FlatValue>,
    /// Its signs without unwrapping.
    own: Signs,
}

/// The evidence for one place.
#[derive(Debug, Default)]
struct Evidence {
    /// The records that have the place, and those of them in which it has a log line or a continuation.
    found: usize,
    lines: usize,
    continuations: usize,
    /// The lines with a level or a time.
    headers: usize,
    /// Those with a time.
    timed: usize,
    /// The lines with a level or a call that their record does not show.
    gains: usize,
    score: usize,
    /// The gains that are levels.
    level_gains: usize,
    /// The levels of the envelope and of the line, for each record that has both.
    levels: Vec<(Level, Level)>,
}

impl Evidence {
    fn collect<'r>(
        records: &'r [SampledRecord<'_>],
        line_of: impl Fn(&'r SampledRecord<'_>) -> Option<&'r [u8]>,
    ) -> Evidence {
        let mut evidence = Evidence::default();
        for record in records {
            let Some(signs) = line_of(record).map(Signs::of) else { continue };
            let is_line = signs.score() > 0;
            let is_new = signs.level.is_some() && signs.level != record.own.level
                || signs.has_call && !record.own.has_call;
            evidence.found += 1;
            evidence.lines += usize::from(is_line);
            evidence.continuations += usize::from(signs.is_continuation && !is_line);
            evidence.headers += usize::from(signs.level.is_some() || signs.has_time);
            evidence.timed += usize::from(signs.has_time);
            evidence.gains += usize::from(is_new);
            evidence.score += signs.score();
            evidence.level_gains += usize::from(signs.level.is_some() && signs.level != record.own.level);
            evidence.levels.extend(record.own.level.zip(signs.level));
        }
        evidence
    }

    /// Whether more than one in `share` of the `records` has a log line here. Continuations do not count.
    fn exceeds(&self, share: usize, records: usize) -> bool {
        share * self.lines > records - self.continuations
    }
}

/// The levels of envelopes that a tenth of their lines contradict, and at least `least`. Each pair has the envelope's and the line's.
/// If only the envelopes' vary, they are the real ones. No service calls a stream fatal.
fn stream_levels(pairs: &[(Level, Level)], least: usize) -> BTreeSet<Level> {
    let (mut outer, inner): (BTreeSet<_>, BTreeSet<_>) = pairs.iter().copied().unzip();
    if inner.len() == 1 && outer.len() > 1 {
        return BTreeSet::new();
    }

    outer.retain(|level| {
        let own = pairs.iter().filter(|(outer, _)| outer == level);
        let others = own.clone().filter(|(outer, inner)| outer != inner).count();
        *level != Level::Fatal && others >= least && 10 * others >= own.count()
    });
    outer
}

impl SampledForm {
    /// Returns `None` for an ordinary log.
    pub fn infer(sample: &[&[u8]], named: &EnvelopeFields) -> Option<SampledForm> {
        SampledForm::infer_nested(sample, named, MAX_ENVELOPES)
    }

    /// Looks for up to `depth` envelopes within each other.
    fn infer_nested(sample: &[&[u8]], named: &EnvelopeFields, depth: usize) -> Option<SampledForm> {
        let mut form = SampledForm::infer_outermost(sample, named)?;
        if form.is_own_line() {
            return Some(form);
        }

        let mut unwrapper = Unwrapper::default();
        let mut lines = Vec::new();
        let mut levels = Vec::new();
        let mut counted = BTreeSet::new();
        for row in sample.iter().map(|row| lossy_str(row)) {
            let Some(opened) = form.open(&row, &mut unwrapper) else { continue };
            if opened.parts.has_counts() {
                counted.insert(opened.found.origin.deployment.as_deref().unwrap_or_default().to_owned());
            }
            levels.extend(opened.found.level.zip(Signs::of(opened.line().as_bytes()).level));
            lines.push(opened.line().to_owned());
        }

        // A sink has stored only the messages.
        let lines = Vec::from_iter(lines.iter().map(String::as_bytes));
        if depth > 1
            && counted.is_empty()
            && let Some(inner) = SampledForm::infer_nested(&lines, &EnvelopeFields::default(), depth - 1)
        {
            form.description += &format!("; within that line, {}", inner.describe());
            form.inner = Some(Box::new(inner));
        }
        Some(SampledForm { counted, stream_levels: stream_levels(&levels, MIN_CONTRADICTIONS), ..form })
    }

    fn infer_outermost(sample: &[&[u8]], named: &EnvelopeFields) -> Option<SampledForm> {
        let listed = find_listed(sample);
        let opened = listed.map(|form| open_all(sample, form)).unwrap_or_default();
        let texts = Vec::from_iter(opened.iter().map(|fields| Value::Object(fields.clone()).to_string()));
        let texts = Vec::from_iter(texts.iter().map(String::as_bytes));
        let records = to_records(if listed.is_some() { &texts } else { sample });
        let is_automatic = *named == EnvelopeFields::default() && listed.is_none();
        let understood = records.iter().filter(|record| is_automatic && is_understood(record)).count();
        let is_extracted = is_automatic && records.iter().any(is_exported_call);
        if records.is_empty() || is_extracted || 4 * understood > records.len() {
            return None;
        }

        let form = listed.unwrap_or(&CATALOG.unlisted);
        let is_in_catalog = |part| {
            let has = |fields: &Fields<'_>| form.layout.names(part).any(|name| fields.get(name).is_some());
            !form.layout.is_inferred && opened.iter().any(has)
        };
        // A column may be named as its header shows it.
        let spell = |name: &Option<String>| {
            Some(if form.table { CATALOG.column_name(name.as_ref()?) } else { name.clone()? })
        };

        let mut is_guessed = false;
        let mut lines = match spell(&named.line) {
            Some(name) => vec![LinePlace::Field(name)],
            None if is_in_catalog(Part::Line) => Vec::new(),
            None if names_servers(sample, |line| Signs::of(line).has_time) => vec![LinePlace::AfterService],
            None => find_line_fields(&records)
                .or_else(|| {
                    Some(vec![find_text_field(&records).or_else(|| find_field_with_frames(&records))?])
                })
                .or_else(|| Some(vec![find_prefix(&records)?]))
                .or_else(|| {
                    let name =
                        find_message(&records).or_else(|| listed.and(find_message_alias(&records, form)))?;
                    is_guessed = true;
                    Some(vec![LinePlace::Field(name)])
                })
                .unwrap_or_default(),
        };
        let is_envelope = !lines.is_empty() || listed.is_some();
        let is_log = is_envelope || is_most(&records, |record| has_role(record, is_message_or_level));

        let mut time = spell(&named.time);
        if time.is_none() && !is_in_catalog(Part::Time) {
            // One or two records cannot show that a time changes as that of a log does.
            time =
                find_time(&records).filter(|name| is_log || records.len() > 2 || has_word(name, &TIME_WORDS));
        }
        let mut level = spell(&named.level);
        if level.is_none() && !is_in_catalog(Part::Level) && (is_log || time.is_some()) {
            level = find_level(&records, &line_names(&lines, listed));
        }
        let mut server = spell(&named.server);
        if server.is_none() && is_envelope && form.layout.is_inferred {
            let has = |name: &&str| is_most(&records, |record| record.fields.contains_key(*name));
            server = CATALOG.server_names().find(has).map(str::to_owned);
        }

        let description = describe(&lines, [("time", &time), ("level", &level), ("server", &server)]);
        if !is_envelope {
            lines.push(LinePlace::Whole);
        }
        let to_prefix = |record: &SampledRecord<'_>| {
            let (prefix, line) = lines.first()?.split(record.text)?;
            (!line.trim_ascii().is_empty()).then(|| prefix_shape(prefix).collect())
        };
        (is_envelope || !description.is_empty()).then(|| SampledForm {
            named: named.clone(),
            time,
            level,
            server,
            stream: find_stream(&records),
            listed: listed.map(|form| form.key().into_owned()),
            is_guessed,
            prefixes: records.iter().filter_map(to_prefix).collect(),
            writer: find_writer_fields(&records, &line_names(&lines, listed)),
            lines: lines.clone(),
            description,
            ..SampledForm::default()
        })
    }
}

/// The rows of a form, without its service's structure.
fn open_all(sample: &[&[u8]], form: &Form) -> Vec<Fields<'static>> {
    let open =
        |row: &&[u8]| Some(Parts::open(of_form(&lossy_str(row), form)?, &form.layout).fields.into_owned());
    sample.iter().filter_map(open).collect()
}

/// The fields that may have the line.
fn line_names<'a>(lines: &'a [LinePlace], listed: Option<&'a Form>) -> Vec<&'a str> {
    let mut names = Vec::from_iter(listed.into_iter().flat_map(|form| form.layout.names(Part::Line)));
    for place in lines {
        if let LinePlace::Field(name) = place {
            names.push(name);
        }
    }
    names
}

/// Whether a field is neither one of these, nor inside one. The `log` of the Elastic Common Schema is metadata.
fn is_beside(name: &str, lines: &[&str]) -> bool {
    let has_line = |line: &&str| {
        name.strip_prefix(line).is_some_and(|rest| rest.is_empty() || rest.starts_with('.') && *line != "log")
    };
    !lines.iter().any(has_line)
}

/// The fields of which any may be the message of a sample of JSON records, if nothing decides between them.
pub fn rival_messages(sample: &[&[u8]]) -> Vec<String> {
    let is_message = |role| matches!(role, KeyRole::Message(_) | KeyRole::Log);
    let mut has_message = false;
    let Some(first) = sample.first() else { return Vec::new() };
    let end = json::members(first, |member| {
        has_message |= role(&first[member.key.0..member.key.1]).is_some_and(is_message)
    });
    if end.is_none() || has_message {
        return Vec::new();
    }

    let candidates = message_candidates(&to_records(sample));
    if candidates.len() > 1 { candidates } else { Vec::new() }
}

fn to_records<'a>(sample: &[&'a [u8]]) -> Vec<SampledRecord<'a>> {
    let texts = sample.iter().filter(|text| !text.trim_ascii().is_empty());
    let to_record = |text: &&'a [u8]| {
        let mut own = Signs::of(text);
        // `extract` finds a protocol message after any prefix.
        own.has_call |= !text.starts_with(b"{") && memmem::find(text, br#"{"jsonrpc""#).is_some();
        if text.starts_with(b"{") {
            own.level = level_of_document(text);
        }
        let mut all = flat_values(text);
        // As a message, a secret would lose the name by which `redact` knows it.
        all.retain(|(name, _)| {
            !name.split('.').any(|key| kind_of(key.as_bytes()).is_some_and(NameKind::is_strong))
        });
        if all.len() > MAX_SAMPLED_FIELDS {
            all.shared_sort_by_key(|(name, found)| {
                (role(name.as_bytes()).is_none(), name.matches('.').count(), !found.is_string)
            });
            all.truncate(MAX_SAMPLED_FIELDS);
        }
        SampledRecord { text, fields: all.into_map(), own }
    };
    texts.map(to_record).collect()
}

/// Whether `parse` knows all about a record that has a log line: mcpp's own export, loguru's, a protocol
/// message, and an application's report of a call.
fn is_understood(record: &SampledRecord<'_>) -> bool {
    is_whole_export_line(record.text)
        || names_tool(record.text)
        || ["record.level.name", "jsonrpc"].iter().any(|name| record.fields.contains_key(*name))
}

/// Whether mcpp has exported a record with its call. The other messages of that log were searched for calls too.
fn is_exported_call(record: &SampledRecord<'_>) -> bool {
    starts_like_export(record.text) && memmem::find(record.text, br#","tool_call":true"#).is_some()
}

fn describe(lines: &[LinePlace], fields: [(&str, &Option<String>); 3]) -> String {
    let line = (!lines.is_empty()).then(|| {
        format!("the line is {}", Vec::from_iter(lines.iter().map(LinePlace::to_string)).join(" or "))
    });
    let others =
        fields.into_iter().filter_map(|(part, name)| Some(format!("the {part} is in `{}`", name.as_ref()?)));
    Vec::from_iter(line.into_iter().chain(others)).join(", ")
}

/// Whether at least nine in ten records pass a test.
fn is_most(records: &[SampledRecord<'_>], test: impl Fn(&SampledRecord<'_>) -> bool) -> bool {
    10 * records.iter().filter(|record| test(record)).count() >= 9 * records.len()
}

fn has_role(record: &SampledRecord<'_>, test: fn(KeyRole) -> bool) -> bool {
    record.fields.keys().any(|name| role(name.as_bytes()).is_some_and(test))
}

fn is_message_or_level(role: KeyRole) -> bool {
    matches!(role, KeyRole::Message(_) | KeyRole::Level(_))
}

/// The names of all fields, the outer ones first.
fn names(records: &[SampledRecord<'_>]) -> Vec<String> {
    let mut first_places = BTreeMap::new();
    for record in records {
        for name in record.fields.keys() {
            first_places.entry(name).or_insert_with(|| {
                let key = name.rsplit('.').next().unwrap_or(name);
                memmem::find(record.text, format!("\"{key}\"").as_bytes())
                    .or_else(|| memmem::find(record.text, key.as_bytes()))
            });
        }
    }

    let mut names = Vec::from_iter(first_places);
    names.shared_sort_by_key(|(name, start)| (name.matches('.').count(), *start));
    names.into_iter().map(|(name, _)| name.clone()).collect()
}

fn value_of<'r>(record: &'r SampledRecord<'_>, name: &str) -> Option<&'r [u8]> {
    Some(&record.fields.get(name)?.text)
}

fn values_of<'r>(records: &'r [SampledRecord<'_>], name: &'r str) -> impl Iterator<Item = &'r [u8]> {
    records.iter().filter_map(move |record| value_of(record, name))
}

/// Whether nearly all records have a text under a name.
fn has_strings(records: &[SampledRecord<'_>], name: &str) -> bool {
    is_most(records, |record| record.fields.get(name).is_some_and(|value| value.is_string))
}

fn evidence_of_field(records: &[SampledRecord<'_>], name: &str) -> Evidence {
    Evidence::collect(records, |record| value_of(record, name))
}

/// The field with the log lines, and any others that records have in its place, as for text and for JSON.
fn find_line_fields(records: &[SampledRecord<'_>]) -> Option<Vec<LinePlace>> {
    let has_message = is_most(records, |record| has_role(record, |role| matches!(role, KeyRole::Message(_))));
    let is_object = |name: &str| {
        let mut values = records.iter().filter_map(|record| record.fields.get(name));
        values.all(|value| !value.is_string && value.text.starts_with(b"{"))
    };
    let has_level = is_most(records, |record| record.own.level.is_some());
    let rank_as_message = |name: String| match role(name.as_bytes()) {
        Some(KeyRole::Message(rank)) => Some((rank, name)),
        _ => None,
    };
    let message = names(records).into_iter().filter_map(rank_as_message).min().map(|(_, name)| name);
    // An object beside a message describes the record's subject, such as a request. So does a text, beside a level too.
    let is_subject = |name: &String| {
        let is_message =
            Some(name) == message.as_ref() || matches!(role(name.as_bytes()), Some(KeyRole::Log));
        has_message && (is_object(name) || has_level && !is_message)
    };
    let mut candidates = Vec::new();
    for name in names(records).into_iter().filter(|name| !is_subject(name)) {
        let evidence = evidence_of_field(records, &name);
        // Any field may quote a call, and a client may even have chosen its text.
        let is_usual = matches!(role(name.as_bytes()), Some(KeyRole::Message(_) | KeyRole::Log));
        if evidence.headers > 0 || evidence.lines > 0 && (is_usual || evidence.lines >= MIN_CONSTANT_SAMPLE) {
            // An object may be a further envelope around a text.
            let rank = if is_object(&name) { evidence.score } else { 4 * evidence.score };
            candidates.push((rank, name, evidence));
        }
    }
    candidates.shared_sort_by_key(|(rank, ..)| Reverse(*rank));

    let is_alternative = |name: &String, chosen: &[String]| {
        let mut having = records.iter().filter(|record| record.fields.contains_key(name));
        !having.any(|record| chosen.iter().any(|other| record.fields.contains_key(other)))
    };
    let mut chosen: Vec<String> = Vec::new();
    for (_, name, evidence) in candidates {
        if chosen.is_empty() || is_alternative(&name, &chosen) && evidence.exceeds(2, evidence.found) {
            chosen.push(name);
        }
    }
    // A shipper that parses JSON lines leaves the others as text, and they may have no headers.
    let is_other_text = |name: &String| {
        matches!(role(name.as_bytes()), Some(KeyRole::Message(_) | KeyRole::Log))
            && is_alternative(name, &chosen)
    };
    let other_text = names(records).into_iter().find(is_other_text).filter(|_| !chosen.is_empty());
    chosen.extend(other_text);
    let evidence = Evidence::collect(records, |record| chosen.iter().find_map(|name| value_of(record, name)));

    // An application's own records have levels of their own, and may quote a log line now and then.
    let own_levels = BTreeSet::from_iter(records.iter().filter_map(|record| record.own.level));
    let share = match own_levels.len() {
        0 => 4,
        1 | 2 if !stream_levels(&evidence.levels, 1).is_empty() => 3,
        _ => 2,
    };
    evidence.exceeds(share, records.len()).then(|| chosen.into_iter().map(LinePlace::Field).collect())
}

/// The catalog's form that a framed row names, or that the rows have, if that has a record on each line.
fn find_listed(sample: &[&[u8]]) -> Option<&'static Form> {
    let lines = Vec::from_iter(sample.iter().map(|row| lossy_str(row)));
    let mut forms = CATALOG.exports.iter().filter(|form| form.has_record_per_line());
    let mark = format!("{{\"{FORM_MEMBER}\":");
    if let Some(framed) = lines.iter().find(|line| line.starts_with(&mark)) {
        return CATALOG.form(Value::parse_start(&framed[mark.len()..])?.0.as_str()?);
    }
    if let Some(fields) = lines.iter().take(MAX_LEADING_LINES + 1).find_map(|line| Fields::parse(line)) {
        return forms.find(|form| form.text.is_none() && form.fits(&fields));
    }

    let head = lines.join("\n");
    forms.find(|form| form.text.as_ref().is_some_and(|pattern| text_header::fits(&head, pattern.get(), form)))
}

/// The fields beside the line that tell writers apart, besides those with a usual name: any text that every record has, if it names
/// a log file or has several values, but few.
fn find_writer_fields(records: &[SampledRecord<'_>], lines: &[&str]) -> Vec<String> {
    let is_name = |value: &&[u8]| {
        // The test for digits also rejects an empty value, so a column that is empty in stack frames identifies no writer.
        !value.starts_with(b"{")
            && !value.iter().all(u8::is_ascii_digit)
            && Level::parse(value).is_none()
            && timestamp::parse_time(value).is_none()
    };
    let names_writers = |name: &String| {
        let values: Option<BTreeSet<_>> = records.iter().map(|record| value_of(record, name)).collect();
        values.is_some_and(|values| {
            let are_few = (2..=records.len() / 4).contains(&values.len());
            are_few && values.iter().all(is_name) || values.iter().all(|value| value.ends_with(b".log"))
        })
    };

    let beside = names(records).into_iter().filter(|name| !lines.is_empty() && is_beside(name, lines));
    beside.filter(names_writers).take(MAX_WRITER_FIELDS).collect()
}

/// The only field of running text, if the records have times but no levels of their own, and it has some sign of a log.
/// Many programs print few lines that have a header.
fn find_text_field(records: &[SampledRecord<'_>]) -> Option<LinePlace> {
    let has_message = is_most(records, |record| has_role(record, |role| matches!(role, KeyRole::Message(_))));
    let own_levels = BTreeSet::from_iter(records.iter().filter_map(|record| record.own.level));
    let all = names(records);
    if own_levels.len() > usize::from(!has_message) || !all.iter().any(|name| has_times(records, name)) {
        return None;
    }

    let is_text = |name: &&String| sentences_in(records, name) > 2;
    let [name] = Vec::from_iter(all.iter().filter(is_text))[..] else { return None };
    let evidence = evidence_of_field(records, name);
    let is_log = evidence.lines > 0 || values_of(records, name).any(hints_at_log);
    is_log.then(|| LinePlace::Field(name.clone()))
}

/// The number of different texts of several words in a field that nearly all records have as a text, and that is no time.
fn sentences_in(records: &[SampledRecord<'_>], name: &str) -> usize {
    if !has_strings(records, name) || 2 * times_in(records, name).len() > records.len() {
        return 0;
    }
    BTreeSet::from_iter(values_of(records, name).filter(|value| value.contains(&b' '))).len()
}

/// The field with the message, if `parse` finds none.
fn find_message(records: &[SampledRecord<'_>]) -> Option<String> {
    let [name] = message_candidates(records).try_into().ok()?;
    Some(name)
}

/// The key that `parse` would take for the message of a framed row, unless the form has a usual one.
fn find_message_alias(records: &[SampledRecord<'_>], form: &Form) -> Option<String> {
    let all = names(records);
    if form.layout.names(Part::Line).any(|usual| all.iter().any(|name| name.eq_ignore_ascii_case(usual))) {
        return None;
    }
    all.into_iter().find(|name| matches!(role(name.as_bytes()), Some(KeyRole::Message(_))))
}

/// The fields of running text in JSON records that have no message under a usual name. In a log with neither levels nor such a
/// name, as that of requests, a text is only a detail.
fn message_candidates(records: &[SampledRecord<'_>]) -> Vec<String> {
    let is_message = |role| matches!(role, KeyRole::Message(_) | KeyRole::Log);
    let lacks_message = |record: &SampledRecord<'_>| {
        record.text.starts_with(b"{") && !has_role(record, is_message) && !is_understood(record)
    };
    if records.is_empty() || !is_most(records, lacks_message) {
        return Vec::new();
    }

    let all = names(records);
    let has_levels = is_most(records, |record| record.own.level.is_some())
        || all.iter().any(|name| has_levels(records, name));
    let is_text = |name: &&String| {
        sentences_in(records, name) > 0 && values_of(records, name).all(|value| !value.starts_with(b"{"))
    };
    let (named, others): (Vec<&String>, Vec<&String>) =
        all.iter().filter(is_text).partition(|name| has_word(name, &["message", "msg"]));

    if !named.is_empty() && (has_levels || best_time(records).is_some()) {
        named.into_iter().cloned().collect()
    } else if has_levels {
        let is_message = |name: &&String| {
            sentences_in(records, name) > 1
                && 2 * values_of(records, name).filter(|value| is_prose(value)).count() > records.len()
        };
        others.into_iter().filter(is_message).cloned().collect()
    } else {
        Vec::new()
    }
}

/// Whether a text has several words, and a plain one after its first. A name, a list of pairs and a user agent have none.
fn is_prose(text: &[u8]) -> bool {
    let is_plain =
        |word: &[u8]| word.len() > 1 && word.iter().all(|byte| byte.is_ascii_lowercase() || !byte.is_ascii());
    let mut words = text.split(|byte| *byte == b' ');
    let is_product = words
        .next()
        .is_some_and(|first| first.windows(2).any(|pair| pair[0] == b'/' && pair[1].is_ascii_digit()));
    !is_product && words.any(is_plain)
}

/// The records' message or other text, if it is a single line of a stack trace in some. An application would keep its trace in
/// one record, so a shipper has cut this output into lines. That shows nothing about the levels that it has added.
fn find_field_with_frames(records: &[SampledRecord<'_>]) -> Option<LinePlace> {
    let is_message = |role| matches!(role, KeyRole::Message(_) | KeyRole::Log);
    let has_message = is_most(records, |record| has_role(record, |role| matches!(role, KeyRole::Message(_))));
    let is_line = |name: &String| {
        (!has_message || role(name.as_bytes()).is_some_and(is_message))
            && has_strings(records, name)
            && values_of(records, name).any(is_trace_line)
            // A field that names each record's caller has nothing but frames.
            && values_of(records, name).any(|text| text.first().is_some_and(u8::is_ascii_graphic))
    };

    let name = names(records).into_iter().find(is_line)?;
    Some(LinePlace::Field(name))
}

/// Whether a text is one line that occurs only in the middle of a stack trace.
fn is_trace_line(text: &[u8]) -> bool {
    let line = text.trim_ascii_end();
    let rest = line.trim_ascii_start();
    !line.contains(&b'\n') && (rest.len() < line.len() && is_frame(rest) || is_goroutine(line))
}

/// Whether a text without a header is part of a stack trace, or may report a tool call.
fn hints_at_log(text: &[u8]) -> bool {
    let has = |word: &&str| memmem::find(text, word.as_bytes()).is_some();
    ["Traceback (", "    at ", "\tat ", "jsonrpc", "tools/call", "tool_call"].iter().any(has)
}

/// The prefix of nearly all lines after which the most is understood, if that is clearly more than with it.
fn find_prefix(records: &[SampledRecord<'_>]) -> Option<LinePlace> {
    let records = &records[..records.len().min(PREFIX_SAMPLE)];
    if records.len() < MIN_CONSTANT_SAMPLE || records.iter().any(|record| json::is_object(record.text)) {
        return None;
    }
    let understood =
        records.iter().filter(|record| record.own.level.is_some() || record.own.has_call).count();
    let starts_with_level = |record: &SampledRecord<'_>| {
        formats::starts_with_level(ansi::stripped(record.text).trim_ascii_start())
    };
    let levelled =
        records.iter().filter(|record| record.own.level.is_some() && starts_with_level(record)).count();
    let is_varied = BTreeSet::from_iter(records.iter().filter_map(|record| record.own.level)).len() > 1;
    let has_own_format = is_varied && 2 * understood > records.len();

    let has_headers =
        2 * records.iter().filter(|record| record.own.level.is_some() && record.own.has_time).count()
            > records.len();

    let mut best: Option<((usize, Reverse<usize>), LinePlace)> = None;
    for place in prefix_places() {
        let is_constant = !has_headers && is_constant_prefix(records, &place);
        let is_candidate = is_constant || !has_own_format && have_prefix(records, &place);
        if !is_candidate
            || adds_nothing(records, &place)
            || !is_constant && !may_have_lines(records, &place)
            || cuts_sentence(records, &place, is_constant)
            || records.iter().any(|record| cuts_time(record.text, &place))
        {
            continue;
        }

        let evidence = Evidence::collect(records, |record| Some(place.split(record.text)?.1));
        // After a level, a word such as that in `Sending INFO to the client` is part of the message.
        if 2 * levelled > records.len() && 2 * evidence.timed <= evidence.lines {
            continue;
        }
        // After a whole header, a call is the message and no further line.
        let gains = if has_headers { evidence.level_gains } else { evidence.gains };
        let is_clear = evidence.exceeds(4, records.len()) && gains >= 2 && 10 * gains >= evidence.lines;
        let hides_log =
            evidence.gains > 0 || evidence.continuations >= 2 || 2 * evidence.lines > records.len();
        // Without its indentation, a continuation may look like a line.
        let is_aligned = matches!(place, LinePlace::Rest { padding: Padding::Aligned, .. });
        let length =
            records.iter().find_map(|record| place.split(record.text)).map_or(0, |(prefix, _)| prefix.len());
        let rank =
            ((2 * evidence.score + evidence.continuations) >> usize::from(is_aligned), Reverse(length));
        if (is_clear || is_constant && hides_log) && best.as_ref().is_none_or(|(best, ..)| rank > *best) {
            best = Some((rank, place));
        }
    }
    best.map(|(_, place)| place)
}

/// Whether any of some records from all over the sample has a log line at a place. Most places have none.
fn may_have_lines(records: &[SampledRecord<'_>], place: &LinePlace) -> bool {
    let mut some = records.iter().step_by(records.len().div_ceil(PREFIX_PROBES) | 1);
    some.any(|record| place.split(record.text).is_some_and(|(_, line)| Signs::of(line).score() > 0))
}

/// Whether at most one record in twenty lacks a place.
fn have_prefix(records: &[SampledRecord<'_>], place: &LinePlace) -> bool {
    let mut lacking =
        records.iter().filter(|record| record.text.starts_with(b" ") || place.split(record.text).is_none());
    lacking.nth(records.len() / 20).is_none()
}

/// Whether an aligned place gives the same lines as the one with a single space, which outranks it.
fn adds_nothing(records: &[SampledRecord<'_>], place: &LinePlace) -> bool {
    let LinePlace::Rest { separator, count, padding: Padding::Aligned } = *place else { return false };
    let other = LinePlace::Rest { separator, count, padding: Padding::One };
    records.iter().all(|record| place.split(record.text) == other.split(record.text))
}

/// Whether the lines go on with one word for a failure, as after `Tool` in `Tool error: …`. After a prefix that varies,
/// only those count that look like log lines.
fn cuts_sentence(records: &[SampledRecord<'_>], place: &LinePlace, is_constant: bool) -> bool {
    let rests = records.iter().filter_map(|record| Some(place.split(record.text)?.1));
    let mut words = rests
        .filter(|rest| is_constant || Signs::of(rest).score() > 0)
        .map(|rest| Vec::from_iter(rest.iter().copied().take_while(u8::is_ascii_lowercase)));
    let Some(word) = words.next() else { return false };
    Level::parse(&word) >= Some(Level::Warn) && words.all(|other| other == word)
}

/// Whether a place is between the date and the time of day.
fn cuts_time(record: &[u8], place: &LinePlace) -> bool {
    let Some(start) = place.split(record).map(|(prefix, _)| prefix.len()) else { return false };
    let date = start.checked_sub("2026-01-27 ".len());
    date.and_then(|date| timestamp::parse_time_prefix(&record[date..]))
        .is_some_and(|(_, length)| length > "2026-01-27 ".len())
}

fn prefix_places() -> impl Iterator<Item = LinePlace> {
    [Padding::One, Padding::Aligned].into_iter().flat_map(|padding| {
        let of = move |separator| {
            (1..=MAX_PREFIX_PARTS).map(move |count| LinePlace::Rest { separator, count, padding })
        };
        SEPARATORS.into_iter().flat_map(of)
    })
}

/// Whether all lines have the same text before a place, apart from digits, and that is a name and no part of a header.
fn is_constant_prefix(records: &[SampledRecord<'_>], place: &LinePlace) -> bool {
    let Some((first, _)) = place.split(records[0].text) else { return false };
    let parts = records.iter().map(|record| place.split(record.text));
    let plain = ansi::stripped(first);
    let words = Vec::from_iter(plain.split(|byte| !byte.is_ascii_alphabetic()).filter(|word| word.len() > 1));

    !words.is_empty()
        && words.iter().all(|word| Level::parse(word).is_none())
        && parts
            .clone()
            .all(|parts| parts.is_some_and(|(prefix, _)| prefix_shape(prefix).eq(prefix_shape(first))))
        && 2 * parts.flatten().filter(|(_, line)| !line.trim_ascii().is_empty()).count() > records.len()
}

/// The field with the times, if `parse` finds none.
fn find_time(records: &[SampledRecord<'_>]) -> Option<String> {
    let has_own = |record: &SampledRecord<'_>| {
        let is_time = |name: &&String| matches!(role(name.as_bytes()), Some(KeyRole::Time(_)));
        let is_text = !record.text.starts_with(b"{");
        is_text && record.own.has_time
            || record.fields.keys().filter(is_time).any(|name| time_of(record, name).is_some())
    };
    if records.iter().any(has_own) { None } else { best_time(records) }
}

/// Of the fields that have times, the first whose times are in order, or else the first whose name says so.
fn best_time(records: &[SampledRecord<'_>]) -> Option<String> {
    let candidates = names(records).into_iter().filter(|name| has_times(records, name));
    candidates.min_by_key(|name| (!is_ordered(&times_in(records, name)), !has_word(name, &TIME_WORDS)))
}

fn has_word(name: &str, words: &[&str]) -> bool {
    let name = name.to_lowercase();
    words.iter().any(|word| name.contains(word))
}

/// A time with its date. Only its order matters here, so the zone does not.
fn time_of(record: &SampledRecord<'_>, name: &str) -> Option<Nanos> {
    match timestamp::parse_time(value_of(record, name)?)? {
        LineTime::Known(time) | LineTime::Local(time) => {
            Some(time).filter(|time| PLAUSIBLE_TIMES.contains(time))
        }
        LineTime::NoYear { of_day, .. } | LineTime::Unordered(_, of_day) => Some(of_day),
        LineTime::OfDay(_) => None,
    }
}

fn times_in(records: &[SampledRecord<'_>], name: &str) -> Vec<Nanos> {
    records.iter().filter_map(|record| time_of(record, name)).collect()
}

/// Whether a field has the times of its records. A constant is a start time or an id, unless the sample is too small to tell.
fn has_times(records: &[SampledRecord<'_>], name: &str) -> bool {
    let times = times_in(records, name);
    let Some((first, last)) = times.iter().min().zip(times.iter().max()) else { return false };
    10 * times.len() >= 9 * records.len()
        && (first < last || times.len() < 3)
        && (is_ordered(&times) || first.abs_diff(*last) <= MAX_UNORDERED_PERIOD)
}

/// Whether times mostly rise or mostly fall.
fn is_ordered(times: &[Nanos]) -> bool {
    let rises = times.windows(2).filter(|pair| pair[0] < pair[1]).count();
    let falls = times.windows(2).filter(|pair| pair[0] > pair[1]).count();
    3 * rises.min(falls) <= rises.max(falls)
}

/// A field whose values are streams, such as `source` of Docker's log drivers.
fn find_stream(records: &[SampledRecord<'_>]) -> Option<String> {
    let has_stream = |record: &SampledRecord<'_>, name: &str| {
        value_of(record, name).is_some_and(|value| value == b"stdout" || value == b"stderr")
    };
    // A record whose line is an object may have any field inside that.
    let mut outer = names(records).into_iter().filter(|name| !name.contains('.'));
    outer.find(|name| is_most(records, |record| has_stream(record, name)))
}

/// The field with the levels, if `parse` finds none.
fn find_level(records: &[SampledRecord<'_>], lines: &[&str]) -> Option<String> {
    if 2 * records.iter().filter(|record| record.own.level.is_some()).count() >= records.len() {
        return None;
    }
    names(records).into_iter().find(|name| is_beside(name, lines) && has_levels(records, name))
}

/// Whether a field has levels. A record's subject may have a `kind` such as `critical`, so the name must fit, or else the
/// field must be at the top and also have ordinary levels.
fn has_levels(records: &[SampledRecord<'_>], name: &str) -> bool {
    let level_of = |record: &SampledRecord<'_>| Level::parse(value_of(record, name)?.trim_ascii());
    let has_fitting_name = has_word(name, &["lev", "lvl", "sev"]);
    let is_ordinary =
        !name.contains('.') && records.iter().filter_map(level_of).any(|level| level < Level::Warn);
    (has_fitting_name || is_ordinary) && is_most(records, |record| level_of(record).is_some())
}

/// Whether a JSON record has a member that is about a tool. It then reports a call itself, whatever texts it quotes.
fn names_tool(record: &[u8]) -> bool {
    let mut is_found = false;
    json::members(record, |member| {
        let key = &record[member.key.0..member.key.1];
        // A `toolchain` or a `toolkit` is none.
        let ends_word =
            |rest: &[u8]| !rest.first().is_some_and(u8::is_ascii_lowercase) || matches!(rest, b"s" | b"name");
        is_found |= key
            .windows(4)
            .enumerate()
            .any(|(at, part)| part.eq_ignore_ascii_case(b"tool") && ends_word(&key[at + 4..]));
    });
    is_found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The description for twelve records, in which `LINE`, `LEVEL` and `N` are replaced.
    fn decide(layout: &str) -> Option<String> {
        let record = |n: usize| {
            let level = if n.is_multiple_of(4) { "ERROR" } else { "INFO" };
            let line = format!("2026-03-10 03:00:{n:02},123 - shop - {level} - order {n} stored");
            layout.replace("LINE", &line).replace("LEVEL", level).replace("{N}", &format!("{n:02}"))
        };
        let records = Vec::from_iter((0..12).map(record));
        let sample = Vec::from_iter(records.iter().map(String::as_bytes));
        SampledForm::infer(&sample, &EnvelopeFields::default()).map(|layout| layout.description)
    }

    #[test]
    fn parts_are_found_by_their_content() {
        for (layout, expected) in [
            (r#"{"timestamp":"2026-03-10T03:00:{N}Z","message":"LINE"}"#, "the line is in `message`"),
            (
                r#"{"a":{"b":"LINE","c":17731116{N}},"app":"x"}"#,
                "the line is in `a.b`, the time is in `a.c`, the server is in `app`",
            ),
            (r#"{"level":"error","x":"LINE"}"#, "the line is in `x`"),
            (
                r#"{"msg":"stored","at":"2026-03-10T03:00:{N}Z","sv":"LEVEL"}"#,
                "the time is in `at`, the level is in `sv`",
            ),
            (r#"host=a text="LINE""#, "the line is in `text`"),
            ("node-7 stdout LINE", "the line is after word 2"),
            ("a;b;LINE", "the line is after separator 2 (';')"),
        ] {
            assert_eq!(decide(layout).as_deref(), Some(expected), "{layout}");
        }
    }

    #[test]
    fn an_applications_own_log_is_no_envelope() {
        for layout in [
            "LINE",
            r#"{"time":17731116{N},"level":"LEVEL","msg":"stored","req":{"time":1,"msg":"a"}}"#,
            "order {N} stored",
            "\x1b[32mINFO\x1b[39m [03:00:{N}.465] (22553): \x1b[36morder stored\x1b[39m",
        ] {
            assert_eq!(decide(layout), None, "{layout}");
        }

        let lines: [&[u8]; 2] = [
            b"2026/03/10 03:00:00 Calling tool search with arguments none",
            b"2026/03/10 03:00:01 Tool search returned an error: no index",
        ];
        assert!(SampledForm::infer(&lines.repeat(3), &EnvelopeFields::default()).is_none());

        let record = |n: usize| {
            let message = if n.is_multiple_of(5) { "ERROR: the child has failed" } else { "order stored" };
            format!(r#"{{"time":1773111600,"level":"info","msg":"{message}"}}"#)
        };
        let records = Vec::from_iter((0..20).map(record));
        let sample = Vec::from_iter(records.iter().map(String::as_bytes));
        assert!(SampledForm::infer(&sample, &EnvelopeFields::default()).is_none());
    }
}
