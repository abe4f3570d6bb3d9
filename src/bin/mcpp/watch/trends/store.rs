//! Stores the per-minute container samples: one file per hour in the pipeline's directory.
//!
//! * Files are append-only NDJSON; a line truncated by a kill is skipped.
//! * Expired files are deleted, as are the oldest ones beyond [`MAX_BYTES`].
//! * A poll that found no container is recorded too, to distinguish it from a gap.
//! * Files are not synced: samples are not worth the wait.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::sample::{TrendSample, format_time, parse_time};
use mcpp::base::sorting::SharedSort as _;

/// Sampling interval in seconds. Sample times are multiples of it.
pub const STEP: i64 = 60;

/// Maximum total size of a pipeline's trend files.
const MAX_BYTES: u64 = 64 << 20;

const HOUR: i64 = 3600;

/// Returns the path of the file for the hour containing `time`.
fn file(home: &Path, time: i64) -> PathBuf {
    // The timestamp up to the hour, so that names sort chronologically.
    home.join("trends").join(format!("{}.ndjson", &format_time(time)[..13]))
}

/// Whether [`file()`] gives such a name.
fn is_own(path: &Path) -> bool {
    let hour = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".ndjson"));
    hour.is_some_and(|hour| hour.len() == 13 && parse_time(&format!("{hour}:00:00Z")).is_some())
}

/// Appends the samples of one poll and deletes files older than `retention`.
pub fn append(home: &Path, time: i64, rows: &[TrendSample], retention: Duration) -> io::Result<()> {
    let path = file(home, time);
    let dir = home.join("trends");
    fs::create_dir_all(&dir)?;
    let mut file = File::options().read(true).append(true).create(true).open(&path)?;
    let mut text = String::new();
    if file.seek(SeekFrom::End(0))? > 0 {
        file.seek(SeekFrom::End(-1))?;
        let mut last = [0];
        file.read_exact(&mut last)?;
        if last != *b"\n" {
            text.push('\n');
        }
    }
    let nothing = rows.is_empty().then(|| json!({ "time": format_time(time) }).to_string());
    text.extend(rows.iter().map(TrendSample::to_json).chain(nothing).map(|line| line + "\n"));
    file.write_all(text.as_bytes())?;
    prune(
        &dir,
        &self::file(home, time - i64::try_from(retention.as_secs()).unwrap_or(i64::MAX / 2)),
        MAX_BYTES,
    )
}

/// Deletes files that sort before `first`, then the oldest until the rest fit in `max_bytes`.
fn prune(dir: &Path, first: &Path, max_bytes: u64) -> io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if is_own(&entry.path()) {
            files.push((entry.path(), entry.metadata()?.len()));
        }
    }
    files.shared_sort();
    let mut total: u64 = files.iter().map(|(_, size)| size).sum();
    for (path, size) in files {
        if total <= max_bytes && *path >= *first {
            break;
        }
        fs::remove_file(path)?;
        total -= size;
    }
    Ok(())
}

/// Reads a pipeline's samples in `from..=to`. A poll without containers yields `None`.
pub fn read(home: &Path, from: i64, to: i64) -> impl Iterator<Item = (i64, Option<TrendSample>)> {
    let hours = (from.div_euclid(HOUR)..=to.div_euclid(HOUR)).map(|hour| file(home, hour * HOUR));
    let parse = move |line: &[u8]| {
        let saved = serde_json::from_slice::<Value>(line).ok()?;
        let time = parse_time(saved["time"].as_str()?).filter(|time| (from..=to).contains(time))?;
        Some((time, TrendSample::from_json(&saved)))
    };
    // Hours without samples have no file.
    let texts = hours.filter_map(|path| fs::read(path).ok());
    texts.flat_map(move |text| Vec::from_iter(text.split(|byte| *byte == b'\n').filter_map(parse)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

    fn row(time: i64, calls: u64) -> TrendSample {
        let saved = serde_json::json!({ "time": format_time(time), "deployment": "a", "tool_calls": calls });
        TrendSample::from_json(&saved).unwrap()
    }

    #[test]
    fn samples_round_trip_and_partial_lines_are_skipped() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        let start = 1_769_500_800 - 2 * STEP;
        append(home, start, &[row(start, 1)], WEEK).unwrap();
        let mut torn = File::options().append(true).open(file(home, start)).unwrap();
        torn.write_all(b"{\"time\":\"2026-01-27T07:59:00Z\",\"deployment\":\"a\",\"tool_ca").unwrap();
        append(home, start + STEP, &[], WEEK).unwrap();
        // The next hour starts a new file.
        append(home, start + 2 * STEP, &[row(start + 2 * STEP, 3)], WEEK).unwrap();
        assert_eq!(fs::read_dir(home.join("trends")).unwrap().count(), 2);
        let all = [(0, Some(1)), (1, None), (2, Some(3))].map(|(minute, calls)| {
            let time = start + minute * STEP;
            (time, calls.map(|calls| row(time, calls)))
        });
        assert_eq!(Vec::from_iter(read(home, start, start + HOUR)), all);
        assert_eq!(Vec::from_iter(read(home, start + STEP, start + STEP)), all[1..2]);
    }

    #[test]
    fn files_are_pruned_by_age_and_size() {
        let home = tempfile::tempdir().unwrap();
        let (home, start) = (home.path(), 1_769_500_800);
        let left = || {
            let files = fs::read_dir(home.join("trends")).unwrap();
            let mut names: Vec<_> =
                files.map(|one| one.unwrap().file_name().into_string().unwrap()).collect();
            names.sort();
            names
        };
        for hour in 0..5 {
            append(home, start + hour * HOUR, &[row(start, 1)], Duration::from_secs(2 * 60 * 60)).unwrap();
        }
        assert_eq!(left(), ["2026-01-27T10.ndjson", "2026-01-27T11.ndjson", "2026-01-27T12.ndjson"]);
        let size = fs::metadata(file(home, start + 4 * HOUR)).unwrap().len();
        fs::write(home.join("trends/2026-01-01T00.ndjson.bak"), "a copy").unwrap();
        prune(&home.join("trends"), Path::new(""), 2 * size).unwrap();
        assert_eq!(left(), ["2026-01-01T00.ndjson.bak", "2026-01-27T11.ndjson", "2026-01-27T12.ndjson"]);
    }
}
