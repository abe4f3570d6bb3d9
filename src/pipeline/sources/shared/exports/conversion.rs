//! Puts the records of one export back into the order in which they were logged, and notes what the export lacks.

use std::io::{self, Write};

use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::xxh3_64;

use super::ExportOptions;
use super::entry::{Entry, Provenance};
use super::entry_builder::{EntryBuilder, MAX_FIELD_BYTES};
use super::pieces::{Piece, VerbatimRows};
use crate::base::event::{NO_TIME, Nanos};
use crate::base::wording::{count, grouped};
use crate::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::fields::Fields;

/// The records of one time are ordered in groups of this many bytes.
const MAX_TIED_BYTES: usize = 8 << 20;

/// Limit on the servers that are known to have counts. The records of further ones are recognised by their ids.
const MAX_SERVERS: usize = 1_000_000;

/// The state of one export.
pub(super) struct Conversion<'l, W> {
    form: &'l Form,
    entries: EntryBuilder<'l>,
    /// An encoded entry, or the lines of one.
    scratch: Vec<u8>,
    sort: ExternalSort,
    out: W,
    last_time: Nanos,
    /// How much more often the time has risen than fallen.
    trend: i64,
    /// The servers for which one of mcpp's sinks has stored counts. Their other lines are extracted already too.
    counted: FxHashSet<u64>,
    /// The records that have a line.
    lines: u64,
    /// The records that have lost long fields.
    shortened: u64,
    /// The mark of a search that has failed, on any page.
    failure: Option<&'l str>,
    records: u64,
    untimed: u64,
    stray: u64,
    /// The number of damaged places, and of the records before the first.
    damaged: Option<(u64, u64)>,
    summary: Fields<'static>,
}

fn server_key(entry: &Entry<'_>) -> u64 {
    xxh3_64(entry.deployment())
}

impl<'l, W: Write> Conversion<'l, W> {
    pub fn new(form: &'l Form, options: &ExportOptions, out: W) -> Conversion<'l, W> {
        Conversion {
            form,
            entries: EntryBuilder::new(form, options),
            scratch: Vec::new(),
            sort: ExternalSort::new(SortLimits::default(), None),
            out,
            last_time: NO_TIME,
            trend: 0,
            counted: FxHashSet::default(),
            lines: 0,
            shortened: 0,
            failure: None,
            records: 0,
            untimed: 0,
            stray: 0,
            damaged: None,
            summary: Fields::default(),
        }
    }

    pub fn add(&mut self, piece: Piece<'_>) -> io::Result<()> {
        self.scratch.clear();
        let time = match piece {
            Piece::Record(fields) if self.form.skip.find(&fields).is_some() => return Ok(()),
            Piece::Record(fields) => {
                let facts = self.entries.build(fields, &mut self.scratch);
                self.records += 1;
                self.lines += u64::from(facts.has_line);
                self.untimed += u64::from(facts.time.is_none());
                self.shortened += u64::from(facts.is_shortened);
                if facts.has_counts && self.counted.len() < MAX_SERVERS {
                    self.counted.extend(Entry::decode(&mut &self.scratch[..]).as_ref().map(server_key));
                }
                facts.time.unwrap_or(self.last_time)
            }
            Piece::Stray(text) => {
                self.stray += 1;
                Entry { line: text.as_bytes(), ..Entry::default() }.encode(&mut self.scratch);
                self.last_time
            }
            Piece::Verbatim(VerbatimRows { text, time, line }) => {
                self.records += 1;
                self.lines += 1;
                Entry { line: line.as_bytes(), verbatim: text, ..Entry::default() }.encode(&mut self.scratch);
                time.and_then(|time| self.entries.resolve(time)).unwrap_or(self.last_time)
            }
            Piece::Summary(summary) => {
                self.failure = self.failure.or(self.form.failed.find(&summary));
                self.summary = summary;
                return Ok(());
            }
            Piece::Damaged => {
                self.damaged.get_or_insert((0, self.records)).0 += 1;
                return Ok(());
            }
        };
        if self.last_time != NO_TIME {
            self.trend += time.cmp(&self.last_time) as i64;
        }
        self.last_time = time;

        self.sort.spill_if_full()?;
        self.sort.push(0, time, time, &self.scratch);
        Ok(())
    }

    /// Whether the records so far look like a log that is being followed, which has no end to wait for.
    pub fn is_live(&self) -> bool {
        self.trend >= 0 && (self.form.live || self.form.json.as_ref().is_none_or(String::is_empty))
    }

    /// Writes the records so far.
    pub fn flush(&mut self) -> io::Result<()> {
        let mut sort = std::mem::replace(&mut self.sort, ExternalSort::new(SortLimits::default(), None));
        let mut is_reversed = self.trend < 0 || self.trend == 0 && self.form.newest_first;
        let mut tied = Vec::new();
        let mut time = NO_TIME;
        sort.finish(|frame, body| {
            if frame.time != time || tied.len() > MAX_TIED_BYTES {
                self.write_tied(&tied, time, &mut is_reversed)?;
                tied.clear();
                time = frame.time;
            }
            tied.extend_from_slice(body);
            io::Result::Ok(())
        })?;
        self.write_tied(&tied, time, &mut is_reversed)?;
        self.out.flush()
    }

    /// Writes the encoded entries of one time. An export that is newest first has them in either order.
    fn write_tied(&mut self, mut encoded: &[u8], time: Nanos, is_reversed: &mut bool) -> io::Result<()> {
        let Some(first) = Entry::decode(&mut encoded) else { return Ok(()) };
        if encoded.is_empty() {
            return self.write(first, time);
        }

        let mut tied = Vec::from_iter(std::iter::successors(Some(first), |_| Entry::decode(&mut encoded)));
        if self.trend <= 0 {
            *is_reversed = is_upside_down(&tied).unwrap_or(*is_reversed);
        }
        if tied.iter().all(|entry| entry.sequence.is_some()) {
            tied.sort_by_key(|entry| entry.sequence);
        } else if *is_reversed {
            tied.reverse();
        }
        tied.into_iter().try_for_each(|entry| self.write(entry, time))
    }

    fn write(&mut self, entry: Entry<'_>, time: Nanos) -> io::Result<()> {
        if !entry.verbatim.is_empty() {
            return self.out.write_all(entry.verbatim);
        }

        let server = server_key(&entry);
        let is_counted = match entry.provenance {
            Provenance::Foreign => false,
            Provenance::Unknown => self.counted.contains(&server),
            Provenance::OwnId => !self.counted.is_empty(),
            Provenance::OwnEvent => true,
        };

        self.scratch.clear();
        match is_counted {
            true => entry.write_counted(time, &self.form.layout, &mut self.scratch),
            false => entry.write_original(time, &mut self.scratch),
        }
        self.out.write_all(&self.scratch)
    }

    /// Why some of the export is unreadable.
    pub fn damage(&self) -> Option<String> {
        let (places, before) = self.damaged?;
        Some(format!(
            "it is cut or invalid in {}, first after {}; export it again",
            count(places, "place"),
            count(before, "record")
        ))
    }

    /// Whether the export says that its log service has further records.
    pub fn lacks_records(&self) -> bool {
        self.missing_records().is_some() || self.failure.is_some()
    }

    /// How the export shows that it is one page of several.
    fn missing_records(&self) -> Option<String> {
        let total = self.form.total.iter().find_map(|name| self.summary.get(name)?.as_number::<f64>());
        match total.filter(|total| *total > self.records as f64) {
            Some(total) => Some(format!(
                "it has {} of the {} records found",
                grouped(self.records),
                grouped(total as u64)
            )),
            None => self
                .form
                .incomplete
                .find(&self.summary)
                .map(|name| format!("`{name}` shows that it lacks records")),
        }
    }

    /// The reasons why an answer from this export is incomplete.
    pub fn omissions(&self) -> Vec<String> {
        let omissions = [
            self.missing_records().map(|missing| format!("{missing}; export the other pages too")),
            self.failure.map(|name| format!("`{name}` shows that the search did not finish; repeat it")),
            (10 * self.lines < self.records).then(|| {
                let few = if self.lines == 0 { "no" } else { "hardly any" };
                format!("{few} record has a line; export the field `message` too, or name another with --message-field")
            }),
        ];
        omissions.into_iter().flatten().collect()
    }

    /// Other reasons why it may be wrong.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = [
            (self.shortened > 0).then(|| {
                format!(
                    "fields of over {} KiB are omitted in {}",
                    MAX_FIELD_BYTES >> 10,
                    count(self.shortened, "record")
                )
            }),
            (self.records == 0).then(|| "it has no records".to_owned()),
            (self.untimed > 0).then(|| {
                format!("no readable time in {}; export times as ISO 8601", count(self.untimed, "record"))
            }),
            (self.stray > 0)
                .then(|| format!("{} of another format, read as text", count(self.stray, "line"))),
            self.entries
                .has_guessed_order()
                .then(|| "day and month may be swapped; set --date-order".to_owned()),
        ];
        warnings.into_iter().flatten().collect()
    }
}

/// Whether a stack trace or a key among the lines runs upwards; `None` if there is none.
fn is_upside_down(tied: &[Entry<'_>]) -> Option<bool> {
    let place =
        |mark| tied.iter().position(|entry| str::from_utf8(entry.line).is_ok_and(|line| line.contains(mark)));
    if let Some((begin, end)) =
        place("-----BEGIN ").zip(place("-----END ")).filter(|(begin, end)| begin != end)
    {
        return Some(begin > end);
    }
    let is_frame = |entry: &&Entry<'_>| {
        ["File \"", "at "].iter().any(|start| entry.line.trim_ascii_start().starts_with(start.as_bytes()))
    };
    let origin = &tied.iter().find(is_frame)?.origin;
    let own = Vec::from_iter(tied.iter().filter(|entry| entry.origin == *origin));
    let (first, last) = (own.iter().position(is_frame)?, own.iter().rposition(is_frame)?);
    match own.iter().position(|entry| entry.line.starts_with(b"Traceback (")) {
        Some(header) => Some(header > first),
        // Python's trace ends in its exception, and the others start with it.
        None if own[first].line.trim_ascii_start().starts_with(b"File") => None,
        None => ((first == 0) != (last + 1 == own.len())).then_some(first == 0),
    }
}
