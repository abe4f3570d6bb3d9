//! `file`: reads text, NDJSON, JSON arrays or container logs, once or as the files grow.
//!
//! * Format and compression are detected from the content.
//! * Rotated files among the paths (`a.log.1`, `a.log-20250127.gz`) are the backlog of their current file.
//! * An unreadable file causes a warning and does not stop the others.
//!
//! If a compressed file or a JSON array grows, its new lines are read once it has been unchanged for two seconds, or else
//! after two seconds and one more for each MiB of its size.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::container_files::docker_origin;
use crate::base::config::canonical_path::Inode;
use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Origin, Schema, SharedOrigin};
use crate::base::net::tasks;
use crate::mcp::desktop::server_of_log;
use crate::pipeline::sources::shared::decode::template_of;
use crate::pipeline::sources::shared::exports::{MAX_ROW, UnwrappedFiles};
use crate::pipeline::sources::shared::file_reader::{self, FileTarget, PathsProvider, ReadOptions};
use crate::pipeline::sources::shared::path_patterns::{PathPatterns, is_pipe, longest, validate_line_limit};
use crate::pipeline::sources::shared::{
    RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender, text_schema,
};

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "file",
    summary: "reads files, once or as they grow",
    schema: || schemars::schema_for!(FileSettings),
    build,
};

/// Reads and follows files: text, NDJSON, JSON arrays, and the logs of Docker and Kubernetes, also compressed. The prefixes
/// of `docker logs -t`, `docker compose logs`, `kubectl logs --prefix --timestamps` and `stern` give a line its deployment
/// and time. [Log files](../reference/files.md) explains rotation and where reading starts.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FileSettings {
    /// Paths and globs (`logs/*.log`, `**/*.log.gz`); relative ones start from the pipeline file's directory.
    pub paths: Vec<String>,
    /// Paths and globs of files to exclude. An entry without a slash matches a file name in any directory.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// Follow new lines and new files. With `false` or `--once`, stop at the end of the files.
    #[serde(default = "crate::base::config::yes")]
    pub follow: bool,
    /// Deployment name for lines that do not carry one.
    pub deployment: Option<String>,
    /// Give a file in the directory of a Docker container that container's name, id, image and labels.
    #[serde(default)]
    pub docker_metadata: bool,
    /// Keep each line as it is, including a container engine's framing or a tool's prefix.
    #[serde(default)]
    pub verbatim: bool,
    /// The [encoding](../reference/files.md#long-lines-and-encodings) of files without a byte order mark, such as `windows-1252`. Default: UTF-8.
    pub encoding: Option<String>,
    /// Skip the existing lines of a newly found file whose last change is older than this, such as `48h`. Lines added
    /// later are read.
    pub ignore_older: Option<Interval>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: FileSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    let paths = PathPatterns::from_settings(given, diags, &settings.paths, &settings.exclude);
    let encoding = given.encoding_at(&["encoding"], settings.encoding.as_deref(), diags)?;
    Some(Box::new(FileSource {
        files: GlobPaths {
            paths: paths?,
            unwrapped: None,
            deployment: settings.deployment,
            docker_metadata: settings.docker_metadata,
            options: ReadOptions { encoding, ..ReadOptions::new(settings.verbatim, settings.ignore_older) },
        },
        follow: settings.follow,
        max_line_bytes: longest?,
    }))
}

/// The `file` source.
#[derive(Debug)]
pub struct FileSource {
    files: GlobPaths,
    follow: bool,
    max_line_bytes: usize,
}

impl Source for FileSource {
    fn schema(&self) -> Schema {
        let mut schema = text_schema("file");
        schema.without_containers = !self.files.docker_metadata;
        schema
    }

    fn resumes(&self) -> bool {
        true
    }

    fn skip_output(&mut self, file: Inode) {
        self.files.paths.skip_output(file);
    }

    fn paths(&self) -> Option<&PathPatterns> {
        Some(&self.files.paths)
    }

    fn selection_warning(&self) -> Option<String> {
        self.files.paths.exclusion_warning()
    }

    fn is_finite(&self) -> bool {
        !self.follow
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mut mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        mode.once |= !self.follow;
        // A pipeline saves positions, which a temporary copy of a pipe cannot keep.
        let is_command = sender.exports().is_some() || sender.date_test().is_none();
        let pipes = if mode.once && is_command { self.files.paths.pipes() } else { Vec::new() };
        let mut missing = self.files.paths.missing();
        missing.retain(|name| !pipes.iter().any(|pipe| pipe.as_path() == Path::new(name)));
        let is_hopeless = mode.once || missing.iter().all(|name| is_pipe(Path::new(name)));
        // A missing file with a saved position may continue in a rotated file.
        if is_hopeless
            && !missing.is_empty()
            && missing.len() == self.files.paths.count()
            && sender.unclaimed().is_empty()
        {
            let message = missing.iter().map(|name| describe_missing(name)).collect::<Vec<_>>().join("; ");
            sender.ready();
            return Box::pin(async { Err(SourceError::Nothing(message)) });
        }
        if mode.once {
            sender.progress().read.failed.add(missing.len() as u64);
        }
        let is_all_found = missing.is_empty();
        for name in missing {
            tracing::warn!(
                "{}{}",
                describe_missing(name),
                if mode.once || is_pipe(Path::new(name)) { "" } else { "; waiting for it to appear" }
            );
        }
        if let Some(warning) = self.selection_warning() {
            tracing::warn!("{warning}");
        }
        let patterns = self.files.paths.describe();
        let mut longest = self.max_line_bytes;
        let mut finder = self.files;
        Box::pin(tasks::run_blocking(move || {
            if mode.once {
                let paths = finder.paths.list();
                // A directory that cannot be listed may have logs.
                let failed = &sender.progress().read.failed;
                failed.add(u64::from(finder.paths.failure().is_some() && is_all_found));
                let encoding = finder.options.encoding;
                let options = sender.exports();
                if options.is_some() || !pipes.is_empty() {
                    let files =
                        UnwrappedFiles::new(paths, &pipes, options, encoding, sender.progress(), &shutdown);
                    longest = longest.max(files.longest_row.min(MAX_ROW));
                    finder.unwrapped = Some(files);
                }
            }
            file_reader::run(Box::new(finder), &patterns, longest, &sender, mode, shutdown)?;
            sender.confirm_last_read();
            Ok(())
        }))
    }
}

/// Why there is nothing to read at a path.
fn describe_missing(name: &str) -> String {
    let path = Path::new(name);
    if let Some(denied) =
        path.metadata().err().filter(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
    {
        format!("cannot read {name}: {denied}")
    } else if !path.exists() && name.contains(['*', '?', '[']) {
        format!("no file matches {name}")
    } else if path.is_dir() {
        format!("{name} is a directory; use '{}/*' to read the files in it", name.trim_end_matches('/'))
    } else if is_pipe(path) {
        format!(
            "{name} is a pipe, which cannot be followed or resumed; send it to standard input, and read that with `-` or the `stdin` source"
        )
    } else if path.exists() {
        format!("{name} is not a regular file; send its text to standard input")
    } else {
        format!("no such file: {name}")
    }
}

/// The files that the source's patterns match.
#[derive(Debug)]
pub(crate) struct GlobPaths {
    pub(crate) paths: PathPatterns,
    /// The matches, with exports and bundles unwrapped, if the run asks for that.
    pub(crate) unwrapped: Option<UnwrappedFiles>,
    pub(crate) deployment: Option<String>,
    pub(crate) docker_metadata: bool,
    pub(crate) options: ReadOptions,
}

impl PathsProvider for GlobPaths {
    fn paths(&mut self) -> Vec<PathBuf> {
        self.unwrapped.as_ref().map_or_else(|| self.paths.list(), |files| files.paths.clone())
    }

    fn is_unchanged(&self) -> bool {
        self.paths.is_unchanged()
    }

    fn failure(&self) -> Option<&str> {
        self.paths.failure()
    }

    fn dirs(&self) -> Vec<&Path> {
        self.paths.deciding_dirs()
    }

    fn matches_path(&self, path: &Path) -> bool {
        let Some(files) = &self.unwrapped else { return self.paths.matches_path(path) };
        (self.paths.matches_path(path) || files.names.contains_key(path)) && !files.replaced.contains(path)
    }

    fn names_folder(&self, dir: &Path) -> bool {
        self.paths.names_folder(dir)
    }

    fn describe(&mut self, path: &Path, backlog: Vec<PathBuf>) -> Option<FileTarget> {
        let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let named = template_of(&stem).is_some().then_some(stem);
        let deployment = self.deployment.clone().or(named);
        let container = self.docker_metadata.then(|| docker_origin(path)).flatten();
        let original = self.unwrapped.as_ref().and_then(|files| files.names.get(path));
        let of_client = server_of_log(original.map_or(path, Path::new)).filter(|_| self.deployment.is_none());
        let origin = container
            .or(of_client.map(|(client, server)| client.to_origin(server)))
            .unwrap_or_else(|| Origin::of_deployment(deployment));
        let key: Arc<str> = path.to_string_lossy().into();
        let name = original.map_or(key.clone(), |name| name.as_str().into());

        let mut origin = SharedOrigin::new(origin);
        if let Some(undated) = self.unwrapped.as_ref().and_then(|files| files.undated.get(&*name)) {
            Arc::make_mut(&mut origin).undated_name = Some(undated.clone());
        }
        Some(FileTarget {
            path: path.into(),
            name,
            key,
            origin,
            backlog: Some(backlog),
            tracks_streams: false,
            container: None,
        })
    }

    fn options(&self) -> ReadOptions {
        self.options
    }
}
