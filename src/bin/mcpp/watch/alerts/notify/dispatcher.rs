//! Decides what to send to one receiver, and when, by comparing the firing alerts with those it has announced.
//!
//! * Every alert that is not silenced is announced and then resolved, even if it ends before its announcement.
//! * An alert is announced again if it has a later start, because it resolved and fired again, or a new `update`.
//! * Alerts with [one cause](Alert::incident) are one piece of news: a later one joins in silence, and only the last one's end
//!   is announced.
//! * A group has one incident, named after one of its firing alerts. It is replaced when that name becomes untrue.
//! * At most one notification is in flight. It stays the same until its result is known, so a resend is an exact repeat.
//!
//! The dispatcher has no clock and performs no I/O.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::watch::alerts::alert::{Alert, Labels};
use mcpp::base::config::Interval;
use mcpp::base::event::{MINUTE, Nanos, SECOND, nanos};
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};

use super::notification::{Notification, NotificationKind, NotifiedAlert, incident_key};
use super::settings::GroupingSettings;
use super::silence::Silence;

/// If more groups are due at once, they share one message.
const MAX_SEPARATE_GROUPS: usize = 10;

/// Limit on ended alerts that wait for their announcement, which accumulate while a receiver is unreachable.
const MAX_MISSED_ALERTS: usize = 10_000;

/// Pause for a group whose message was rejected.
const REJECTION_PAUSE: Nanos = MINUTE;

/// Time after its end for which an alert is retried in rejected messages. It may be the cause of the rejection.
const REJECTION_PATIENCE: Nanos = 10 * MINUTE;

/// A receiver's [`GroupingSettings`] with defaults applied.
#[derive(Clone, Debug)]
pub struct Grouping {
    /// `group_by`.
    pub by: Vec<String>,
    /// `group_wait`.
    pub wait: Nanos,
    /// `group_interval`.
    pub interval: Nanos,
    /// `repeat_interval`, unless reminders are disabled.
    pub repeat: Option<Nanos>,
    /// `send_resolved`.
    pub send_resolved: bool,
    /// Whether silences apply.
    pub obeys_silences: bool,
    /// For PagerDuty: each server is a group of its own, and a rejected message waits for a change or a reminder.
    pub pages: bool,
}

impl Grouping {
    /// For an Alertmanager, which groups and silences by itself and expects firing alerts to be refreshed.
    pub const FORWARD: Grouping = Grouping {
        by: Vec::new(),
        wait: 0,
        interval: 0,
        repeat: Some(MINUTE),
        send_resolved: true,
        obeys_silences: false,
        pages: false,
    };

    /// Applies the defaults.
    pub fn new(settings: &GroupingSettings) -> Grouping {
        let nanos = |interval: Interval| nanos(interval.0);
        Grouping {
            by: settings.group_by.clone().unwrap_or_default(),
            wait: settings.group_wait.map_or(30 * SECOND, nanos),
            interval: settings.group_interval.map_or(MINUTE, nanos),
            repeat: Some(settings.repeat_interval.map_or(240 * MINUTE, nanos)).filter(|time| *time > 0),
            send_resolved: settings.send_resolved.unwrap_or(true),
            obeys_silences: true,
            pages: false,
        }
    }

    /// The labels that identify an alert's group. An alert about a template joins those of its `sole` deployment.
    /// For PagerDuty they include the team, and the deployment, or else the template, or else the rule.
    fn key(&self, labels: &Labels, sole: Option<&str>) -> Labels {
        let mut labels = Cow::Borrowed(labels);
        if let Some(name) = sole {
            labels.to_mut().insert("deployment".to_owned(), name.to_owned());
        }
        let server =
            ["deployment", "template", "alertname"].into_iter().find(|name| labels.contains_key(*name));
        let server = server.into_iter().chain(["team"]).filter(|_| self.pages);
        let names = self.by.iter().map(String::as_str).chain(server);
        names.filter_map(|name| Some((name.to_owned(), labels.get(name)?.clone()))).into_map()
    }

    /// When a group's next message is due.
    fn due_at(&self, group: &[&TrackedAlert]) -> Option<Nanos> {
        let wanted = group.iter().filter_map(|tracked| match (tracked.kind(), tracked.rejected_at) {
            (NotificationKind::Firing | NotificationKind::Reminder, Some(at))
                if self.pages && at >= tracked.changed_at =>
            {
                Some(at.saturating_add(self.repeat?))
            }
            (NotificationKind::Reminder, _) => Some(tracked.sent_at?.saturating_add(self.repeat?)),
            _ => Some(tracked.changed_at.saturating_add(self.wait)),
        });
        let after_send =
            group.iter().filter_map(|tracked| Some(tracked.sent_at?.saturating_add(self.interval)));
        let after_rejection = group
            .iter()
            .filter_map(|tracked| Some(tracked.rejected_at.filter(|_| !self.pages)? + REJECTION_PAUSE));
        Some(after_send.chain(after_rejection).fold(wanted.min()?, Nanos::max))
    }
}

/// An alert and the receiver's knowledge of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TrackedAlert {
    alert: Alert,
    /// The key of its incident, once it is announced.
    incident: Option<String>,
    /// The start and the latest `update` that the receiver knows. Saved state without them counts as up to date.
    announced: Option<(Nanos, Option<String>)>,
    /// When the unsent start or end was noticed.
    changed_at: Nanos,
    /// When the latest message that included it was delivered.
    sent_at: Option<Nanos>,
    /// Not saved, because a restart may bring corrected settings.
    #[serde(skip)]
    rejected_at: Option<Nanos>,
    #[serde(skip)]
    is_silenced: bool,
}

impl TrackedAlert {
    fn new(alert: &Alert, now: Nanos) -> TrackedAlert {
        TrackedAlert {
            alert: alert.clone(),
            incident: None,
            announced: None,
            changed_at: now,
            sent_at: None,
            rejected_at: None,
            is_silenced: false,
        }
    }

    fn kind(&self) -> NotificationKind {
        match (&self.incident, self.alert.ends_at) {
            (None, _) => NotificationKind::Firing,
            (Some(_), Some(_)) => NotificationKind::Resolved,
            (Some(_), None) if self.has_news() => NotificationKind::Firing,
            (Some(_), None) => NotificationKind::Reminder,
        }
    }

    fn has_news(&self) -> bool {
        let Some((start, update)) = &self.announced else { return false };
        self.alert.starts_at > *start
            || self.alert.annotation("update").is_some_and(|text| Some(text) != update.as_deref())
    }

    /// Records that the receiver knows this version of the alert.
    fn remember(&mut self, alert: &Alert) {
        let earlier = self.announced.take().filter(|(start, _)| *start >= alert.starts_at);
        let update = alert.annotation("update").map(str::to_owned).or(earlier.and_then(|(_, text)| text));
        self.announced = Some((alert.starts_at, update));
    }

    fn to_notified(&self) -> NotifiedAlert {
        let ends_at = self.alert.ends_at.filter(|_| self.incident.is_some());
        let incident = self.incident.clone().unwrap_or_default();
        NotifiedAlert { alert: Alert { ends_at, ..self.alert.clone() }, kind: self.kind(), incident }
    }
}

/// The part of a dispatcher that survives a restart.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DispatcherState {
    alerts: Vec<TrackedAlert>,
    intent: Option<Notification>,
}

/// The state machine of one receiver.
#[derive(Debug)]
pub struct Dispatcher {
    receiver: String,
    grouping: Grouping,
    alerts: BTreeMap<Labels, TrackedAlert>,
    /// The notification whose result is not known yet.
    intent: Option<Notification>,
    /// False while the alerts are only those of an earlier run.
    is_current: bool,
    has_unsaved_changes: bool,
}

impl Dispatcher {
    /// Resumes from `state`.
    pub fn new(receiver: &str, grouping: Grouping, state: DispatcherState) -> Dispatcher {
        Dispatcher {
            receiver: receiver.to_owned(),
            grouping,
            alerts: state
                .alerts
                .into_iter()
                .map(|tracked| (tracked.alert.labels.clone(), tracked))
                .into_map(),
            intent: state.intent,
            is_current: false,
            has_unsaved_changes: false,
        }
    }

    /// The state to save, if more than annotations changed since the previous call.
    pub fn unsaved_state(&mut self) -> Option<DispatcherState> {
        std::mem::take(&mut self.has_unsaved_changes).then(|| DispatcherState {
            alerts: self.alerts.values().cloned().collect(),
            intent: self.intent.clone(),
        })
    }

    /// The alerts that have not ended, as far as the dispatcher knows.
    pub fn firing(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.values().map(|tracked| &tracked.alert).filter(|alert| alert.ends_at.is_none())
    }

    /// Replaces the receiver's alerts with those of an evaluation. A missing alert ends now.
    pub fn update<'a>(&mut self, now: Nanos, alerts: impl Iterator<Item = &'a Alert>) {
        let mut alerts: Vec<&Alert> = alerts.collect();
        // Among equal labels the firing alert wins, or else the one that ended last.
        alerts.shared_sort_by_key(|alert| alert.ends_at.unwrap_or(Nanos::MAX));
        let mut given = alerts.into_iter().map(|alert| (&alert.labels, alert)).into_map();
        for (labels, tracked) in &mut self.alerts {
            let kind = tracked.kind();
            match given.remove(labels) {
                Some(alert) if alert.ends_at.is_none_or(|end| end >= tracked.alert.starts_at) => {
                    if tracked.incident.is_some() && tracked.announced.is_none() {
                        tracked.remember(alert);
                        self.has_unsaved_changes = true;
                    }
                    tracked.alert.clone_from(alert)
                }
                _ => tracked.alert.ends_at = tracked.alert.ends_at.or(Some(now)),
            }
            if tracked.kind() != kind {
                tracked.changed_at = now;
                self.has_unsaved_changes = true;
            }
        }
        for alert in given.into_values().filter(|alert| alert.ends_at.is_none()) {
            self.alerts.insert(alert.labels.clone(), TrackedAlert::new(alert, now));
            self.has_unsaved_changes = true;
        }
        self.is_current = true;
        self.clamp_times(now);
        self.prune();
    }

    /// Keeps a clock that was set back from delaying messages, or hiding a later start, by the size of the step.
    fn clamp_times(&mut self, now: Nanos) {
        for tracked in self.alerts.values_mut() {
            tracked.changed_at = tracked.changed_at.min(now);
            tracked.sent_at = tracked.sent_at.min(Some(now));
            tracked.rejected_at = tracked.rejected_at.min(Some(now));
            if let Some((start, _)) = &mut tracked.announced {
                self.has_unsaved_changes |= tracked.alert.starts_at < *start;
                *start = tracked.alert.starts_at.min(*start);
            }
        }
    }

    /// Applies the silences that are active at `now`.
    pub fn silence(&mut self, now: Nanos, silences: &[Silence]) {
        for (labels, tracked) in &mut self.alerts {
            tracked.is_silenced =
                self.grouping.obeys_silences && silences.iter().any(|silence| silence.mutes(labels, now));
        }
        self.fold_causes();
        self.prune();
    }

    /// Drops the news about an alert while the receiver knows of another with the same cause. An Alertmanager needs them all.
    fn fold_causes(&mut self) {
        let key = |tracked: &TrackedAlert| {
            Some((tracked.alert.incident()?.to_owned(), self.grouping.key(&tracked.alert.labels, None)))
        };
        let mut known = BTreeMap::<_, TrackedAlert>::new();
        for tracked in
            self.alerts.values().filter(|one| one.kind() == NotificationKind::Reminder && !one.is_silenced)
        {
            if let Some(key) =
                key(tracked).filter(|key| !known.get(key).is_some_and(|own| own.alert.is_critical()))
            {
                known.insert(key, tracked.clone());
            }
        }
        if known.is_empty() || !self.grouping.obeys_silences || self.intent.is_some() {
            return;
        }

        self.alerts.retain(|_, tracked| {
            let other = key(tracked).and_then(|key| known.get(&key));
            let Some(other) = other.filter(|other| other.alert.is_critical() || !tracked.alert.is_critical())
            else {
                return true;
            };
            if tracked.alert.ends_at.is_none() && tracked.incident.is_none() && !tracked.is_silenced {
                tracked.remember(&tracked.alert.clone());
                (tracked.incident, tracked.sent_at) = (other.incident.clone(), other.sent_at);
                self.has_unsaved_changes = true;
            }
            self.has_unsaved_changes |= tracked.alert.ends_at.is_some();
            tracked.alert.ends_at.is_none()
        });
    }

    /// Forgets the ended alerts that need no message.
    fn prune(&mut self) {
        let (before, mut missed) = (self.alerts.len(), 0);
        self.alerts.retain(|_, tracked| match tracked.kind() {
            NotificationKind::Resolved => self.grouping.send_resolved,
            NotificationKind::Firing if tracked.alert.ends_at.is_some() => {
                let is_wanted =
                    !(tracked.is_silenced || self.grouping.pages && tracked.rejected_at.is_some());
                missed += usize::from(is_wanted);
                is_wanted && missed <= MAX_MISSED_ALERTS
            }
            _ => true,
        });
        self.has_unsaved_changes |= self.alerts.len() < before;
    }

    /// The alerts that a message may mention, by group. A silence does not hide the end of an announced alert.
    fn groups(&self) -> BTreeMap<Labels, Vec<&TrackedAlert>> {
        let mut deployments = BTreeMap::new();
        for TrackedAlert { alert, .. } in self.alerts.values().filter(|_| self.grouping.pages) {
            if let (Some(template), name @ Some(_)) = (alert.label("template"), alert.label("deployment")) {
                let sole = deployments.entry((Some(template), alert.label("team"))).or_insert(name);
                *sole = sole.filter(|_| *sole == name);
            }
        }
        let mut groups: BTreeMap<Labels, Vec<_>> = BTreeMap::new();
        for (labels, tracked) in &self.alerts {
            if self.is_current && (!tracked.is_silenced || tracked.kind() == NotificationKind::Resolved) {
                let sole = deployments.get(&(tracked.alert.label("template"), tracked.alert.label("team")));
                groups.entry(self.grouping.key(labels, sole.copied().flatten())).or_default().push(tracked);
            }
        }
        groups
    }

    /// When the next notification is due if nothing changes.
    pub fn due_at(&self) -> Option<Nanos> {
        self.groups().values().filter_map(|group| self.grouping.due_at(group)).min()
    }

    /// Whether a message is in flight or an alert was rejected, or either is unknown before the first evaluation.
    pub fn has_undelivered(&self) -> bool {
        !self.is_current
            || self.intent.is_some()
            || self.alerts.values().any(|one| one.rejected_at.is_some() && !one.is_silenced)
    }

    /// The notification to send now. It is returned until [`Self::delivered`] or [`Self::rejected`] is called.
    pub fn poll(&mut self, now: Nanos) -> Option<Notification> {
        if self.intent.is_none() {
            self.intent = self.compose(now);
            self.has_unsaved_changes |= self.intent.is_some();
        }
        self.intent.clone()
    }

    fn compose(&self, now: Nanos) -> Option<Notification> {
        let mut due = self.groups();
        due.retain(|_, group| self.grouping.due_at(group).is_some_and(|at| at <= now));
        let (group, members) = if due.len() > MAX_SEPARATE_GROUPS && !self.grouping.pages {
            (Labels::new(), due.into_values().flatten().collect())
        } else {
            due.into_iter().min_by_key(|(_, group)| self.grouping.due_at(group))?
        };
        let mut alerts: Vec<_> = members.iter().map(|tracked| tracked.to_notified()).collect();
        alerts.shared_sort_by_key(|entry| (entry.kind, !entry.alert.is_critical(), entry.alert.starts_at));
        let kind = alerts.first()?.kind;
        let mut closed: BTreeSet<_> = members.iter().filter_map(|tracked| tracked.incident.clone()).collect();
        if kind != NotificationKind::Reminder {
            assign_incident(&mut alerts);
        }
        let told: BTreeSet<_> = alerts.iter().map(|entry| &entry.alert.labels).collect();
        let others = self
            .alerts
            .values()
            .filter(|one| one.alert.ends_at.is_none() && !told.contains(&one.alert.labels));
        let open = alerts.iter().filter(|entry| entry.is_firing()).map(|entry| &entry.incident);
        // The title of an incident with a key of the first format, without `-`, may name any of its alerts.
        let has_ended = |key: &str| alerts.iter().any(|entry| !entry.is_firing() && entry.incident == key);
        let others = others.filter(|one| match one.incident.as_deref().filter(|_| self.grouping.pages) {
            Some(key) if key.contains('-') => one.to_notified().names_incident(),
            key => !key.is_some_and(has_ended),
        });
        for key in open.chain(others.filter_map(|tracked| tracked.incident.as_ref())) {
            closed.remove(key);
        }
        let closed_incidents = closed.into_iter().collect();
        Some(Notification { receiver: self.receiver.clone(), at: now, kind, group, alerts, closed_incidents })
    }

    /// Records that the receiver accepted the notification.
    pub fn delivered(&mut self, now: Nanos) {
        // The alerts of other groups that were in a closed incident need new ones.
        let closed = self.intent.as_ref().map_or(&[][..], |sent| &sent.closed_incidents);
        for tracked in
            self.alerts.values_mut().filter(|one| self.grouping.pages && one.alert.ends_at.is_none())
        {
            if tracked.incident.take_if(|key| closed.contains(key)).is_some() {
                tracked.sent_at = None;
            }
        }
        for NotifiedAlert { alert, kind, incident } in self.end_intent() {
            let tracked = self.alerts.entry(alert.labels.clone()).or_insert_with(|| {
                // It ended and was pruned during the request.
                TrackedAlert::new(&Alert { ends_at: Some(now), ..alert.clone() }, now)
            });
            (tracked.sent_at, tracked.rejected_at) = (Some(now), None);
            tracked.remember(&alert);
            tracked.incident = (kind != NotificationKind::Resolved).then_some(incident);
            if kind == NotificationKind::Resolved && tracked.alert.ends_at.is_some() {
                self.alerts.remove(&alert.labels);
            }
        }
        self.prune();
    }

    /// Records that the receiver refused the notification's content. Other groups proceed, and this group gets a new
    /// message after a pause.
    pub fn rejected(&mut self, now: Nanos) {
        for NotifiedAlert { alert, kind, .. } in self.end_intent() {
            let Some(tracked) = self.alerts.get_mut(&alert.labels) else { continue };
            tracked.rejected_at = Some(now);
            let is_final = self.grouping.pages && kind == NotificationKind::Resolved;
            if tracked
                .alert
                .ends_at
                .is_some_and(|end| is_final || now.saturating_sub(end) > REJECTION_PATIENCE)
            {
                self.alerts.remove(&alert.labels);
            }
        }
    }

    fn end_intent(&mut self) -> Vec<NotifiedAlert> {
        self.has_unsaved_changes = true;
        self.intent.take().map(|notification| notification.alerts).unwrap_or_default()
    }
}

/// Gives the firing alerts of a message one incident. The current one continues while the alert that it is named after
/// fires, has no news and is as severe as any.
fn assign_incident(alerts: &mut [NotifiedAlert]) {
    let is_current =
        |entry: &NotifiedAlert| entry.kind == NotificationKind::Reminder && entry.names_incident();
    let rank = |entry: &&NotifiedAlert| (!entry.alert.is_critical(), !is_current(entry));
    let Some(lead) = alerts.iter().filter(|entry| entry.is_firing()).min_by_key(rank) else { return };
    let key = if is_current(lead) { lead.incident.clone() } else { incident_key(&lead.alert) };
    alerts.iter_mut().filter(|entry| entry.is_firing()).for_each(|entry| entry.incident.clone_from(&key));
}

#[cfg(test)]
pub mod tests;
