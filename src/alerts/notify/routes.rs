//! Routes: which receivers get an alert.

use std::collections::BTreeMap;

use crate::alerts::alert::{Alert, Labels};

use super::settings::{RouteSettings, TextOrList};

/// The complete routing table, tried from the top.
#[derive(Clone, Debug)]
pub struct Routes(pub Vec<RouteSettings>);

impl Routes {
    /// Gives a receiver all alerts, or all critical ones, unless a route names it.
    pub fn add_default(&mut self, receiver: &str, only_critical: bool) {
        if self.0.iter().any(|route| names(route, receiver)) {
            return;
        }
        let critical = ("severity".to_owned(), TextOrList::Text("critical".to_owned()));
        let labels = BTreeMap::from_iter(only_critical.then_some(critical));
        self.0
            .insert(0, RouteSettings { labels, to: TextOrList::Text(receiver.to_owned()), continues: true });
    }

    /// The alerts that go to `receiver`.
    ///
    /// An alert about a failing receiver also goes to that receiver, where its delivery proves the recovery. It goes to
    /// all receivers if its routes lead to no working one.
    pub fn select<'a>(&self, receiver: &str, alerts: &'a [Alert]) -> impl Iterator<Item = &'a Alert> {
        let subject = |alert: &'a Alert| alert.label("receiver").filter(|_| alert.name() == "mcpp_blind");
        let failing: Vec<_> =
            alerts.iter().filter(|alert| alert.ends_at.is_none()).filter_map(subject).collect();
        alerts.iter().filter(move |alert| {
            let is_needed = |subject: &str| {
                let named = self.0.iter().flat_map(|route| route.to.as_slice()).map(String::as_str);
                let mut working = named.filter(|name| *name != subject && !failing.contains(name));
                subject == receiver || !working.any(|name| self.reaches(name, &alert.labels))
            };
            self.reaches(receiver, &alert.labels) || subject(alert).is_some_and(is_needed)
        })
    }

    fn reaches(&self, receiver: &str, labels: &Labels) -> bool {
        let mut matching = self.0.iter().filter(|route| matches(route, labels));
        matching
            .find(|route| names(route, receiver) || !route.continues)
            .is_some_and(|route| names(route, receiver))
    }
}

fn names(route: &RouteSettings, receiver: &str) -> bool {
    route.to.as_slice().iter().any(|name| name == receiver)
}

/// As in Prometheus, a missing label has the empty value.
fn matches(route: &RouteSettings, labels: &Labels) -> bool {
    route
        .labels
        .iter()
        .all(|(name, values)| values.as_slice().contains(labels.get(name).unwrap_or(&String::new())))
}
