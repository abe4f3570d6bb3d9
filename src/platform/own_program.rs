//! Facts about the running program's file.

use std::path::{Path, PathBuf};

/// The entry of Linux's auxiliary vector with the dynamic loader's address.
const AT_BASE: usize = 7;

/// On Linux, the running program, also after its file is replaced.
pub const RUNNING_FILE: &str = "/proc/self/exe";

/// The file name of a bundle's loader. Linux takes it for the running program.
pub(super) const BUNDLED_LOADER: &str = "mcpp-loader";

/// How the running program gets its libraries. Only the final link decides that, so it is unknown at compile time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Linkage {
    /// It contains them, and runs in any Linux image.
    Static,
    /// This loader of the machine provides them.
    Dynamic(PathBuf),
    /// It runs from the bundle in this folder.
    Bundled(PathBuf),
    /// The system is not Linux, or has no `/proc`.
    Unknown,
}

impl Linkage {
    /// Examines the running program.
    pub fn detect() -> Linkage {
        if let Ok(program) = std::fs::read_link(RUNNING_FILE)
            && program.ends_with(BUNDLED_LOADER)
            && let Some(folder) = program.ancestors().nth(2)
        {
            return Linkage::Bundled(folder.to_owned());
        }

        match loader_address() {
            Some(0) => Linkage::Static,
            Some(address) => file_mapped_at(address).map_or(Linkage::Unknown, Linkage::Dynamic),
            None => Linkage::Unknown,
        }
    }
}

fn loader_address() -> Option<usize> {
    let vector = std::fs::read("/proc/self/auxv").ok()?;
    let words: Vec<usize> = vector.as_chunks().0.iter().map(|word| usize::from_ne_bytes(*word)).collect();
    let [_, address] = words.as_chunks().0.iter().find(|[key, _]| *key == AT_BASE)?;
    Some(*address)
}

fn file_mapped_at(address: usize) -> Option<PathBuf> {
    let maps = std::fs::read("/proc/self/maps").ok()?;
    let maps = String::from_utf8_lossy(&maps);
    let start = format!("{address:08x}-");
    let line = maps.lines().find(|line| line.starts_with(&start))?;
    Some(Path::new(&line[line.find('/')?..]).to_owned())
}
