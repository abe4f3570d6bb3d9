//! Settings shared by sources: glob patterns and the line length limit.

mod expansion;

use std::collections::{BTreeSet, HashSet};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use super::decode::{DEFAULT_LINE_LIMIT, MAX_LINE_LIMIT, MIN_LINE_LIMIT};
use super::dir_stamp::DirStamp;
use crate::base::config::canonical_path::{ANY_VALUE, Inode, resolve_path};
use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::sorting::SharedSort as _;
use expansion::{OPTIONS, UnreadablePath, has_wildcard};
pub use expansion::{expand, has_match};

/// The default of `longest_line`.
pub(crate) fn longest() -> Size {
    Size(DEFAULT_LINE_LIMIT as u64)
}

/// Validates the line length limit in the setting `key` and returns it in bytes.
pub(crate) fn validate_line_limit(
    settings: &Settings<'_>,
    diags: &mut Diags,
    key: &str,
    size: Size,
) -> Option<usize> {
    let bytes = usize::try_from(size.0).unwrap_or(usize::MAX);
    if !(MIN_LINE_LIMIT..=MAX_LINE_LIMIT).contains(&bytes) {
        let help =
            Some("use 128KiB to 64MiB; container engines split lines into parts of up to 100 KiB".to_owned());
        diags.error(settings.range_at(&[key]), "invalid line length limit", "out of range", help);
        return None;
    }
    Some(bytes)
}

/// The files that currently match a pattern.
fn matching_files(pattern: &str) -> impl Iterator<Item = PathBuf> {
    expand(pattern).flatten().filter(|path| path.is_file())
}

/// Whether it is one of the hidden files that a `file` sink keeps beside its output, `.NAME.mcpp-…`.
fn is_sink_metadata(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    is_hidden && path.extension().is_some_and(|extension| extension.as_encoded_bytes().starts_with(b"mcpp-"))
}

/// The error if permissions hide the pattern's part before its first wildcard. A glob takes that for a missing file.
fn denied_path(pattern: &str) -> Option<String> {
    let parts = Path::new(pattern).components();
    let literal: PathBuf =
        parts.take_while(|part| !has_wildcard(&part.as_os_str().to_string_lossy())).collect();
    let error =
        literal.metadata().err().filter(|error| error.kind() == std::io::ErrorKind::PermissionDenied)?;
    Some(format!("cannot read {}: {error}", literal.display()))
}

/// The directories whose entries decide what the patterns match. Each is stamped before its subdirectories are listed.
fn stamp_dirs(patterns: &[String]) -> Vec<(PathBuf, DirStamp)> {
    let mut parents = BTreeSet::new();
    for pattern in patterns {
        for parent in Path::new(pattern).ancestors().skip(1).filter_map(Path::to_str) {
            if !parents.insert(parent) || !has_wildcard(parent) {
                break;
            }
        }
    }
    let dirs = parents.into_iter().flat_map(|parent| {
        let found = has_wildcard(parent).then(|| expand(parent));
        std::iter::once(PathBuf::from(parent))
            .chain(found.into_iter().flatten().flatten().filter(|dir| dir.is_dir()))
    });
    dirs.map(|dir| (dir.clone(), DirStamp::read(&dir))).collect()
}

/// Resolves `..` lexically, without following symlinks.
fn normalize(path: &Path) -> PathBuf {
    let mut direct = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(direct.pop()),
            part => direct.push(part),
        }
    }
    direct
}

/// Include and exclude patterns.
#[derive(Debug)]
pub struct PathPatterns {
    include: Vec<String>,
    /// The include patterns as paths. A shell may have expanded a glob to thousands of them.
    literals: HashSet<PathBuf>,
    /// The include patterns that have wildcards.
    globs: Vec<Pattern>,
    /// The directories that the last listing depends on.
    dirs: Vec<(PathBuf, DirStamp)>,
    /// The include patterns as written in the settings.
    written: Vec<String>,
    /// Normalized, like the paths they are matched against.
    exclude: Vec<Pattern>,
    /// Exclude patterns without a slash, which match file names in any directory.
    exclude_names: Vec<Pattern>,
    /// Files that receive the pipeline's events.
    outputs: Vec<Inode>,
    /// Unreadable directories, dangling symlinks and outputs that were already logged.
    warned: HashSet<PathBuf>,
    /// Why the last listing may have missed files.
    failure: Option<String>,
}

impl PathPatterns {
    /// Parses the settings `paths` and `exclude`. Relative patterns are resolved against the pipeline file's
    /// directory.
    pub(crate) fn from_settings(
        settings: &Settings<'_>,
        diags: &mut Diags,
        include: &[String],
        exclude: &[String],
    ) -> Option<PathPatterns> {
        let mut good = true;
        let mut absolute = |key: &str, at: usize, text: &String| {
            let mut path = settings.dir.join(text);
            // A final `**` alone would match only directories.
            if path.ends_with("**") {
                path.push("*");
            }
            let mut full = std::path::absolute(&path).unwrap_or(path);
            // The name of the pipeline's directory is no pattern.
            let base = std::path::absolute(settings.dir.join(".")).unwrap_or_default();
            if let Some(own) =
                full.to_str().zip(base.to_str()).and_then(|(full, base)| full.strip_prefix(base))
                && Path::new(text).is_relative()
                && !full.is_file()
                && !is_pipe(&full)
            {
                full = (Pattern::escape(&base.to_string_lossy()) + own).into();
            }
            let pattern = Pattern::new(&full.to_string_lossy());
            if let Err(error) = &pattern
                && !full.exists()
            {
                let range = settings.range_at(&[key, &at.to_string()]);
                let label = format!("{} at character {}", error.msg, error.pos + 1);
                let help = "a literal `*`, `?` or `[` is written `[*]`, `[?]`, `[[]`";
                diags.error(range, "invalid glob pattern", label, Some(help.to_owned()));
                good = false;
            }
            (full.to_string_lossy().into_owned(), pattern.ok())
        };
        let written = include.to_vec();
        let include: Vec<_> =
            include.iter().enumerate().map(|(at, text)| absolute("paths", at, text).0).collect();
        let names = exclude.iter().filter(|text| !text.contains('/'));
        let names = names.filter_map(|text| Pattern::new(text).ok()).collect();
        let exclude = exclude.iter().enumerate().filter_map(|(at, text)| {
            let (full, pattern) = absolute("exclude", at, text);
            pattern.and(Pattern::new(&normalize(Path::new(&full)).to_string_lossy()).ok())
        });
        let exclude: Vec<_> = exclude.collect();
        if include.is_empty() {
            let help = Some("write paths: [\"logs/*.log\"]".to_owned());
            diags.error(settings.range(), "no paths specified", "nothing to read", help);
            good = false;
        }
        good.then_some(PathPatterns {
            literals: include.iter().map(PathBuf::from).collect(),
            globs: include
                .iter()
                .filter(|text| has_wildcard(text))
                .filter_map(|text| Pattern::new(text).ok())
                .collect(),
            dirs: Vec::new(),
            include,
            written,
            exclude,
            exclude_names: names,
            outputs: Vec::new(),
            warned: HashSet::new(),
            failure: None,
        })
    }

    /// The currently matching files, sorted and deduplicated.
    pub(crate) fn list(&mut self) -> Vec<PathBuf> {
        self.dirs = stamp_dirs(&self.include);
        self.warned.retain(|path| {
            !path.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
        });
        self.failure = self.include.iter().find_map(|text| denied_path(text));
        let mut found = Vec::new();
        for text in &self.include.clone() {
            // Treat the pattern as a literal path if that file exists, even if it contains brackets.
            if Path::new(text).is_file() {
                found.push(PathBuf::from(text));
                continue;
            }
            for path in expand(text) {
                match path.map(|path| (path.metadata(), path)) {
                    Ok((_, path)) if self.is_excluded(&path) => {}
                    Ok((Ok(kind), path))
                        if kind.is_file() && path.file_name().is_some_and(|name| name.to_str().is_none()) =>
                    {
                        // Neither its position nor its rotated files could be named.
                        self.note_unreadable(UnreadablePath {
                            path,
                            cause: std::io::Error::other("its name is not UTF-8; rename it"),
                        });
                    }
                    Ok((Ok(kind), path)) => found.extend(kind.is_file().then_some(path)),
                    Ok((Err(cause), path)) if cause.kind() == std::io::ErrorKind::PermissionDenied => {
                        self.note_unreadable(UnreadablePath { path, cause });
                    }
                    Ok((Err(_), path)) => {
                        if path.is_symlink() && self.warned.insert(path.clone()) {
                            tracing::warn!(path = %path.display(), "dangling symlink; its target will be read once it exists");
                        }
                    }
                    Err(unreadable) => self.note_unreadable(unreadable),
                }
            }
        }
        found.retain(|path| !self.is_excluded(path) && !is_sink_metadata(path));
        found.retain(|path| {
            let is_output = self.is_output(path);
            if is_output && self.warned.insert(path.clone()) {
                tracing::warn!("{} is not read, because it receives the output", path.display());
            }
            !is_output
        });
        found.shared_sort();
        found.dedup();
        found
    }

    /// Reports a path that may hide files, unless all of them would be excluded.
    fn note_unreadable(&mut self, UnreadablePath { path, cause }: UnreadablePath) {
        // Only `*` and `**` match this name.
        let any = "\u{1}".repeat(300);
        if self.is_excluded(&path.join(&any)) && self.is_excluded(&path.join(&any).join(&any)) {
            return;
        }
        self.failure = Some(format!("cannot read {}: {cause}", path.display()));
        if self.warned.insert(path.clone()) {
            tracing::warn!(path = %path.display(), %cause, "cannot read directory or file");
        }
    }

    /// Whether no directory has changed since the last [`PathPatterns::list`].
    pub(crate) fn is_unchanged(&self) -> bool {
        self.failure.is_none() && self.dirs.iter().all(|(dir, stamp)| stamp.is_current(dir))
    }

    /// The directories that the last [`PathPatterns::list`] depends on, outer ones first. For a missing one, that is its nearest
    /// ancestor.
    pub(crate) fn deciding_dirs(&self) -> Vec<&Path> {
        let mut dirs = Vec::new();
        for (dir, stamp) in &self.dirs {
            if stamp.exists() {
                dirs.push(dir.as_path());
            } else if !has_wildcard(&dir.to_string_lossy()) {
                dirs.extend(dir.ancestors().find(|ancestor| ancestor.is_dir()));
            }
        }
        dirs.shared_sort_by_key(|dir| dir.components().count());
        dirs
    }

    /// Why the last [`PathPatterns::list`] may have missed files.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Whether `path` is included and not excluded.
    pub(crate) fn matches_path(&self, path: &Path) -> bool {
        let matches = |glob: &Pattern| glob.matches_with(&path.to_string_lossy(), OPTIONS);
        (self.literals.contains(path) || self.globs.iter().any(matches))
            && !self.is_excluded(path)
            && !self.is_output(path)
            && !is_sink_metadata(path)
    }

    /// Whether an include pattern starts with this directory.
    pub(crate) fn names_folder(&self, dir: &Path) -> bool {
        self.include.iter().any(|pattern| Path::new(pattern).starts_with(dir))
    }

    /// The include patterns, joined to the pipeline's folder.
    pub(crate) fn included(&self) -> &[String] {
        &self.include
    }

    /// The include pattern, as written, that matches `path` directly or through links. The file need not exist.
    pub(crate) fn matching_pattern(&self, path: &Path) -> Option<&str> {
        let real = resolve_path(path);
        let fits = |text: &str| {
            let wanted = resolve_path(Path::new(text));
            let pattern = Pattern::new(&wanted.to_string_lossy());
            wanted == real || pattern.is_ok_and(|pattern| pattern.matches_path_with(&real, OPTIONS))
        };
        let own = Inode::from_path(path);
        let is_found = |text: &str| {
            let same = |found: PathBuf| Inode::from_path(&found) == own && !self.is_excluded(&found);
            own.is_some() && matching_files(text).any(same)
        };
        let excluded = self.is_excluded(path) || self.exclude.iter().any(|pattern| fits(pattern.as_str()));
        let may_fit = |text: &str| {
            let wanted = resolve_path(Path::new(text)).display().to_string();
            let output = real.display().to_string();
            output.contains(ANY_VALUE)
                && may_overlap(&Vec::from_iter(wanted.split('/')), &Vec::from_iter(output.split('/')))
        };
        let at = self
            .include
            .iter()
            .position(|text| !excluded && (fits(text) || may_fit(text)) || is_found(text))?;
        Some(&self.written[at])
    }

    /// Leaves out this file under any name.
    pub(crate) fn skip_output(&mut self, file: Inode) {
        self.outputs.push(file);
    }

    fn is_output(&self, path: &Path) -> bool {
        self.outputs.iter().any(|file| Inode::from_path(path) == Some(*file))
    }

    fn is_excluded(&self, path: &Path) -> bool {
        if self.exclude.is_empty() && self.exclude_names.is_empty() {
            return false;
        }
        let direct = normalize(path);
        let fits = |patterns: &[Pattern], text: &std::ffi::OsStr| {
            patterns.iter().any(|pattern| pattern.matches_with(&text.to_string_lossy(), OPTIONS))
        };
        fits(&self.exclude, direct.as_os_str())
            || path.file_name().is_some_and(|name| fits(&self.exclude_names, name))
    }

    /// Include patterns that match no file.
    pub(crate) fn missing(&self) -> Vec<&str> {
        let has_match = |text: &str| Path::new(text).is_file() || matching_files(text).next().is_some();
        self.include.iter().map(String::as_str).filter(|text| !has_match(text)).collect()
    }

    /// The pipes that are named, each once. A glob matches none, because it may have no writer.
    pub(crate) fn pipes(&self) -> Vec<PathBuf> {
        let mut pipes = Vec::new();
        for path in self.include.iter().map(PathBuf::from) {
            if is_pipe(&path) && !pipes.contains(&path) {
                pipes.push(path);
            }
        }
        pipes
    }

    /// The matching files that are not excluded, found lazily.
    pub(crate) fn files(&self) -> impl Iterator<Item = PathBuf> {
        let found = self.include.iter().flat_map(|text| {
            Some(PathBuf::from(text)).filter(|path| path.is_file()).into_iter().chain(matching_files(text))
        });
        found.filter(|path| !self.is_excluded(path))
    }

    /// A warning, if there are matching files and all are excluded.
    pub(crate) fn exclusion_warning(&self) -> Option<String> {
        let excludes_all =
            !self.exclude.is_empty() && self.files().next().is_none() && self.missing().len() < self.count();
        excludes_all.then(|| "`exclude` covers every matching file".to_owned())
    }

    /// Number of include patterns.
    pub(crate) fn count(&self) -> usize {
        self.include.len()
    }

    /// The include patterns, comma-separated, for messages.
    pub(crate) fn describe(&self) -> String {
        self.include.join(", ")
    }
}

/// Whether a path leads to a pipe, such as the shell's `<(…)`.
pub(crate) fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.file_type().is_fifo())
}

/// Whether the components of a pattern may match those of a path, for some values in place of [`ANY_VALUE`].
fn may_overlap(pattern: &[&str], path: &[&str]) -> bool {
    const WILDCARDS: [char; 4] = ['*', '?', '[', ']'];
    let ([wanted, later_wanted @ ..], [part, later_parts @ ..]) = (pattern, path) else {
        return pattern.is_empty() && path.is_empty();
    };
    if *wanted == "**" {
        return (0..=path.len()).any(|skipped| may_overlap(later_wanted, &path[skipped..]));
    }

    let fits = match part.split_once(ANY_VALUE).zip(part.rsplit_once(ANY_VALUE)) {
        Some(((start, _), (_, end))) => {
            let wanted_start = wanted.split(WILDCARDS).next().unwrap_or_default();
            let wanted_end = wanted.rsplit(WILDCARDS).next().unwrap_or_default();
            (start.starts_with(wanted_start) || wanted_start.starts_with(start))
                && (end.ends_with(wanted_end) || wanted_end.ends_with(end))
        }
        None => wanted == part || Pattern::new(wanted).is_ok_and(|wanted| wanted.matches_with(part, OPTIONS)),
    };
    fits && may_overlap(later_wanted, later_parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_cover_every_directory_that_can_gain_a_match() {
        for (pattern, created) in [
            ("*.log", "x"),
            ("new/*.log", "new"),
            ("*/b/*.log", "x"),
            ("*/c/*.log", "a/c"),
            ("*/b/*.log", "a/b/x"),
            ("**/*.log", "x"),
            ("**/*.log", "a/b/x"),
        ] {
            let root = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(root.path().join("a/b")).unwrap();
            for dir in ["", "a", "a/b"] {
                DirStamp::wait_until_reliable(&root.path().join(dir));
            }
            let dirs = stamp_dirs(&[format!("{}/{pattern}", root.path().display())]);
            let is_unchanged = || dirs.iter().all(|(dir, stamp)| stamp.is_current(dir));
            assert!(is_unchanged(), "{pattern}");
            std::fs::create_dir(root.path().join(created)).unwrap();
            assert!(!is_unchanged(), "{pattern} {created}");
        }
    }
}
