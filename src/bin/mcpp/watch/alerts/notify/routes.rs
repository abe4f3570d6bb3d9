//! Routes: which receivers get an alert.

use crate::watch::alerts::alert::{Alert, Labels};
use mcpp::base::sorting::IntoMap as _;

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
        let labels = only_critical.then_some(critical).into_map();
        self.0
            .insert(0, RouteSettings { labels, to: TextOrList::Text(receiver.to_owned()), continues: true });
    }

    /// The alerts that go to `receiver`.
    ///
    /// An alert about a failing receiver never goes to that receiver, whose refusal would keep it alive. It goes to all
    /// others if its routes lead to no working one.
    pub fn select<'a>(&self, receiver: &str, alerts: &'a [Alert]) -> impl Iterator<Item = &'a Alert> {
        let failing: Vec<_> = alerts
            .iter()
            .filter(|alert| alert.ends_at.is_none())
            .filter_map(Alert::failing_receiver)
            .collect();
        alerts.iter().filter(move |alert| {
            let reaches = |name: &str| self.reaches(name, &alert.labels);
            let Some(subject) = alert.failing_receiver() else { return reaches(receiver) };
            let named = self.0.iter().flat_map(|route| route.to.as_slice()).map(String::as_str);
            let mut working = named.filter(|name| *name != subject && !failing.contains(name));
            subject != receiver && (reaches(receiver) || !working.any(reaches))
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
