//! A Filebeat file as a tree in which `a.b: 1` and `a: { b: 1 }` are the same.
//!
//! Each setting records whether the translation read it, so [`Setting::report`] lists every other one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::base::config::document::{DEPTH, Node, NodeValue};
use crate::base::config::{Diags, suggest};
use crate::base::sorting::SharedSort as _;

use super::tree;
use super::variables::{ReferenceScope, VariableText};

/// Help for the settings of index lifecycle management.
pub(super) const NO_LIFECYCLE: &str = "mcpp installs no lifecycle policy, so its indices never expire; name your policy in an index template for them";

/// Help for settings that are not carried over, by their key.
const REMEDIES: &[(&str, &str)] = &[
    ("http", "`mcpp run --api ADDRESS` serves health and metrics"),
    ("ilm", NO_LIFECYCLE),
    ("ignore_inactive", "set `tail_files: true` or `ignore_older`"),
];

/// Keys that tune Filebeat itself, so that running without them needs no action. A final `_` stands for any ending.
#[rustfmt::skip]
const IGNORED: &[&str] = &[
    "backoff", "backoff_", "broker_timeout", "bulk_flush_frequency", "channel_buffer_size", "check_interval", "clean_",
    "cleanup_timeout", "close", "close_", "file_identity", "fingerprint", "force_close_files", "harvester_", "idle_",
    "init", "keep_alive", "logging", "max_backoff", "max_procs", "max_retries", "metadata", "monitoring",
    "overwrite_pipelines", "path", "pipelining", "preset", "publish_async", "queue", "queue_size", "recursive_glob", "registry",
    "registry_", "scan_frequency", "seccomp", "shutdown_timeout", "slow_start", "spool_size", "take_over",
    "timeout", "ttl", "xpack",
];

#[derive(Default)]
enum SettingValue {
    #[default]
    Null,
    /// The text, and the value if it is a number or a boolean.
    Scalar(VariableText, Option<NodeValue>),
    List(Vec<Setting>),
    Map(BTreeMap<String, Setting>),
}

/// A value of a Filebeat file, with the findings about it.
#[derive(Default)]
pub(super) struct Setting {
    /// The dotted name from the enclosing list item, for messages.
    name: String,
    /// The location of the key, or of a list item.
    range: Range<usize>,
    /// The location of the value.
    value_range: Range<usize>,
    value: SettingValue,
    /// The items of a variable that holds a list.
    listed: Option<Vec<Setting>>,
    is_read: Cell<bool>,
    /// The pipeline runs without it, and that needs no action.
    is_ignored: Cell<bool>,
    /// The keys that the translation looked for, as candidates for spelling suggestions.
    expected: RefCell<BTreeSet<&'static str>>,
    diags: RefCell<Diags>,
}

impl Setting {
    pub fn from_document(root: &Node, scope: &ReferenceScope<'_>) -> Setting {
        let mut setting =
            Setting { name: "filebeat".into(), range: root.range.clone(), ..Setting::default() };
        setting.merge(root, "", scope, 0);
        setting.is_read.set(true);
        if scope.is_exhausted() {
            setting.error("references to other settings copy more than 256KiB", "write the values out");
        }
        setting
    }

    /// Excludes a setting that another one refers to from the list of unread ones.
    pub fn mark_referenced(&self, path: &str) {
        self.is_read.set(true);
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        match self.children().into_iter().find(|(name, _)| *name == key) {
            Some((_, child)) => child.mark_referenced(rest),
            None => self.mark_read(),
        }
    }

    fn merge(&mut self, node: &Node, prefix: &str, scope: &ReferenceScope<'_>, depth: usize) {
        if let NodeValue::Text { text, .. } = &node.value
            && let Some(collection) = scope.collection(text).filter(|_| depth < DEPTH)
        {
            return self.merge(collection, prefix, scope, depth + 1);
        }
        self.value_range = node.range.clone();
        self.value = match &node.value {
            NodeValue::Null => return,
            NodeValue::Map(entries) if entries.is_empty() && self.is_null() => {
                SettingValue::Map(BTreeMap::new())
            }
            NodeValue::Map(entries) => {
                for (key, range, value) in entries {
                    self.merge_entry((key, range, value), prefix, scope, depth);
                }
                return;
            }
            _ if !self.is_null() => return self.report_duplicate(&node.range),
            NodeValue::List(items) => {
                let item = |node: &Node| {
                    let mut item =
                        Setting { name: self.name.clone(), range: node.range.clone(), ..Setting::default() };
                    item.merge(node, "", scope, depth + 1);
                    item
                };
                SettingValue::List(items.iter().map(item).collect())
            }
            NodeValue::Text { text, .. } => {
                let text = VariableText::parse(text, scope);
                let item = |item: &str| Setting {
                    name: self.name.clone(),
                    range: node.range.clone(),
                    value_range: node.range.clone(),
                    value: SettingValue::Scalar(VariableText::literal(item), None),
                    ..Setting::default()
                };
                self.listed = text.to_list().map(|items| items.into_iter().map(item).collect());
                SettingValue::Scalar(text, None)
            }
            other => SettingValue::Scalar(
                VariableText::parse(&node.to_json().to_string(), scope),
                Some(other.clone()),
            ),
        };
    }

    fn merge_entry(
        &mut self,
        entry: (&str, &Range<usize>, &Node),
        prefix: &str,
        scope: &ReferenceScope<'_>,
        depth: usize,
    ) {
        let (path, range, value) = entry;
        if depth >= DEPTH {
            return self.error("too deeply nested", &format!("use at most {DEPTH} levels"));
        }
        if self.is_null() {
            self.value = SettingValue::Map(BTreeMap::new());
        }
        let SettingValue::Map(children) = &mut self.value else { return self.report_duplicate(range) };
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        let name = format!("{prefix}{:.60}", key.escape_debug().to_string());
        let prefix = format!("{name}.");
        let child = children.entry(key.to_owned()).or_insert_with(|| Setting {
            name,
            range: range.clone(),
            ..Setting::default()
        });
        match rest {
            "" => child.merge(value, &prefix, scope, depth + 1),
            _ => child.merge_entry((rest, range, value), &prefix, scope, depth + 1),
        }
    }

    fn report_duplicate(&self, range: &Range<usize>) {
        let (message, help) = (format!("`{}` is set twice", self.name), Some("keep one of them".into()));
        self.diags.borrow_mut().error(range.clone(), message, "again here", help);
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, SettingValue::Null)
    }

    pub fn is_list(&self) -> bool {
        matches!(self.value, SettingValue::List(_))
    }

    /// Whether the setting has no items or entries.
    pub fn is_empty(&self) -> bool {
        self.children().is_empty() && !matches!(self.value, SettingValue::Scalar(..))
    }

    /// The setting at a dotted path, unless it is absent or null.
    pub fn get(&self, path: &'static str) -> Option<&Setting> {
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        self.expected.borrow_mut().insert(key);
        let child = self.as_map()?.get(key)?;
        child.is_read.set(true);
        if rest.is_empty() { Some(child).filter(|child| !child.is_null()) } else { child.get(rest) }
    }

    /// Like [`Setting::get`], but reports an absent setting.
    pub fn require(&self, path: &'static str) -> Option<&Setting> {
        let found = self.get(path);
        if found.is_none() {
            self.error(&format!("`{path}` is missing"), "add it, or check its indentation");
        }
        found
    }

    fn as_map(&self) -> Option<&BTreeMap<String, Setting>> {
        match &self.value {
            SettingValue::Map(children) => return Some(children),
            SettingValue::Null => {}
            _ => self.report_type("a map"),
        }
        None
    }

    fn report_type(&self, expected: &str) {
        self.error(&format!("expected {expected} in `{}`", self.name), "check the value and its indentation");
    }

    /// The entries of a map.
    pub fn entries(&self) -> Vec<(&str, &Setting)> {
        let all = self.as_map().into_iter().flatten().map(|(key, child)| (key.as_str(), child));
        all.inspect(|(_, child)| child.is_read.set(true)).collect()
    }

    /// The values of nested maps, by dotted name.
    pub fn leaves(&self) -> Vec<(String, &Setting)> {
        let mut leaves = Vec::new();
        for (key, child) in self.entries() {
            match child.value {
                SettingValue::Map(_) => leaves
                    .extend(child.leaves().into_iter().map(|(name, leaf)| (format!("{key}.{name}"), leaf))),
                _ => leaves.push((key.to_owned(), child)),
            }
        }
        leaves
    }

    /// The items of a list, or of a variable that holds one. Any other value is a list of one.
    pub fn items(&self) -> Vec<&Setting> {
        let written = self.written_items();
        self.listed.as_ref().map_or(written, |items| items.iter().collect())
    }

    /// Like [`Setting::items`], but a variable is one item.
    pub fn written_items(&self) -> Vec<&Setting> {
        let all = match &self.value {
            SettingValue::List(items) => items.as_slice(),
            _ => std::slice::from_ref(self),
        };
        all.iter().inspect(|item| item.is_read.set(true)).filter(|item| !item.is_null()).collect()
    }

    pub fn items_at(&self, path: &'static str) -> Vec<&Setting> {
        self.get(path).map(Setting::items).unwrap_or_default()
    }

    fn scalar(&self) -> Option<&VariableText> {
        if let SettingValue::Scalar(text, _) = &self.value {
            return Some(text);
        }
        self.report_type("a single value");
        None
    }

    /// The text, with references to variables.
    pub fn text(&self) -> &str {
        if self.has_container_values() {
            let help =
                "autodiscover's values can be used in `paths`, `fields`, `tags` and `index` of its inputs";
            self.error("`${data.…}` is not supported here", help);
        }
        self.text_with_container_values()
    }

    /// Whether the text has a `${data.…}`.
    pub fn has_container_values(&self) -> bool {
        matches!(&self.value, SettingValue::Scalar(text, _) if text.has_container_values)
    }

    /// Like [`Setting::text`], with `$${data.…}` for each value of a discovered container.
    pub fn text_with_container_values(&self) -> &str {
        self.scalar().map_or("", |text| &text.written)
    }

    /// Whether it or a setting in it has an error.
    pub fn has_errors(&self) -> bool {
        let children = self.children().into_iter().map(|(_, child)| child);
        self.diags.borrow().has_errors()
            || children.chain(self.listed.iter().flatten()).any(Setting::has_errors)
    }

    /// Whether this key occurs at any depth.
    pub fn contains_key(&self, key: &str) -> bool {
        self.find_key(key).is_some()
    }

    /// Whether a value at any depth contains this text.
    pub fn contains_text(&self, part: &str) -> bool {
        matches!(&self.value, SettingValue::Scalar(text, _) if text.written.contains(part))
            || self.children().into_iter().any(|(_, child)| child.contains_text(part))
    }

    /// The first value of this key at any depth.
    pub fn find_key(&self, key: &str) -> Option<&Setting> {
        self.children()
            .into_iter()
            .find_map(|(name, child)| if name == key { Some(child) } else { child.find_key(key) })
    }

    pub fn text_at(&self, path: &'static str) -> Option<&str> {
        self.get(path).map(Setting::text)
    }

    /// The text with the values of variables, which must not appear in messages.
    pub fn resolved(&self) -> &str {
        let Some(text) = self.scalar() else { return "" };
        if let Some((name, message)) = &text.unset {
            let name = name.escape_debug();
            let help = message.as_ref().map(|message| message.replace(char::is_control, " "));
            let help = help.unwrap_or_else(|| format!("set it, or write ${{{name}:default}}"));
            self.error(&format!("the variable {name} is not set"), &help);
        }
        &text.resolved
    }

    /// Like [`Setting::resolved`], but `None` if a variable is not set.
    pub fn if_resolved(&self) -> Option<&str> {
        self.scalar().filter(|text| text.unset.is_none()).map(|text| text.resolved.as_str())
    }

    /// Like [`Setting::if_resolved`], but a list or a map is no error.
    pub fn if_scalar(&self) -> Option<&str> {
        matches!(self.value, SettingValue::Scalar(..)).then(|| self.if_resolved())?
    }

    /// A boolean in any spelling of YAML 1.1.
    pub fn flag_at(&self, path: &'static str) -> Option<bool> {
        let setting = self.get(path)?;
        match setting.resolved().to_lowercase().as_str() {
            "true" | "yes" | "on" | "y" | "1" => return Some(true),
            "false" | "no" | "off" | "n" | "0" => return Some(false),
            _ => setting.report_type("true or false"),
        }
        None
    }

    pub fn is_on(&self, path: &'static str) -> bool {
        self.flag_at(path) == Some(true)
    }

    pub fn int_at(&self, path: &'static str) -> Option<i64> {
        let setting = self.get(path)?;
        setting.resolved().parse().inspect_err(|_| setting.report_type("a whole number")).ok()
    }

    /// The value that a table gives for this setting's word, ignoring case.
    pub fn choose<T: Copy>(&self, table: &[(&str, T)]) -> Option<T> {
        let found = table.iter().find(|(word, _)| word.eq_ignore_ascii_case(self.resolved()));
        if found.is_none() {
            let help = suggest::help(self.text(), table.iter().map(|(word, _)| *word));
            self.error(&format!("unsupported value for `{}`", self.name), &help.unwrap_or_default());
        }
        found.map(|(_, value)| *value)
    }

    /// Whether the section lacks `enabled: false`. The settings of a disabled section are not reported.
    pub fn is_enabled(&self) -> bool {
        let is_enabled = self.flag_at("enabled") != Some(false);
        if !is_enabled {
            self.mark_read();
        }
        is_enabled
    }

    /// The value with its type, for the pipeline file.
    pub fn to_node(&self) -> Node {
        match &self.value {
            SettingValue::Null => tree::node(NodeValue::Null),
            SettingValue::Scalar(_, Some(value)) => tree::node(value.clone()),
            SettingValue::Scalar(text, None) => self.locate(tree::text(&text.written)),
            SettingValue::List(_) => tree::list(self.items().into_iter().map(Setting::to_node)),
            SettingValue::Map(_) => {
                tree::map(self.entries().into_iter().map(|(key, child)| (key, child.to_node())))
            }
        }
    }

    pub fn to_text_node(&self) -> Node {
        self.locate(tree::text(self.text()))
    }

    /// A duration, which is in seconds unless it has a unit.
    pub fn to_duration_node(&self) -> Node {
        let unit = if self.resolved().parse::<f64>().is_ok() { "s" } else { "" };
        self.locate(tree::text(format!("{}{unit}", self.text())))
    }

    pub fn text_node_at(&self, path: &'static str) -> Option<Node> {
        self.get(path).map(Setting::to_text_node)
    }

    /// Makes later findings about a node point at this setting.
    pub fn locate(&self, mut node: Node) -> Node {
        let is_scalar = matches!(self.value, SettingValue::Scalar(..));
        tree::locate(&mut node, if is_scalar { &self.value_range } else { &self.range });
        node
    }

    /// Accepts settings that describe what mcpp does anyway.
    pub fn accept(&self, paths: &[&'static str]) {
        paths.iter().filter_map(|path| self.get(path)).for_each(Setting::mark_read);
    }

    /// Reports an error, unless the setting already has one.
    pub fn error(&self, message: &str, help: &str) {
        if !self.diags.borrow().has_errors() {
            self.diags.borrow_mut().error(self.range.clone(), message, "here", Some(help.into()));
        }
    }

    pub fn warn(&self, message: &str, help: &str) {
        self.diags.borrow_mut().warning(self.range.clone(), message, "here", Some(help.into()));
    }

    /// Reports a difference that needs no action.
    pub fn note(&self, message: &str) {
        self.diags.borrow_mut().note(self.range.clone(), message);
    }

    /// Lists this setting among those that need no action.
    pub fn ignore(&self) {
        self.mark_read();
        self.is_ignored.set(true);
    }

    /// Warns that the pipeline runs without this setting.
    pub fn skip(&self, help: &str) {
        self.mark_read();
        self.warn(&format!("`{}` is not carried over", self.name), help);
    }

    /// Reports a setting without which the pipeline would misroute events or be less secure.
    pub fn refuse(&self, help: &str) {
        self.mark_read();
        self.error(&format!("`{}` cannot be carried over", self.name), help);
    }

    /// Excludes this setting and its contents from the list of unread ones.
    pub fn mark_read(&self) {
        self.is_read.set(true);
        self.children().into_iter().for_each(|(_, child)| child.mark_read());
    }

    fn children(&self) -> Vec<(&str, &Setting)> {
        match &self.value {
            SettingValue::List(items) => items.iter().map(|item| ("", item)).collect(),
            SettingValue::Map(children) => {
                children.iter().map(|(key, child)| (key.as_str(), child)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Moves the findings about files to `diags`, with a warning for each setting that was not read, and one for all
    /// those that need no action.
    pub fn report_files<'a>(files: impl IntoIterator<Item = &'a Setting>, diags: &mut Diags) {
        let mut ignored = Vec::new();
        files.into_iter().for_each(|file| file.report(&mut ignored, diags));
        ignored.shared_sort_by_key(|(_, setting)| setting.range.start);
        let mut seen = BTreeSet::new();
        let names: Vec<&str> = ignored.iter().map(|(key, _)| *key).filter(|key| seen.insert(*key)).collect();
        if let Some((_, first)) = ignored.first() {
            diags.note(
                first.range.clone(),
                format!("ignored, and no action is needed: {}", names.join(", ").escape_debug()),
            );
        }
    }

    fn report<'a>(&'a self, ignored: &mut Vec<(&'a str, &'a Setting)>, diags: &mut Diags) {
        let has_error = self.diags.borrow().has_errors();
        diags.findings.append(&mut self.diags.borrow_mut().findings);
        self.listed.iter().flatten().for_each(|item| item.report(ignored, diags));
        for (key, child) in self.children() {
            if !child.is_read.get() {
                child.mark_read();
                let is_named = |name: &&str| *name == key || name.ends_with('_') && key.starts_with(name);
                match suggest::near_miss(key, self.expected.borrow().iter().copied()) {
                    Some(near) if !IGNORED.contains(&key) || key == "path" => {
                        child.skip(&format!("did you mean `{near}`?"))
                    }
                    // The translation stopped at the error, so unread settings may be valid.
                    _ if has_error || key.starts_with("x-") => {}
                    _ if child.is_null() || IGNORED.iter().any(is_named) => child.ignore(),
                    _ => {
                        let remedy = REMEDIES.iter().find(|(name, _)| *name == key).map(|(_, help)| *help);
                        child.skip(remedy.unwrap_or(
                            "mcpp has no such setting here; docs/reference/migrate.md lists the supported ones",
                        ));
                    }
                }
            }
            ignored.extend(child.is_ignored.get().then_some((key, child)));
            child.report(ignored, diags);
        }
    }
}
