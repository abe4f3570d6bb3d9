//! Notifications: turns alerts into messages and delivers them.
//!
//! `settings` are checked into a `config` of receivers and `routes`. For each receiver, a `dispatcher` decides when a
//! `notification` is due, `message` words it and a `channel` sends it. The `notifier` runs this on the wall clock and
//! saves its progress; the `simulation` runs the same dispatchers on any clock and sends nothing.

mod channel;
mod config;
mod dispatcher;
mod export;
mod message;
mod notification;
mod notifier;
mod routes;
mod settings;
mod silence;
mod simulation;
mod state_file;
mod status;

pub use config::NotifyConfig;
pub use message::details;
pub use notification::Notification;
pub use notifier::{Notifier, ReceiverFailure};
pub use settings::NotifySettings;
pub use silence::{Silence, SilenceStore, SilenceTarget};
pub use simulation::Simulation;
pub use status::read_receiver_status;
