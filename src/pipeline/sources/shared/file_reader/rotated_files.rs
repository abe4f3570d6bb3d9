//! Finds the rotated files of a path and sorts them in write order.
//!
//! * Recognised suffixes are a number (`a.log.1`) or a date or time (`a.log-20250127`, `0.log.20250127-164730`),
//!   optionally followed by `.gz`, `.zst`, `.xz` or `.bz2`, and a bare compression suffix (`a.log.gz`).
//! * The order is: dated files by date, numbered files, the bare compressed file, the path itself.
//! * For a symlink, the siblings of its target count too, because rotation renames the target.
//! * The highest number is usually the oldest. If it was modified last, the writer is assumed to count upwards, unless
//!   that file is compressed and the lowest is not: compression may update the modification time.
//! * If a file and its compressed copy both exist, only the plain file counts.
//! * `gzip -k` preserves the modification time, so numbered files modified later sort after the bare compressed file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::dir_index::{DirIndex, Freshness};
use crate::base::sorting::SharedSort as _;

/// Sort key of a rotated file; smaller is older.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RotationAge {
    Dated(String),
    Numbered(std::cmp::Reverse<u32>),
    Compressed,
}

/// Suffixes of backup files.
const BACKUP_SUFFIXES: &[&str] = &[".old", ".bak", ".prev", ".last", ".orig", "~"];

/// Maximum length of a symlink chain to follow.
const MAX_LINK_DEPTH: usize = 8;

fn strip_compression_suffix(name: &str) -> &str {
    [".gz", ".zst", ".xz", ".bz2"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}

/// Whether a file's name is one that editors give to the previous version.
pub(super) fn is_backup(path: &Path) -> bool {
    BACKUP_SUFFIXES.iter().any(|suffix| path.to_string_lossy().ends_with(suffix))
}

/// Whether a file's name says that it is compressed.
pub(super) fn is_compressed(path: &Path) -> bool {
    let name = path.to_string_lossy();
    strip_compression_suffix(&name).len() < name.len()
}

/// Parses a rotation suffix (`.1`, `-20250127.gz`).
fn age(suffix: &str) -> Option<RotationAge> {
    let full_suffix = suffix;
    let suffix = strip_compression_suffix(suffix);
    if suffix.is_empty() && !full_suffix.is_empty() {
        return Some(RotationAge::Compressed);
    }
    let inside = suffix.strip_prefix(['.', '-'])?;
    if !inside.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if inside.len() <= 5 {
        return inside.parse().ok().map(|number| RotationAge::Numbered(std::cmp::Reverse(number)));
    }
    let dated = inside.len() >= 8
        && inside.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'T' | b':' | b'.'));
    dated.then(|| RotationAge::Dated(inside.to_owned()))
}

/// The original path of a file with a rotation suffix.
pub(super) fn original_path(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    name.char_indices().skip(1).find_map(|(at, c)| {
        let is_rotated = || age(&name[at..]).is_some_and(|age| age != RotationAge::Compressed);
        (matches!(c, '.' | '-') && is_rotated()).then(|| path.with_file_name(&name[..at]))
    })
}

/// The path without its compression suffix, or `None` if it has none.
pub(super) fn uncompressed_path(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    let plain = strip_compression_suffix(name);
    (plain != name && !plain.is_empty()).then(|| path.with_file_name(plain))
}

/// Selects the rotated files of `path` from `others`. Returns the dated ones, oldest first, and the numbered ones,
/// highest first.
pub(super) fn select(path: &Path, others: impl IntoIterator<Item = PathBuf>) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let Some(base) = path.file_name().and_then(|n| n.to_str()) else { return Default::default() };
    let mut found: Vec<(RotationAge, bool, PathBuf)> = others
        .into_iter()
        .filter_map(|other| {
            let name = other.file_name()?.to_str()?;
            let compressed = is_compressed(&other);
            Some((age(name.strip_prefix(base)?)?, compressed, other))
        })
        .collect();
    found.shared_sort();
    found.dedup_by(|later, first| later.0 == first.0);
    let numbered = found.split_off(found.partition_point(|(age, ..)| matches!(age, RotationAge::Dated(_))));
    let paths =
        |found: Vec<(RotationAge, bool, PathBuf)>| found.into_iter().map(|(_, _, path)| path).collect();
    (paths(found), paths(numbered))
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

/// Whether the file with the highest number was written to last.
fn counts_up(numbered: &[PathBuf]) -> bool {
    if let [highest, .., lowest] = numbered
        && is_compressed(highest)
        && !is_compressed(lowest)
    {
        return false;
    }
    let written = |path: Option<&PathBuf>| modified(path?);
    match (written(numbered.first()), written(numbered.last())) {
        (Some(highest), Some(lowest)) => highest > lowest,
        _ => false,
    }
}

/// A path and its chain of symlink targets: the base names of its rotated files.
pub(super) fn link_chain(path: &Path) -> Vec<PathBuf> {
    let mut names = vec![path.to_owned()];
    while names.len() <= MAX_LINK_DEPTH
        && let Some(last) = names.last()
        && let Ok(target) = fs::read_link(last)
    {
        names.push(parent_dir(last).join(target));
    }
    names
}

/// The parent directory, or `.` for a bare file name.
pub(super) fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Lists the rotated files of `path` and of its symlink targets, oldest first. Skips unreadable directories.
pub(super) fn list(path: &Path) -> Vec<PathBuf> {
    list_as_of(path, Freshness::Current)
}

/// Like [`list`], from directory listings of the given freshness.
pub(super) fn list_as_of(path: &Path, freshness: Freshness) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for name in link_chain(path) {
        let Some(base) = name.file_name() else { continue };
        let index = DirIndex::read(parent_dir(&name), base, freshness);
        let others = index.with_prefix(base).map(|other| name.with_file_name(other));
        let (mut files, mut numbered) = select(&name, others);
        let compressed = numbered.pop_if(|last| uncompressed_path(last).as_ref() == Some(&name));
        if counts_up(&numbered) {
            numbered.reverse();
        }
        if let Some(compressed) = compressed {
            let written = modified(&compressed);
            let is_later = |file: &PathBuf| written.is_some() && modified(file) > written;
            let at = numbered.iter().position(is_later).unwrap_or(numbered.len());
            numbered.insert(at, compressed);
        }
        files.append(&mut numbered);
        all.append(&mut files);
    }
    all
}

/// Guesses a file's name before rotation by removing a number, date or backup suffix around the extension: `app.1.log`,
/// `app-20260105.log.gz`, `app.log.old`. Independent logs have such names too, so callers must compare content.
pub(super) fn guess_original_name(name: &str) -> Option<String> {
    let plain = strip_compression_suffix(name);
    if let Some(base) =
        BACKUP_SUFFIXES.iter().find_map(|word| plain.strip_suffix(word)).filter(|base| !base.is_empty())
    {
        return Some(base.to_owned());
    }
    let is_added = |c: char| c.is_ascii_digit() || matches!(c, '-' | '_' | '.' | ':' | '+' | 'T' | 'Z');
    let numbered = plain.rsplit_once('.').and_then(|(stem, ending)| {
        let mut separators = stem.char_indices().skip(1).filter(|(_, c)| matches!(c, '-' | '_' | '.'));
        let (at, _) = separators.find(|(at, _)| at + 1 < stem.len() && stem[*at..].chars().all(is_added))?;
        Some(format!("{}.{ending}", &stem[..at]))
    });
    numbered.or_else(|| (plain != name).then(|| plain.to_owned()))
}

/// Whether neither a log nor any of its rotated files exists.
pub(crate) fn is_removed(path: &Path) -> bool {
    !path.exists() && list(path).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_are_sorted_in_write_order() {
        let names = [
            "a.log",
            "a.log.1",
            "a.log.10.gz",
            "a.log.2.gz",
            "a.log.2",
            "a.log-20250127",
            "a.log-20250126.gz",
            "a.log.20250127-164730",
            "a.log.bak",
            "b.log.1",
            "a.log.gz",
            "a.log.1.tmp",
        ];
        let (dated, numbered) =
            select(Path::new("/x/a.log"), names.iter().map(|n| PathBuf::from(format!("/x/{n}"))));
        let got: Vec<_> =
            dated.iter().chain(&numbered).map(|p| p.file_name().unwrap().to_str().unwrap()).collect();
        assert_eq!(
            got,
            [
                "a.log-20250126.gz",
                "a.log-20250127",
                "a.log.20250127-164730",
                "a.log.10.gz",
                "a.log.2",
                "a.log.1",
                "a.log.gz"
            ]
        );
    }

    #[test]
    fn numbers_may_count_upwards() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let rotated = |number: u64| dir.path().join(format!("a.log.{number}"));
        for (number, minute) in [(1, 10), (2, 20), (10, 30)] {
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(60 * minute);
            fs::File::create(rotated(number)).unwrap().set_modified(time).unwrap();
        }
        assert_eq!(list(&path), [rotated(1), rotated(2), rotated(10)]);
        let old = std::time::UNIX_EPOCH;
        fs::File::options().write(true).open(rotated(10)).unwrap().set_modified(old).unwrap();
        assert_eq!(list(&path), [rotated(10), rotated(2), rotated(1)]);
    }

    #[test]
    fn recent_compression_does_not_change_the_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let make = |name: &str| {
            let path = dir.path().join(name);
            fs::File::create(&path).unwrap();
            path
        };
        let (plain, compressed) = (make("a.log.1"), make("a.log.2.gz"));
        let old = std::time::UNIX_EPOCH;
        fs::File::options().write(true).open(&plain).unwrap().set_modified(old).unwrap();
        assert_eq!(list(&path), [compressed, plain]);
    }

    #[test]
    fn original_path_is_derived_from_a_rotated_name() {
        for (name, origin) in [
            ("a.log.1", Some("a.log")),
            ("a.log.2.gz", Some("a.log")),
            ("0.log.20250127-164730", Some("0.log")),
            ("a.log", None),
            ("a.log.gz", None),
            ("app-12345-json.log", None),
        ] {
            assert_eq!(original_path(Path::new(name)), origin.map(PathBuf::from), "{name}");
        }
    }

    #[test]
    fn original_name_is_guessed_from_a_renamed_file() {
        for (name, before) in [
            ("app.1.log", Some("app.log")),
            ("json_conn.12.log", Some("json_conn.log")),
            ("app-20260105.log.gz", Some("app.log")),
            ("app-2026-01-05T10-00-00.000.log", Some("app.log")),
            ("app.log.old", Some("app.log")),
            ("app.log~", Some("app.log")),
            ("app.log.gz", Some("app.log")),
            ("LIST.1.txt", Some("LIST.txt")),
            ("app.log", None),
            ("app-error.log", None),
            ("1.log", None),
            (".old", None),
        ] {
            assert_eq!(guess_original_name(name).as_deref(), before, "{name}");
        }
    }

    #[test]
    fn rotated_files_are_found_next_to_a_symlink_target() {
        let dir = tempfile::tempdir().unwrap();
        let (links, pod) = (dir.path().join("containers"), dir.path().join("pods"));
        fs::create_dir(&links).unwrap();
        fs::create_dir(&pod).unwrap();
        for name in ["0.log", "0.log.20260105-100000", "0.log.20260104-100000.gz"] {
            fs::File::create(pod.join(name)).unwrap();
        }
        let link = links.join("app.log");
        std::os::unix::fs::symlink("../pods/0.log", &link).unwrap();
        let found = list(&link);
        let names: Vec<_> = found.iter().map(|path| path.file_name().unwrap().to_str().unwrap()).collect();
        assert_eq!(names, ["0.log.20260104-100000.gz", "0.log.20260105-100000"]);
    }
}
