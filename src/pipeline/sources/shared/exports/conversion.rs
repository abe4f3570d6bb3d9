//! Puts the records of one export back into the order in which they were logged, and notes what the export lacks.

use std::borrow::Cow;
use std::io::{self, Write};

use super::pieces::{Piece, VerbatimRows, write_row};
use super::{Export, ExportOptions, tied_rows};
use crate::base::event::time_resolution::{ZoneState, resolve};
use crate::base::event::{NO_TIME, Nanos, time};
use crate::base::telemetry::coverage::{Hole, HoleCause, InputCoverage, Page, PageMark};
use crate::base::wording::count;
use crate::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::fields::Fields;
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::Parts;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;

/// The records of one time are ordered in groups of this many bytes.
const MAX_TIED_BYTES: usize = 8 << 20;

/// The state of one export.
pub(super) struct Conversion<'l, W> {
    form: &'l Form,
    key: Cow<'l, str>,
    roles: Option<&'l SampledForm>,
    options: ExportOptions,
    clock: ZoneState,
    /// The text of one piece.
    scratch: Vec<u8>,
    sort: ExternalSort,
    out: W,
    last_time: Nanos,
    /// How much more often the time has risen than fallen.
    trend: i64,
    /// The length of the longest row.
    pub longest: usize,
    /// The records that have a line.
    lines: u64,
    /// The mark of a search that has failed, on any page.
    failure: Option<&'l str>,
    records: u64,
    untimed: u64,
    stray: u64,
    /// The number of damaged places, and of the records before the first.
    damaged: Option<(u64, u64)>,
    summary: Fields<'static>,
}

impl<'l, W: Write> Conversion<'l, W> {
    pub fn new(export: &'l Export, options: &ExportOptions, out: W) -> Conversion<'l, W> {
        let mut clock = ZoneState::default();
        clock.date_orders = options.date_orders.unwrap_or(clock.date_orders);
        Conversion {
            form: &export.form,
            key: export.form.key(),
            roles: export.roles.as_ref(),
            options: options.clone(),
            clock,
            scratch: Vec::new(),
            sort: ExternalSort::new(SortLimits::default(), None),
            out,
            last_time: NO_TIME,
            trend: 0,
            longest: 0,
            lines: 0,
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
                write_row(&self.key, &fields, &mut self.scratch);
                self.longest = self.longest.max(self.scratch.len());

                let mut parts = Parts::open(fields, &self.form.layout);
                let time = parts.take_time();
                self.records += 1;
                self.lines += u64::from(parts.candidates(Part::Line).any(|(_, line)| !line.is_empty()));
                self.untimed += u64::from(time.is_none());
                time
            }
            Piece::Stray(text) => {
                self.stray += 1;
                self.scratch.extend_from_slice(text.as_bytes());
                None
            }
            Piece::Verbatim(VerbatimRows { text, time }) => {
                let Some(text) = text.strip_suffix(b"\n") else { return Ok(()) };
                self.records += 1;
                self.lines += 1;
                self.scratch.extend_from_slice(text);
                time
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

        let zone = self.options.zone.filter(|_| !self.form.utc);
        let time =
            time.and_then(|time| resolve(time, NO_TIME, time::process_start(), zone, &mut self.clock).0);
        let time = time.unwrap_or(self.last_time);
        if self.last_time != NO_TIME {
            self.trend += time.cmp(&self.last_time) as i64;
        }
        self.last_time = time;

        self.scratch.push(b'\n');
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
        let mut ends = Vec::new();
        let mut time = NO_TIME;
        sort.finish(|frame, body| {
            if frame.time != time || tied.len() > MAX_TIED_BYTES {
                self.write_tied(&tied, &ends, &mut is_reversed)?;
                tied.clear();
                ends.clear();
                time = frame.time;
            }
            tied.extend_from_slice(body);
            ends.push(tied.len());
            io::Result::Ok(())
        })?;
        self.write_tied(&tied, &ends, &mut is_reversed)?;
        self.out.flush()
    }

    /// Writes the pieces of one time, which have these ends. An export that is newest first has them in either order.
    fn write_tied(&mut self, text: &[u8], ends: &[usize], is_reversed: &mut bool) -> io::Result<()> {
        if ends.len() < 2 {
            return self.out.write_all(text);
        }

        let mut start = 0;
        let mut pieces =
            Vec::from_iter(ends.iter().map(|end| &text[std::mem::replace(&mut start, *end)..*end]));
        let is_numbered = self.roles.is_some_and(|roles| tied_rows::sort_by_sequence(&mut pieces, roles));
        if !is_numbered && self.trend <= 0 {
            let shown = self.roles.and_then(|roles| tied_rows::is_upside_down(&pieces, roles));
            *is_reversed = shown.unwrap_or(*is_reversed);
            if *is_reversed {
                pieces.reverse();
            }
        }
        pieces.into_iter().try_for_each(|piece| self.out.write_all(piece))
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

    /// How the export shows that it is one page of several.
    fn page_mark(&self) -> Option<PageMark> {
        let total = self.form.total.iter().find_map(|name| self.summary.get(name)?.as_number::<f64>());
        match total.filter(|total| *total > self.records as f64) {
            Some(total) => Some(PageMark::Total { records: self.records, found: total as u64 }),
            None => self.form.incomplete.find(&self.summary).map(|name| PageMark::Field(name.to_owned())),
        }
    }

    /// Reports what the export of this name lacks.
    pub fn report_coverage(&self, name: &str, coverage: &InputCoverage) {
        let service = &self.form.name;
        let page = self.page_mark().map(|mark| Page { service: service.clone(), mark });
        coverage.add_export(service, self.records, page.is_none());

        let causes = [
            page.map(HoleCause::Page),
            self.failure.map(|field| HoleCause::UnfinishedSearch(field.to_owned())),
            (10 * self.lines < self.records).then_some(HoleCause::NoLines),
        ];
        for cause in causes.into_iter().flatten() {
            coverage.add(Hole::anywhere(name, cause));
        }
    }

    /// The reasons why it may have been misread.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = [
            (self.records == 0).then(|| "it has no records".to_owned()),
            (self.untimed > 0).then(|| {
                format!("no readable time in {}; export times as ISO 8601", count(self.untimed, "record"))
            }),
            (self.stray > 0)
                .then(|| format!("{} of another format, read as text", count(self.stray, "line"))),
        ];
        warnings.into_iter().flatten().collect()
    }
}
