//! Finds an ordinary log whose newest line comes first, and frames it for the sort. `parse` then reads it like any other.

use std::borrow::Cow;
use std::io::{self, BufRead};

use super::pieces::{MAX_RECORD, Piece, PieceSink, VerbatimRows, read_line};
use super::{Export, Rows};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::time_resolution::{ZoneState, resolve};
use crate::base::event::{NO_TIME, time};
use crate::base::lexer::short_text::split_lines;
use crate::base::lexer::timestamp::{LineTime, parse_time, parse_time_prefix};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::envelope::text_fields::{flat_values, text_of};

/// The lines that decide the order, and the first of them in which a time is sought.
const SAMPLE_LINES: usize = 200;
const LEADING_LINES: usize = 4;

/// The most fields of a row whose times are compared.
const MAX_CANDIDATES: usize = 4;

/// Where a row has its time.
#[derive(Clone, Debug)]
pub(super) enum TimePlace {
    Start,
    Field(String),
}

impl TimePlace {
    /// The places at which a row has a time, the usual ones first.
    fn all_in(row: &[u8]) -> Vec<TimePlace> {
        if TimePlace::Start.read(row).is_some() {
            return vec![TimePlace::Start];
        }
        let mut names = flat_values(row);
        names.retain(|(_, value)| parse_time(&value.text).is_some());
        names.shared_sort_by_key(|(name, _)| !matches!(role(name.as_bytes()), Some(KeyRole::Time(_))));
        names.into_iter().take(MAX_CANDIDATES).map(|(name, _)| TimePlace::Field(name)).collect()
    }

    /// A time of day alone shows no order: it falls at every midnight.
    fn read(&self, row: &[u8]) -> Option<LineTime> {
        let time = match self {
            TimePlace::Start => parse_time_prefix(row.strip_prefix(b"[").unwrap_or(row))?.0,
            TimePlace::Field(name) => parse_time(text_of(row, name)?.as_bytes())?,
        };
        (!matches!(time, LineTime::OfDay(_))).then_some(time)
    }

    /// Whether the times fall; `None` if they do not change. One step back is a clock's, or that of two joined logs.
    fn falls_in(&self, rows: &[&[u8]]) -> Option<bool> {
        let mut state = ZoneState::default();
        let to_time = |found| resolve(found, NO_TIME, time::process_start(), None, &mut state).0;
        let mut times = rows.iter().filter_map(|row| self.read(row)).filter_map(to_time);

        let (mut rises, mut falls) = (0, 0);
        let mut previous = times.next()?;
        // After so many rises, the other rows cannot change the answer.
        while 4 * rises < rows.len()
            && let Some(time) = times.next()
        {
            rises += usize::from(previous < time);
            falls += usize::from(previous > time);
            previous = time;
        }
        (rises + falls > 0).then_some(falls > 1 && falls > 3 * rises)
    }
}

/// Decides by the first lines.
pub(super) fn detect(head: &[u8], named: &EnvelopeFields) -> Option<Export> {
    let rows = Vec::from_iter(split_lines(head).take(SAMPLE_LINES));
    let places = match &named.time {
        Some(name) => vec![TimePlace::Field(name.clone())],
        None => {
            rows.iter().take(LEADING_LINES).map(|row| TimePlace::all_in(row)).find(|all| !all.is_empty())?
        }
    };

    // The sample's form takes longer to find, and most logs do not need it.
    if !places.iter().any(|place| place.falls_in(&rows) == Some(true)) {
        return None;
    }

    let roles = SampledForm::infer(&rows, named);
    let time = match roles.as_ref().and_then(|roles| roles.time.clone()) {
        Some(name) => TimePlace::Field(name),
        None => places.into_iter().find(|place| place.falls_in(&rows).is_some())?,
    };
    let mut form = Form::default();
    form.name = "a log whose newest line is first".to_owned();
    time.falls_in(&rows)?.then_some(Export { form: Cow::Owned(form), rows: Rows::NewestFirst(time), roles })
}

/// Reads all lines. One without a time belongs to the line before it.
pub(super) fn read(input: &mut dyn BufRead, place: &TimePlace, sink: PieceSink<'_>) -> io::Result<()> {
    let mut text = Vec::new();
    let mut time = None;
    let mut row = Vec::new();
    while read_line(input, &mut row)? {
        let own = place.read(row.trim_ascii_end());
        if own.is_some() || text.len() > MAX_RECORD {
            sink(Piece::Verbatim(VerbatimRows { text: &text, time }))?;
            text.clear();
            time = own;
        }
        text.append(&mut row);
        if !text.ends_with(b"\n") {
            text.push(b'\n');
        }
    }
    sink(Piece::Verbatim(VerbatimRows { text: &text, time }))
}
