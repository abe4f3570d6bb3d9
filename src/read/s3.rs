//! Downloads the objects below `s3://BUCKET/PREFIX` into temporary files, which commands then read like any others.
//!
//! * The sink's objects become one file in time order, without the lines that were sent twice. Each other object becomes a
//!   file with its name.
//! * Objects outside the period are not fetched, nor are the sink's objects before the last events of `--tail`.
//! * The whole prefix is listed, because a folder's name proves nothing about the times of its objects.
//! * An object that cannot be read fails the download, so no result is incomplete in silence.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use reqwest::Method;
use reqwest::header::{IF_MATCH, RANGE};
use tempfile::TempDir;

use super::Period;
use crate::base::config::flag_sources::FlagSources;
use crate::base::config::{Diags, Settings};
use crate::base::event::time::DAY;
use crate::base::event::{Identity, NO_TIME, Nanos, unix_now};
use crate::base::lexer::timestamp::parse_rfc3339;
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::shared::delivery::DeliveryOptions;
use crate::pipeline::sinks::shared::network_sink::RequestError;
use crate::pipeline::sinks::shared::s3::bucket::{Bucket, StoredObject};
use crate::pipeline::sinks::shared::s3::object_name;
use crate::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};
use crate::pipeline::sources::shared::backlog_limit::TailLimit;
use crate::pipeline::sources::shared::block_index::{BLOCK_BYTES, read_block};
use crate::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, Framing};
use crate::pipeline::sources::shared::file_reader::decode_stream;

/// The start of an archive's address.
pub const SCHEME: &str = "s3://";

/// Objects are fetched in parts of this size, which bounds the memory and the cost of a retry.
const PART_BYTES: u64 = 4 << 20;

const CONCURRENT_OBJECTS: usize = 8;
const ATTEMPTS: u32 = 5;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Limit on the objects of one address in the period.
const MAX_OBJECTS: usize = 1_000_000;

/// Limit on a line of the sink's objects; four times that of a source, for escapes.
const MAX_LINE_BYTES: u64 = 256 << 20;

/// Limit on the lines of one time among which repeats are recognised.
const MAX_REMEMBERED_LINES: usize = 3_000_000;

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// An address or an object is unusable.
    #[error("cannot read {url}: {reason}")]
    Unreadable {
        /// Its address.
        url: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// The temporary directory is full or not writable.
    #[error("cannot write the downloaded objects: {0}; set TMPDIR to a directory with more room")]
    Disk(#[from] io::Error),
}

fn unreadable(url: &str, reason: impl ToString) -> DownloadError {
    DownloadError::Unreadable { url: url.to_owned(), reason: reason.to_string() }
}

/// Downloaded files, which are deleted on drop.
#[derive(Debug)]
pub struct Download {
    dir: TempDir,
    /// The number of objects in the period.
    pub objects: usize,
}

/// The objects that a command needs.
#[derive(Clone, Copy)]
pub struct ObjectNeed<'a> {
    /// Only those with records of this period.
    pub period: Period,
    /// Only those with the last events.
    pub tail: Option<&'a TailLimit>,
}

impl Download {
    /// The folder that has all files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The pattern that matches all files.
    pub fn pattern(&self) -> String {
        format!("{}/*/*", glob::Pattern::escape(&self.dir.path().to_string_lossy()))
    }

    /// A path in a folder of its own, since names may repeat.
    fn new_path(&self, name: &str) -> io::Result<PathBuf> {
        let folder = tempfile::Builder::new().prefix("").tempdir_in(&self.dir)?.keep();
        Ok(folder.join(&name[name.ceil_char_boundary(name.len().saturating_sub(255))..]))
    }
}

/// Fetches the objects that may have records of the period. `progress` gets the fetched and the total bytes of an address.
pub async fn download(
    urls: &[String],
    need: ObjectNeed<'_>,
    progress: impl Fn(u64, u64),
) -> Result<Download, DownloadError> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let mut all = Download {
        dir: tempfile::Builder::new().prefix("mcpp-s3-").permissions(private).tempdir()?,
        objects: 0,
    };
    let mut lines = ExternalSort::new(SortLimits::default(), None);
    for url in urls {
        let path = url.strip_prefix(SCHEME).unwrap_or(url);
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let bucket = open(name).map_err(|reason| unreadable(url, reason))?;
        let objects = list(&bucket, prefix, need).await.map_err(|reason| unreadable(url, reason))?;
        all.objects += objects.len();
        let (mut done, total) = (0, objects.iter().map(|object| object.size).fold(0, u64::saturating_add));
        let fetch_one = async |(number, object): (usize, StoredObject)| {
            let url = format!("{SCHEME}{name}/{}", object.key);
            if object.key.split('/').any(|folder| matches!(folder, "." | "..")) {
                return Err(unreadable(
                    &url,
                    "a key with the folder `.` or `..` cannot be requested; name a prefix without it",
                ));
            }
            let is_own = object_name::times(&object.key).is_some();
            let file_name = object.key.rsplit('/').next().unwrap_or_default();
            let mut file =
                if is_own { tempfile::tempfile()? } else { File::create(all.new_path(file_name)?)? };
            fetch(&bucket, &object, &url, &mut file).await?;
            Ok((number, url, object.size, is_own.then_some(file)))
        };

        // Lines of one time keep the order of their objects' keys.
        let mut objects = Vec::from_iter((all.objects - objects.len()..).zip(objects));
        objects.shared_sort_by_key(|(_, object)| Reverse(end_of(object)));
        let mut objects = objects.into_iter().peekable();
        let mut latest = BTreeSet::new();
        let mut round = if need.tail.is_some() { 1 } else { usize::MAX };
        while objects
            .peek()
            .is_some_and(|(_, next)| need.tail.is_none_or(|tail| !is_before_tail(next, &latest, tail)))
        {
            let mut fetches = futures_util::stream::iter(objects.by_ref().take(round))
                .map(&fetch_one)
                .buffered(CONCURRENT_OBJECTS);
            while let Some((number, url, size, own)) = fetches.next().await.transpose()? {
                if let Some(file) = own {
                    latest.extend(need.tail.and_then(|tail| last_times(&file, tail)).unwrap_or_default());
                    add_lines(file, number, &url, &mut lines)?;
                }
                done += size;
                progress(done, total);
            }
            round = round.max(round.saturating_mul(2).min(8 * CONCURRENT_OBJECTS));
        }
    }
    write_once_each(lines, &all.new_path("archive.ndjson.zst")?)?;
    Ok(all)
}

/// The latest time that an object's events may have.
fn end_of(object: &StoredObject) -> Nanos {
    object_name::times(&object.key).map_or(Nanos::MAX, |times| *times.end())
}

/// Whether enough events are later than all of an object's. Those of one time count once, because they may be resent.
fn is_before_tail(object: &StoredObject, latest: &BTreeSet<Nanos>, tail: &TailLimit) -> bool {
    latest.iter().rev().nth(tail.events.saturating_sub(1)).is_some_and(|time| *time > end_of(object))
}

/// The times of the last events that count in one of the sink's objects. [`add_lines`] reports damage.
fn last_times(mut file: &File, tail: &TailLimit) -> Option<Vec<Nanos>> {
    file.rewind().ok()?;
    let mut text = BufReader::new(decode_stream(file.try_clone().ok()?).ok()?);
    let decoder = Framing::Lines(Default::default()).decoder(DEFAULT_LINE_LIMIT);
    let mut trial = tail.stages.start(decoder, Identity::Stream, tail.events);
    let mut lines = Vec::new();
    while read_block(&mut text, BLOCK_BYTES, &mut lines).ok()? {
        trial.push(std::mem::take(&mut lines), 0, unix_now())?;
    }
    Some(trial.finish()?.iter().map(|event| event.time).collect())
}

/// A client with the address and the credentials of the environment.
fn open(name: &str) -> Result<Bucket, String> {
    let node = FlagSources::default().to_tree(&serde_json::json!({ "bucket": name }));
    let (given, mut diags) = (Settings { node: &node, dir: Path::new("") }, Diags::default());
    Bucket::new(given.decode()?, &given, &mut diags)
        .ok_or_else(|| diags.findings.into_iter().map(|finding| finding.message).collect())
}

/// The objects of the period. If the prefix is a whole key or folder, `app` does not select `app2/`.
async fn list(bucket: &Bucket, prefix: &str, need: ObjectNeed<'_>) -> Result<Vec<StoredObject>, String> {
    let period = need.period.since.unwrap_or(Nanos::MIN)..=need.period.until.unwrap_or(Nanos::MAX);
    let is_named = |object: &StoredObject| {
        object.key.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mut objects = Vec::new();
    let mut token = None;
    let (mut has_any, mut has_named) = (false, false);
    loop {
        let page = with_retries(async || bucket.list(prefix, token.as_deref()).await).await?;
        for object in page.contents.into_iter().filter(|object| !object.key.ends_with('/')) {
            has_any = true;
            has_named |= is_named(&object);
            // No record is newer than its object, but one without a time zone may seem so.
            let written = parse_rfc3339(object.last_modified.as_bytes()).unwrap_or(Nanos::MAX);
            let times = object_name::times(&object.key).unwrap_or(Nanos::MIN..=written.saturating_add(DAY));
            if times.start() <= period.end() && times.end() >= period.start() {
                objects.push(object);
            }
        }
        if objects.len() > MAX_OBJECTS {
            return Err("it has more than a million objects; use --since or a longer prefix".to_owned());
        }
        if !page.is_truncated {
            break;
        }
        if page.next_continuation_token.is_none() || page.next_continuation_token == token {
            return Err("the store does not continue its listing; use a longer prefix".to_owned());
        }
        token = page.next_continuation_token;
    }
    if has_named && !prefix.is_empty() && !prefix.ends_with('/') {
        let listed = objects.len();
        objects.retain(is_named);
        if objects.len() < listed {
            let others = crate::base::wording::count((listed - objects.len()) as u64, "object");
            tracing::warn!(
                "skipping {others} beside the folder or object `{prefix}`; lengthen the prefix to read those"
            );
        }
    }
    has_any.then_some(objects).ok_or_else(|| "no object has this prefix".to_owned())
}

async fn fetch(
    bucket: &Bucket,
    object: &StoredObject,
    url: &str,
    file: &mut File,
) -> Result<(), DownloadError> {
    for start in (0..object.size).step_by(PART_BYTES as usize) {
        let length = PART_BYTES.min(object.size - start);
        let get = async || {
            let mut request = bucket.request(Method::GET, &object.key)?;
            if length < object.size {
                request = request.header(RANGE, format!("bytes={start}-{}", start + length - 1));
                request = object.e_tag.iter().fold(request, |request, tag| request.header(IF_MATCH, tag));
            }
            bucket.send(request, PART_BYTES as usize).await
        };
        let reply = with_retries(get).await.map_err(|reason| unreadable(url, reason))?;
        if reply.is_truncated || reply.body.len() as u64 != length {
            return Err(unreadable(url, "its size differs from that in the listing; try again"));
        }
        file.write_all(&reply.body)?;
    }
    Ok(())
}

async fn with_retries<T>(attempt: impl AsyncFn() -> Result<T, RequestError>) -> Result<T, String> {
    let mut failures = 0;
    loop {
        failures += 1;
        match tokio::time::timeout(REQUEST_TIMEOUT, attempt()).await {
            Ok(Err(RequestError::Retryable { .. })) if failures < ATTEMPTS => {}
            Ok(result) => return result.map_err(|error| error.to_string()),
            Err(_) => return Err(format!("no response within {REQUEST_TIMEOUT:?}")),
        }
        tokio::time::sleep(DeliveryOptions::default().retry_delay(None, failures)).await;
    }
}

/// Adds the lines of one of the sink's objects to the sort.
fn add_lines(
    mut file: File,
    number: usize,
    url: &str,
    lines: &mut ExternalSort,
) -> Result<(), DownloadError> {
    file.rewind()?;
    let damaged = |cause: io::Error| match cause.kind() {
        io::ErrorKind::OutOfMemory => unreadable(url, cause.to_string()),
        _ => unreadable(url, format!("it is damaged: {cause}")),
    };
    let (mut reader, mut line) = (BufReader::new(decode_stream(file).map_err(damaged)?), Vec::new());
    while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).map_err(damaged)? > 0 {
        if !line.ends_with(b"\n") {
            return Err(unreadable(url, "it is damaged: a line has no end"));
        }
        let text =
            line.strip_prefix(br#"{"timestamp":""#).and_then(|rest| rest.split(|byte| *byte == b'"').next());
        let time = text.and_then(parse_rfc3339).unwrap_or(NO_TIME);
        lines.spill_if_full()?;
        lines.push(number, time, time, &line);
        line.clear();
    }
    Ok(())
}

/// Writes the lines in time order. Each has its event's id, so only a resent one equals another.
fn write_once_each(mut lines: ExternalSort, path: &Path) -> io::Result<()> {
    let mut out = zstd::Encoder::new(File::create(path)?, 1)?;
    let (mut time, mut seen) = (NO_TIME, HashSet::new());
    lines.finish(|frame, line| {
        let is_full = seen.len() == MAX_REMEMBERED_LINES;
        if is_full {
            tracing::warn!(
                "millions of archived events have the same time or none; resent ones may count twice"
            );
        }
        if std::mem::replace(&mut time, frame.time) != frame.time || is_full {
            seen.clear();
            seen.shrink_to(64);
        }
        if seen.insert(xxhash_rust::xxh3::xxh3_128(line)) { out.write_all(line) } else { Ok(()) }
    })?;
    out.finish().map(drop)
}
