//! A bundle: a folder with mcpp, its loader and its libraries, which runs in any Linux image.
//!
//! * [`PROGRAM`] is the entry point: the launcher of `bundle/launcher.c`, or a static mcpp by itself. The rest is in `lib/`.
//! * Only an empty folder or an earlier bundle is written to.
//! * The folder keeps its inode and its files are replaced by renaming, so containers that mount it keep running.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::own_program::{BUNDLED_LOADER, Linkage, RUNNING_FILE};

/// The file that starts mcpp.
pub const PROGRAM: &str = "mcpp";

/// The default folder, below the user's home.
pub const DEFAULT_FOLDER: &str = ".local/share/mcpp/bundle";

const LIBRARIES: &str = "lib";

/// The directory with the new files, until they are in place.
const STAGED: &str = ".mcpp-new";

/// Marks a folder as a bundle.
const MARK: &str = "mcpp-bundle.txt";
const MARK_TEXT: &str =
    "`mcpp bundle` wrote this folder, and replaces `mcpp` and `lib` when it runs again.\n";

/// Empty if the build could not compile it.
const LAUNCHER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/launcher"));

/// Before version 2.34, glibc loads these to resolve a host name.
const NAME_SERVICES: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// Why no bundle was written.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// This system or build has no bundles.
    #[error(
        "cannot bundle this mcpp: that needs a direct start on Linux for x86-64 or ARM64, with /proc; mount the mcpp of a Linux package instead"
    )]
    Unsupported,
    /// The running program is part of a bundle.
    #[error("this mcpp runs from the bundle {}; copy that folder, or run the installed mcpp", .0.display())]
    Bundled(PathBuf),
    /// The folder has the user's own files.
    #[error("{} is neither empty nor a bundle; name another folder", .0.display())]
    Occupied(PathBuf),
    /// The loader did not list the libraries.
    #[error("cannot list mcpp's libraries with {}: {cause}; mount the mcpp of a Linux package instead", loader.display())]
    Libraries {
        /// The machine's loader.
        loader: PathBuf,
        /// Its error.
        cause: io::Error,
    },
    /// The written bundle does not start.
    #[error("cannot run the bundle {}: {cause}; name a folder whose file system allows programs", folder.display())]
    Run {
        /// The bundle's folder.
        folder: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// A file could not be copied.
    #[error("cannot write the bundle {}: {cause}; {}", folder.display(), remedy(cause))]
    Write {
        /// The bundle's folder.
        folder: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
}

fn remedy(cause: &io::Error) -> &'static str {
    if cause.kind() == io::ErrorKind::PermissionDenied {
        "name another folder, or remove this one if Docker has created it as root for a container that started too early"
    } else {
        "name another folder"
    }
}

/// A file of `lib/`.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    name: OsString,
    source: PathBuf,
}

/// Whether the running program can write a bundle.
pub fn is_supported(linkage: &Linkage) -> bool {
    match linkage {
        Linkage::Static => true,
        Linkage::Dynamic(_) => !LAUNCHER.is_empty(),
        Linkage::Bundled(_) | Linkage::Unknown => false,
    }
}

/// Whether `mcpp bundle` has written to `folder`.
pub fn exists(folder: &Path) -> bool {
    folder.join(MARK).is_file()
}

/// Whether `folder` has a bundle of the running, dynamically linked program, with its present libraries.
pub fn is_current(folder: &Path) -> bool {
    let Linkage::Dynamic(loader) = Linkage::detect() else { return false };
    let version = |path: &Path| fs::metadata(path).and_then(|file| Ok((file.len(), file.modified()?))).ok();
    let is_bundled = |part: &Part| {
        let bundled = version(&folder.join(LIBRARIES).join(&part.name));
        bundled.is_some() && bundled == version(&part.source)
    };

    folder.join(PROGRAM).is_file()
        && parts_of_running_program(&loader).is_ok_and(|parts| parts.iter().all(is_bundled))
}

/// Writes a bundle of the running program to `folder`.
pub fn write(folder: &Path) -> Result<(), BundleError> {
    let parts = match Linkage::detect() {
        Linkage::Bundled(own) => return Err(BundleError::Bundled(own)),
        linkage if !is_supported(&linkage) => return Err(BundleError::Unsupported),
        Linkage::Dynamic(loader) => {
            parts_of_running_program(&loader).map_err(|cause| BundleError::Libraries { loader, cause })?
        }
        Linkage::Static | Linkage::Unknown => Vec::new(),
    };

    let failed = |cause| BundleError::Write { folder: folder.to_owned(), cause };
    fs::create_dir_all(folder).map_err(failed)?;
    let lock = File::open(folder).map_err(failed)?;
    // Some network file systems have no locks. Only a second `mcpp bundle` at the same time needs one.
    drop(lock.lock());

    // A new volume may have this directory.
    let mut entries = fs::read_dir(folder).map_err(failed)?;
    let is_empty = entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"));
    if !is_empty && !exists(folder) {
        return Err(BundleError::Occupied(folder.to_owned()));
    }

    let staged = folder.join(STAGED);
    let replaced = replace_files(folder, &staged, &parts);
    let removed = unless_missing(fs::remove_dir_all(&staged)).map_err(failed);
    replaced.and(removed)
}

/// The running program, its loader and its libraries.
fn parts_of_running_program(loader: &Path) -> io::Result<Vec<Part>> {
    let program = format!("/proc/{}/exe", std::process::id());
    let listing = succeed(Command::new(loader).args(["--list", &program]).env_remove("LD_PRELOAD"))?;
    let mut parts = listed_libraries(&listing);

    let glibc = parts.iter().find(|part| part.name == "libc.so.6").map(|part| part.source.clone());
    for name in NAME_SERVICES {
        if let Some(source) = glibc.as_ref().map(|glibc| glibc.with_file_name(name))
            && source.is_file()
        {
            parts.push(Part { name: name.into(), source });
        }
    }

    parts.push(Part { name: BUNDLED_LOADER.into(), source: loader.to_owned() });
    parts.push(Part { name: PROGRAM.into(), source: RUNNING_FILE.into() });
    Ok(parts)
}

/// Reads the lines `NAME => PATH (ADDRESS)` of a loader's list. The others name the loader and the kernel's own library.
fn listed_libraries(listing: &[u8]) -> Vec<Part> {
    let mut parts = Vec::new();
    for line in listing.split(|byte| *byte == b'\n') {
        let line = line.trim_ascii();
        let Some(arrow) = memchr::memmem::find(line, b" => /") else { continue };
        let Some(address) = memchr::memmem::rfind(line, b" (0x") else { continue };

        let name = &line[..arrow];
        let source = line.get(arrow + b" => ".len()..address).unwrap_or_default();
        if !name.contains(&b'/') {
            parts.push(Part {
                name: OsStr::from_bytes(name).into(),
                source: OsStr::from_bytes(source).into(),
            });
        }
    }
    parts
}

/// Writes the new files to `staged`, and puts them in place only if they run.
fn replace_files(folder: &Path, staged: &Path, parts: &[Part]) -> Result<(), BundleError> {
    let failed = |cause| BundleError::Write { folder: folder.to_owned(), cause };
    mark(folder).map_err(failed)?;
    stage(staged, parts).map_err(failed)?;
    try_out(staged).map_err(|cause| BundleError::Run { folder: folder.to_owned(), cause })?;

    exchange(&staged.join(LIBRARIES), &folder.join(LIBRARIES)).map_err(failed)?;
    fs::rename(staged.join(PROGRAM), folder.join(PROGRAM)).map_err(failed)
}

fn mark(folder: &Path) -> io::Result<()> {
    if !exists(folder) {
        fs::write(folder.join(MARK), MARK_TEXT)?;
        fs::set_permissions(folder.join(MARK), Permissions::from_mode(0o644))?;
    }

    let mode = fs::metadata(folder)?.permissions().mode();
    fs::set_permissions(folder, Permissions::from_mode(mode | 0o755))
}

/// Writes a whole bundle to `staged`. Without `parts`, the running program is static.
fn stage(staged: &Path, parts: &[Part]) -> io::Result<()> {
    // An interrupted run may have left it.
    unless_missing(fs::remove_dir_all(staged))?;

    let libraries = staged.join(LIBRARIES);
    let program = staged.join(PROGRAM);
    fs::create_dir_all(&libraries)?;
    open_to_all(&libraries)?;
    for part in parts {
        copy(&part.source, &libraries.join(&part.name))?;
    }

    if parts.is_empty() {
        return copy(Path::new(RUNNING_FILE), &program);
    }
    fs::write(&program, LAUNCHER)?;
    File::open(&program)?.sync_data()?;
    open_to_all(&program)
}

/// Gives the directory `new` the place of `old`. Where the file system can swap them, a starting container always finds one.
fn exchange(new: &Path, old: &Path) -> io::Result<()> {
    if renameat_with(CWD, new, CWD, old, RenameFlags::EXCHANGE).is_ok() {
        return Ok(());
    }

    // `old` may be missing, and file systems and sandboxes refuse a swap with various errors.
    unless_missing(fs::remove_dir_all(old))?;
    fs::rename(new, old)
}

/// Runs the bundle once. A bind mount keeps options such as `noexec`, so a container would fail alike.
fn try_out(folder: &Path) -> io::Result<()> {
    succeed(Command::new(folder.join(PROGRAM)).arg("--version")).map(drop)
}

/// Returns the output of a command, or its complaint as the error.
fn succeed(command: &mut Command) -> io::Result<Vec<u8>> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "{} ({})",
            String::from_utf8_lossy(&output.stderr).trim(),
            output.status
        )));
    }
    Ok(output.stdout)
}

/// Copies a file with its time, by which [`is_current`] knows it.
fn copy(source: &Path, target: &Path) -> io::Result<()> {
    let mut from = File::open(source)?;
    let mut to = File::create(target)?;
    io::copy(&mut from, &mut to)?;
    // After a power loss, a file with the right time must have its contents.
    to.sync_data()?;
    to.set_modified(from.metadata()?.modified()?)?;
    open_to_all(target)
}

/// A container may run as any user, whatever the umask is.
fn open_to_all(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(name: &str, source: &str) -> Part {
        Part { name: name.into(), source: source.into() }
    }

    #[test]
    fn libraries_are_read_from_the_lists_of_glibc_and_musl() {
        let glibc = "\tlinux-vdso.so.1 (0x00007ffd4b5f1000)\n\
                     \tlibz.so.1 => /opt/my (0x) libs/libz.so.1 (0x00007f3a9c1e5000)\n\
                     \tlibc.so.6 => /lib64/libc.so.6 (0x00007f3a9c004000)\n\
                     \t/lib64/ld-linux-x86-64.so.2 => /usr/lib64/ld-linux-x86-64.so.2 (0x00007f3aa0228000)\n";
        assert_eq!(
            listed_libraries(glibc.as_bytes()),
            [part("libz.so.1", "/opt/my (0x) libs/libz.so.1"), part("libc.so.6", "/lib64/libc.so.6")]
        );

        let musl = "\t/lib/ld-musl-x86_64.so.1 (0x7f6d2a5c1000)\n\tlibgcc_s.so.1 => /usr/lib/libgcc_s.so.1 (0x7f6d2a59d000)\n";
        assert_eq!(listed_libraries(musl.as_bytes()), [part("libgcc_s.so.1", "/usr/lib/libgcc_s.so.1")]);
    }
}
