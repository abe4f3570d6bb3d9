//! The undo log of a transaction: a file in `~/.mcp/pending`, locked while its command runs.
//!
//! * A step is recorded before it is taken, so undoing must accept that it never happened.
//! * Undoing twice is harmless: each step recognises what it made, by id, inode or label.
//! * An unlocked journal belongs to a command that was killed. Its changes are undone, unless its servers were being
//!   started and may be in use: they have restored data, a balancer names them, an hour has passed, or they replace none and
//!   the present command is no repetition. Its work is then completed.
//! * A command that reads finishes only the journals of others that read.
//! * Data that a server may have written to is never removed.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::spec::{MountSource, elements, text};
use super::{DeployError, Deployer, Intent, random_suffix};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::containers::ClientError;
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;

/// The label with the id of the transaction that created a volume.
pub(super) const TRANSACTION_LABEL: &str = "mcpp.transaction";

/// After this time, a server or data that a killed command put in place may be in use.
const UNDO_WITHIN: Duration = Duration::from_secs(3600);

/// A step that reverses a change, or cleans up after a commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Undo {
    /// `id` may be a name that is unique to the transaction. The volumes of a container that has run always stay.
    RemoveContainer {
        id: String,
        with_volumes: bool,
    },
    Rename {
        id: String,
        name: String,
    },
    Start {
        id: String,
    },
    Stop {
        id: String,
    },
    Unpause {
        id: String,
    },
    /// Removes a network that has no container.
    RemoveNetwork {
        name: String,
    },
    RemoveVolume {
        name: String,
        transaction: String,
    },
    /// Like `RemoveVolume`, also after a launch. A release that cannot refill a volume stops reading at this step.
    RemoveSafetyCopy {
        name: String,
        transaction: String,
    },
    /// Puts a volume's data back, unless its copy is removed, which is the next step.
    RefillVolume {
        safety: SafetyCopy,
        transaction: String,
    },
    RemoveEmptyDirectory {
        path: PathBuf,
    },
    /// Removes a file or directory whose name is unique to the transaction.
    RemoveTemporary {
        path: PathBuf,
    },
    /// Moves the file with this inode.
    Move {
        from: PathBuf,
        to: PathBuf,
        inode: u64,
    },
}

/// A volume whose data is in another one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SafetyCopy {
    pub volume: String,
    /// The volume with the copy.
    pub copy: String,
    /// The image of the copy containers.
    pub image: String,
}

/// A line of the journal.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    /// The first line: the container engine's address.
    Engine(String),
    /// The second line.
    Intent(Intent),
    Undo(Undo),
    /// Only starts remain. These steps complete the transaction without waiting for the servers.
    Launch(Vec<Undo>),
    /// Like `Launch`, and other commands may build on the result at once, so it is never undone after a kill.
    Handover(Vec<Undo>),
    /// The transaction has failed.
    Abort,
    /// The transaction has succeeded, and these steps replace all earlier ones.
    Commit(Vec<Undo>),
}

pub(super) struct Journal {
    pub id: String,
    /// `None` if the steps are only in memory.
    file: Option<(PathBuf, File)>,
    steps: Vec<Undo>,
    /// Whether servers may have written to the restored data.
    has_launched: bool,
}

impl Journal {
    pub fn create(deployer: &Deployer) -> Result<Journal, DeployError> {
        let (id, dir) = (random_suffix(), deployer.host.pending_dir());
        if deployer.is_unattended {
            return Ok(Journal { id, file: None, steps: Vec::new(), has_launched: false });
        }
        let path = dir.join(format!("{id}.ndjson"));
        let open = || {
            create_private_dir(&dir)?;
            let file = File::options().append(true).create_new(true).mode(0o600).open(&path)?;
            file.lock().map(|()| file)
        };
        let file = open().map_err(|cause| DeployError::from_file("create", &path, &cause))?;
        let mut journal = Journal { id, file: Some((path, file)), steps: Vec::new(), has_launched: false };
        journal
            .append(&Record::Engine(deployer.client.address().to_string()))
            .and_then(|()| journal.append(&Record::Intent(deployer.intent.clone())))
            .inspect_err(|_| journal.delete())?;
        Ok(journal)
    }

    fn append(&mut self, record: &Record) -> Result<(), DeployError> {
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        let line = serde_json::to_string(record).map_err(io::Error::from);
        let written = line.and_then(|line| file.write_all((line + "\n").as_bytes()));
        written.and_then(|()| file.sync_data()).map_err(|cause| DeployError::from_file("write", path, &cause))
    }

    fn delete(&self) {
        if let Some((path, _)) = &self.file
            && let Err(cause) = fs::remove_file(path)
        {
            tracing::warn!("cannot remove {}: {cause}", path.display());
        }
    }

    pub fn record(&mut self, step: Undo) -> Result<(), DeployError> {
        self.steps.push(step.clone());
        self.append(&Record::Undo(step))
    }

    /// Records how to complete the transaction after a kill. The steps are taken last first.
    pub fn launch(&mut self, completion: Vec<Undo>) -> Result<(), DeployError> {
        self.has_launched = true;
        self.append(&Record::Launch(completion))
    }

    /// Like [`Journal::launch`], for changes that are always completed.
    pub fn hand_over(&mut self, completion: Vec<Undo>) -> Result<(), DeployError> {
        self.append(&Record::Handover(completion))
    }

    /// Withdraws [`Journal::launch`] and [`Journal::hand_over`].
    pub fn abort(&mut self) {
        if let Err(error) = self.append(&Record::Abort) {
            tracing::debug!(%error, "cannot mark the journal");
        }
    }

    /// Replaces the steps with those that clean up after a success.
    pub fn commit(&mut self, cleanup: Vec<Undo>) -> Result<(), DeployError> {
        self.append(&Record::Commit(cleanup.clone()))?;
        (self.steps, self.has_launched) = (cleanup, false);
        Ok(())
    }

    /// Takes the steps, last first, and deletes the journal. It stays if a container cannot be removed, or a volume not be
    /// refilled.
    pub async fn finish(mut self, deployer: &Deployer) {
        if self.has_launched {
            self.keep_restored_data(deployer);
        }
        let next = "the next command that changes deployments tries again";
        for step in self.steps.iter().rev() {
            if let Undo::RefillVolume { safety, transaction } = step
                && let Err(error) = self.refill(deployer, safety, transaction).await
            {
                let SafetyCopy { volume, copy, .. } = safety;
                return deployer.reporter.notice(&format!(
                    "{error}; the volume {volume} is incomplete, and its data is in the volume {copy}; {next}"
                ));
            }
            match step.run(deployer).await {
                Ok(()) | Err(ClientError::NotFound { .. }) => {}
                Err(error) if error.message().is_some() && !matches!(step, Undo::RemoveContainer { .. }) => {
                    deployer.reporter.notice(&format!("cannot clean up: {error}"));
                }
                Err(error) => return deployer.reporter.notice(&format!("cannot clean up: {error}; {next}")),
            }
        }
        self.delete();
    }

    async fn refill(
        &self,
        deployer: &Deployer,
        safety: &SafetyCopy,
        transaction: &str,
    ) -> Result<(), DeployError> {
        if !is_own_volume(deployer, &safety.copy, transaction).await? {
            return Ok(());
        }
        // After a kill, any container may have run on the volume.
        let was_killed = self.id != transaction;
        Box::pin(deployer.refill_volume(safety, self.has_launched || was_killed)).await
    }

    /// Drops the steps that would remove restored data.
    fn keep_restored_data(&mut self, deployer: &Deployer) {
        let all = self.steps.clone();
        self.steps.retain(|step| {
            let kept = match step {
                Undo::RemoveVolume { name, .. } => format!("the restored volume {name} is kept"),
                Undo::RemoveTemporary { path } => {
                    let restored = all.iter().find_map(|other| match other {
                        Undo::Move { from, to, .. } if to == path => Some(from),
                        _ => None,
                    });
                    let Some(restored) = restored else { return true };
                    format!("the restored {} is kept as {}", restored.display(), path.display())
                }
                _ => return true,
            };
            deployer.reporter.notice(&format!("{kept}, because a server may have written to it"));
            false
        });
    }

    /// Returns the journal with its remaining steps, unless its command runs or it is for another engine.
    pub fn open_abandoned(path: PathBuf, deployer: &Deployer) -> Option<Journal> {
        let (mut file, mut text) = (File::open(&path).ok()?, Vec::new());
        file.try_lock().ok()?;
        // Its command may have deleted it meanwhile.
        let metadata = file.metadata().ok().filter(|metadata| metadata.nlink() > 0)?;
        file.read_to_end(&mut text).ok()?;
        // The step of a cut line was not taken.
        let mut records =
            text.split(|byte| *byte == b'\n').map_while(|line| serde_json::from_slice(line).ok());
        if !matches!(records.next()?, Record::Engine(address) if address == deployer.client.address().to_string())
        {
            return None;
        }
        let (mut steps, mut completion, mut intent) = (Vec::new(), None, Intent::Change);
        let (mut has_launched, mut is_final) = (false, false);
        for record in records {
            match record {
                Record::Intent(own) => intent = own,
                Record::Undo(step) => steps.push(step),
                Record::Launch(remaining) => (completion, has_launched) = (Some(remaining), true),
                Record::Handover(remaining) | Record::Commit(remaining) => {
                    (completion, is_final) = (Some(remaining), true);
                }
                Record::Abort | Record::Engine(_) => completion = None,
            }
        }
        if deployer.intent == Intent::Read && intent != Intent::Read {
            deployer.reporter.notice(
                "a command that was killed has left unfinished changes, which may be part of this result; \
                 the next command that changes deployments, such as `mcpp start`, settles them",
            );
            return None;
        }
        let is_old = metadata.modified().ok()?.elapsed().is_ok_and(|age| age > UNDO_WITHIN);
        let has_data = steps.iter().any(|step| {
            matches!(step, Undo::Move { .. } | Undo::RemoveVolume { .. } | Undo::RefillVolume { .. })
        });
        // Completing a replacement would give up a server that worked for one that may not.
        let replaces = completion.iter().flatten().any(|step| matches!(step, Undo::RemoveContainer { .. }));
        let is_unnamed = intent != deployer.intent && !replaces;
        let file = Some((path, file));
        if let Some(steps) = completion.filter(|_| is_final || is_old || has_data || is_unnamed) {
            deployer.reporter.notice(
                "completing the work of a command that was killed; check its servers with `mcpp status`",
            );
            return Some(Journal { id: String::new(), file, steps, has_launched: false });
        }
        deployer.reporter.notice("undoing the changes of a command that was killed");
        // After so long, any container may have used the data.
        let has_moved = steps.iter().any(|step| matches!(step, Undo::Move { .. }));
        Some(Journal { id: String::new(), file, steps, has_launched: has_launched || is_old && has_moved })
    }
}

/// Whether a volume exists, and this transaction has created it.
async fn is_own_volume(deployer: &Deployer, name: &str, transaction: &str) -> Result<bool, ClientError> {
    let described = deployer.client.describe(&format!("/volumes/{}", percent_encode(name))).await?;
    Ok(described.is_some_and(|volume| volume["Labels"][TRANSACTION_LABEL] == transaction))
}

/// Renames a file or directory, unless the new name exists.
pub(super) fn rename_to_new(from: &Path, to: &Path) -> io::Result<()> {
    if to.symlink_metadata().is_ok() {
        Err(io::ErrorKind::AlreadyExists.into())
    } else {
        fs::rename(from, to)
    }
}

impl Undo {
    async fn run(&self, deployer: &Deployer) -> Result<(), ClientError> {
        let client = &deployer.client;
        let describe = async |kind: &str, name: &str, suffix: &str| {
            client
                .describe(&format!("/{kind}/{}{suffix}", percent_encode(name)))
                .await
                .map(Option::unwrap_or_default)
        };
        let check_file = |action: String, result: io::Result<()>| {
            if let Some(cause) = result.err().filter(|cause| cause.kind() != io::ErrorKind::NotFound) {
                deployer.reporter.notice(&format!("cannot {action}: {cause}; do that as root"));
            }
        };
        match self {
            Undo::RemoveContainer { id, with_volumes: false } => client.remove(id, false).await?,
            Undo::RemoveContainer { id, with_volumes: true } => {
                let described = describe("containers", id, "/json").await?;
                let has_run = !text(&described["State"]["StartedAt"]).starts_with("0001-");
                client.remove(id, !has_run).await?;
                let sources = elements(&described["Mounts"]).iter().filter_map(MountSource::from_engine);
                for volume in sources.filter(|source| has_run && matches!(source, MountSource::Volume(_))) {
                    let name = text(&described["Name"]);
                    let name = name.trim_start_matches('/');
                    deployer
                        .reporter
                        .notice(&format!("the {volume} of {name} is kept, because it may hold data"));
                }
            }
            Undo::Rename { id, name } => {
                if describe("containers", id, "/json").await?["Name"] != format!("/{name}") {
                    client.rename(id, name).await?;
                }
            }
            Undo::Start { id } => client.start(id).await?,
            Undo::Stop { id } => client.stop(id, Some(Duration::from_secs(1))).await?,
            Undo::Unpause { id } => {
                if describe("containers", id, "/json").await?["State"]["Paused"] == true {
                    client.unpause(id).await?;
                }
            }
            Undo::RemoveNetwork { name } => {
                let filters = percent_encode(&json!({ "network": [name] }).to_string());
                if elements(&describe("containers", "json", &format!("?all=1&filters={filters}")).await?)
                    .is_empty()
                {
                    client.remove_network(name).await?;
                }
            }
            Undo::RemoveVolume { name, transaction } | Undo::RemoveSafetyCopy { name, transaction } => {
                if is_own_volume(deployer, name, transaction).await? {
                    client.remove_volume(name).await?;
                }
            }
            // The journal takes this step itself, because it depends on the others.
            Undo::RefillVolume { .. } => {}
            // A directory with files stays, and so does one that another command's container has mounted meanwhile.
            Undo::RemoveEmptyDirectory { path } => {
                let (all, own) =
                    (describe("containers", "json", "?all=1").await?, MountSource::Path(path.clone()));
                let mounts = elements(&all).iter().flat_map(|one| elements(&one["Mounts"]));
                if mounts.filter_map(MountSource::from_engine).all(|mount| mount != own) {
                    drop(fs::remove_dir(path));
                }
            }
            Undo::RemoveTemporary { path } => {
                let is_directory = path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
                check_file(
                    format!("remove {}", path.display()),
                    if is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) },
                );
            }
            Undo::Move { from, to, inode } => {
                if from.symlink_metadata().is_ok_and(|metadata| metadata.ino() == *inode) {
                    check_file(
                        format!("move {} back to {}", from.display(), to.display()),
                        rename_to_new(from, to),
                    );
                }
            }
        }
        Ok(())
    }
}
