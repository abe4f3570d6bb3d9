//! Restarts, stops and silences. Each needs its permission, and is logged with its user.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::StatusCode;

use super::problem::{ApiResult, Problem, to_body};
use super::protocol::ChangeResult;
use super::rows;
use super::state::WebState;
use crate::watch::alerts::notify::SilenceTarget;
use crate::watch::fleet::snapshot::live::{ChangeError, ContainerRequest, Operation};
use mcpp::base::config::Interval;
use mcpp::base::config::web::Permission;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::net::tasks;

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
        let change = tasks::spawn(async move { finish(async { sent?.await }.await, &user) });
        change.await.map_err(Problem::unavailable)?
    }

    /// Silences one of a row's targets.
    pub(super) fn silence(&self, key: &str, target: &str, duration: &str) -> ApiResult {
        let user = self.authorize(Permission::Silence)?;
        let target = {
            let live = self.state.live();
            let entry = rows::find_exact(&live, key)?;
            let has_ended =
                || Problem::new(StatusCode::CONFLICT, format!("{} has no such alert at present", entry.name));
            rows::find_target(&live.fleet, entry, target).ok_or_else(has_ended)?
        };

        match nanos(Interval::parse(duration).map_err(Problem::invalid)?.0) {
            0 => Err(Problem::invalid("the duration is zero").with_help("write 30m or 2h")),
            duration => self.set_silence(&target, Some(duration), &user),
        }
    }

    pub(super) fn end_silence(&self, target: &str) -> ApiResult {
        let user = self.authorize(Permission::Silence)?;
        let silence =
            self.state.live().fleet.silences.iter().find(|one| one.target.to_string() == target).cloned();
        let silence =
            silence.ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "this silence has ended already"))?;
        self.set_silence(&silence.target, None, &user)
    }

    fn set_silence(&self, target: &SilenceTarget, duration: Option<Nanos>, user: &str) -> ApiResult {
        let result = self.state.live().set_silence(target, duration, Some(format!("by {user}")));
        self.state.update();
        finish(result, user)
    }
}

/// Logs a change as a warning, so that the default level shows it.
fn finish(result: Result<String, ChangeError>, user: &str) -> ApiResult {
    let text = result.as_ref().map_or_else(ToString::to_string, Clone::clone);
    tracing::warn!(user, "dashboard: {text}");
    result
        .map(|done| to_body(&ChangeResult { done }))
        .map_err(|error| Problem::new(StatusCode::CONFLICT, error))
}
