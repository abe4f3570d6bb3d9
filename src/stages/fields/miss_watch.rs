//! Reports a stage that has had no effect because no event has the field that it reads.
//!
//! `check` cannot know a record's own fields, so the warning comes during the run: after enough events, or at the end
//! of a shorter run.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::config::secret_masking;
use crate::event::{Batch, Field};

/// A field that this many events lack, before any has it, is probably a mistake.
const MISSES_BEFORE_WARNING: usize = 100;

/// Logs a warning once, unless one of the first events has the field.
pub struct MissWatch {
    field: Field,
    warning: String,
    /// The events so far, which all lacked the field. At [`MISSES_BEFORE_WARNING`] the watch has ended.
    misses: AtomicUsize,
}

impl MissWatch {
    /// Watches for `field`. Its name may be a variable's value, so the warning is masked.
    pub fn new(field: Field, warning: String) -> MissWatch {
        MissWatch { field, warning: secret_masking::mask(&warning), misses: AtomicUsize::new(0) }
    }

    /// Looks at the events of a batch.
    pub fn observe(&self, batch: &Batch) {
        self.observe_effect(batch, || {
            batch.alive().any(|row| batch.has_value(row, self.field, self.field.name()))
        });
    }

    /// Like [`MissWatch::observe`], for a stage that needs more than the field to have an effect.
    pub fn observe_effect(&self, batch: &Batch, had_effect: impl FnOnce() -> bool) {
        if self.misses.load(Ordering::Relaxed) >= MISSES_BEFORE_WARNING {
            return;
        }
        if had_effect() {
            return self.misses.store(MISSES_BEFORE_WARNING, Ordering::Relaxed);
        }
        let misses = batch.alive().count();
        let before = self.misses.fetch_add(misses, Ordering::Relaxed);
        if before < MISSES_BEFORE_WARNING && before + misses >= MISSES_BEFORE_WARNING {
            tracing::warn!("{}", self.warning);
        }
    }
}

impl Drop for MissWatch {
    fn drop(&mut self) {
        if (1..MISSES_BEFORE_WARNING).contains(self.misses.get_mut()) {
            tracing::warn!("{}", self.warning);
        }
    }
}
