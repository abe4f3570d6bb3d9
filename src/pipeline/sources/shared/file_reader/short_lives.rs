//! Notices the files that are created, written and removed in quick succession. The reader may never have seen them.

use std::collections::HashMap;
use std::path::PathBuf;

use notify::EventKind;
use notify::event::ModifyKind;

/// The new files that are remembered, and as many removed ones.
const MAX_FILES: usize = 1024;

/// The latest new files of the watched directories.
#[derive(Default)]
pub(super) struct ShortLives {
    /// Whether each has been written to.
    created: HashMap<PathBuf, bool>,
    removed: Vec<PathBuf>,
}

impl ShortLives {
    /// Records a notification.
    pub(super) fn record(&mut self, event: &notify::Event) {
        let Some(path) = event.paths.first() else { return };
        match event.kind {
            EventKind::Create(_) => {
                if self.created.len() >= MAX_FILES {
                    self.created.clear();
                }
                self.created.insert(path.clone(), false);
            }
            EventKind::Modify(ModifyKind::Data(_)) => {
                if let Some(is_written) = self.created.get_mut(path) {
                    *is_written = true;
                }
            }
            // Its text lives on under the other name.
            EventKind::Modify(ModifyKind::Name(_)) => drop(self.created.remove(path)),
            EventKind::Remove(_) => {
                let had_text = self.created.remove(path) == Some(true);
                if had_text && self.removed.len() < MAX_FILES {
                    self.removed.push(path.clone());
                }
            }
            _ => {}
        }
    }

    /// Forgets the files that are not meant to be read.
    pub(super) fn forget(&mut self, is_skipped: impl Fn(&PathBuf) -> bool) {
        self.created.retain(|path, _| !is_skipped(path));
    }

    /// Returns the files that had text and are gone.
    pub(super) fn take_removed(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.removed)
    }
}

#[cfg(test)]
mod tests {
    use notify::event::{CreateKind, DataChange, RemoveKind, RenameMode};

    use super::*;

    const CREATE: Option<EventKind> = Some(EventKind::Create(CreateKind::File));
    const WRITE: Option<EventKind> = Some(EventKind::Modify(ModifyKind::Data(DataChange::Any)));
    const RENAME: Option<EventKind> = Some(EventKind::Modify(ModifyKind::Name(RenameMode::From)));
    const REMOVE: Option<EventKind> = Some(EventKind::Remove(RemoveKind::File));
    const SKIP: Option<EventKind> = None;

    #[test]
    fn only_a_written_file_that_was_not_skipped_is_reported() {
        for (steps, count) in [
            (&[CREATE, WRITE, REMOVE][..], 1),
            (&[CREATE, REMOVE], 0),
            (&[WRITE, REMOVE], 0),
            (&[CREATE, WRITE, RENAME, REMOVE], 0),
            (&[CREATE, WRITE, SKIP, WRITE, REMOVE], 0),
        ] {
            let mut lives = ShortLives::default();
            for step in steps {
                match step {
                    Some(kind) => lives.record(&notify::Event::new(*kind).add_path("a.log".into())),
                    None => lives.forget(|_| true),
                }
            }
            assert_eq!(lives.take_removed().len(), count, "{steps:?}");
        }
    }
}
