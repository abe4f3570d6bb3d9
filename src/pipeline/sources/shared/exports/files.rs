//! Replaces the exports, bundles and pipes among a source's files by temporary files of lines.
//!
//! A member's name decides only the last part of its path, and links are skipped, so a bundle cannot write elsewhere.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tempfile::TempDir;

use super::{Export, ExportOptions, HEAD_BYTES, report_damage};
use crate::base::lexer::encoding::TextEncoding;
use crate::base::lexer::limited_input::Limited;
use crate::base::lexer::tar_members::{for_each_member, skip_padding};
use crate::base::sorting::SharedSort as _;
use crate::base::telemetry::Progress;
use crate::base::text::human::blank_controls;
use crate::pipeline::sources::shared::block_index::{is_exported, is_indexed};
use crate::pipeline::sources::shared::file_reader::{decompress_stream, is_tar, is_zip};
use crate::pipeline::sources::shared::{Shutdown, dated_names};

/// Limits on all bundles of a run.
const MAX_MEMBERS: usize = 100_000;
const MAX_NAME_BYTES: usize = 16 << 20;
const MAX_UNPACKED_BYTES: u64 = 64 << 30;

/// The bytes that usually show one of mcpp's own exports, which needs no further look.
const FIRST_LINE_BYTES: u64 = 2048;

/// Bundles within bundles are unpacked to this depth.
const MAX_DEPTH: usize = 2;

/// The files to read. The temporary ones are deleted on drop.
#[derive(Debug, Default)]
pub(crate) struct UnwrappedFiles {
    pub(crate) paths: Vec<PathBuf>,
    /// The name that the user knows each temporary file by.
    pub(crate) names: HashMap<PathBuf, String>,
    /// For the names that differ from another only by a date, the name without it.
    pub(crate) undated: HashMap<String, String>,
    /// The exports and bundles, which must not be read beside their contents.
    pub(crate) replaced: HashSet<PathBuf>,
    /// The length of the longest row of an export. A cut row would have no fields.
    pub(crate) longest_row: usize,
    dir: Option<TempDir>,
}

impl UnwrappedFiles {
    /// Converts the files that need it. Failures are logged and counted; a file that cannot be opened is left to the reader.
    /// Without `options`, it only copies the pipes.
    pub(crate) fn new(
        paths: Vec<PathBuf>,
        pipes: &[PathBuf],
        options: Option<ExportOptions>,
        encoding: TextEncoding,
        progress: &Progress,
        shutdown: &Shutdown,
    ) -> UnwrappedFiles {
        let (files, folders) = Default::default();
        let mut work = Unwrapping {
            files,
            folders,
            members: 0,
            room: MAX_UNPACKED_BYTES,
            name_bytes: 0,
            options,
            encoding,
            progress,
            shutdown,
        };
        for path in paths {
            work.add(&path, &path.to_string_lossy(), 0);
        }
        for pipe in pipes {
            work.add_pipe(pipe);
        }

        let mut files = work.files;
        files.paths.shared_sort();
        let name_of = |path: &PathBuf| {
            files.names.get(path).cloned().unwrap_or_else(|| path.to_string_lossy().into_owned())
        };
        files.undated = dated_names::group(files.paths.iter().map(name_of));
        files
    }
}

struct Unwrapping<'a> {
    files: UnwrappedFiles,
    /// The temporary folder for each original one, which keeps rotated files together.
    folders: HashMap<String, PathBuf>,
    members: usize,
    /// Of all members.
    name_bytes: usize,
    room: u64,
    options: Option<ExportOptions>,
    encoding: TextEncoding,
    progress: &'a Progress,
    shutdown: &'a Shutdown,
}

/// A reader that fails after Ctrl-C.
struct Interruptible<'a, R>(R, &'a Shutdown);

impl<R: Read> Read for Interruptible<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if *self.1.borrow() { Err(io::Error::other("interrupted")) } else { self.0.read(buf) }
    }
}

/// How long a read of a silent pipe waits, which is the delay after Ctrl-C.
const PIPE_PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// A pipe whose reads end with [`io::ErrorKind::Interrupted`] while it is silent, so that a copy can stop.
struct PatientPipe(File);

impl PatientPipe {
    /// Does not wait for a writer.
    fn open(path: &Path) -> io::Result<PatientPipe> {
        let pipe =
            rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
        Ok(PatientPipe(File::from(pipe)))
    }
}

impl Read for PatientPipe {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // Before its first writer, a named pipe reads as ended, but is not ready.
        let ready = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&PIPE_PATIENCE))?;
        if ready == 0 {
            return Err(io::ErrorKind::Interrupted.into());
        }

        match rustix::io::read(&self.0, buf) {
            Err(Errno::AGAIN) => Err(io::ErrorKind::Interrupted.into()),
            done => Ok(done?),
        }
    }
}

/// A whole tar archive ends in a block of zeros.
const TAR_BLOCK: usize = 512;

/// A reader that counts the zeros at the end of its bytes so far.
struct TrailingZeros<R>(R, usize);

impl<R: Read> Read for TrailingZeros<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buf)?;
        self.1 = buf[..length].iter().rev().position(|byte| *byte != 0).unwrap_or(self.1 + length);
        Ok(length)
    }
}

impl Unwrapping<'_> {
    fn add(&mut self, path: &Path, name: &str, depth: usize) {
        match self.replace(path, name, depth) {
            Ok(true) => {}
            Ok(false) => return self.files.paths.push(path.to_owned()),
            Err(_) if *self.shutdown.borrow() => {}
            Err(error) => report_damage(name, &error, self.progress),
        }
        self.files.replaced.insert(path.to_owned());
    }

    /// Copies a pipe to its end, and adds the copy like any file.
    fn add_pipe(&mut self, path: &Path) {
        let name = path.to_string_lossy();
        let copied =
            PatientPipe::open(path).and_then(|pipe| self.add_member(name.to_string(), pipe, None, 0));
        if let Err(error) = copied
            && !*self.shutdown.borrow()
        {
            report_damage(&name, &error, self.progress);
        }
        self.files.replaced.insert(path.to_owned());
    }

    /// Returns `false` for an ordinary log.
    fn replace(&mut self, path: &Path, name: &str, depth: usize) -> io::Result<bool> {
        let Some(options) = self.options.clone() else { return Ok(false) };
        let shutdown = self.shutdown;
        let open_as = |encoding| {
            let text = decompress_stream(File::open(path)?, encoding)?;
            io::Result::Ok(Interruptible(text, shutdown))
        };
        // A bundle is no text, so the named encoding applies only to its members.
        let open = || open_as(TextEncoding::default());
        let Some(mut text) = (!is_indexed(path)).then(open).and_then(Result::ok) else { return Ok(false) };

        // The full read reports damage.
        let mut head = Vec::new();
        drop((&mut text).take(FIRST_LINE_BYTES).read_to_end(&mut head));
        if head.split(|byte| *byte == b'\n').next().is_some_and(is_exported) {
            return Ok(false);
        }
        drop(text.take((HEAD_BYTES - head.len()) as u64).read_to_end(&mut head));
        if !self.encoding.is_utf8() && !is_zip(&head) && !is_tar(&head) {
            head.clear();
            drop(open_as(self.encoding)?.take(HEAD_BYTES as u64).read_to_end(&mut head));
        }
        if is_zip(&head) && depth < MAX_DEPTH {
            let allowance = Cell::new(MAX_NAME_BYTES as u64);
            let refusal = "its list of files exceeds 16 MiB; unpack the logs that you need";
            let mut bundle =
                zip::ZipArchive::new(Limited { input: File::open(path)?, allowance: &allowance, refusal })?;
            allowance.set(u64::MAX);
            for at in 0..bundle.len() {
                match bundle.by_index(at) {
                    Ok(member) if member.is_file() => {
                        let own = format!("{name}/{}", String::from_utf8_lossy(member.name_raw()));
                        let time = member.last_modified().and_then(|time| {
                            let day = chrono::NaiveDate::from_ymd_opt(
                                time.year().into(),
                                time.month().into(),
                                time.day().into(),
                            );
                            Some(
                                day?.and_hms_opt(
                                    time.hour().into(),
                                    time.minute().into(),
                                    time.second().into(),
                                )?
                                .and_utc()
                                .into(),
                            )
                        });
                        self.add_member(own, member, time, depth)?;
                    }
                    Ok(_) => {}
                    Err(error) => report_damage(
                        name,
                        &io::Error::other(format!("file {}: {error}; use `unzip`", at + 1)),
                        self.progress,
                    ),
                }
            }
        } else if is_tar(&head) && depth < MAX_DEPTH {
            let mut bundle = io::BufReader::new(TrailingZeros(open()?, 0));
            // This reads joined archives, and the checksum at the end of a compressed one.
            while skip_padding(&mut bundle)? {
                for_each_member(&mut bundle, |member| {
                    self.add_tar_member(name, member, depth).map(|()| true)
                })?;
            }
            if bundle.into_inner().1 < TAR_BLOCK {
                return Err(io::Error::other("it is cut; copy it again"));
            }
        } else if let Some(export) = Export::detect(&head, &options) {
            let text = open_as(self.encoding)?;
            let (lines, mut file) = self.create(name)?;
            if !self.encoding.is_utf8() {
                // The mark keeps the reader from decoding the lines again.
                file.write_all("\u{feff}".as_bytes())?;
            }
            self.files.paths.push(lines);
            let out = BufWriter::with_capacity(256 << 10, &file);
            export.convert(name, text, out, options, self.progress, &mut self.files.longest_row)?;
            // It shows the zone of the times, and completes the dates that lack a year.
            file.set_modified(path.metadata()?.modified()?)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn add_tar_member(
        &mut self,
        bundle: &str,
        member: &mut tar::Entry<'_, impl Read>,
        depth: usize,
    ) -> io::Result<()> {
        let (kind, time) = (member.header().entry_type(), member.header().mtime().ok());
        if !kind.is_file() && !kind.is_gnu_sparse() {
            return Ok(());
        }

        let name =
            format!("{bundle}/{}", String::from_utf8_lossy(&member.path_bytes()).trim_start_matches("./"));
        let time = time.and_then(|time| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(time)));
        self.add_member(name, member, time, depth)
    }

    /// `modified` completes the dates that lack a year.
    fn add_member(
        &mut self,
        name: String,
        member: impl Read,
        modified: Option<SystemTime>,
        depth: usize,
    ) -> io::Result<()> {
        // The Finder's metadata.
        if name.rsplit('/').next().is_some_and(|last| last.starts_with("._") || last == ".DS_Store") {
            return Ok(());
        }
        self.name_bytes += name.len();
        if self.name_bytes > MAX_NAME_BYTES {
            let limit = MAX_NAME_BYTES >> 20;
            return Err(io::Error::other(format!(
                "the names of its files exceed {limit} MiB; unpack the logs that you need"
            )));
        }

        let name = blank_controls(&name);
        let (path, mut file) = self.create(&name)?;
        let copied = io::copy(&mut Interruptible(member.take(self.room), self.shutdown), &mut file);
        modified.map_or(Ok(()), |time| file.set_modified(time))?;
        (self.room, self.members) = (self.room - file.metadata()?.len(), self.members + 1);
        if self.room == 0 || self.members > MAX_MEMBERS {
            let limits = format!("{MAX_MEMBERS} files or {} GiB", MAX_UNPACKED_BYTES >> 30);
            return Err(io::Error::other(format!(
                "it has more than {limits}; unpack the logs that you need"
            )));
        }
        self.add(&path, &name, depth + 1);
        copied.map(drop)
    }

    /// Creates the temporary file for a name.
    fn create(&mut self, name: &str) -> io::Result<(PathBuf, File)> {
        let no_room =
            |cause| io::Error::other(format!("cannot create a temporary file: {cause}; set TMPDIR"));
        let private = || {
            tempfile::Builder::new().prefix("mcpp-").permissions(fs::Permissions::from_mode(0o700)).tempdir()
        };
        let dir = self.files.dir.take().map_or_else(private, Ok).map_err(no_room)?;
        let dir = self.files.dir.insert(dir);
        let (parent, last) = name.rsplit_once('/').unwrap_or(("", name));
        let last = match &last[last.ceil_char_boundary(last.len().saturating_sub(255))..] {
            "" | "." | ".." => "log",
            last => last,
        };
        if self.folders.get(parent).is_none_or(|folder| folder.join(last).exists()) {
            let folder = dir.path().join(format!("{:06}", self.files.names.len()));
            fs::create_dir_all(&folder).map_err(no_room)?;
            self.folders.insert(parent.to_owned(), folder);
        }
        let path = self.folders[parent].join(last);
        self.files.names.insert(path.clone(), name.to_owned());
        Ok((path.clone(), File::create_new(path).map_err(no_room)?))
    }
}
