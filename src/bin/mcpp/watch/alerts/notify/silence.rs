//! Silences, and the file through which processes share them.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::watch::alerts::alert::Labels;
use mcpp::base::event::Nanos;
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;

use super::state_file::{self, NotifyError};
use mcpp::base::event::server_id::SCOPE_LABELS;

/// The label that names an alert's container engine. An alert of the default engine lacks it.
const ENGINE: &str = SCOPE_LABELS[0];

/// Limit on active silences. Each is compared with each alert.
const MAX_SILENCES: usize = 1000;

/// The alerts that a silence applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SilenceTarget {
    /// `NAME`: a deployment, template or rule.
    Name(String),
    /// `NAME/PART`: one tool or rule within `NAME`.
    Part(String, String),
    /// `LABEL=VALUE,…`: the alerts with all of these labels. `engine=` selects the default engine.
    Labels(Labels),
}

impl SilenceTarget {
    /// A short, narrow target that covers an alert. It leaves out unusual names, because they may come from a log.
    pub fn for_alert(labels: &Labels) -> SilenceTarget {
        let plain = |name: &str| labels.get(name).filter(|value| is_plain(value)).cloned();
        let rule = labels.get("alertname").cloned().unwrap_or_default();
        // Another namespace or engine may have a server of the same name, and another team the same template.
        let is_scoped = SCOPE_LABELS.iter().any(|label| labels.contains_key(*label))
            || labels.contains_key("team") && !labels.contains_key("deployment");
        if let Some(name) = plain("deployment").or_else(|| plain("template")).filter(|_| !is_scoped) {
            return SilenceTarget::Part(name, plain("tool").unwrap_or(rule));
        }
        let mut own = labels.clone();
        own.retain(|name, value| {
            !matches!(name.as_str(), "alertname" | "severity" | "host") && is_plain(name) && is_plain(value)
                || name == ENGINE && !value.contains([',', '*', '~', '"'])
        });
        if own.is_empty() && is_plain(&rule) {
            return SilenceTarget::Name(rule);
        }
        own.insert("alertname".to_owned(), rule);
        SilenceTarget::Labels(own)
    }

    /// Like [`SilenceTarget::for_alert`], for a pipeline with several engines.
    pub fn for_alert_among_engines(labels: &Labels) -> SilenceTarget {
        let mut labels = labels.clone();
        if labels.contains_key("deployment") || labels.contains_key("template") {
            labels.entry(ENGINE.to_owned()).or_default();
        }
        SilenceTarget::for_alert(&labels)
    }

    /// Whether the target covers an alert with these labels.
    pub fn matches(&self, labels: &Labels) -> bool {
        let has = |names: &[&str], value: &String| names.iter().any(|name| labels.get(*name) == Some(value));
        let is_named = |name| has(&["deployment", "template", "alertname"], name);
        match self {
            SilenceTarget::Name(name) => is_named(name),
            SilenceTarget::Part(name, part) => is_named(name) && has(&["tool", "alertname"], part),
            SilenceTarget::Labels(wanted) => {
                wanted.iter().all(|(name, value)| labels.get(name).map_or("", String::as_str) == value)
            }
        }
    }

    /// The command that silences the target for an hour.
    pub fn to_command(&self) -> String {
        format!("mcpp alerts silence {} 1h", self.to_shell_word())
    }

    /// The target as one argument of a shell command.
    pub fn to_shell_word(&self) -> String {
        mcpp::base::wording::shell_word(self.to_string())
    }
}

/// Whether a name has no special meaning in a target or a command line.
fn is_plain(name: &str) -> bool {
    (1..=128).contains(&name.len())
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c))
}

impl FromStr for SilenceTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<SilenceTarget, String> {
        let invalid = || "write NAME, NAME/TOOL, NAME/RULE or LABEL=VALUE,LABEL=VALUE".to_owned();
        let word = |word: &str| match word.trim().trim_matches('"') {
            word if word.is_empty() || word.contains(char::is_control) => Err(invalid()),
            word if word.starts_with('~') || word.contains('*') => {
                Err("write exact names, not patterns".to_owned())
            }
            word => Ok(word.to_owned()),
        };
        match text.split_once('/') {
            Some((name, part)) if !name.contains('=') => {
                return Ok(SilenceTarget::Part(word(name)?, word(part)?));
            }
            None if !text.contains('=') => return word(text).map(SilenceTarget::Name),
            _ => {}
        }
        let mut labels = Labels::new();
        for pair in text.split(',') {
            let (name, value) =
                pair.split_once('=').filter(|(name, _)| is_plain(name.trim())).ok_or_else(invalid)?;
            let is_default_engine = name.trim() == ENGINE && value.trim().is_empty();
            let value = if is_default_engine { String::new() } else { word(value)? };
            if labels.insert(word(name)?, value).is_some() {
                return Err(format!(
                    "the label `{}` occurs twice; add one silence for each value",
                    name.trim()
                ));
            }
        }
        Ok(SilenceTarget::Labels(labels))
    }
}

impl fmt::Display for SilenceTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SilenceTarget::Name(name) => f.pad(name),
            SilenceTarget::Part(name, part) => f.pad(&format!("{name}/{part}")),
            SilenceTarget::Labels(labels) => {
                let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                f.pad(&pairs.join(","))
            }
        }
    }
}

/// Suppresses announcements and reminders for a limited time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// The alerts to suppress.
    pub target: SilenceTarget,
    /// When the silence expires.
    pub ends_at: Nanos,
    /// The reason for it.
    pub comment: Option<String>,
}

impl Silence {
    /// Whether the silence suppresses an alert with these labels at `now`.
    pub fn mutes(&self, labels: &Labels, now: Nanos) -> bool {
        now < self.ends_at && self.target.matches(labels)
    }
}

/// The silences of all pipelines in a data directory. Any number of processes may read and change them.
#[derive(Clone, Debug)]
pub struct SilenceStore {
    dir: PathBuf,
}

impl SilenceStore {
    /// The store of a data directory, which need not exist yet.
    pub fn new(data_dir: &Path) -> SilenceStore {
        SilenceStore { dir: data_dir.to_owned() }
    }

    /// Reads the silences that have not expired.
    pub fn active(&self, now: Nanos) -> Result<Vec<Silence>, NotifyError> {
        let mut silences: Vec<Silence> = state_file::read(&self.path())?;
        silences.retain(|silence| now < silence.ends_at);
        Ok(silences)
    }

    /// Adds a silence, replacing one with the same target.
    pub fn add(&self, silence: Silence, now: Nanos) -> Result<(), NotifyError> {
        self.replace(&silence.target.clone(), Some(silence), now).map(drop)
    }

    /// Removes the silence with this target; returns whether there was one.
    pub fn remove(&self, target: &SilenceTarget, now: Nanos) -> Result<bool, NotifyError> {
        self.replace(target, None, now)
    }

    fn replace(&self, target: &SilenceTarget, new: Option<Silence>, now: Nanos) -> Result<bool, NotifyError> {
        let io_error = |cause| NotifyError::Io(self.dir.clone(), cause);
        // The lock is on the directory, because the file is replaced.
        let dir = create_private_dir(&self.dir).and_then(|()| File::open(&self.dir)).map_err(io_error)?;
        dir.lock().map_err(io_error)?;
        let mut silences = self.active(now)?;
        let existed = silences.extract_if(.., |silence| silence.target == *target).count() > 0;
        silences.extend(new);
        if silences.len() > MAX_SILENCES {
            return Err(NotifyError::TooManySilences(MAX_SILENCES));
        }
        state_file::write(&self.path(), &silences)?;
        // After `sudo mcpp alerts silence`, the service's user must be able to read the file. Only root can give it away.
        drop(dir.metadata().and_then(|dir| lchown(self.path(), Some(dir.uid()), None)));
        Ok(existed)
    }

    fn path(&self) -> PathBuf {
        self.dir.join("silences.json")
    }
}

#[cfg(test)]
mod tests {
    use super::super::dispatcher::tests::{pairs, silence};
    use super::*;

    #[test]
    fn targets_select_by_name_part_or_labels() {
        let labels = pairs(&[("alertname", "slower"), ("template", "git"), ("tool", "a/b"), ("team", "x")]);
        let matches = |text: &str| text.parse::<SilenceTarget>().ok().map(|target| target.matches(&labels));
        for text in ["git", "slower", "git/a/b", "git/slower", "team=x, tool=a/b", "team=\"x\""] {
            assert_eq!(matches(text), Some(true), "{text}");
        }
        for text in ["gi", "x", "git/a", "web/slower", "team=x,tool=c"] {
            assert_eq!(matches(text), Some(false), "{text}");
        }
        for text in ["", "git/", "/a", "team=", "team!=x", "team=~x", "git*", "a=b,c", "a=b,a=c"] {
            assert_eq!(matches(text), None, "{text}");
        }
    }

    #[test]
    fn the_suggested_target_spares_other_alerts_of_the_rule() {
        let labels = pairs(&[("alertname", "quota"), ("host", "web"), ("user", "ann")]);
        assert_eq!(SilenceTarget::for_alert(&labels).to_shell_word(), "alertname=quota,user=ann");
    }

    #[test]
    fn the_suggested_target_spares_the_same_template_of_another_team() {
        let [own, other] =
            ["a", "b"].map(|team| pairs(&[("alertname", "slower"), ("template", "github"), ("team", team)]));
        let target = SilenceTarget::for_alert(&own);
        assert!(target.matches(&own) && !target.matches(&other), "{target}");
    }

    #[test]
    fn the_suggested_target_spares_the_same_server_on_another_engine() {
        let on = |engine: &[(&str, &str)]| {
            pairs(&[&[("alertname", "down"), ("deployment", "github")], engine].concat())
        };
        let all = [on(&[]), on(&[("engine", "test")]), on(&[("engine", "arn:aws/prod")])];

        for own in &all {
            let target: SilenceTarget =
                SilenceTarget::for_alert_among_engines(own).to_string().parse().unwrap();
            assert!(all.iter().all(|other| target.matches(other) == (other == own)), "{target}");
            assert!("github".parse::<SilenceTarget>().unwrap().matches(own));
        }
    }

    #[test]
    fn concurrent_writers_lose_no_silence() {
        let dir = tempfile::tempdir().unwrap();
        let store = &SilenceStore::new(&dir.path().join("data"));
        std::thread::scope(|scope| {
            for number in 0..16 {
                scope.spawn(move || store.add(silence(&format!("web-{}", number / 2), 1), 0).unwrap());
            }
        });
        assert_eq!(store.active(0).unwrap().len(), 8);
        assert_eq!(store.active(mcpp::base::event::SECOND).unwrap(), []);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(2_000))]

        #[test]
        fn the_suggested_target_covers_its_alert(rule in "a[b /=']{0,3}c", name in "[a/=,* -]{1,3}", tool in "[a/=,\n'é]{1,3}") {
            let labels = pairs(&[("alertname", &rule), ("template", &name), ("tool", &tool)]);
            let target: SilenceTarget = SilenceTarget::for_alert(&labels).to_string().parse().unwrap();
            assert!(target.matches(&labels));
        }
    }
}
