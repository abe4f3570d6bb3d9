//! Finds exits with their cause, crash loops and redeploys in the deployments' histories.

use std::collections::BTreeMap;

use super::history::{Action, Container, ContainerEvent};
use super::report::{Change, CrashLoop, Exit, Timestamp};
use super::totals::{Deployment, Totals};
use crate::watch::health::Thresholds;
use mcpp::base::event::{MINUTE, Nanos, SECOND, nanos};
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::group::is_balancer_name;
use mcpp::containers::recent_events::is_crash;

/// The cause of an exit after an OOM kill.
const OUT_OF_MEMORY: &str = "out of memory";
/// An engine reports an OOM kill within this time of the exit, in either order.
const OOM_DELAY: Nanos = 2 * SECOND;
/// In a rolling update the old container ends within this time after the start of the new one.
const OVERLAP: Nanos = 5 * MINUTE;
/// A container that lived less long served one call, and the next one does not replace it.
const MIN_LIFE: Nanos = MINUTE;

/// Finds the exits, crash loops and redeploys, each by time.
pub(super) fn findings(totals: &mut Totals) -> (Vec<Exit>, Vec<CrashLoop>, Vec<Change>) {
    let (mut exits, mut loops, mut lives) = (Vec::new(), Vec::new(), Vec::new());
    for deployment in &mut totals.deployments {
        // Overlapping exports repeat events.
        deployment.history.events.shared_sort();
        deployment.history.events.dedup();
    }
    for deployment in &totals.deployments {
        let (server, events) = (&totals.servers[deployment.server].name, &deployment.history.events);
        for events in events.chunk_by(|a, b| a.container == b.container) {
            let own = container_exits(deployment, server, events);
            loops.extend(crash_loops(&own, forgotten_crashes(deployment, events, &own)));
            exits.extend(own);
        }
        let containers = deployment.history.containers.iter();
        lives
            .extend(containers.filter_map(|(key, container)| Life::new(deployment, server, *key, container)));
    }
    lives.shared_sort();
    let mut changes: Vec<_> = lives.chunk_by(|a, b| a.server == b.server).flat_map(redeploys).collect();
    exits.shared_sort_by(|a, b| {
        (a.timestamp, &a.deployment, &a.server).cmp(&(b.timestamp, &b.deployment, &b.server))
    });
    loops
        .shared_sort_by(|a, b| (a.first, &a.deployment, &a.server).cmp(&(b.first, &b.deployment, &b.server)));
    changes.shared_sort_by_key(|change| change.timestamp);
    (exits, loops, changes)
}

/// The exits among the events of one container.
fn container_exits(deployment: &Deployment, server: &str, events: &[ContainerEvent]) -> Vec<Exit> {
    let (mut exits, mut previous) = (Vec::new(), Nanos::MIN);
    for (at, event) in events.iter().enumerate() {
        let Action::Exit { code, stop_requested } = event.action else { continue };
        let mut neighbours = events[at.saturating_sub(1)..].iter().take(3);
        let is_oom_kill = |other: &ContainerEvent| {
            other.action == Action::OutOfMemory && other.time.abs_diff(event.time) <= OOM_DELAY.unsigned_abs()
        };
        let cause = match code {
            Some(0) => None,
            _ if neighbours.any(is_oom_kill) => Some(OUT_OF_MEMORY.to_owned()),
            _ if !is_crash(stop_requested, code) => None,
            _ => deployment.history.cause(previous, event.time),
        };
        // An export does not show whether a container that succeeded was meant to keep running.
        let is_crash =
            cause.is_some() || code.is_some_and(|code| code != 0) && is_crash(stop_requested, code);
        let (deployment, server) = (deployment.name.clone(), server.to_owned());
        exits.push(Exit { deployment, server, timestamp: Timestamp(event.time), code, cause, is_crash });
        previous = event.time;
    }
    exits
}

/// The runs of one container's crashes that reach the threshold of the health rule. `forgotten` has the times of earlier ones.
fn crash_loops(exits: &[Exit], forgotten: Vec<Nanos>) -> Vec<CrashLoop> {
    let limits = Thresholds::default().crash_loop;
    let is_close = |a: Nanos, b: Nanos| b.saturating_sub(a) <= nanos(limits.within.0);
    let known = exits.iter().filter(|exit| exit.is_crash).map(|exit| (exit.timestamp.0, Some(exit)));
    let crashes = Vec::from_iter(forgotten.into_iter().map(|time| (time, None)).chain(known));

    let mut loops = Vec::new();
    for run in crashes.chunk_by(|(a, _), (b, _)| is_close(*a, *b)) {
        let is_loop =
            run.windows(limits.restarts as usize).any(|some| is_close(some[0].0, some[some.len() - 1].0));
        if is_loop && let [(first, _), .., (_, Some(last))] = run {
            loops.push(CrashLoop {
                deployment: last.deployment.clone(),
                server: last.server.clone(),
                exits: run.len() as u64,
                first: Timestamp(*first),
                last: last.timestamp,
                cause: last.cause.clone(),
            });
        }
    }
    loops
}

/// The times of a container's crashes before its oldest event. The engine drops old events, but the log still has each run's error.
fn forgotten_crashes(deployment: &Deployment, events: &[ContainerEvent], exits: &[Exit]) -> Vec<Nanos> {
    // A single exit does not show that this error is fatal.
    let [first @ Exit { cause: Some(cause), .. }, second, ..] = exits else { return Vec::new() };
    if second.cause != first.cause || deployment.history.containers.len() > 1 {
        return Vec::new();
    }

    let max_pause = nanos(Thresholds::default().crash_loop.within.0);
    let repeats = deployment.history.repeats_before(cause, first.timestamp.0 + 1, max_pause);
    // The latest line explains the first known exit.
    repeats.into_iter().skip(1).filter(|time| *time < events[0].time).rev().collect()
}

/// The time in which a container has logged.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Life<'a> {
    server: &'a str,
    first: Nanos,
    last: Nanos,
    deployment: &'a str,
    /// The time of its start, if that is its first event.
    start: Option<Nanos>,
    /// Whether its last event is an exit.
    has_exited: bool,
    image: Option<&'a str>,
    role: Option<&'a str>,
}

impl<'a> Life<'a> {
    fn new(
        deployment: &'a Deployment,
        server: &'a str,
        key: u64,
        container: &'a Container,
    ) -> Option<Life<'a>> {
        let (first, last) = container.span.ends()?;
        let events = &deployment.history.events;
        let events = &events[events.partition_point(|event| event.container < key)..];
        let events = &events[..events.partition_point(|event| event.container == key)];
        Some(Life {
            server,
            first,
            last,
            deployment: &deployment.name,
            start: events.first().filter(|event| event.action == Action::Start).map(|event| event.time),
            role: container.role.as_deref(),
            has_exited: events.last().is_some_and(|event| event.action != Action::Start),
            image: events.iter().find_map(|event| event.image.as_deref()).or(container.image.as_deref()),
        })
    }

    /// Whether this container has taken the place of `old`, which was there first. Otherwise both are replicas.
    fn replaces(&self, old: &Life<'_>) -> bool {
        if self.role != old.role || is_balancer_name(self.deployment) != is_balancer_name(old.deployment) {
            return false;
        }
        let has_new_image =
            old.image.zip(self.image).is_some_and(|(old, new)| short_image(old) != short_image(new));
        let has_ended = match self.start {
            Some(_) => old.has_exited,
            // Without events, only an immediate handover tells a successor from a quiet replica.
            None => (0..=OVERLAP).contains(&self.first.saturating_sub(old.last)),
        };
        let is_lasting =
            |life: &Life<'_>| life.start.is_none() || life.last.saturating_sub(life.first) >= MIN_LIFE;
        has_new_image
            || has_ended && is_lasting(old) && (self.start.is_some() || old.first < old.last - MIN_LIFE)
    }
}

/// An image's name without the defaults that Podman adds and Docker omits.
fn short_image(name: &str) -> &str {
    name.trim_start_matches("docker.io/").trim_start_matches("library/").trim_end_matches(":latest")
}

/// Pairs each container of one server with the one that it replaces: the last to end before it has settled.
fn redeploys(lives: &[Life<'_>]) -> Vec<Change> {
    /// The containers that are tried as the predecessor.
    const CANDIDATES: usize = 64;
    let (mut changes, mut earlier) = (Vec::new(), BTreeMap::<(Nanos, usize), &Life<'_>>::new());
    for (at, new) in lives.iter().enumerate() {
        let ended = earlier.range(..(new.first.saturating_add(OVERLAP), at)).rev().take(CANDIDATES);
        let mut ended = ended.filter(|(_, old)| old.first < new.first && new.replaces(old));
        if let Some((&key, &old)) = ended.next() {
            earlier.remove(&key);
            changes.push(Change {
                kind: "redeploy",
                server: new.server.to_owned(),
                deployment: new.deployment.to_owned(),
                timestamp: Timestamp(new.start.unwrap_or(new.first)),
                image: new.image.map(str::to_owned),
                image_before: old.image.map(str::to_owned),
            });
        }
        earlier.insert((new.last, at), new);
    }
    changes
}
