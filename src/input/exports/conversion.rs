//! Puts the records of one export back into the order in which they were logged, and notes what the export lacks.

use std::io::{self, Write};

use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::xxh3_64;

use super::ExportOptions;
use super::entry::{Entry, ExportClock, MAX_FIELD_BYTES};
use super::layouts::{Fields, Layout, get};
use super::pieces::Piece;
use crate::event::field::RECORD_PREFIX;
use crate::event::time_resolution::ZoneState;
use crate::event::{Field, NO_TIME, Nanos};
use crate::output::time_merge::external_sort::{ExternalSort, SortLimits};
use crate::wording::{count, grouped};

/// The records of one time are ordered in groups of this many bytes.
const MAX_TIED_BYTES: usize = 8 << 20;

/// Limit on the servers that are known to have counts. The records of further ones are recognised by their ids.
const MAX_SERVERS: usize = 1_000_000;

/// The state of one export.
pub(super) struct Conversion<'l, W> {
    layout: &'l Layout,
    clock: ExportClock,
    /// The names that the command reads, and that no built-in field has.
    asked: Vec<String>,
    sort: ExternalSort,
    out: W,
    last_time: Nanos,
    /// How much more often the time has risen than fallen.
    trend: i64,
    /// The servers for which one of mcpp's sinks has stored counts. Their other lines are extracted already too.
    counted: FxHashSet<u64>,
    /// The servers whose last written record is a warning or worse.
    serious: FxHashSet<u64>,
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
    summary: Fields,
}

fn server_key(entry: &Entry) -> u64 {
    xxh3_64(entry.origin.deployment.as_deref().unwrap_or_default().as_bytes())
}

impl<'l, W: Write> Conversion<'l, W> {
    pub fn new(layout: &'l Layout, options: ExportOptions, out: W) -> Conversion<'l, W> {
        let mut state = ZoneState::default();
        state.date_orders = options.date_orders.unwrap_or(state.date_orders);
        let asked = options.fields.iter().filter(|name| Field::named(name).known().is_none());
        Conversion {
            layout,
            clock: ExportClock { zone: options.zone.filter(|_| !layout.utc), state },
            asked: asked.map(|name| name.strip_prefix(RECORD_PREFIX).unwrap_or(name).to_owned()).collect(),
            sort: ExternalSort::new(SortLimits::default(), None),
            out,
            last_time: NO_TIME,
            trend: 0,
            counted: FxHashSet::default(),
            serious: FxHashSet::default(),
            lines: 0,
            shortened: 0,
            failure: None,
            records: 0,
            untimed: 0,
            stray: 0,
            damaged: None,
            summary: Fields::new(),
        }
    }

    pub fn add(&mut self, piece: Piece) -> io::Result<()> {
        let (mut entry, time) = match piece {
            Piece::Record(fields) if self.layout.skip.find(&fields).is_some() => return Ok(()),
            Piece::Record(fields) => {
                let (entry, time) = Entry::new(fields, self.layout, &mut self.clock, &self.asked);
                self.records += 1;
                self.lines += u64::from(entry.has_line);
                self.untimed += u64::from(time.is_none());
                (entry, time.unwrap_or(self.last_time))
            }
            Piece::Stray(text) => {
                self.stray += 1;
                (Entry::stray(text), self.last_time)
            }
            Piece::Summary(summary) => {
                self.failure = self.failure.or(self.layout.failed.find(&summary));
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
        let server = server_key(&entry);
        if !self.counted.contains(&server)
            && self.counted.len() < MAX_SERVERS
            && entry.has_counts(self.layout)
        {
            self.counted.insert(server);
        }
        self.sort.spill_if_full()?;
        let mut body = serde_json::to_vec(&entry)?;
        if body.len() > MAX_FIELD_BYTES && entry.limit_fields() {
            self.shortened += 1;
            body = serde_json::to_vec(&entry)?;
        }
        self.sort.push(0, time, time, &body);
        Ok(())
    }

    /// Whether the records so far look like a log that is being followed, which has no end to wait for.
    pub fn is_live(&self) -> bool {
        self.trend >= 0 && (self.layout.live || self.layout.json.as_ref().is_none_or(String::is_empty))
    }

    /// Writes the records so far.
    pub fn flush(&mut self) -> io::Result<()> {
        let mut sort = std::mem::replace(&mut self.sort, ExternalSort::new(SortLimits::default(), None));
        let mut is_reversed = self.trend < 0 || self.trend == 0 && self.layout.newest_first;
        let (mut tied, mut size, mut time) = (Vec::new(), 0, NO_TIME);
        sort.finish(|frame, body| {
            if frame.time != time || size > MAX_TIED_BYTES {
                self.write_tied(&mut tied, time, &mut is_reversed)?;
                (size, time) = (0, frame.time);
            }
            size += body.len();
            tied.push(serde_json::from_slice(body)?);
            io::Result::Ok(())
        })?;
        self.write_tied(&mut tied, time, &mut is_reversed)?;
        self.out.flush()
    }

    /// Writes the records of one time. An export that is newest first has them in either order.
    fn write_tied(&mut self, tied: &mut Vec<Entry>, time: Nanos, is_reversed: &mut bool) -> io::Result<()> {
        if self.trend <= 0 {
            *is_reversed = is_upside_down(tied).unwrap_or(*is_reversed);
        }
        if tied.iter().all(|entry| entry.sequence.is_some()) {
            tied.sort_by_key(|entry| entry.sequence);
        } else if *is_reversed {
            tied.reverse();
        }
        tied.drain(..).try_for_each(|mut entry| {
            let is_counted =
                self.counted.contains(&server_key(&entry)) && !entry.is_bare() && !entry.is_from_beat()
                    || !self.counted.is_empty() && entry.has_id(self.layout);
            if !entry.is_serious() {
                self.serious.remove(&server_key(&entry));
            } else if !is_counted
                && self.serious.len() < MAX_SERVERS
                && self.serious.insert(server_key(&entry))
            {
                entry.start_record();
            }
            match is_counted {
                true => entry.write_counted(time, self.layout, &mut self.out),
                false => entry.write_original(time, self.layout, &mut self.out),
            }
        })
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

    /// The reasons why an answer from this export is incomplete.
    pub fn omissions(&self) -> Vec<String> {
        let total = self.layout.total.iter().find_map(|name| get(&self.summary, name)?.as_f64());
        let missing = match total.filter(|total| *total > self.records as f64) {
            Some(total) => Some(format!(
                "it has {} of the {} records found",
                grouped(self.records),
                grouped(total as u64)
            )),
            None => self
                .layout
                .incomplete
                .find(&self.summary)
                .map(|name| format!("`{name}` shows that it lacks records")),
        };
        let omissions = [
            missing.map(|missing| format!("{missing}; export the other pages too")),
            self.failure.map(|name| format!("`{name}` shows that the search did not finish; repeat it")),
            (10 * self.lines < self.records).then(|| {
                let few = if self.lines == 0 { "no" } else { "hardly any" };
                format!("{few} record has a line; export the field `message` too")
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
            self.clock
                .state
                .guessed_order
                .then(|| "day and month may be swapped; set --date-order".to_owned()),
        ];
        warnings.into_iter().flatten().collect()
    }
}

/// Whether a stack trace or a key among the lines runs upwards; `None` if there is none.
fn is_upside_down(tied: &[Entry]) -> Option<bool> {
    let place = |mark| tied.iter().position(|entry| entry.line.contains(mark));
    if let Some((begin, end)) =
        place("-----BEGIN ").zip(place("-----END ")).filter(|(begin, end)| begin != end)
    {
        return Some(begin > end);
    }
    let is_frame =
        |entry: &&Entry| ["File \"", "at "].iter().any(|start| entry.line.trim_start().starts_with(start));
    let origin = &tied.iter().find(is_frame)?.origin;
    let own = Vec::from_iter(tied.iter().filter(|entry| entry.origin == *origin));
    let (first, last) = (own.iter().position(is_frame)?, own.iter().rposition(is_frame)?);
    match own.iter().position(|entry| entry.line.starts_with("Traceback (")) {
        Some(header) => Some(header > first),
        // Python's trace ends in its exception, and the others start with it.
        None if own[first].line.trim_start().starts_with("File") => None,
        None => ((first == 0) != (last + 1 == own.len())).then_some(first == 0),
    }
}
