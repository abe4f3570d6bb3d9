//! Restarts, stops and silences. Each needs its permission, and is logged with its user.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::StatusCode;

use super::problem::{ApiResult, Problem, to_body};
use super::protocol::ChangeResult;
use super::rows::{self, Silencing};
use super::state::WebState;
use crate::watch::fleet::snapshot::live::{ChangeError, ContainerRequest, Operation};
use mcpp::base::config::Interval;
use mcpp::base::config::web::Permission;
use mcpp::base::event::nanos;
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

    /// Silences the row's reason that has `target`, or else its worst problem. Without a duration, it ends that silence.
    pub(super) fn silence(&self, key: &str, target: Option<&str>, duration: Option<&str>) -> ApiResult {
        let user = self.authorize(Permission::Silence)?;
        let live = self.state.live();
        let entry = rows::find_exact(&live, key)?;
        let silencing = match target {
            None => Silencing { target: entry.silence_target(), active: entry.silence.as_ref() },
            Some(target) => {
                let found = rows::reasons(&live.fleet, entry)
                    .into_iter()
                    .find(|(reason, _)| reason.silence_target == target);
                let (_, silencing) = found.ok_or_else(|| {
                    Problem::new(StatusCode::CONFLICT, format!("{} has no such alert at present", entry.name))
                })?;
                silencing
            }
        };

        let duration =
            duration.map(Interval::parse).transpose().map_err(Problem::invalid)?.map(|time| nanos(time.0));
        let target = match (duration, silencing.active) {
            (Some(0), _) => return Err(Problem::invalid("the duration is zero").with_help("write 30m or 2h")),
            (Some(_), _) => silencing.target,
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
    tracing::warn!(user, "dashboard: {text}");
    result
        .map(|done| to_body(&ChangeResult { done }))
        .map_err(|error| Problem::new(StatusCode::CONFLICT, error))
}
