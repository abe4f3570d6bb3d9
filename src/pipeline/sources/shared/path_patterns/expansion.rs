//! Finds the paths that match a glob pattern.
//!
//! The walk of the crate `glob` never ends in a cycle of links, skips names that are not UTF-8, hides most errors, and
//! loads a whole directory before it returns a path. So that crate only matches the names here.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use glob::{MatchOptions, Pattern};

use crate::base::config::canonical_path::Inode;

/// `*` does not cross directories; `**` does.
pub(super) const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// `**` follows this many links to one directory. Directories that link to each other have far more paths.
const MAX_LINKS_TO_DIR: usize = 16;

/// A path that may hide matches.
pub struct UnreadablePath {
    /// The file or directory.
    pub path: PathBuf,
    /// Why it cannot be read.
    pub cause: io::Error,
}

/// One component of a pattern.
enum Part {
    Literal(PathBuf),
    Names(Pattern),
    AnyDirs,
}

/// A path that has matched the parts before `next`.
struct Partial {
    path: PathBuf,
    next: usize,
    /// The directories that `**` has entered on the way.
    entered: Rc<[Inode]>,
}

/// The paths that match a pattern, in any order. A path is returned also if it is a dangling link.
pub struct Expansion {
    parts: Vec<Part>,
    pending: Vec<Partial>,
    /// A directory whose entries are being matched with the part `next`.
    listing: Option<(Partial, std::fs::ReadDir)>,
    links: HashMap<Inode, usize>,
}

pub(super) fn has_wildcard(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// Starts the search. An invalid pattern matches nothing.
pub fn expand(pattern: &str) -> Expansion {
    let to_part = |name: std::path::Component<'_>| match name.as_os_str().to_str()? {
        "**" => Some(Part::AnyDirs),
        name if has_wildcard(name) => Pattern::new(name).ok().map(Part::Names),
        name => Some(Part::Literal(name.into())),
    };
    let only_dirs = pattern.ends_with('/').then(|| Some(Part::Literal(".".into())));
    let parts: Option<Vec<Part>> = Path::new(pattern).components().map(to_part).chain(only_dirs).collect();
    let start = parts.is_some().then(|| Partial { path: PathBuf::new(), next: 0, entered: Rc::default() });
    Expansion {
        parts: parts.unwrap_or_default(),
        pending: Vec::from_iter(start),
        listing: None,
        links: HashMap::new(),
    }
}

/// Whether anything matches a pattern.
pub fn has_match(pattern: &str) -> bool {
    expand(pattern).any(|found| found.is_ok())
}

/// `None` if nothing is there: the path is missing, leads through a file, or is a link to itself.
fn existing<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>, UnreadablePath> {
    let is_loop = |cause: &io::Error| cause.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error());
    match result {
        Ok(value) => Ok(Some(value)),
        Err(cause)
            if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) || is_loop(&cause) =>
        {
            Ok(None)
        }
        Err(cause) => {
            let closed = path.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(path);
            Err(UnreadablePath { path: closed.to_owned(), cause })
        }
    }
}

fn or_current(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

impl Expansion {
    /// Applies a path's next part. Returns the path if it has none left.
    fn advance(&mut self, mut partial: Partial) -> Result<Option<PathBuf>, UnreadablePath> {
        let dir = or_current(&partial.path);
        match self.parts.get(partial.next) {
            None => {
                let is_there = existing(dir, dir.metadata())?.is_some() || dir.is_symlink();
                return Ok(is_there.then_some(partial.path));
            }
            Some(Part::Literal(name)) => {
                self.pending.push(Partial {
                    path: partial.path.join(name),
                    next: partial.next + 1,
                    ..partial
                });
                return Ok(None);
            }
            Some(Part::Names(_)) => {}
            Some(Part::AnyDirs) => {
                let Some(found) = existing(dir, dir.metadata())?.filter(std::fs::Metadata::is_dir) else {
                    return Ok(None);
                };
                let inode = Inode::from_metadata(&found);
                if partial.entered.contains(&inode) || dir.is_symlink() && !self.may_follow_link(inode) {
                    return Ok(None);
                }
                partial.entered = partial.entered.iter().copied().chain([inode]).collect();
                self.pending.push(Partial {
                    path: partial.path.clone(),
                    next: partial.next + 1,
                    entered: Rc::default(),
                });
            }
        }

        let dir = or_current(&partial.path);
        self.listing = existing(dir, dir.read_dir())?.map(|entries| (partial, entries));
        Ok(None)
    }

    fn may_follow_link(&mut self, target: Inode) -> bool {
        let followed = self.links.entry(target).or_default();
        *followed += 1;
        *followed <= MAX_LINKS_TO_DIR
    }

    /// Takes the next entry of the directory that is being listed. Returns it if it is a match.
    fn list_next(&mut self) -> Result<Option<PathBuf>, UnreadablePath> {
        let Some((dir, mut entries)) = self.listing.take() else { return Ok(None) };
        let Some(entry) = existing(&dir.path, entries.next().transpose())?.flatten() else { return Ok(None) };

        let name = entry.file_name();
        let next = match &self.parts[dir.next] {
            Part::Names(pattern) => {
                pattern.matches_with(&name.to_string_lossy(), OPTIONS).then_some(dir.next + 1)
            }
            _ => (!entry.file_type().is_ok_and(|kind| kind.is_file())).then_some(dir.next),
        };
        let found =
            next.map(|next| Partial { path: dir.path.join(name), next, entered: dir.entered.clone() });
        self.listing = Some((dir, entries));

        match found {
            Some(found) if found.next == self.parts.len() => Ok(Some(found.path)),
            found => {
                self.pending.extend(found);
                Ok(None)
            }
        }
    }
}

impl Iterator for Expansion {
    type Item = Result<PathBuf, UnreadablePath>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let step = match self.listing {
                Some(_) => self.list_next(),
                None => {
                    let partial = self.pending.pop()?;
                    self.advance(partial)
                }
            };
            if let Some(found) = step.transpose() {
                return Some(found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    fn files(pattern: &str) -> BTreeSet<PathBuf> {
        expand(pattern).flatten().filter(|path| path.is_file()).collect()
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn a_tree_without_cycles_gives_the_files_that_glob_finds(
            paths in proptest::collection::vec(r"((a|b|\.c)/){0,3}(x|y)\.log", 1..8),
            pattern in r"((a|b|\*|\*\*|\?|\[ab\])/){0,3}(\*|x\.log|\*\.log)",
        ) {
            let root = tempfile::tempdir().unwrap();
            for path in paths.iter().map(|path| root.path().join(path)) {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "").unwrap();
            }
            let pattern = format!("{}/{pattern}", root.path().display());
            let expected = glob::glob_with(&pattern, OPTIONS).unwrap().flatten().filter(|path| path.is_file());
            assert_eq!(files(&pattern), expected.collect());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn each_link_to_a_folder_and_any_name_is_found() {
        let root = tempfile::tempdir().unwrap();
        let odd = std::ffi::OsStr::from_bytes(b"\xe9");
        for dir in [Path::new("logs"), &Path::new("else").join(odd)] {
            std::fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        std::fs::write(root.path().join("else").join(odd).join(odd), "").unwrap();
        for (link, target) in [("archive", "../else"), ("live", "../else"), ("again", ".")] {
            std::os::unix::fs::symlink(target, root.path().join("logs").join(link)).unwrap();
        }

        let expected = ["logs/archive", "logs/live"].map(|link| root.path().join(link).join(odd).join(odd));
        assert_eq!(files(&format!("{}/logs/**/*", root.path().display())), expected.into());
    }
}
