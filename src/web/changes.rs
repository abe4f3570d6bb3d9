//! Restarts, stops and silences. Each needs its permission, and is logged with its user.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::StatusCode;

use super::problem::{ApiResult, Problem, to_body};
use super::rows;
use super::state::WebState;
use crate::config::Interval;
use crate::config::web::Permission;
use crate::event::nanos;
use crate::fleet::snapshot::live::{ChangeError, ContainerRequest, Operation};
use crate::text::human::blank_controls;
use crate::text::json_yaml::object;

/// The changes that one request may make.
pub(super) struct Changes<'a> {
    pub(super) state: &'a Arc<WebState>,
    pub(super) allow: &'a [Permission],
    pub(super) user: Option<&'a str>,
    pub(super) peer: IpAddr,
}

impl Changes<'_> {
    /// Returns the user for the log.
    fn authorize(&self, permission: Permission) -> Result<String, Problem> {
        if !self.allow.contains(&permission) {
            let help = "start mcpp with --allow silence,restart, or set web.allow";
            return Err(Problem::new(StatusCode::FORBIDDEN, "this dashboard does not allow this change")
                .with_help(help));
        }
        Ok(self.user.map_or_else(|| format!("the token's holder at {}", self.peer), str::to_owned))
    }

    pub(super) async fn container(&self, operation: Operation, key: &str) -> ApiResult {
        let user = self.authorize(Permission::Restart)?;
        let sent = {
            let live = self.state.live();
            ContainerRequest::new(operation, rows::find_exact(&live, key)?, &live.fleet)
                .map(|request| live.send(request))
        };
        // A closed tab must neither interrupt a restart nor keep it out of the log.
        let change = tokio::spawn(async move { finish(async { sent?.await }.await, &user) });
        change.await.map_err(Problem::unavailable)?
    }

    /// Silences a row's worst problem, or without a duration ends its silence.
    pub(super) fn silence(&self, key: &str, duration: Option<&str>) -> ApiResult {
        let user = self.authorize(Permission::Silence)?;
        let live = self.state.live();
        let entry = rows::find_exact(&live, key)?;
        let duration =
            duration.map(Interval::parse).transpose().map_err(Problem::invalid)?.map(|time| nanos(time.0));
        let target = match (duration, &entry.silence) {
            (Some(0), _) => return Err(Problem::invalid("the duration is zero").with_help("write 30m or 2h")),
            (Some(_), _) => entry.silence_target(),
            (None, Some(silence)) => silence.target.clone(),
            (None, None) => {
                return Err(Problem::new(StatusCode::CONFLICT, format!("{} is not silenced", entry.name)));
            }
        };
        let result = live.set_silence(&target, duration, Some(format!("by {user}")));
        drop(live);
        self.state.update();
        finish(result, &user)
    }
}

/// Logs a change as a warning, so that the default level shows it.
fn finish(result: Result<String, ChangeError>, user: &str) -> ApiResult {
    let text = result.as_ref().map_or_else(ToString::to_string, Clone::clone);
    tracing::warn!(user, "dashboard: {}", blank_controls(&text));
    result
        .map(|done| to_body(&object! { done: done }))
        .map_err(|error| Problem::new(StatusCode::CONFLICT, error))
}
