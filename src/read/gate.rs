//! Judges whether a read lets a gate pass that has found no match.

use std::path::Path;

use serde_json::json;
use tokio::sync::watch;

use super::inputs::{Input, Inputs};
use super::outcome::ReadOutcome;
use super::period::Period;
use super::planned_read::ReadOptions;
use crate::pipeline::engine::Extent;
use crate::pipeline::engine::input_watch::UnseenSignal;
use crate::pipeline::expr::Expr;
use crate::pipeline::sources::shared::path_patterns::is_pipe;

/// The condition that is watched while logs are read only for their evidence.
const ANY_CALL: &str = "exists(tool.call)";

impl ReadOutcome {
    /// The reasons why the gate may have missed a record, each with its remedy. They leave out the
    /// [unseen signals](ReadOutcome::unseen_signals).
    pub fn gate_obstacles(&self) -> Vec<String> {
        let Some(watch) = &self.watch else { return Vec::new() };
        let mut obstacles = watch.gate_obstacles();

        if watch.gate().is_some_and(|gate| self.completeness.may_hide_match(gate)) {
            obstacles.push("a record that the input lacks may match".to_owned());
        }
        obstacles
    }

    /// The signals of calls that the gate needs and a server's log does not show.
    ///
    /// A period without calls proves nothing, and its read skips the rest of the logs. So this reads `inputs` again
    /// without a period before it names a server, until `stop` is set.
    pub fn unseen_signals(
        &self,
        inputs: Inputs,
        period: Period,
        stop: &watch::Sender<bool>,
    ) -> Vec<UnseenSignal> {
        let Some(watch) = &self.watch else { return Vec::new() };
        let has_period = period.since.or(period.until).is_some();

        if has_period
            && !watch.unseen_signals().is_empty()
            && let Some(ReadOutcome { watch: Some(whole), .. }) = read_for_evidence(inputs, stop)
        {
            watch.add_call_evidence(&whole);
        }
        watch.unseen_signals()
    }
}

/// `None` if the inputs cannot be read again, which leaves the gate without that evidence.
fn read_for_evidence(mut inputs: Inputs, stop: &watch::Sender<bool>) -> Option<ReadOutcome> {
    inputs.list.retain(|input| match input {
        Input::Stdin | Input::UnreachableEngine => false,
        Input::Files(pattern) => !is_pipe(Path::new(pattern)),
        Input::Archive(_) | Input::Desktop(_) | Input::Deployments(_) => true,
    });
    if inputs.list.is_empty() {
        return None;
    }

    let request = inputs.into_request("evidence", None, Extent::ToEnd).watches(Expr::parse(ANY_CALL).ok());
    let read = request.sink("unused", json!({ "blackhole": {} })).check().ok()?;
    read.run(ReadOptions::default(), stop).ok()
}
