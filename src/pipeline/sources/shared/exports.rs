//! Frames the exports of log services into rows, and unpacks bundles, for the reading commands.
//!
//! * `documents`, `tables` and `text` frame each form of the catalog into records with named fields.
//! * `unlisted` finds the form of any other table or document.
//! * `newest_first` finds any other log in reverse order, whose lines stay as they are.
//! * Each record becomes a line of JSON that names its form. `parse` [unwraps](super::envelope) it like a shipper's.
//! * Exports are often newest first or ordered by stream, so `conversion` sorts them, through temporary files.
//!
//! Pipelines do not sort: a sorted copy has no position to resume at. They also need one record on each line, so the
//! Collector's files and CloudWatch's subscriptions, which have several, can be followed only through `mcpp logs -`.

mod conversion;
mod documents;
mod files;
mod newest_first;
mod pieces;
mod tables;
mod text;
mod tied_rows;
mod unlisted;

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::time::{Duration, Instant};

use memchr::memmem;

use super::ExportOptions;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::lexer::encoding::without_mark;
use crate::base::lexer::json;
use crate::base::telemetry::Progress;
use crate::pipeline::sources::shared::envelope::catalog::{CATALOG, Form};
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::envelope::text_header::{self, MAX_LEADING_LINES};
use conversion::Conversion;
pub(crate) use files::UnwrappedFiles;
use newest_first::TimePlace;
use pieces::{Piece, PieceSink};
pub(crate) use tables::{Columns, TableLine};
use unlisted::Sample;

/// The number of bytes that decide the form. They must hold the first record.
pub(crate) const HEAD_BYTES: usize = 256 << 10;

/// Limit on a framed row. JSON's escapes may make it longer than its record.
pub(crate) const MAX_ROW: usize = super::decode::MAX_LINE_LIMIT;

/// The documents that may precede the first one with logs, such as the Collector's metrics.
const MAX_LEADING_DOCUMENTS: usize = 20;

/// How long the records of a followed log wait to be sorted.
const LIVE_DELAY: Duration = Duration::from_secs(1);

/// A recognised export.
#[derive(Clone, Debug)]
pub(crate) struct Export {
    form: Cow<'static, Form>,
    rows: Rows,
    /// Where the rows have their lines, if they are envelopes.
    roles: Option<SampledForm>,
}

/// How an export is split into rows.
#[derive(Clone, Debug)]
enum Rows {
    /// By its form's pattern, or else as JSON.
    OfForm,
    Table(tables::Header),
    NewestFirst(TimePlace),
}

impl Export {
    /// Finds the form of the text that starts with `head`.
    pub(crate) fn detect(head: &[u8], options: &ExportOptions) -> Option<Export> {
        let head = without_mark(head);
        if let Some(mut export) = Export::find_listed(head) {
            export.decide_roles(&Sample::take(&export, head), &options.named);
            return Some(export);
        }
        unlisted::detect(head, &options.named).or_else(|| newest_first::detect(head, &options.named))
    }

    /// Asks for the layout that `parse` will find in the framed rows.
    fn decide_roles(&mut self, sample: &Sample, named: &EnvelopeFields) {
        self.roles = SampledForm::infer(&Vec::from_iter(sample.rows.iter().map(Vec::as_slice)), named);
        if let Some(roles) = &self.roles {
            self.form.to_mut().layout = roles.layout().clone();
        }
    }

    /// The columns of the text that starts with `head`, if that is a table.
    pub(crate) fn columns_of(mut head: &[u8], named: &EnvelopeFields) -> Option<Columns> {
        if tables::headers(head).is_empty() {
            return None;
        }
        let export =
            Export::detect(head, &ExportOptions { named: named.clone(), ..ExportOptions::default() })?;
        let Rows::Table(header) = export.rows else { return None };
        Columns::read(&mut head, header, &export.form).ok()
    }

    /// The name of a line's service, if that keeps appending lines that are lists of records.
    pub(crate) fn live_list_of(line: &[u8]) -> Option<String> {
        if !line.starts_with(b"{") {
            return None;
        }
        let export = Export::detect_documents(line)?;
        export.form.live.then(|| export.form.name.clone())
    }

    fn listed(form: &'static Form, header: Option<tables::Header>) -> Export {
        Export { form: Cow::Borrowed(form), rows: header.map_or(Rows::OfForm, Rows::Table), roles: None }
    }

    fn find_listed(head: &[u8]) -> Option<Export> {
        if head.trim_ascii_start().starts_with(b"{") {
            return Export::detect_documents(head);
        }
        let headers = tables::headers(head);
        let start = &head[..head.len().min(16 << 10)];
        let lines = String::from_utf8_lossy(&start[..memchr::memrchr(b'\n', start).unwrap_or(start.len())]);
        let found = CATALOG.exports.iter().find_map(|form| match &form.text {
            Some(pattern) => {
                let pattern = pattern.get();
                let has_time = pattern.capture_names().any(|name| name == Some("time"));
                (has_time && text_header::fits(&lines, pattern, form)).then_some(Export::listed(form, None))
            }
            None => {
                let (header, _) = headers.iter().find(|(_, names)| form.table && form.fits(names))?;
                Some(Export::listed(form, Some(*header)))
            }
        });
        found.or_else(|| {
            let mut starts =
                memchr::memchr_iter(b'\n', head).take(MAX_LEADING_LINES).map(|end| &head[end + 1..]);
            Export::detect_documents(starts.find(|rest| rest.starts_with(b"{"))?)
        })
    }

    /// The first document that fits a form decides, unless a server's own record precedes it.
    fn detect_documents(head: &[u8]) -> Option<Export> {
        let mut start = 0;
        let ends = memmem::find_iter(head, b"}\n{").map(|end| end + 1).chain([head.len()]);
        for end in ends.take(MAX_LEADING_DOCUMENTS) {
            let text = head[std::mem::replace(&mut start, end)..end].trim_ascii_start();
            let is_record = is_own_record(text);
            let mut exports = CATALOG.exports.iter().map(|form| Export::listed(form, None));
            let found = exports.find(|export| export.fits_document(text, is_record));
            if found.is_some() || is_record {
                return found;
            }
        }
        None
    }

    fn fits_document(&self, mut text: &[u8], is_record: bool) -> bool {
        let Some(path) = &self.form.json else { return false };
        let has_key =
            |name: &str| memmem::find(text, name.split('.').next().unwrap_or(name).as_bytes()).is_some();
        if !has_key(path) || !self.form.has.iter().all(|names| names.split('|').any(has_key)) {
            return false;
        }
        // A server's own record may quote such a list.
        if is_record && !path.is_empty() {
            return false;
        }
        let mut fits = false;
        drop(self.read(&mut text, &mut |piece| {
            fits = match piece {
                Piece::Record(fields) => self.form.fits(&fields),
                // Only a list within an object is evidence while it is empty.
                Piece::Summary(rest) => {
                    path.split_once('.').is_some_and(|(outer, _)| rest.member(outer).is_some())
                }
                Piece::Stray(_) | Piece::Verbatim(_) | Piece::Damaged => false,
            };
            Err(io::ErrorKind::Other.into())
        }));
        fits
    }

    fn read(&self, input: &mut dyn BufRead, sink: PieceSink<'_>) -> io::Result<()> {
        let start = input.fill_buf()?;
        let mark = start.len() - without_mark(start).len();
        input.consume(mark);
        match (&self.rows, &self.form.text) {
            (Rows::Table(header), _) => tables::read(input, *header, &self.form, sink),
            (Rows::NewestFirst(time), _) => newest_first::read(input, time, sink),
            (Rows::OfForm, Some(pattern)) => text::read(input, pattern.get(), &self.form, sink),
            (Rows::OfForm, None) => documents::read(input, &self.form, sink),
        }
    }

    /// Writes the export as sorted rows, also the part before an error. `input` returns `WouldBlock` whenever it has had to
    /// wait. `longest` rises to the length of the longest row.
    pub(crate) fn convert(
        self,
        name: &str,
        input: impl Read,
        out: impl Write,
        options: ExportOptions,
        progress: &Progress,
        longest: &mut usize,
    ) -> io::Result<()> {
        progress.note_layout(
            name,
            &self.form.describe(self.roles.as_ref().map_or("", |roles| &roles.description)),
        );
        let conversion = RefCell::new(Conversion::new(&self, &options, out));
        let input = FlushingReader { input, conversion: &conversion, flushed_at: Instant::now() };
        let read = self.read(&mut BufReader::with_capacity(64 << 10, input), &mut |piece| {
            conversion.borrow_mut().add(piece)
        });
        let mut conversion = conversion.into_inner();
        *longest = conversion.longest.max(*longest);
        conversion.flush()?;
        read?;
        conversion.report_coverage(name, &progress.coverage);
        for warning in conversion.warnings() {
            tracing::warn!("{name}, an export of {}: {warning}", self.form.name);
        }
        conversion.damage().map_or(Ok(()), |damage| Err(io::Error::new(io::ErrorKind::InvalidData, damage)))
    }
}

/// Whether a JSON object is a server's own record.
fn is_own_record(text: &[u8]) -> bool {
    let mut is_record = false;
    json::members(text, |member| {
        is_record |=
            matches!(&text[member.key.0..member.key.1], b"level" | b"severity" | b"msg" | b"message");
    });
    is_record
}

/// Flushes the records of a followed log while it waits for more.
struct FlushingReader<'a, 'l, R, W> {
    input: R,
    conversion: &'a RefCell<Conversion<'l, W>>,
    flushed_at: Instant,
}

impl<R: Read, W: Write> Read for FlushingReader<'_, '_, R, W> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.input.read(buf) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            let mut conversion = self.conversion.borrow_mut();
            if self.flushed_at.elapsed() >= LIVE_DELAY && conversion.is_live() {
                conversion.flush()?;
                self.flushed_at = Instant::now();
            }
        }
    }
}

fn report_damage(name: &str, error: &io::Error, progress: &Progress) {
    progress.read.failed.add(1);
    let help = if error.kind() == io::ErrorKind::StorageFull {
        "; set TMPDIR to a directory with more room"
    } else {
        ""
    };
    tracing::warn!("cannot read all of {name}: {error}{help}");
}

#[cfg(test)]
mod tests;
