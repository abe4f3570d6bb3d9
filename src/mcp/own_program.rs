//! Facts about the running program's file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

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
    /// The system is not Linux or has no `/proc`, or another program has loaded mcpp.
    Unknown,
}

impl Linkage {
    /// Examines the running program.
    pub fn detect() -> Linkage {
        let Ok(running) = std::fs::read_link(RUNNING_FILE) else { return Linkage::Unknown };
        // Linux appends ` (deleted)` once the bundle is renewed.
        let is_bundled =
            running.file_name().is_some_and(|name| name.as_bytes().starts_with(BUNDLED_LOADER.as_bytes()));
        if is_bundled {
            // Unlike the running file's path, the launcher's argument `FOLDER/lib/mcpp` never changes.
            let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
            return program
                .ancestors()
                .nth(2)
                .map_or(Linkage::Unknown, |folder| Linkage::Bundled(folder.to_owned()));
        }

        // Linux reports no loader either if the loader itself was started, with mcpp as its argument.
        let own_code = Linkage::detect as *const () as usize;
        match loader_address() {
            Some(0) if file_mapped_at(own_code) == Some(running) => Linkage::Static,
            Some(0) | None => Linkage::Unknown,
            Some(address) => file_mapped_at(address).map_or(Linkage::Unknown, Linkage::Dynamic),
        }
    }
}

fn loader_address() -> Option<usize> {
    let vector = std::fs::read("/proc/self/auxv").ok()?;
    let words: Vec<usize> = vector.as_chunks().0.iter().map(|word| usize::from_ne_bytes(*word)).collect();
    let [_, address] = words.as_chunks().0.iter().find(|[key, _]| *key == AT_BASE)?;
    Some(*address)
}

/// Searches the lines `START-END PERMISSIONS OFFSET DEVICE INODE PATH` of the process's mappings.
fn file_mapped_at(address: usize) -> Option<PathBuf> {
    let maps = std::fs::read("/proc/self/maps").ok()?;
    for line in maps.split(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        let (start, end) = text.split(' ').next()?.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        if range.contains(&address) {
            let path = &line[line.iter().position(|byte| *byte == b'/')?..];
            return Some(OsStr::from_bytes(path).into());
        }
    }
    None
}
