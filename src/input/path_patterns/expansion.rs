//! Finds the paths that match a glob pattern.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

use glob::{MatchOptions, Pattern};

use crate::config::canonical_path::Inode;

/// `*` does not cross directories; `**` does.
pub(super) const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// A directory that could not be listed.
pub(super) struct UnreadableDir {
    pub path: PathBuf,
    pub cause: io::Error,
}

type Paths = Box<dyn Iterator<Item = Result<PathBuf, UnreadableDir>>>;

pub(super) fn has_wildcard(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// The paths that match an absolute pattern, in any order; none if it is invalid.
pub(super) fn expand(text: &str) -> Paths {
    if let Some((roots, rest)) = text.split_once("/**/").or_else(|| Some((text.strip_suffix("/**")?, ""))) {
        let rest = rest.to_owned();
        let dirs = expand(&format!("{roots}/")).flat_map(|root| root.map_or_else(only_error, walk));
        return Box::new(dirs.flat_map(move |dir| match dir {
            Ok(dir) if !rest.is_empty() => {
                expand(&format!("{}/{rest}", Pattern::escape(&dir.to_string_lossy())))
            }
            dir => Box::new(std::iter::once(dir)),
        }));
    }

    // `glob` loads a whole directory before it returns the first path, which triples the memory of a listing.
    if let Some((dir, name)) = text.rsplit_once('/')
        && !has_wildcard(dir)
        && has_wildcard(name)
        && let (Ok(entries), Ok(pattern)) = (std::fs::read_dir(dir), Pattern::new(name))
    {
        let dir = dir.to_owned();
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let matching = names.filter(move |name| pattern.matches_with(name, OPTIONS));
        return Box::new(matching.map(move |name| Ok([dir.as_str(), "/", name.as_str()].concat().into())));
    }

    let to_error =
        |error: glob::GlobError| UnreadableDir { path: error.path().to_owned(), cause: error.into() };
    Box::new(glob::glob_with(text, OPTIONS).into_iter().flatten().map(move |found| found.map_err(to_error)))
}

fn only_error(error: UnreadableDir) -> Paths {
    Box::new(std::iter::once(Err(error)))
}

/// A directory and all below it. Unlike `glob`, this follows only one link to each directory, so cycles end.
fn walk(root: PathBuf) -> Paths {
    let root = PathBuf::from_iter(root.components());
    let mut linked = HashSet::from([Inode::from_path(&root)]);
    let mut pending = Vec::from_iter(root.is_dir().then_some(root));
    Box::new(std::iter::from_fn(move || {
        let dir = pending.pop()?;
        let entries = match std::fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Some(Ok(dir)),
            Err(cause) => return Some(Err(UnreadableDir { path: dir, cause })),
        };

        let may_be_dir = |entry: &std::fs::DirEntry| entry.file_type().is_ok_and(|kind| !kind.is_file());
        let mut below = Vec::from_iter(entries.flatten().filter(may_be_dir).map(|entry| entry.path()));
        below.sort();
        below.retain(|path| path.is_dir() && (!path.is_symlink() || linked.insert(Inode::from_path(path))));
        pending.extend(below.into_iter().rev());
        Some(Ok(dir))
    }))
}
