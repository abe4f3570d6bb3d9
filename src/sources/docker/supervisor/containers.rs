//! Per-container state and handling of container events.
//!
//! * A new container's log file is opened as soon as it appears, even before the container is inspected.
//! * A container that ran but was removed before its log could be opened is reported as a gap.

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::super::ReadMethod;
use super::super::api_reader::{ApiReader, ContainerLifecycle};
use super::super::lifecycle::{lifecycle_key, report_gap};
use super::super::log_files::{is_log, open_log};
use super::{MAX_CONCURRENT_INSPECTS, Supervisor};
use crate::event::unix_now;
use crate::event::{Nanos, SECOND};
use crate::input::file_reader::RunBoundary;
use crate::platform::deployment::ContainerState;
use crate::platform::events::{ContainerAction, ContainerEvent};
use crate::platform::{ClientError, Deployment};
use crate::telemetry::failpoint;
use crate::telemetry::follow_status::{FOLLOW, FollowNotice};

/// State of a selected or possibly selected container.
pub(super) struct KnownContainer {
    pub(super) deployment: Deployment,
    /// If false, the metadata comes only from an event or the list.
    inspected: bool,
    /// Where its log file is expected to appear.
    expected_path: Option<PathBuf>,
    /// It is known to have started.
    has_started: bool,
    /// Notifies its API reader, if it has one.
    lifecycle: Option<watch::Sender<ContainerLifecycle>>,
    /// It has a reader, or is known to be unreadable.
    attached: bool,
    /// It is included in the count of followed deployments.
    counted: bool,
    /// It had exited when discovered, or an exit event was received.
    ended: bool,
}

impl KnownContainer {
    fn new(deployment: Deployment) -> KnownContainer {
        KnownContainer {
            deployment,
            inspected: false,
            expected_path: None,
            has_started: false,
            lifecycle: None,
            attached: false,
            counted: false,
            ended: false,
        }
    }

    pub(super) fn set_followed(&mut self, followed: bool) {
        if followed && !self.counted {
            FOLLOW.deployments.add(1);
        } else if !followed && self.counted {
            FOLLOW.deployments.sub(1);
        }
        self.counted = followed;
    }

    /// Marks it as running, and announces a restart if it had exited.
    fn mark_running(&mut self) {
        if std::mem::take(&mut self.ended) {
            FOLLOW.push_notice(FollowNotice::StartedAgain(self.deployment.name.clone()));
        }
        self.set_followed(true);
    }

    fn notify_reader(&self) {
        if let Some(life) = &self.lifecycle {
            life.send_modify(|life| life.starts += 1);
        }
    }

    /// Whether it is removed on exit, along with its log.
    fn auto_removes(&self) -> bool {
        self.deployment.details.as_ref().is_some_and(|details| details.auto_remove)
    }
}

/// The latest possible record time for an exit event. Podman reports whole seconds.
fn run_end_time(event: &ContainerEvent) -> Nanos {
    match event.time {
        Some(time) if time % SECOND == 0 => time + SECOND - 1,
        Some(time) => time,
        None => unix_now(),
    }
}

/// How a container's log is read.
enum ReaderKind {
    File(PathBuf, Option<File>),
    Api,
}

impl Supervisor {
    /// Lists containers and starts readers for new ones. With `at_start`, they are not announced as new.
    pub(super) async fn sync_containers(&mut self, at_start: bool) -> Result<(), ClientError> {
        let client = self.shared.client();
        let all = client.containers(false).await?;
        if at_start && let Some(unmatched) = self.source.selection.unmatched(&all) {
            // A separate tracing target, so that commands that resolve targets themselves can filter it out.
            tracing::warn!(target: "mcpp::sources::docker::unmatched", "{unmatched}");
        }
        let ids: HashSet<&str> = all.iter().map(|one| one.id.as_str()).collect();
        let removed: Vec<String> =
            self.known.keys().filter(|id| !ids.contains(id.as_str())).cloned().collect();
        for id in removed {
            self.on_vanished(&id);
            self.remove(&id);
        }
        if at_start {
            self.report_removed(&ids).await;
        }
        let mut new = Vec::new();
        for one in all {
            self.on_renamed(&one.id, &one.name);
            // A selected container stays selected after a rename.
            if !self.known.contains_key(&one.id) && !self.selection.matches(&one) {
                continue;
            }
            match self.known.get_mut(&one.id) {
                Some(known) if known.attached => {
                    // Its start event may have been missed.
                    known.notify_reader();
                    if one.state == ContainerState::Running {
                        known.mark_running();
                    } else {
                        known.set_followed(false);
                    }
                }
                _ => new.push(one),
            }
        }
        for group in new.chunks(MAX_CONCURRENT_INSPECTS) {
            let mut inspections = JoinSet::new();
            for one in group {
                self.known
                    .entry(one.id.clone())
                    .or_insert_with(|| KnownContainer::new(one.clone()))
                    .has_started |= one.state != ContainerState::Created;
                let (client, mut one) = (client.clone(), one.clone());
                inspections.spawn(async move {
                    let result = client.inspect_into(&mut one, false).await;
                    (one, result)
                });
            }
            while let Some(joined) = inspections.join_next().await {
                match joined {
                    Ok((one, Ok(()))) => self.add(one, at_start),
                    // It was removed meanwhile.
                    Ok((one, Err(ClientError::NotFound { .. }))) => {
                        self.on_vanished(&one.id);
                        self.remove(&one.id);
                    }
                    Ok((_, Err(error))) if error.is_transient() => return Err(error),
                    Ok((_, Err(error))) => tracing::warn!(%error, "cannot inspect a container"),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Registers an inspected, selected container and starts reading if it has a log.
    fn add(&mut self, container: Deployment, at_start: bool) {
        let id = container.id.clone();
        let known = self.known.entry(id.clone()).or_insert_with(|| KnownContainer::new(container.clone()));
        (known.deployment, known.inspected) = (container, true);
        if known.attached {
            return;
        }
        if known.deployment.state == ContainerState::Created
            && !(known.has_started && self.can_start_reading(&id))
        {
            return self.expect_log_file(&id);
        }
        self.start_reading(&id, at_start);
    }

    /// Whether a started container can be read without inspecting it again. It may be removed at any moment, so every
    /// request saved matters.
    fn can_start_reading(&self, id: &str) -> bool {
        let Some(known) = self.known.get(id).filter(|known| known.inspected) else { return false };
        let held = known.expected_path.as_ref().is_some_and(|path| self.early_files.has(path));
        self.source.read != ReadMethod::Api && held
            || self.source.read != ReadMethod::File && known.auto_removes()
    }

    fn start_reading(&mut self, id: &str, at_start: bool) {
        let Some(known) = self.known.get_mut(id) else { return };
        known.attached = true;
        known.ended =
            at_start && matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead);
        known.set_followed(known.has_started || known.deployment.state == ContainerState::Running);
        if !at_start {
            FOLLOW.push_notice(FollowNotice::Joined(known.deployment.name.clone()));
        }
        self.chosen += 1;
        self.attach(id, at_start);
    }

    fn attach(&mut self, id: &str, at_start: bool) {
        let kind = self.choose_reader(id, at_start);
        let Some(known) = self.known.get_mut(id) else { return };
        match kind {
            Ok(ReaderKind::File(path, held)) => {
                self.files.add(&path, &known.deployment, held);
                let boundary =
                    known.deployment.details.as_ref().and_then(|details| details.last_run_boundary());
                if let Some(boundary) = boundary.filter(|_| self.shared.sender.peek(id).is_none()) {
                    // Only without a saved position, which could be on either side of the boundary.
                    self.files.add_run_boundary(id, RunBoundary::End(boundary));
                }
                if matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead) {
                    // Not the exit time: the engine may timestamp the last lines after it.
                    self.files.add_run_boundary(id, RunBoundary::End(unix_now()));
                }
            }
            Ok(ReaderKind::Api) => {
                let (sender, receiver) = watch::channel(ContainerLifecycle::default());
                known.lifecycle = Some(sender);
                let begin = (self.mode.from_now && at_start).then(unix_now);
                let reader = ApiReader::new(self.shared.clone(), &known.deployment, receiver, begin);
                self.readers.spawn(reader.read());
            }
            Err(why) => {
                let name = known.deployment.name.clone();
                tracing::warn!(container = %name, why, "cannot read a container's log file; skipping it");
                self.unreadable.push(name);
            }
        }
    }

    /// Chooses a container's reader, or returns why it cannot be read.
    fn choose_reader(&mut self, id: &str, at_start: bool) -> Result<ReaderKind, String> {
        let held = self.take_early_file(id);
        let Some(known) = self.known.get(id).filter(|_| self.source.read != ReadMethod::Api) else {
            return Ok(ReaderKind::Api);
        };
        if let Some((path, file)) = held {
            return Ok(ReaderKind::File(path, Some(file)));
        }
        let details = known.deployment.details.as_deref();
        let path = details.and_then(|details| details.log_path.clone()).filter(|path| !path.is_empty());
        let opened = |path: &str| open_log(Path::new(path));
        // Keep no handles for containers found at startup: there may be many, and they are unlikely to vanish right
        // away.
        let hold = |path: String, file: File| ReaderKind::File(path.into(), (!at_start).then_some(file));
        if self.source.read == ReadMethod::File {
            let Some(path) = path else { return Err("the container engine reports no log file".to_owned()) };
            return match opened(&path) {
                Ok(Some(file)) => Ok(hold(path, file)),
                Ok(None) => Err(format!("{path} is not in a supported log format")),
                Err(error) => Err(format!("{path}: {error}")),
            };
        }
        let found = path.and_then(|path| Some((opened(&path).ok().flatten()?, path)));
        Ok(found.map_or(ReaderKind::Api, |(file, path)| hold(path, file)))
    }

    /// Watches for the log file of a container that has not started.
    fn expect_log_file(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return };
        if self.source.read == ReadMethod::Api || known.expected_path.is_some() {
            return;
        }
        let named = known.deployment.details.as_ref().and_then(|details| details.log_path.clone());
        let named = named.filter(|path| !path.is_empty()).map(PathBuf::from);
        let default_path = || Some(self.log_dir.as_ref()?.join(id).join(format!("{id}-json.log")));
        if let Some(path) = named.or_else(default_path).filter(|path| path.parent().is_some_and(Path::is_dir))
        {
            self.early_files.expect(&path);
            known.expected_path = Some(path);
        }
    }

    /// Stops watching for a container's file, and returns it if it is a valid log.
    fn take_early_file(&mut self, id: &str) -> Option<(PathBuf, File)> {
        let path = self.known.get_mut(id)?.expected_path.take()?;
        let file = self.early_files.take(&path)?;
        is_log(&file, &path).unwrap_or(false).then_some((path, file))
    }

    /// Handles a container event.
    pub(super) fn on_event(&mut self, event: ContainerEvent) {
        self.last_event_time = event.time.or(self.last_event_time);
        let id = &event.id;
        match &event.action {
            ContainerAction::Create => {
                self.register(&event);
                self.spawn_inspect(id);
            }
            ContainerAction::Start => {
                failpoint::point("docker-started");
                self.register(&event);
                self.on_started(id);
            }
            ContainerAction::Die => {
                self.files.add_run_boundary(id, RunBoundary::End(run_end_time(&event)));
                if let Some(known) = self.known.get_mut(id).filter(|known| known.attached) {
                    known.set_followed(false);
                    known.ended = true;
                    let name = known.deployment.name.clone();
                    FOLLOW.push_notice(FollowNotice::Exited(name, event.exit_code()));
                }
            }
            ContainerAction::Rename => match &event.name {
                Some(name) if self.known.contains_key(id) => self.on_renamed(id, name),
                // The new name may match the selection.
                _ => {
                    self.unselected.remove(id);
                    self.spawn_inspect(id);
                }
            },
            _ => {}
        }
        if let (Some(lifecycle), Some(known)) = (&self.lifecycle, self.known.get(id)) {
            lifecycle.send(&event, &known.deployment.name, known.deployment.to_origin());
        }
        if event.action == ContainerAction::Destroy {
            self.unselected.remove(id);
            self.on_vanished(id);
            self.remove(id);
        }
    }

    /// Applies a rename: records read afterwards carry the new deployment name.
    fn on_renamed(&mut self, id: &str, name: &str) {
        let Some(known) = self.known.get_mut(id).filter(|known| known.deployment.name != name) else {
            return;
        };
        let old = known.deployment.name.clone();
        known.deployment.rename(name);
        let (new, origin) = (known.deployment.name.clone(), known.deployment.to_origin());
        self.files.rename(&known.deployment);
        for key in [id.to_owned(), lifecycle_key(id)] {
            self.shared.sender.rename(&key, &new, &origin);
        }
        if known.attached {
            FOLLOW.push_notice(FollowNotice::Renamed(old, new));
        }
    }

    /// Registers a newly seen container and opens its log as soon as it appears.
    fn register(&mut self, event: &ContainerEvent) {
        let id = &event.id;
        if self.unselected.contains(id) || self.known.contains_key(id) {
            return;
        }
        let deployment = Deployment::from_event(event);
        if self.selection.matches(&deployment) {
            self.known.insert(id.clone(), KnownContainer::new(deployment));
            self.expect_log_file(id);
        }
    }

    fn on_started(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return self.spawn_inspect(id) };
        known.has_started = true;
        if known.attached {
            known.notify_reader();
            known.mark_running();
            self.files.add_run_boundary(id, RunBoundary::Start);
        } else if self.can_start_reading(id) {
            self.start_reading(id, false);
        } else {
            self.spawn_inspect(id);
        }
    }

    /// Inspects a new or not yet started container in the background.
    fn spawn_inspect(&mut self, id: &str) {
        if self.unselected.contains(id) {
            return;
        }
        let (client, id) = (self.shared.client(), id.to_owned());
        self.inspections.spawn(async move {
            let result = client.inspect(&id).await;
            (id, result)
        });
    }

    pub(super) fn on_inspected(
        &mut self,
        id: &str,
        result: Result<Deployment, ClientError>,
    ) -> Result<(), ClientError> {
        match result {
            Ok(container) if self.selection.matches(&container) => self.add(container, false),
            Ok(container) => {
                self.take_early_file(id);
                self.known.remove(id);
                self.unselected.insert(container.id);
            }
            Err(error) if error.is_transient() => return Err(error),
            // It was already removed.
            Err(ClientError::NotFound { .. }) => self.on_vanished(id),
            Err(error) => tracing::warn!(%error, "cannot inspect a container"),
        }
        Ok(())
    }

    /// Handles a container removed before it had a reader: reads its log if the file is open, otherwise reports a gap
    /// if it ever ran.
    fn on_vanished(&mut self, id: &str) {
        let Some(known) = self.known.get(id).filter(|known| !known.attached) else { return };
        if known.expected_path.as_ref().is_some_and(|path| self.early_files.has(path)) {
            self.start_reading(id, false);
        } else if known.has_started {
            let deployment = &known.deployment;
            let text =
                format!("{} was removed before its log could be opened: all its output", deployment.name);
            report_gap(
                self.lifecycle.as_ref(),
                id,
                &deployment.name,
                Some(deployment.to_origin()),
                text + " is lost",
            );
            if let Some(known) = self.known.get_mut(id) {
                known.attached = true;
            }
        }
    }

    fn remove(&mut self, id: &str) {
        self.take_early_file(id);
        let Some(mut known) = self.known.remove(id) else { return };
        known.set_followed(false);
        self.files.remove(id);
        if let Some(life) = &known.lifecycle {
            life.send_modify(|life| life.removed = true);
        }
        if known.attached {
            FOLLOW.push_notice(FollowNotice::Removed(known.deployment.name));
        }
    }
}
