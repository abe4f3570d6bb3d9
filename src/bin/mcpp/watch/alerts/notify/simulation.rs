//! Runs the dispatchers on a given clock, as if every request succeeded at once. Used by backtests and dry runs.

use std::sync::Arc;

use crate::watch::alerts::alert::Alert;
use mcpp::base::event::Nanos;
use mcpp::base::sorting::SharedSort as _;

use super::channel::Channel;
use super::config::NotifyConfig;
use super::dispatcher::{Dispatcher, DispatcherState, Grouping};
use super::notification::Notification;
use super::routes::Routes;
use super::silence::Silence;

/// The receiver that stands in if none is configured.
const DEFAULT_RECEIVER: &str = "default";

/// The notifications that a configuration would send.
#[derive(Debug)]
pub struct Simulation {
    routes: Routes,
    receivers: Vec<SimulatedReceiver>,
}

#[derive(Debug)]
struct SimulatedReceiver {
    name: String,
    channel: Option<Arc<Channel>>,
    dispatcher: Dispatcher,
}

impl Simulation {
    /// Starts without alerts.
    pub fn new(config: &NotifyConfig) -> Simulation {
        let (mut routes, mut receivers) = (config.routes(), Vec::new());
        let mut add = |name: &str, channel, grouping| {
            let dispatcher = Dispatcher::new(name, grouping, DispatcherState::default());
            receivers.push(SimulatedReceiver { name: name.to_owned(), channel, dispatcher });
        };
        for receiver in &config.receivers {
            add(&receiver.name, Some(receiver.channel.clone()), config.grouping(receiver));
        }
        if config.receivers.is_empty() {
            routes.add_default(DEFAULT_RECEIVER, false);
            add(DEFAULT_RECEIVER, None, Grouping::new(&config.grouping));
        }
        Simulation { routes, receivers }
    }

    /// Advances to an evaluation at `now`. Returns the notifications since the previous step in time order.
    pub fn step(&mut self, now: Nanos, alerts: &[Alert], silences: &[Silence]) -> Vec<Notification> {
        let mut sent = Vec::new();
        for receiver in &mut self.receivers {
            while let Some(due) = receiver.dispatcher.due_at().filter(|due| *due < now) {
                receiver.deliver(due, &mut sent);
            }
            receiver.dispatcher.update(now, self.routes.select(&receiver.name, alerts));
            receiver.dispatcher.silence(now, silences);
            receiver.deliver(now, &mut sent);
        }
        sent.shared_sort_by_key(|notification| notification.at);
        sent
    }
}

impl SimulatedReceiver {
    fn deliver(&mut self, now: Nanos, sent: &mut Vec<Notification>) {
        while let Some(notification) = self.dispatcher.poll(now) {
            self.dispatcher.delivered(now);
            if self.channel.as_ref().is_none_or(|channel| channel.shows(&notification)) {
                sent.push(notification);
            }
        }
    }
}
