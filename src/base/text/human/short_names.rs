//! Short names for deployments and files.
//!
//! * Short names are unique and at most [`MAX_WIDTH`] columns wide.
//! * A deployment with a platform-generated name is shown as its template, plus the end of its name if the template has
//!   several deployments. Other names are shown unchanged; long ones are elided in the middle.
//! * A pod's container is shown as its workload. The namespace, the end of the pod's name and the container are added as far
//!   as they differ, also beyond the maximum width.
//! * A Compose service is shown by its whole name, and by its container's name if two projects have it.
//! * A short name grows if needed to stay unique, but its colour never changes.

use rustc_hash::FxHashMap;
use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault};

use unicode_width::UnicodeWidthStr;

use super::label;
use super::table::{end_of, start_of};
use crate::base::event::template_of;
use crate::base::sorting::SharedSort as _;

/// Maximum width of a short name, in columns.
pub(super) const MAX_WIDTH: usize = 16;

/// Names beyond this count are neither disambiguated nor remembered.
const MAX_NAMES: usize = 2_000;

/// Colours for names: no red, which means error, and no yellow, which means warning.
pub(super) const COLOURS: [u8; 8] = [36, 32, 34, 35, 96, 92, 94, 95];

/// A full name with its short form and colour.
#[derive(Debug)]
pub(super) struct ShortName {
    kind: u8,
    full: String,
    base: String,
    /// Whether `base` is an alias rather than the full name.
    is_alias: bool,
    /// The displayed name.
    pub(super) short: String,
    /// ANSI colour code.
    pub(super) colour: u8,
}

/// The names seen so far.
#[derive(Debug, Default)]
pub(super) struct KnownNames {
    known: FxHashMap<String, usize>,
    names: Vec<ShortName>,
    last: usize,
    /// Whether names were added since the short ones were made unique.
    has_new_names: bool,
    /// Width of the widest short name.
    pub(super) width: usize,
}

impl KnownNames {
    /// Registers a name and returns its index. Any short name may change at the next [`KnownNames::update`].
    #[inline]
    pub(super) fn add_bytes(&mut self, kind: u8, full: &[u8], template: &[u8]) -> usize {
        if self.names.get(self.last).is_some_and(|name| name.full.as_bytes() == full && name.kind == kind) {
            return self.last;
        }
        let [full, template] = [full, template].map(|name| std::str::from_utf8(name).unwrap_or_default());
        self.insert(kind, full, template)
    }

    /// Registers a name, and makes the short names unique.
    fn add(&mut self, kind: u8, full: &str, template: &str) -> usize {
        let at = self.insert(kind, full, template);
        self.update();
        at
    }

    fn insert(&mut self, kind: u8, full: &str, template: &str) -> usize {
        if let Some(&at) = self.known.get(full) {
            self.last = at;
            return at;
        }
        let (base, is_alias) = match (kind, template_of(full)) {
            (label::DEPLOYMENT, Some(inferred)) => {
                (if template.is_empty() { inferred } else { template }.to_owned(), true)
            }
            (label::DEPLOYMENT, None) => (full.to_owned(), false),
            (label::SERVICE, _) => (template.to_owned(), true),
            (label::POD, _) => (template.to_owned(), false),
            _ => (tail_of(full, 1), true),
        };
        let hash = BuildHasherDefault::<rustc_hash::FxHasher>::default().hash_one(full);
        // The low bits of this hash are poorly distributed.
        let colour = COLOURS[(hash >> 32) as usize % COLOURS.len()];
        if self.names.len() >= MAX_NAMES {
            self.update();
            self.names.truncate(MAX_NAMES);
        }
        let at = self.names.len();
        let short = elide_middle(&base);
        self.names.push(ShortName { kind, full: full.to_owned(), base, is_alias, short, colour });
        self.last = at;
        if at < MAX_NAMES {
            self.known.insert(full.to_owned(), at);
            self.has_new_names = true;
        } else {
            self.width = self.width.max(self.names[at].short.width());
        }
        at
    }

    /// Makes the short names unique. This takes a pass over all, so it is done once for many new ones.
    #[inline]
    pub(super) fn update(&mut self) {
        if std::mem::take(&mut self.has_new_names) {
            self.disambiguate();
            self.width = self.shown_width();
        }
    }

    /// The name at an index; `None` while the name column is hidden.
    pub(super) fn get(&self, at: usize) -> Option<&ShortName> {
        if self.width == 0 { None } else { self.names.get(at) }
    }

    /// Width of the name column. A single file needs none.
    fn shown_width(&self) -> usize {
        let alone = self.names.len() < 2 && self.names.iter().all(|name| name.kind == label::FILE);
        if alone { 0 } else { self.names.iter().map(|name| name.short.width()).max().unwrap_or(0) }
    }

    /// The short name of a registered full name.
    fn short(&self, full: &str) -> Option<&str> {
        self.known.get(full).map(|at| self.names[*at].short.as_str())
    }

    fn disambiguate(&mut self) {
        let mut groups: FxHashMap<&str, Vec<usize>> = FxHashMap::default();
        for (at, name) in self.names.iter().enumerate().filter(|(_, name)| name.kind != label::POD) {
            groups.entry(&name.base).or_default().push(at);
        }
        let mut shorts: Vec<String> = self.names.iter().map(unextended_name).collect();
        for group in groups.values().filter(|group| group.len() > 1) {
            for more in 2..MAX_WIDTH {
                let longer = |&at: &usize| extended_name(&self.names[at], more);
                let distinct: HashSet<String> = group.iter().map(longer).collect();
                if distinct.len() == group.len() {
                    for at in group {
                        shorts[*at] = longer(at);
                    }
                    break;
                }
            }
        }
        name_pods(&self.names, &mut shorts);
        // Number the remaining duplicates. Real names take precedence over aliases.
        let (mut taken, mut order) = (HashSet::new(), Vec::from_iter(0..shorts.len()));
        order.shared_sort_by_key(|at| self.names[*at].is_alias);
        for at in order {
            let mut number = at;
            while !taken.insert(shorts[at].clone()) {
                shorts[at] = with_suffix(&self.names[at].base, '~', &number.to_string());
                number += shorts.len();
            }
        }
        for (name, short) in self.names.iter_mut().zip(shorts) {
            name.short = short;
        }
    }
}

/// Adds to the short names of pods' containers the parts that tell them apart.
fn name_pods(names: &[ShortName], shorts: &mut [String]) {
    let pods =
        names.iter().enumerate().filter(|(_, name)| name.kind == label::POD).filter_map(|(at, name)| {
            let (namespace, (pod, container)) =
                name.full.split_once('/').and_then(|(first, rest)| Some((first, rest.split_once('/')?)))?;
            Some((at, namespace, pod, container))
        });
    let (mut namespaces, mut workloads) = (HashSet::new(), FxHashMap::<_, [HashSet<&str>; 2]>::default());
    for (at, namespace, pod, container) in pods.clone() {
        namespaces.insert(namespace);
        let [own_pods, own_containers] = workloads.entry((namespace, &names[at].base)).or_default();
        own_pods.insert(pod);
        own_containers.insert(container);
    }
    for (at, namespace, pod, container) in pods {
        let [own_pods, own_containers] = &workloads[&(namespace, &names[at].base)];
        if own_pods.len() > 1 {
            shorts[at] += &format!("-{}", end_of(pod.rsplit('-').next().unwrap_or(pod), 5));
        }
        if own_containers.len() > 1 {
            shorts[at] += &format!("/{}", elide_middle(container));
        }
        if namespaces.len() > 1 {
            shorts[at].insert_str(0, &format!("{}/", elide_middle(namespace)));
        }
    }
}

/// Short names for use outside the printer, such as in tables.
#[derive(Debug, Default)]
pub struct ShortNames(KnownNames);

impl ShortNames {
    /// Registers a deployment or a file.
    pub fn add(&mut self, is_file: bool, full: &str, template: &str) {
        self.0.add(if is_file { label::FILE } else { label::DEPLOYMENT }, full, template);
    }

    /// The short name for `full`. Call this after all names are added.
    pub fn get(&self, full: &str) -> String {
        super::clean(self.0.short(full).unwrap_or(full).as_bytes(), true).replace('\n', "␤")
    }
}

fn unextended_name(name: &ShortName) -> String {
    if name.kind == label::SERVICE { name.base.clone() } else { elide_middle(&name.base) }
}

/// Extends a short name with the last `more` characters of the full name, or path components for a file.
fn extended_name(name: &ShortName, more: usize) -> String {
    if name.kind == label::FILE {
        return elide_start(&tail_of(&name.full, more));
    }
    if name.kind == label::SERVICE {
        return name.full.clone();
    }
    if !name.is_alias {
        return elide_middle(&name.base);
    }
    let letters = name.full.chars().count();
    let end: String = name.full.chars().skip(letters.saturating_sub(more)).collect();
    with_suffix(&name.base, '-', &end)
}

/// Formats `BASE-END` in [`MAX_WIDTH`] columns, truncating the base if needed.
fn with_suffix(base: &str, separator: char, end: &str) -> String {
    let available = MAX_WIDTH.saturating_sub(end.width() + 1);
    if base.width() <= available {
        return format!("{base}{separator}{end}");
    }
    format!("{}…{end}", start_of(base, available))
}

/// Shortens a name to [`MAX_WIDTH`] columns by eliding the middle.
fn elide_middle(base: &str) -> String {
    if base.width() <= MAX_WIDTH {
        base.to_owned()
    } else {
        with_suffix(base, '-', end_of(base, MAX_WIDTH / 2))
    }
}

fn elide_start(text: &str) -> String {
    if text.width() <= MAX_WIDTH { text.to_owned() } else { format!("…{}", end_of(text, MAX_WIDTH - 1)) }
}

/// The last `parts` components of a path, without format and compression extensions.
fn tail_of(path: &str, parts: usize) -> String {
    let mut path = path.trim_end_matches('/');
    for suffix in [".gz", ".zst", ".xz", ".bz2", ".log", ".txt", ".json", ".ndjson", ".jsonl"] {
        path = path.strip_suffix(suffix).filter(|shorter| !shorter.is_empty()).unwrap_or(path);
    }
    let starts = path.rmatch_indices('/').map(|(at, _)| at + 1);
    path[starts.take(parts).nth(parts - 1).unwrap_or(0)..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shorts(names: &[(&str, &str)]) -> Vec<String> {
        let mut all = KnownNames::default();
        for (full, template) in names {
            all.add(label::DEPLOYMENT, full, template);
        }
        all.names.into_iter().map(|name| name.short).collect()
    }

    #[test]
    fn only_deployment_of_a_template_is_shown_as_the_template() {
        assert_eq!(shorts(&[("mcp-demo-0127-164730-0a1b2c3d", "demo")]), ["demo"]);
        assert_eq!(shorts(&[("mcp-demo-0127-164730-0a1b2c3d", "")]), ["demo"]);
        assert_eq!(shorts(&[("my-server", "")]), ["my-server"]);
        assert_eq!(shorts(&[("mcp-demo-0127-164730-0a1b2c3d", "demo"), ("web", "github")]), ["demo", "web"]);
    }

    #[test]
    fn pods_are_named_by_the_parts_that_differ() {
        let mut all = KnownNames::default();
        let mut add = |full, workload| {
            all.add(label::POD, full, workload);
            Vec::from_iter(all.names.iter().map(|name| name.short.as_str())).join(" ")
        };
        assert_eq!(add("prod/web-7d9c-x2k4p/server", "web"), "web");
        assert_eq!(add("prod/web-7d9c-b8wzq/server", "web"), "web-x2k4p web-b8wzq");
        assert_eq!(add("test/db-0/server", "db"), "prod/web-x2k4p prod/web-b8wzq test/db");
        assert_eq!(
            add("test/db-0/backup", "db"),
            "prod/web-x2k4p prod/web-b8wzq test/db/server test/db/backup"
        );
    }

    #[test]
    fn names_beyond_the_limit_are_shown_but_not_kept() {
        let mut all = KnownNames::default();
        all.add(label::DEPLOYMENT, "first", "");
        let filler = || ShortName {
            kind: 0,
            full: "".into(),
            base: "".into(),
            is_alias: false,
            short: "".into(),
            colour: 0,
        };
        all.names.resize_with(MAX_NAMES, filler);
        for name in ["a", "b", "first", "a"] {
            let at = all.add(label::DEPLOYMENT, name, "");
            assert_eq!(all.get(at).unwrap().short, name);
        }
        assert_eq!((all.names.len(), all.known.len()), (MAX_NAMES + 1, 1));
    }

    #[test]
    fn custom_name_is_shown_unchanged() {
        assert_eq!(shorts(&[("audit4gh", "aaa")]), ["audit4gh"]);
        assert_eq!(
            shorts(&[("audit4-a-prod", "aaa"), ("audit4-a-stage", "aaa")]),
            ["audit4-a-prod", "audit4-a-stage"]
        );
        assert_eq!(
            shorts(&[("company-audit-server-prod", "aaa"), ("company-audit-server-stage", "aaa")]),
            ["company…ver-prod", "company…er-stage"]
        );
        // One deployment's template is another's name.
        assert_eq!(shorts(&[("mcp-demo-0127-164730-0a1b2c3d", "demo"), ("demo", "x")]), ["demo-3d", "demo"]);
    }

    #[test]
    fn deployments_of_one_template_get_the_shortest_unique_suffix() {
        assert_eq!(
            shorts(&[
                ("mcp-demo-0127-164730-0a1b2c3d", "demo"),
                ("mcp-demo-0127-164731-0a1b2c4d", "demo"),
                ("mcp-demo-0127-164732-0a1bff4d", "demo"),
            ]),
            ["demo-c3d", "demo-c4d", "demo-f4d"]
        );
    }

    #[test]
    fn names_fit_sixteen_columns_and_stay_distinct() {
        let long = "a-template-with-a-very-long-name";
        let names: Vec<String> = (0..300).map(|n| format!("mcp-{long}-0127-164730-{n:08x}")).collect();
        let pairs: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), long)).collect();
        for all in [
            shorts(&pairs),
            shorts(&[("an-extremely-long-name-1", ""), ("an-extremely-long-name-2", "")]),
            shorts(&[
                ("mcp-same-0127-164730-0a1b2c3d", "same"),
                ("same", ""),
                ("same-3d", ""),
                ("same-c3d", ""),
            ]),
            shorts(&[("one-name-that-is-long", ""), ("one-name-this-is-long", ""), ("one-name…~1", "")]),
        ] {
            assert!(all.iter().all(|short| short.width() <= MAX_WIDTH), "{all:?}");
            assert_eq!(all.iter().collect::<HashSet<_>>().len(), all.len(), "{all:?}");
        }
    }

    #[test]
    fn files_are_named_by_their_path_suffix() {
        let mut all = KnownNames::default();
        all.add(label::FILE, "logs/a/app.log.gz", "");
        assert_eq!((all.width, all.names[0].short.as_str()), (0, "app"));
        all.add(label::FILE, "logs/b/app.log", "");
        all.add(label::FILE, "logs/b/other.log", "");
        let shorts: Vec<_> = all.names.iter().map(|name| name.short.as_str()).collect();
        assert_eq!((all.width, shorts), (5, vec!["a/app", "b/app", "other"]));
    }

    #[test]
    fn colour_depends_only_on_the_name() {
        let (mut one, mut other) = (KnownNames::default(), KnownNames::default());
        let first = one.add(label::DEPLOYMENT, "b", "");
        other.add(label::DEPLOYMENT, "a", "");
        let second = other.add(label::DEPLOYMENT, "b", "");
        assert_eq!(one.names[first].colour, other.names[second].colour);
        assert!(COLOURS.iter().all(|colour| ![31, 91].contains(colour)));
    }
}
