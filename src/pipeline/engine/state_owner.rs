//! Decides which state in the data directory belongs to a pipeline file.
//!
//! * A state records its owner in `owner.json`. That file always gets it back, whatever has changed in it.
//! * Another file without `name:` gets a state of its own, `STEM-2` and so on. It adopts one of its stem only if the owner
//!   is gone or unrecorded, and the sources match.
//! * A renamed file adopts the state whose owner is gone, and had the same sources and sinks.
//! * `name:` chooses a state, and so adopts it. It is refused while the owner exists, except in the file that `mcpp import`
//!   has made of that owner.
//! * A state that no file has claimed stays as it is.

use std::fs;
use std::path::{Path, PathBuf};

use crate::base::telemetry::error_chain;
use crate::base::wording::count;
use crate::pipeline::checkpoint::data_dir::{self, DataDirError, is_running};
use crate::pipeline::checkpoint::locations::pipeline_dirs;
use crate::pipeline::plan::owner::{Owner, StateClaim};
use crate::pipeline::plan::{Plan, PlannedSource};
use crate::pipeline::sinks::shared::delivery::spool::Spool;

use super::{StartError, renamed_sources};

const OWNER_FILE: &str = "owner.json";

/// The most positions that are compared with a pipeline's sources. Each may cost a listing of their files.
const MAX_COMPARED_POSITIONS: usize = 1000;

/// A pipeline's directory.
struct State {
    name: String,
    home: PathBuf,
    owner: Option<Owner>,
}

impl State {
    fn read_all(dir: &Path) -> Vec<State> {
        let named = pipeline_dirs(dir).into_iter();
        named.map(|(name, home)| State { owner: read_owner(&home), name, home }).collect()
    }

    /// Whether a file with this stem and without `name:` may have created it.
    fn is_of_stem(&self, stem: &str, file: &str) -> bool {
        if self.name == stem {
            return true;
        }
        let number = self.name.strip_prefix(stem).and_then(|rest| rest.strip_prefix('-'));
        let has_same_stem = |owner: &Owner| Path::new(&owner.file).file_stem() == Path::new(file).file_stem();
        number.is_some_and(|number| number.parse::<u32>().is_ok())
            && self.owner.as_ref().is_some_and(has_same_stem)
    }

    fn belongs_to(&self, file: &str) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.is_file(Path::new(file)))
    }

    fn may_be_adopted_by(&self, plan: &Plan, claim: &StateClaim) -> bool {
        match &self.owner {
            Some(owner) => !owner.exists() && claim.has_sources_of(owner),
            None => self.positions_fit(plan),
        }
    }

    /// A new pipeline may read the logs of a deleted one. It needs all their lines, and none of the spooled events.
    fn is_of_renamed_file(&self, claim: &StateClaim) -> bool {
        let is_same =
            |owner: &Owner| claim.has_sinks_of(owner) && claim.has_sources_of(owner) && !owner.exists();
        self.owner.as_ref().is_some_and(is_same) && !is_running(&self.home, &self.name)
    }

    /// Without a record, the positions are the only trace of the sources. Those of a removed source stay, so one that fits
    /// is enough. Events without any position fit only a source that keeps none, or whose logs are all gone.
    fn positions_fit(&self, plan: &Plan) -> bool {
        let checkpoint = data_dir::peek(&self.home, &self.name).ok().flatten().unwrap_or_default();
        if checkpoint.partitions.is_empty() {
            let leaves_none = |planned: &PlannedSource| {
                !planned.source.resumes() || checkpoint.retired_until.contains_key(&planned.name)
            };
            return self.spooled_events() == 0 || plan.sources.iter().any(leaves_none);
        }

        let fits = |key: &String| plan.sources.iter().any(|source| source.may_own_position(key));
        checkpoint.partitions.keys().take(MAX_COMPARED_POSITIONS).any(fits)
    }

    fn spooled_events(&self) -> u64 {
        let spools = fs::read_dir(self.home.join("spool").join(&self.name)).into_iter().flatten().flatten();
        spools.filter_map(|spool| Spool::inspect(&spool.path()).ok()).map(|spool| spool.events).sum()
    }
}

fn read_owner(home: &Path) -> Option<Owner> {
    serde_json::from_slice(&fs::read(home.join(OWNER_FILE)).ok()?).ok()
}

/// The name of the state that a run of the plan would use. It may not exist yet.
///
/// # Errors
///
/// The plan's `name:` is that of another pipeline.
pub fn state_name(dir: &Path, plan: &Plan) -> Result<String, StartError> {
    let Some(claim) = &plan.claim else { return Ok(plan.name.clone()) };
    let claimant = &claim.owner;
    if claim.is_named {
        check_name(&dir.join(&plan.name), &plan.name, claim)?;
        return Ok(plan.name.clone());
    }

    let states = State::read_all(dir);
    let of_stem = || states.iter().filter(|state| state.is_of_stem(&plan.name, &claimant.file));
    let own = of_stem().chain(&states).find(|state| state.belongs_to(&claimant.file));
    let moved = || of_stem().find(|state| state.may_be_adopted_by(plan, claim));
    let renamed = || states.iter().find(|state| state.is_of_renamed_file(claim));
    if let Some(state) = own.or_else(moved).or_else(renamed) {
        return Ok(state.name.clone());
    }

    let mut name = plan.name.clone();
    let mut number = 1;
    while states.iter().any(|state| state.name == name) {
        number += 1;
        name = format!("{}-{number}", plan.name);
    }
    Ok(name)
}

fn check_name(home: &Path, name: &str, claim: &StateClaim) -> Result<(), StartError> {
    let Some(owner) = read_owner(home) else { return Ok(()) };
    let is_imported = || claim.shares_a_source_with(&owner) && owner.is_filebeat_file();
    if !owner.exists() || owner.is_file(Path::new(&claim.owner.file)) || is_imported() {
        return Ok(());
    }
    Err(StartError::NameTaken { name: name.to_owned(), owner: owner.file, record: home.join(OWNER_FILE) })
}

/// The names of the states that record this file as their owner.
pub fn states_of_file(dir: &Path, file: &Path) -> Vec<String> {
    let is_own = |state: &State| state.owner.as_ref().is_some_and(|owner| owner.is_file(file));
    State::read_all(dir).into_iter().filter(is_own).map(|state| state.name).collect()
}

/// Records the plan's file as the owner of the state `name`. A running pipeline keeps it, and its lock ends this start.
pub(super) fn record(home: &Path, name: &str, plan: &Plan) -> Result<(), DataDirError> {
    let Some(claim) = &plan.claim else { return Ok(()) };
    let earlier = read_owner(home);
    if earlier.as_ref() == Some(&claim.owner) || is_running(home, name) {
        return Ok(());
    }
    // First, because the new record forgets the earlier sources.
    renamed_sources::carry_over_positions(home, name, plan, earlier.as_ref())?;
    if let Some(earlier) = earlier.filter(|earlier| earlier.file != claim.owner.file) {
        tracing::info!("continuing with the state of {}, in {}", earlier.file, home.display());
    }

    let path = home.join(OWNER_FILE);
    let text = serde_json::to_string_pretty(&claim.owner).expect("strings always serialise") + "\n";
    let Err(cause) = data_dir::replace(&path, text.as_bytes()) else { return Ok(()) };

    // A full disk must not keep a pipeline from draining its spool, but a numbered state is found only by its record.
    let error = DataDirError::Io { path: path.display().to_string(), cause };
    if name != plan.name && !path.exists() {
        return Err(error);
    }
    tracing::warn!("{}", error_chain(&error));
    Ok(())
}

/// Says how to adopt the states that may be an earlier life of the pipeline. `claimed` has the directories of this run.
pub(super) fn report_left_states(dir: &Path, plan: &Plan, is_first_start: bool, claimed: &[PathBuf]) {
    let Some(claim) = &plan.claim else { return };
    let file = &claim.owner.file;
    let stem = Path::new(file).file_stem().unwrap_or_default().to_string_lossy();

    for state in State::read_all(dir) {
        let was_own = state.belongs_to(file);
        let has_other_owner = !was_own && state.owner.as_ref().is_some_and(Owner::exists);
        let has_same_logs = state.owner.as_ref().is_some_and(|owner| claim.shares_a_source_with(owner));
        let is_related = was_own || has_same_logs || state.is_of_stem(&stem, file);
        let may_be_wanted = is_first_start || is_related;
        if !may_be_wanted
            || has_other_owner
            || claimed.contains(&state.home)
            || is_running(&state.home, &state.name)
        {
            continue;
        }

        let contents = match state.spooled_events() {
            0 if is_first_start && is_related => "positions".to_owned(),
            0 => continue,
            events => count(events, "spooled event"),
        };
        let of_owner = state.owner.map(|owner| format!(" of {}", owner.file)).unwrap_or_default();
        tracing::warn!(
            "{} has {contents}{of_owner}, which no pipeline has adopted; to continue with that state, write `name: {}` in {file}",
            state.home.display(),
            state.name
        );
    }
}
