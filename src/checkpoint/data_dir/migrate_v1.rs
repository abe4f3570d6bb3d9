//! What version 1 kept in the data directory itself, for a pipeline that ran alone; today each has a folder of its name there.
//!
//! * Whoever takes it over holds the locks of both places: nobody writes to either meanwhile.
//! * The checkpoint goes last. Until then the next start finds everything that was not taken over.
//! * A copy of it stays as `NAME.checkpoint.v1`. In its place comes one that says only its version, and so it does for a
//!   pipeline that is new: an older mcpp refuses that and leaves everything as it is.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde_json::value::RawValue;

use super::{
    CHECKPOINT_FORMAT, CheckpointFile, DataDirError, JOURNAL_HEADER, VERSION, back_up, create_private_dir,
    file_name, io_error, lock, read_document, replace,
};

/// The state of one pipeline where version 1 had it.
#[derive(Debug)]
pub struct Older {
    dir: PathBuf,
    home: PathBuf,
    name: String,
    _locks: [File; 2],
}

impl Older {
    /// Looks for it in the data directory; `None`: there is nothing that `home`, the pipeline's own folder, does not have.
    ///
    /// # Errors
    ///
    /// A process uses it, or it cannot be read.
    pub fn find(dir: &Path, home: &Path, pipeline: &str) -> Result<Option<Older>, DataDirError> {
        let name = file_name(pipeline);
        let old = dir.join(format!("{name}.checkpoint"));
        if !is_older(&old)? {
            return Ok(None);
        }
        create_private_dir(home).map_err(|cause| io_error(home, cause))?;
        let locked = |folder: &Path| lock(&folder.join(format!("{name}.lock")));
        let locks = [locked(dir)?, locked(home)?];
        // Somebody else may have been faster.
        let there = is_older(&old)?;
        let (dir, home) = (dir.to_owned(), home.to_owned());
        Ok(there.then_some(Older { dir, home, name, _locks: locks }))
    }

    /// Whether no other pipeline had its state here: what does not say whose it is belongs to this one.
    pub fn was_alone(&self) -> Result<bool, DataDirError> {
        for entry in fs::read_dir(&self.dir).map_err(|cause| io_error(&self.dir, cause))? {
            let path = entry.map_err(|cause| io_error(&self.dir, cause))?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_others = |name: &str| name != self.name;
            if file.strip_suffix(".checkpoint.v1").is_some_and(is_others)
                // One that cannot be read was somebody's too.
                || file.strip_suffix(".checkpoint").is_some_and(is_others) && is_older(&path).unwrap_or(true)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Takes the positions over, unless the pipeline's own folder has some that were written later.
    pub fn take_positions(self) -> Result<(), DataDirError> {
        let at = |folder: &Path, ending: &str| folder.join(format!("{}.{ending}", self.name));
        let (old, new) = (at(&self.dir, "checkpoint"), at(&self.home, "checkpoint"));
        let written = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
        if written(&old) > written(&new) {
            if new.exists() {
                back_up(&new, 1)?;
            }
            let cuts = at(&self.home, "cuts");
            let bytes = match fs::read(at(&self.dir, "cuts")) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => JOURNAL_HEADER.as_bytes().to_vec(),
                read => read.map_err(|cause| io_error(&cuts, cause))?,
            };
            replace(&cuts, &bytes).map_err(|cause| io_error(&cuts, cause))?;
            let Some(document) = read_document(&old)? else { return Ok(()) };
            write(&new, document.saved)?;
        }
        back_up(&old, 1)?;
        mark(&self.dir, &self.name)?;
        for ending in ["cuts", "lock"] {
            let path = at(&self.dir, ending);
            match fs::remove_file(&path) {
                Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(io_error(&path, cause)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Tells older versions that a pipeline has its state elsewhere.
///
/// # Errors
///
/// The data directory cannot be written to.
pub fn mark(dir: &Path, pipeline: &str) -> Result<(), DataDirError> {
    let path = dir.join(format!("{}.checkpoint", file_name(pipeline)));
    if read_document(&path)?.is_some_and(|document| document.version == VERSION) {
        return Ok(());
    }
    create_private_dir(dir).map_err(|cause| io_error(dir, cause))?;
    let text = format!("in the folder {}", file_name(pipeline));
    write(&path, serde_json::value::to_raw_value(&text).map_err(|cause| io_error(&path, cause.into()))?)
}

fn is_older(checkpoint: &Path) -> Result<bool, DataDirError> {
    Ok(read_document(checkpoint)?.is_some_and(|document| document.version < VERSION))
}

fn write(path: &Path, saved: Box<RawValue>) -> Result<(), DataDirError> {
    let document = CheckpointFile { format: CHECKPOINT_FORMAT.to_owned(), version: VERSION, saved };
    let bytes = serde_json::to_vec(&document).map_err(|cause| io_error(path, cause.into()))?;
    replace(path, &bytes).map_err(|cause| io_error(path, cause))
}
