//! Decides which signals of tool calls a log shows, why it lacks the others, and which changes would add them.

mod compose;
mod diagnosis;
mod evidence;
mod quoting;
mod relay_advice;
pub mod rules;

pub use diagnosis::{Diagnosis, SIGNALS, SignalCoverage, diagnose};
pub use evidence::{Evidence, EvidenceByContainer, EvidenceScanner};
pub use relay_advice::{EntryAdvice, Installation, MountedKind, advise_entry, compose_override, how_to_read};

#[cfg(test)]
mod tests;
