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
use super::super::api_reader::{ApiReader, ContainerLife};
use super::super::lifecycle::{life_of, lost};
use super::super::log_files::{is_log, open_log};
use super::{AT_ONCE, Supervisor};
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
    expected: Option<PathBuf>,
    /// It is known to have started.
    starts: bool,
    /// Notifies its API reader, if it has one.
    life: Option<watch::Sender<ContainerLife>>,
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
            expected: None,
            starts: false,
            life: None,
            attached: false,
            counted: false,
            ended: false,
        }
    }

    pub(super) fn count(&mut self, yes: bool) {
        if yes && !self.counted {
            FOLLOW.deployments.add(1);
        } else if !yes && self.counted {
            FOLLOW.deployments.sub(1);
        }
        self.counted = yes;
    }

    /// Marks it as running, and announces a restart if it had exited.
    fn runs(&mut self) {
        if std::mem::take(&mut self.ended) {
            FOLLOW.note(FollowNotice::StartedAgain(self.deployment.name.clone()));
        }
        self.count(true);
    }

    fn started(&self) {
        if let Some(life) = &self.life {
            life.send_modify(|life| life.starts += 1);
        }
    }

    /// Whether it is removed on exit, along with its log.
    fn vanishes(&self) -> bool {
        self.deployment.details.as_ref().is_some_and(|details| details.auto_remove)
    }
}

/// The latest possible record time for an exit event. Podman reports whole seconds.
fn end_of(happening: &ContainerEvent) -> Nanos {
    match happening.time {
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
    pub(super) async fn look(&mut self, at_start: bool) -> Result<(), ClientError> {
        let client = self.shared.client();
        let all = client.containers(false).await?;
        if at_start && let Some(unmatched) = self.source.selection.unmatched(&all) {
            // A separate tracing target, so that commands that resolve targets themselves can filter it out.
            tracing::warn!(target: "mcpp::sources::docker::unmatched", "{unmatched}");
        }
        let ids: HashSet<&str> = all.iter().map(|one| one.id.as_str()).collect();
        let gone: Vec<String> = self.known.keys().filter(|id| !ids.contains(id.as_str())).cloned().collect();
        for id in gone {
            self.vanished(&id);
            self.remove(&id);
        }
        if at_start {
            self.tell_removed(&ids).await;
        }
        let mut new = Vec::new();
        for one in all {
            self.renamed(&one.id, &one.name);
            // A selected container stays selected after a rename.
            if !self.known.contains_key(&one.id) && !self.choice.fits(&one) {
                continue;
            }
            match self.known.get_mut(&one.id) {
                Some(known) if known.attached => {
                    // Its start event may have been missed.
                    known.started();
                    if one.state == ContainerState::Running {
                        known.runs();
                    } else {
                        known.count(false);
                    }
                }
                _ => new.push(one),
            }
        }
        for some in new.chunks(AT_ONCE) {
            let mut asked = JoinSet::new();
            for one in some {
                self.known
                    .entry(one.id.clone())
                    .or_insert_with(|| KnownContainer::new(one.clone()))
                    .starts |= one.state != ContainerState::Created;
                let (client, mut one) = (client.clone(), one.clone());
                asked.spawn(async move {
                    let answer = client.inspect_into(&mut one, false).await;
                    (one, answer)
                });
            }
            while let Some(answer) = asked.join_next().await {
                match answer {
                    Ok((one, Ok(()))) => self.add(one, at_start),
                    // It was removed meanwhile.
                    Ok((one, Err(ClientError::NotFound { .. }))) => {
                        self.vanished(&one.id);
                        self.remove(&one.id);
                    }
                    Ok((_, Err(error))) if error.is_passing() => return Err(error),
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
        if known.deployment.state == ContainerState::Created && !(known.starts && self.can_begin(&id)) {
            return self.expect(&id);
        }
        self.begin(&id, at_start);
    }

    /// Whether a started container can be read without inspecting it again. It may be removed at any moment, so every
    /// request saved matters.
    fn can_begin(&self, id: &str) -> bool {
        let Some(known) = self.known.get(id).filter(|known| known.inspected) else { return false };
        let held = known.expected.as_ref().is_some_and(|path| self.holds.has(path));
        self.source.read != ReadMethod::Api && held
            || self.source.read != ReadMethod::File && known.vanishes()
    }

    fn begin(&mut self, id: &str, at_start: bool) {
        let Some(known) = self.known.get_mut(id) else { return };
        known.attached = true;
        known.ended =
            at_start && matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead);
        known.count(known.starts || known.deployment.state == ContainerState::Running);
        if !at_start {
            FOLLOW.note(FollowNotice::Joined(known.deployment.name.clone()));
        }
        self.chosen += 1;
        self.attach(id, at_start);
    }

    fn attach(&mut self, id: &str, at_start: bool) {
        let way = self.way_to(id, at_start);
        let Some(known) = self.known.get_mut(id) else { return };
        match way {
            Ok(ReaderKind::File(path, held)) => {
                self.files.add(&path, &known.deployment, held);
                let turn = known.deployment.details.as_ref().and_then(|details| details.last_turn());
                if let Some(turn) = turn.filter(|_| self.shared.emit.peek(id).is_none()) {
                    // Only without a saved position, which could be on either side of the boundary.
                    self.files.tell(id, RunBoundary::End(turn));
                }
                if matches!(known.deployment.state, ContainerState::Exited | ContainerState::Dead) {
                    // Not the exit time: the engine may timestamp the last lines after it.
                    self.files.tell(id, RunBoundary::End(unix_now()));
                }
            }
            Ok(ReaderKind::Api) => {
                let (sender, receiver) = watch::channel(ContainerLife::default());
                known.life = Some(sender);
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
    fn way_to(&mut self, id: &str, at_start: bool) -> Result<ReaderKind, String> {
        let held = self.take_held(id);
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
    fn expect(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return };
        if self.source.read == ReadMethod::Api || known.expected.is_some() {
            return;
        }
        let named = known.deployment.details.as_ref().and_then(|details| details.log_path.clone());
        let named = named.filter(|path| !path.is_empty()).map(PathBuf::from);
        let by_habit = || Some(self.folder.as_ref()?.join(id).join(format!("{id}-json.log")));
        if let Some(path) = named.or_else(by_habit).filter(|path| path.parent().is_some_and(Path::is_dir)) {
            self.holds.expect(&path);
            known.expected = Some(path);
        }
    }

    /// Stops watching for a container's file, and returns it if it is a valid log.
    fn take_held(&mut self, id: &str) -> Option<(PathBuf, File)> {
        let path = self.known.get_mut(id)?.expected.take()?;
        let file = self.holds.take(&path)?;
        is_log(&file, &path).unwrap_or(false).then_some((path, file))
    }

    /// Handles a container event.
    pub(super) fn take(&mut self, happening: ContainerEvent) {
        self.told = happening.time.or(self.told);
        let id = &happening.id;
        match &happening.action {
            ContainerAction::Create => {
                self.meet(&happening);
                self.ask(id);
            }
            ContainerAction::Start => {
                failpoint::point("docker-started");
                self.meet(&happening);
                self.started(id);
            }
            ContainerAction::Die => {
                self.files.tell(id, RunBoundary::End(end_of(&happening)));
                if let Some(known) = self.known.get_mut(id).filter(|known| known.attached) {
                    known.count(false);
                    known.ended = true;
                    let name = known.deployment.name.clone();
                    FOLLOW.note(FollowNotice::Exited(name, happening.exit_code()));
                }
            }
            ContainerAction::Rename => match &happening.name {
                Some(name) if self.known.contains_key(id) => self.renamed(id, name),
                // The new name may match the selection.
                _ => {
                    self.others.remove(id);
                    self.ask(id);
                }
            },
            _ => {}
        }
        if let (Some(lives), Some(known)) = (&self.lives, self.known.get(id)) {
            lives.tell(&happening, &known.deployment.name, known.deployment.to_origin());
        }
        if happening.action == ContainerAction::Destroy {
            self.others.remove(id);
            self.vanished(id);
            self.remove(id);
        }
    }

    /// Applies a rename: records read afterwards carry the new deployment name.
    fn renamed(&mut self, id: &str, name: &str) {
        let Some(known) = self.known.get_mut(id).filter(|known| known.deployment.name != name) else {
            return;
        };
        let old = known.deployment.name.clone();
        known.deployment.rename(name);
        let (new, origin) = (known.deployment.name.clone(), known.deployment.to_origin());
        self.files.rename(&known.deployment);
        for key in [id.to_owned(), life_of(id)] {
            self.shared.emit.rename(&key, &new, &origin);
        }
        if known.attached {
            FOLLOW.note(FollowNotice::Renamed(old, new));
        }
    }

    /// Registers a newly seen container and opens its log as soon as it appears.
    fn meet(&mut self, happening: &ContainerEvent) {
        let id = &happening.id;
        if self.others.contains(id) || self.known.contains_key(id) {
            return;
        }
        let told = Deployment::from_happening(happening);
        if self.choice.fits(&told) {
            self.known.insert(id.clone(), KnownContainer::new(told));
            self.expect(id);
        }
    }

    fn started(&mut self, id: &str) {
        let Some(known) = self.known.get_mut(id) else { return self.ask(id) };
        known.starts = true;
        if known.attached {
            known.started();
            known.runs();
            self.files.tell(id, RunBoundary::Start);
        } else if self.can_begin(id) {
            self.begin(id, false);
        } else {
            self.ask(id);
        }
    }

    /// Inspects a new or not yet started container in the background.
    fn ask(&mut self, id: &str) {
        if self.others.contains(id) {
            return;
        }
        let (client, id) = (self.shared.client(), id.to_owned());
        self.asked.spawn(async move {
            let answer = client.inspect(&id).await;
            (id, answer)
        });
    }

    pub(super) fn answered(
        &mut self,
        id: &str,
        answer: Result<Deployment, ClientError>,
    ) -> Result<(), ClientError> {
        match answer {
            Ok(container) if self.choice.fits(&container) => self.add(container, false),
            Ok(container) => {
                self.take_held(id);
                self.known.remove(id);
                self.others.insert(container.id);
            }
            Err(error) if error.is_passing() => return Err(error),
            // It was already removed.
            Err(ClientError::NotFound { .. }) => self.vanished(id),
            Err(error) => tracing::warn!(%error, "cannot inspect a container"),
        }
        Ok(())
    }

    /// Handles a container removed before it had a reader: reads its log if the file is open, otherwise reports a gap
    /// if it ever ran.
    fn vanished(&mut self, id: &str) {
        let Some(known) = self.known.get(id).filter(|known| !known.attached) else { return };
        if known.expected.as_ref().is_some_and(|path| self.holds.has(path)) {
            self.begin(id, false);
        } else if known.starts {
            let deployment = &known.deployment;
            let text =
                format!("{} was removed before its log could be opened: all its output", deployment.name);
            lost(self.lives.as_ref(), id, &deployment.name, Some(deployment.to_origin()), text + " is lost");
            if let Some(known) = self.known.get_mut(id) {
                known.attached = true;
            }
        }
    }

    fn remove(&mut self, id: &str) {
        self.take_held(id);
        let Some(mut known) = self.known.remove(id) else { return };
        known.count(false);
        self.files.remove(id);
        if let Some(life) = &known.life {
            life.send_modify(|life| life.gone = true);
        }
        if known.attached {
            FOLLOW.note(FollowNotice::Removed(known.deployment.name));
        }
    }
}
