//! The text of a notification.
//!
//! * The first line is complete in itself, because a lock screen shows no more.
//! * The length is bounded for any number of alerts.
//! * Log text cannot add control characters, or lines that pass for suggested commands.

use crate::watch::alerts::alert::{Alert, fold_incidents, one_line};
use mcpp::base::event::Nanos;
use mcpp::base::text::human::time_span;

use super::notification::{Notification, NotificationKind, NotifiedAlert, common_pairs};
use super::silence::SilenceTarget;

/// Alerts that a message names.
const MAX_LISTED: usize = 10;
/// If a message has more news than this, only the first alert has details.
const MAX_DETAILED: usize = 3;
/// Lines of a description.
const MAX_DESCRIPTION_LINES: usize = 5;
/// Characters in a line of details.
const MAX_LINE: usize = 300;
/// Characters of a team or host name.
const MAX_NAME: usize = 64;
/// Limit on a message, in bytes. Slack splits messages at 4,000 characters.
pub(super) const MAX_TEXT: usize = 3500;
/// Bytes for the line that counts the omitted alerts.
const MAX_TRAILER: usize = 50;

impl Notification {
    /// One alert of each cause.
    fn shown(&self) -> Vec<&NotifiedAlert> {
        let mut shown = Vec::from_iter(&self.alerts);
        fold_incidents(&mut shown, |entry| &entry.alert);
        shown
    }

    /// The first line of the message.
    pub fn title(&self) -> String {
        let leading: Vec<_> = self.shown().into_iter().filter(|entry| entry.kind == self.kind).collect();
        let Some(first) = leading.first() else { return String::new() };
        let mut title = headline(first, leading.len(), self.at);
        let common = common_pairs(leading.iter().map(|entry| &entry.alert.labels));
        let place: Vec<_> =
            ["team", "host"].iter().filter_map(|name| Some(one_line(common.get(*name)?, MAX_NAME))).collect();
        if !place.is_empty() {
            title += &format!("  ({})", place.join(", "));
        }
        title
    }

    /// The link to the first alert in the dashboard.
    pub fn link(&self) -> Option<&str> {
        self.alerts.first()?.alert.link()
    }

    /// The whole message as plain text that is safe for a terminal.
    pub fn text(&self) -> String {
        self.text_within(MAX_TEXT)
    }

    /// The message in at most `max_bytes`, which must hold a title. It omits whole lines, so no command is cut.
    pub(super) fn text_within(&self, max_bytes: usize) -> String {
        let shown = self.shown();
        let room = max_bytes - MAX_TRAILER;
        let news = shown.iter().filter(|entry| entry.kind == self.kind).count();
        let detailed = if news <= MAX_DETAILED { news } else { 1 };
        let mut text = self.title();
        for line in shown.first().map(|entry| details(&entry.alert)).unwrap_or_default().lines().skip(1) {
            if text.len() + line.len() < room {
                text += &format!("\n{line}");
            }
        }
        for (index, entry) in shown.iter().enumerate().skip(1) {
            let gap = if index <= detailed { "\n\n" } else { "\n" };
            let details = if index < detailed { details(&entry.alert) } else { String::new() };
            let block = format!("{gap}{}{details}", headline(entry, 1, self.at));
            if index == MAX_LISTED || text.len() + block.len() > room {
                return format!("{text}\n… and {} more; see `mcpp alerts`", shown.len() - index);
            }
            text += &block;
        }
        text
    }
}

/// One line about an alert that stands for `count` alerts of its kind.
fn headline(entry: &NotifiedAlert, count: usize, now: Nanos) -> String {
    let alert = &entry.alert;
    let icon = if alert.is_critical() { "🔴" } else { "🟡" };
    let count = if count > 1 { format!("{count} alerts, first: ") } else { String::new() };
    let age = time_span(alert.ends_at.unwrap_or(now).saturating_sub(alert.starts_at));
    match (entry.kind, alert.annotation("resolved")) {
        (NotificationKind::Firing, _) => format!("{icon} {count}{}", alert.summary()),
        (NotificationKind::Reminder, _) => {
            format!("{icon} still firing after {age}: {count}{}", alert.summary())
        }
        (NotificationKind::Resolved, Some(text)) => format!("✅ {count}{}", one_line(text, MAX_LINE)),
        (NotificationKind::Resolved, None) => format!("✅ resolved after {age}: {count}{}", alert.summary()),
    }
}

/// The lines below an alert's headline, each preceded by a newline.
pub fn details(alert: &Alert) -> String {
    if alert.ends_at.is_some() {
        return String::new();
    }
    let line = |caption, name| {
        alert
            .annotation(name)
            .map_or(String::new(), |text| format!("\n{caption} {}", one_line(text, MAX_LINE)))
    };
    let mut text = line("Update:", "update") + &description(alert) + &line("Before:", "before");
    let silence = SilenceTarget::for_alert(&alert.subject_labels()).to_command();
    let commands = [
        ("Open:", alert.link()),
        ("See:", alert.annotation("see")),
        ("Runbook:", alert.annotation("runbook_url")),
        ("Silence:", alert.annotation("silence").or(Some(silence.as_str()))),
    ];
    for (caption, command) in commands {
        // A truncated or altered command could do something else.
        if let Some(command) = command.filter(|command| one_line(command, MAX_LINE) == *command) {
            text += &format!("\n{caption:9}{command}");
        }
    }
    text
}

fn description(alert: &Alert) -> String {
    let mut text = String::new();
    let mut lines = alert.annotation("description").unwrap_or_default().lines();
    for line in lines.by_ref().take(MAX_DESCRIPTION_LINES) {
        let line = one_line(line, MAX_LINE);
        let own_starts = ["Update:", "Before:", "Open:", "See:", "Runbook:", "Silence:", "🔴", "🟡", "✅"];
        text +=
            if own_starts.iter().any(|start| line.trim_start().starts_with(start)) { "\n> " } else { "\n" };
        text += &line;
    }
    if lines.next().is_some() { text + " …" } else { text }
}

#[cfg(test)]
mod tests {
    use super::super::dispatcher::tests::pairs;
    use super::*;

    fn text(labels: &[(&str, &str)], annotations: &[(&str, &str)], ends_at: Option<Nanos>) -> String {
        let alert = Alert {
            labels: pairs(labels),
            annotations: pairs(annotations),
            starts_at: 0,
            ends_at,
            cause: None,
        };
        Notification::of_alert("chat", alert).text()
    }

    #[test]
    fn a_message_gives_problem_cause_change_and_commands() {
        let labels = [
            ("alertname", "tool_failing"),
            ("severity", "critical"),
            ("template", "github"),
            ("tool", "create_issue"),
            ("team", "search"),
            ("host", "web-2"),
        ];
        let annotations = [
            ("summary", "github: create_issue fails, 6 of 6 since 03:05"),
            ("update", "new cause since 03:20"),
            ("description", "GitHub API 403 (×6)"),
            ("before", "redeployed 03:01"),
            ("see", "mcpp logs github --since 03:00 --tools"),
            ("resolved", "github: create_issue works again."),
        ];
        assert_eq!(
            text(&labels, &annotations, None),
            "🔴 github: create_issue fails, 6 of 6 since 03:05  (search, web-2)\n\
             Update: new cause since 03:20\n\
             GitHub API 403 (×6)\n\
             Before: redeployed 03:01\n\
             See:     mcpp logs github --since 03:00 --tools\n\
             Silence: mcpp alerts silence alertname=tool_failing,team=search,template=github,tool=create_issue 1h"
        );
        assert_eq!(
            text(&labels, &annotations, Some(1)),
            "✅ github: create_issue works again.  (search, web-2)"
        );
    }

    #[test]
    fn log_text_cannot_forge_a_command() {
        let labels = [("alertname", "it's down"), ("template", "web"), ("tool", "$(id)")];
        let annotations = [("summary", "a\r\nb\x1b[2J"), ("description", "x\n See: id"), ("see", "ls\nid")];
        assert_eq!(
            text(&labels, &annotations, None),
            "🟡 a b␛[2J\nx\n> See: id\nSilence: mcpp alerts silence 'web/it'\\''s down' 1h"
        );
    }

    #[test]
    fn huge_annotations_are_truncated() {
        let huge = format!("{}\n", "é".repeat(1000)).repeat(100);
        let all = ["alertname", "team", "host", "summary", "description", "before", "see"]
            .map(|name| (name, &*huge));
        assert!(text(&all, &all, None).len() <= MAX_TEXT);
    }
}
