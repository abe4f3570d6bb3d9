//! Where desktop clients keep their logs and their lists of servers, on macOS, on Linux and under WSL.

mod configuration;

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::base::event::time::parse_rfc3339;
use crate::base::event::{Nanos, Origin, SharedOrigin, Wrapping};
use crate::base::sorting::IntoMap as _;
pub use configuration::{ClientConfig, ServerEntry};

/// The folders for the data of applications, below a home directory of any system.
const DATA_FOLDERS: [&str; 6] = [
    ".config",
    "Library/Application Support",
    "AppData/Roaming",
    "AppData/Local",
    // The Microsoft Store redirects the last two.
    "AppData/Local/Packages/Claude_*/LocalCache/Roaming",
    "AppData/Local/Packages/Claude_*/LocalCache/Local",
];

/// The logs. `DATA` is any data folder, and `CACHE` any folder for caches.
const LOGS: [&str; 9] = [
    "~/Library/Logs/Claude/mcp*.log",
    "DATA/Claude/[Ll]ogs/mcp*.log",
    "CACHE/claude-cli-nodejs/*/mcp-logs-*/*",
    "DATA/claude-cli-nodejs/Cache/*/mcp-logs-*/*",
    "DATA/Cursor/logs/*/mcp-server-*.log",
    "DATA/Cursor/logs/*/window*/exthost/anysphere.*/*MCP*.log",
    "~/.cursor-server/data/logs/*/exthost*/anysphere.*/*MCP*.log",
    "DATA/Code*/logs/*/window*/mcpServer.*.log",
    "~/.vscode-server*/data/logs/*/*/mcpServer.*.log",
];

/// An application that starts MCP servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum DesktopClient {
    /// Claude Desktop.
    ClaudeDesktop,
    /// Claude Code.
    ClaudeCode,
    /// Cursor.
    Cursor,
    /// Visual Studio Code.
    VsCode,
}

/// Whether an origin's lines are from a desktop client's own log.
pub fn is_client_log(origin: &SharedOrigin) -> bool {
    let client = origin.origin.container.as_deref().and_then(|name| name.split_once('/'));
    matches!(origin.wrapping, Some(Wrapping::Client { .. }))
        || client.is_some_and(|(client, _)| client == DesktopClient::Cursor.as_str())
}

impl DesktopClient {
    /// The names of all clients, for messages.
    pub const NAMES: &str = "Claude Desktop, Claude Code, Cursor or VS Code";

    /// Its name in output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The origin of a server's lines. Each client's copy of the server is one container.
    pub fn to_origin(self, server: &str) -> Origin {
        Origin {
            deployment: Some(server.to_owned()),
            container: Some(format!("{}/{server}", self.as_str())),
            ..Origin::default()
        }
    }
}

/// The client and the server that a log's path names.
pub fn server_of_log(path: &Path) -> Option<(DesktopClient, &str)> {
    let stem = path.file_stem()?.to_str()?;
    let folder = |up: usize| path.iter().rev().nth(up).and_then(|name| name.to_str()).unwrap_or_default();
    if let Some(server) = folder(1).strip_prefix("mcp-logs-") {
        return Some((DesktopClient::ClaudeCode, server));
    }
    if folder(1) == "Claude" || folder(2) == "Claude" {
        return Some((DesktopClient::ClaudeDesktop, stem.strip_prefix("mcp-server-")?));
    }
    // The editors rotate to `NAME.1.log`.
    let stem = stem
        .strip_suffix(|last: char| last.is_ascii_digit())
        .and_then(|stem| stem.strip_suffix('.'))
        .unwrap_or(stem);
    if let Some(id) = stem.strip_prefix("mcpServer.") {
        let scoped = id.strip_prefix("mcp.config.").or(id.strip_prefix("workspace-dot-mcp."));
        return Some((
            DesktopClient::VsCode,
            scoped.and_then(|id| id.split_once('.')).map_or(id, |(_, name)| name),
        ));
    }
    let id = stem.strip_prefix("MCP ").filter(|id| folder(1).starts_with("anysphere.") && id.contains('-'));
    let id = id
        .or(stem.strip_prefix("mcp-server-").filter(|_| folder(3) == "Cursor"))?
        .split(".workspaceId-")
        .next()?;
    Some((DesktopClient::Cursor, id.strip_prefix("user-").unwrap_or(id)))
}

/// The user's folders, as glob patterns.
#[derive(Debug)]
pub struct UserFolders {
    homes: Vec<String>,
    data: Vec<String>,
    caches: Vec<String>,
    /// The user's profile on Windows, under WSL.
    windows: Option<String>,
}

/// The clients' logs that exist.
#[derive(Clone, Debug, Default)]
pub struct DesktopLogs {
    /// Glob patterns, each of which has a match.
    pub patterns: Vec<String>,
    /// Claude Desktop's files for all servers, each with the servers whose own files repeat its lines, and since when.
    pub shared: Vec<(PathBuf, BTreeMap<String, Option<Nanos>>)>,
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|path| path.starts_with('/')).map(|path| path.trim_end_matches('/').to_owned())
}

/// The files that a pattern matches. An unreadable folder causes a warning.
fn matches(pattern: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let found = glob::glob(pattern).into_iter().flatten();
    let warn =
        |error: &glob::GlobError| tracing::warn!("cannot read {}: {}", error.path().display(), error.error());
    found.filter_map(move |path| path.inspect_err(warn).ok()).filter(|path| path.is_file())
}

/// The time at the start of a log's first line that has one.
fn first_time(path: &Path) -> Option<Nanos> {
    let mut start = Vec::new();
    File::open(path).ok()?.take(1 << 20).read_to_end(&mut start).ok()?;
    start
        .split(|byte| *byte == b'\n')
        .find_map(|line| parse_rfc3339(line.split(|byte| *byte == b' ').next()?))
}

/// The servers that have files of their own, each with its earliest time. A rotated file has a number after the name.
fn servers_with_files(files: &[PathBuf]) -> BTreeMap<String, Option<Nanos>> {
    let written = files.iter().filter(|path| path.metadata().is_ok_and(|file| file.len() > 0));
    let starts = Vec::from_iter(written.filter_map(|path| Some((server_of_log(path)?.1, first_time(path)))));
    let earliest = |server: &str| {
        let is_own = |name: &str| {
            name.strip_prefix(server).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
        };
        starts.iter().filter(|(name, _)| is_own(name)).map(|(_, time)| *time).min().flatten()
    };
    starts.iter().map(|(server, _)| ((*server).to_owned(), earliest(server))).into_map()
}

impl UserFolders {
    /// Reads the environment.
    pub fn current() -> UserFolders {
        // WSL appends the search path of Windows, which has a folder in the profile.
        let search_path = env::var("PATH").unwrap_or_default();
        let profile = search_path
            .split(':')
            .filter_map(|folder| Some(folder.split_once("/AppData/")?.0))
            .find(|profile| profile.contains("/Users/"));
        let windows = variable("USERPROFILE").or(profile.map(str::to_owned));
        if windows.is_none() && env::var_os("WSL_DISTRO_NAME").is_some() {
            tracing::warn!("the clients on Windows are not searched; set USERPROFILE=/mnt/c/Users/NAME");
        }
        let escape = |path: String| glob::Pattern::escape(&path);
        let homes = Vec::from_iter(variable("HOME").into_iter().chain(windows.clone()).map(escape));
        let below = |folders: &[&str], own: &str| {
            let usual =
                homes.iter().flat_map(|home| folders.iter().map(move |folder| format!("{home}/{folder}")));
            usual.chain(variable(own).map(escape)).collect()
        };
        let (data, caches) =
            (below(&DATA_FOLDERS, "XDG_CONFIG_HOME"), below(&[".cache", "Library/Caches"], "XDG_CACHE_HOME"));
        UserFolders { homes, data, caches, windows }
    }

    /// Replaces the first part of a pattern by each of its folders.
    fn expand(&self, pattern: &str) -> Vec<String> {
        let (folders, rest) = match pattern.split_once('/') {
            Some(("~", rest)) => (&self.homes, rest),
            Some(("DATA", rest)) => (&self.data, rest),
            Some(("CACHE", rest)) => (&self.caches, rest),
            _ => return vec![pattern.to_owned()],
        };
        folders.iter().map(|folder| format!("{folder}/{rest}")).collect()
    }

    /// Finds the logs.
    pub fn logs(&self) -> DesktopLogs {
        let (mut logs, mut known) = (DesktopLogs::default(), BTreeSet::new());
        for pattern in LOGS.iter().flat_map(|pattern| self.expand(pattern)) {
            // Two folders may be one, through a variable or a link.
            let files = Vec::from_iter(
                matches(&pattern)
                    .filter(|path| known.insert(path.canonicalize().unwrap_or_else(|_| path.clone()))),
            );
            if pattern.ends_with("/mcp*.log") {
                let servers = servers_with_files(&files);
                let shared = files.iter().filter(|path| !servers.is_empty() && server_of_log(path).is_none());
                logs.shared.extend(shared.map(|path| (path.clone(), servers.clone())));
            }
            logs.patterns.extend((!files.is_empty()).then_some(pattern));
        }
        logs
    }
}
