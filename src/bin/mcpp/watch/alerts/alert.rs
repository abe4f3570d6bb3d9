//! An alert: the contract between rule evaluation and notification.
//!
//! * After each evaluation the notifier receives *all* firing alerts, not the changes, and compares them with what each
//!   receiver was last sent. A kill between the two therefore loses no transition.
//! * Labels identify an alert. Everything else may change while it fires.
//! * Any text may come from a log, so each receiver escapes it for its own format.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use url::Url;

use mcpp::base::event::{Nanos, time};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::net::host::split_origin;
use mcpp::base::text::human::clean;
use mcpp::base::wording::truncate;
pub use mcpp::mcp::calls::counts::Labels;
use mcpp::mcp::calls::counts::labelled_server;

/// The annotation with the link to the dashboard.
const LINK: &str = "mcpp_url";

/// The annotation with the id of its [incident](crate::watch::health::incidents).
pub const INCIDENT: &str = "mcpp_incident";

/// The annotation with the tools of that incident, if it has several.
pub const TOOLS: &str = "mcpp_tools";

/// The annotation with the time of the latest failure.
pub const LAST_FAILURE: &str = "mcpp_last_failure";

/// Longest link, in bytes.
const MAX_LINK: usize = 300;

/// Longest summary, in characters.
const MAX_SUMMARY: usize = 200;

/// One label set of a rule that fires or has fired.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// Always `alertname`, and where known `severity`, `deployment`, `tool`, `template`, `team` and `host`. The severity
    /// `critical` pages.
    pub labels: Labels,
    /// Rendered annotations. Messages use `summary` (the first line), `description` (the cause), `before` (what changed),
    /// `see` (a command to run), `update` (news, whose change announces the alert again) and `resolved` (the first line
    /// once the alert has ended).
    pub annotations: BTreeMap<String, String>,
    /// When the condition began to hold.
    pub starts_at: Nanos,
    /// When the alert resolved; `None` while it fires.
    pub ends_at: Option<Nanos>,
    /// Its cause, as far as a decision depends on it. `None` if an earlier release has saved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<AlertCause>,
}

/// The cause of an alert.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertCause {
    /// A server has crashed, and its engine has removed the container.
    RemovedAfterCrash,
    /// Anything else.
    #[default]
    Other,
}

impl Alert {
    /// Its cause. Releases up to 0.4.0 saved none, but had these words in the summary of a removed server.
    pub fn cause(&self) -> AlertCause {
        self.cause.unwrap_or_else(|| match self.annotation("summary") {
            Some(summary) if summary.contains("was removed") => AlertCause::RemovedAfterCrash,
            _ => AlertCause::Other,
        })
    }

    /// The value of a label.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    /// The text of an annotation, unless it is blank.
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    /// The id that it shares with the alerts of the same server and cause.
    pub fn incident(&self) -> Option<&str> {
        self.annotation(INCIDENT)
    }

    /// The labels of the problem that its summary describes. An incident of several tools has no `tool`.
    pub fn subject_labels(&self) -> Labels {
        let mut labels = self.labels.clone();
        if self.annotation(TOOLS).is_some() {
            labels.remove("tool");
        }
        labels
    }

    /// Adds the link to its server, at its start, in the dashboard at `page`.
    pub fn link_to(&mut self, page: &Url) {
        let mut link = page.to_string();
        if let Some(name) = self.label("deployment").or(self.label("template")) {
            let server = percent_encode(&labelled_server(name, &self.labels).to_string());
            // A busy server fills several screens within a second.
            let at = time::to_rfc3339(self.starts_at);
            link += &format!("#view=server&server={server}&at={at}");
        }
        self.annotations.insert(LINK.to_owned(), link);
    }

    /// The link to the dashboard, if no receiver could read it as markup. A rule may fill the annotation from a log.
    pub fn link(&self) -> Option<&str> {
        self.annotation(LINK).filter(|link| {
            let is_plain = link.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>`\"@|".contains(&byte));
            is_plain && link.len() <= MAX_LINK && split_origin(link.as_bytes()).is_some()
        })
    }

    /// The name of the rule.
    pub fn name(&self) -> &str {
        self.label("alertname").unwrap_or("alert")
    }

    /// Whether the alert pages.
    pub fn is_critical(&self) -> bool {
        self.label("severity") == Some("critical")
    }

    /// The receiver whose failure the alert reports.
    pub fn failing_receiver(&self) -> Option<&str> {
        self.label("receiver").filter(|_| self.name() == "mcpp_blind")
    }

    /// One line that is safe for a terminal: the `summary` annotation, or else the rule and its subject.
    pub fn summary(&self) -> String {
        if let Some(summary) = self.annotation("summary") {
            return one_line(summary, MAX_SUMMARY);
        }
        let parts =
            [self.label("deployment").or(self.label("template")), self.label("tool"), Some(self.name())];
        one_line(&parts.into_iter().flatten().collect::<Vec<_>>().join(": "), MAX_SUMMARY)
    }
}

/// Keeps the first item of each incident.
pub fn fold_incidents<T>(items: &mut Vec<T>, alert_of: impl Fn(&T) -> &Alert) {
    let mut seen = BTreeSet::new();
    items.retain(|item| alert_of(item).incident().is_none_or(|id| seen.insert(id.to_owned())));
}

/// Makes untrusted text one line without control characters, truncated to `max_chars` and an ellipsis.
pub fn one_line(text: &str, max_chars: usize) -> String {
    let line = clean(text.trim().as_bytes(), true).replace(['\n', '\u{2028}', '\u{2029}'], " ");
    truncate(&line, max_chars)
}
