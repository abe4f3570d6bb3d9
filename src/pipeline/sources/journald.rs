//! `journald`: follows systemd's journal through `journalctl`.
//!
//! The journal is one partition, and the [`decoder`] selects its entries. So the [`cursor`] stays recent even if the selected units
//! are quiet, and a changed selection keeps it.
//!
//! For a container, `PRIORITY` gives the stream instead of `severity`. The source skips mcpp's own output.

use std::collections::BTreeMap;
use std::path::PathBuf;

use glob::Pattern;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Schema};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, relayed_schema,
};

mod cursor;
mod decoder;
mod entries;
mod follower;
mod journalctl;
#[cfg(any(test, feature = "faults"))]
pub mod testing;

use decoder::{FieldMatch, JournalDecoder};
use journalctl::Journalctl;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "journald",
    summary: "follows systemd's journal, with the containers that log there",
    schema: || schemars::schema_for!(JournaldSettings),
    build,
};

/// Follows the journal of all boots. For the containers that log there, write `journald: { matches: { CONTAINER_NAME: ["*"] }
/// }`. It needs the program `journalctl`, and the group `systemd-journal` or root.
///
/// `MESSAGE` becomes the line, and the other fields keep their names. `deployment` is the container, the service or the
/// program. `parse` takes the level from `severity`, which is the entry's `PRIORITY`, if the line has none.
///
/// If unread entries have been vacuumed, mcpp reports a gap. journald itself drops the lines of a service that exceeds its
/// `LogRateLimitBurst`, and logs their number as `N_DROPPED`. To read the journals of several machines, give each its own
/// directory and source, because `journalctl` silently skips an entry that arrives later than a newer one.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JournaldSettings {
    /// Read only the entries from and about these units. Accepts globs, and `.service` may be omitted.
    #[serde(default)]
    pub units: Vec<String>,
    /// Read only the entries in which each of these fields has one of its values, which may be globs:
    /// `{ _TRANSPORT: [kernel], PRIORITY: ["[0-3]"] }`.
    #[serde(default)]
    pub matches: BTreeMap<String, Vec<String>>,
    /// Read the journal files in this directory, instead of those of this machine.
    pub directory: Option<PathBuf>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted, as are entries with another field
    /// over 64 KiB.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// The fields in which `journalctl --unit` and `--user-unit` find a unit.
const UNIT_FIELDS: [&str; 7] = [
    "_SYSTEMD_UNIT",
    "_SYSTEMD_USER_UNIT",
    "_SYSTEMD_SLICE",
    "UNIT",
    "USER_UNIT",
    "OBJECT_SYSTEMD_UNIT",
    "COREDUMP_UNIT",
];

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let JournaldSettings { units, matches, directory, longest_line } = given.read(diags)?;
    let max_line_bytes = validate_line_limit(given, diags, "longest_line", longest_line)?;

    let mut conditions = Vec::new();
    if !units.is_empty() {
        let names = units.iter().flat_map(|unit| [unit.clone(), format!("{unit}.service")]);
        let values = to_patterns(names, &given.at(&["units"]), diags)?;
        conditions.push(FieldMatch { fields: UNIT_FIELDS.map(str::to_owned).into(), values });
    }
    for (field, values) in matches {
        if values.is_empty() || !entries::is_name(field.as_bytes()) {
            let help = Some(
                "write the name in upper case, with at least one value: _TRANSPORT: [kernel]".to_owned(),
            );
            diags.error(given.key_at(&["matches", &field]), "no entry can match this", "this field", help);
            return None;
        }
        let values = to_patterns(values.into_iter(), &given.at(&["matches", &field]), diags)?;
        conditions.push(FieldMatch { fields: vec![field], values });
    }

    let journalctl = Journalctl { directory: directory.map(|path| given.dir.join(path)) };
    Some(Box::new(Journald { journalctl, decoder: JournalDecoder::new(conditions, max_line_bytes) }))
}

fn to_patterns(
    texts: impl Iterator<Item = String>,
    given: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Vec<Pattern>> {
    let patterns = texts.map(|text| Pattern::new(&text)).collect::<Result<_, _>>();
    patterns.map_err(|error| diags.error(given.range(), "invalid pattern", error.msg, None)).ok()
}

/// The `journald` source.
struct Journald {
    journalctl: Journalctl,
    decoder: JournalDecoder,
}

impl Source for Journald {
    fn schema(&self) -> Schema {
        relayed_schema(KIND.name)
    }

    fn has_envelopes(&self) -> bool {
        true
    }

    fn resumes(&self) -> bool {
        true
    }

    fn probe(&self) -> Option<BoxFuture<'static, Result<String, String>>> {
        let journalctl = self.journalctl.clone();
        Some(Box::pin(async move {
            Ok(journalctl.check().await?.unwrap_or_else(|| "the journal is readable".to_owned()))
        }))
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(follower::run(self.journalctl, self.decoder, sender, mode, shutdown))
    }
}

#[cfg(test)]
mod tests;
