//! `GET download`: all selected records, whole and in the order of the page, with `format=text` or `ndjson`.
//!
//! * The records are sorted in a temporary file and then streamed, so their number does not affect the memory.
//!   A reverse proxy must wait for that sort.
//! * A file that may lack records says so in its name, in its last lines, and in the header `Mcpp-Incomplete`.
//! * A failure during the transfer breaks the response, so that the browser does not take a part for the file.
//!
//! The cursors `first` and `last` narrow the selection, and `zone` is that of the text's times.

use std::io::{self, Write as _};
use std::ops::RangeInclusive;

use http_body_util::{BodyExt as _, StreamBody};
use hyper::StatusCode;
use hyper::body::{Bytes, Frame};
use hyper::header::{self, HeaderValue};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::archive::MAX_CLOCK_LEAD;
use super::criteria::Criteria;
use super::history::History;
use super::line::UNTIMED;
use super::line_scan::{LineCollector, scan};
use super::params::{Cursor, Params};
use super::problem::{Problem, to_body};
use super::read_queue::Stop;
use super::server_name::server_name;
use super::state::WebState;
use crate::watch::fleet::snapshot::log_line::text_of;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Batch, Event, EventId, json, unix_now};
use mcpp::base::net::http_server::{BoxError, ServerResponse, response};
use mcpp::base::text::human::blank_controls;
use mcpp::base::text::json_yaml::object;
use mcpp::base::text::ndjson;
use mcpp::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};

/// Each download holds a thread and a sort until the browser has taken it.
const MAX_DOWNLOADS: usize = 8;
static DOWNLOADS: Semaphore = Semaphore::const_new(MAX_DOWNLOADS);

const CHUNK_BYTES: usize = 64 << 10;

/// The size of the cursor with which each sorted row starts.
const KEY_BYTES: usize = 24;

type BodySender = mpsc::Sender<Result<Frame<Bytes>, BoxError>>;

#[derive(Clone, Copy)]
enum FileFormat {
    Text(DefaultZone),
    Ndjson,
}

impl FileFormat {
    fn write_record(self, event: &Event<'_>, (time, _): Cursor, out: &mut Vec<u8>) {
        let FileFormat::Text(zone) = self else { return write_export(event, out) };

        let time = (time >= UNTIMED).then(|| zone.show(time).format("%F %T%.3f%:z").to_string());
        let server = blank_controls(&server_name(event));
        let level = event.row().level.map(|level| level.as_str());
        for column in [time.as_deref(), Some(&server), level].into_iter().flatten() {
            write!(out, "{column} ").expect("writing to memory cannot fail");
        }
        writeln!(out, "{}", text_of(event)).expect("writing to memory cannot fail");
    }

    /// In NDJSON the notice is a gap, which `mcpp analyze` reports.
    fn to_notice(self, reason: &str) -> Vec<u8> {
        let message = format!("mcpp: this download is incomplete: {}", blank_controls(reason));
        let mut line = match self {
            FileFormat::Text(_) => message.into_bytes(),
            FileFormat::Ndjson => to_body(
                &object! { level: "WARN", message: message, #[serde(rename = "event.kind")] kind: "gap" },
            )
            .into(),
        };
        line.push(b'\n');
        line
    }
}

/// A record without a server gets the name of its file, under which the page shows it.
fn write_export(event: &Event<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    ndjson::encode(event, None, out);
    if !event.batch.origin(event.row()).json.is_empty() {
        return;
    }

    let mut message_end = 0;
    json::members(&out[start..], |member| {
        if *json::key_of(&out[start..], member) == *b"message" {
            message_end = start + member.value.1;
        }
    });
    out.splice(message_end..message_end, [&b",\"deployment\":"[..], &to_body(&server_name(event))].concat());
}

struct SortedRecords {
    format: FileFormat,
    cursors: RangeInclusive<Cursor>,
    sort: io::Result<ExternalSort>,
    count: u64,
    gaps: u64,
    stop: Stop,
}

impl LineCollector for SortedRecords {
    fn add(&mut self, batch: &Batch, lines: &[(Cursor, usize)]) {
        let Ok(sort) = &mut self.sort else { return };
        let mut row = Vec::new();
        for &(cursor, index) in lines.iter().filter(|(cursor, _)| self.cursors.contains(cursor)) {
            let (time, EventId(id)) = cursor;
            row.clear();
            row.extend(time.to_be_bytes());
            row.extend(id.to_be_bytes());
            self.format.write_record(&Event { batch, index }, cursor, &mut row);

            sort.push_row(&row, 0);
            self.count += 1;
            self.gaps += u64::from(batch.lifecycle_kind(index) == Some(b"gap"));
        }

        if let Err(error) = sort.spill_if_full() {
            self.sort = Err(error);
            self.stop.send_replace(true);
        }
    }
}

pub(super) async fn download(state: &WebState, params: &Params) -> Result<ServerResponse, Problem> {
    let zone = params.zone()?.unwrap_or(DefaultZone::Fixed(0));
    let (format, media_type, extension) = match params.get("format") {
        None | Some("text") => (FileFormat::Text(zone), "text/plain; charset=utf-8", "log"),
        Some("ndjson") => (FileFormat::Ndjson, "application/x-ndjson", "ndjson"),
        Some(_) => return Err(Problem::invalid("format: write text or ndjson")),
    };
    let range = state.range(params, MAX_CLOCK_LEAD)?;
    let start = (*range.start(), EventId(0));
    let end = (*range.end(), EventId(u128::MAX));
    let first = params.cursor("first")?.map_or(start, |first| first.max(start));
    let last = params.cursor("last")?.map_or(end, |last| last.min(end));
    if first > last {
        return Err(Problem::invalid("no part of the range is between `first` and `last`"));
    }
    let permit = DOWNLOADS.try_acquire().map_err(|_| {
        Problem::unavailable(format!("{MAX_DOWNLOADS} downloads are running"))
            .with_help("wait for one, or cancel it")
    })?;

    let history = History::select(state, params, Criteria::for_lines(params)?).await?;
    let read = move |stop: &Stop| {
        scan(&history, &(first.0..=last.0), stop, || SortedRecords {
            format,
            cursors: first..=last,
            sort: Ok(ExternalSort::new(SortLimits::default(), None)),
            count: 0,
            gaps: 0,
            stop: stop.clone(),
        })
    };
    let (records, mut notes) = state.reads.run(read).await?;
    let sort = records.sort.map_err(|cause| {
        Problem::unavailable(format!("cannot sort the records: {cause}"))
            .with_help("choose a shorter range, or set TMPDIR to a directory with more room")
    })?;

    notes.gaps = notes.gaps.max(records.gaps);
    notes.add_gaps();
    if notes.has_expired {
        notes.add_loss("the archive has removed its files from the start of the range".to_owned());
    }
    let losses = notes.losses;
    let notices = losses.iter().flat_map(|loss| format.to_notice(loss)).collect();
    let (sender, chunks) = mpsc::channel(2);
    let thread = std::thread::Builder::new().name("download".to_owned()).spawn(move || {
        if let Err(error) = send(sort, notices, &sender) {
            drop(sender.blocking_send(Err(error.into())));
        }
        drop(permit);
    });
    thread.map_err(|cause| Problem::unavailable(format!("cannot spawn a thread: {cause}")))?;

    let mark = if losses.is_empty() { "" } else { "-incomplete" };
    let name =
        format!("attachment; filename=mcpp-{}{mark}.{extension}", zone.show(unix_now()).format("%F-%H%M%S"));
    let mut response = response(StatusCode::OK, media_type, "")
        .map(|_| StreamBody::new(ReceiverStream::new(chunks)).boxed_unsync());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_DISPOSITION, name.try_into().expect("the name is visible ASCII"));
    headers.insert("mcpp-records", records.count.into());
    if !losses.is_empty() {
        headers.insert("mcpp-incomplete", HeaderValue::from_static("true"));
    }
    Ok(response)
}

fn send(mut sort: ExternalSort, notices: Vec<u8>, body: &BodySender) -> io::Result<()> {
    let send_chunk = |chunk: Vec<u8>| {
        body.blocking_send(Ok(Frame::data(chunk.into())))
            .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    };

    let mut chunk = Vec::new();
    let mut previous = [u8::MAX; KEY_BYTES];
    sort.finish(|_, row| {
        let (key, record) = row.split_first_chunk().expect("a row starts with its cursor");
        // The page also shows a line once that an archive has twice.
        if *key != previous {
            chunk.extend_from_slice(record);
        }
        previous = *key;
        if chunk.len() < CHUNK_BYTES { Ok(()) } else { send_chunk(std::mem::take(&mut chunk)) }
    })?;
    chunk.extend(notices);
    send_chunk(chunk)
}
