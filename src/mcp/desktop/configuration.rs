//! Reads the servers from the clients' configuration files. It never writes them, and never keeps `env` or `headers`.

use crate::base::lexer::encoding::TextEncoding;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

use super::{DesktopClient, UserFolders, matches, variable};

/// Claude Code's file also holds history, and grows to tens of megabytes.
const MAX_BYTES: u64 = 256 << 20;

/// The files, with the JSON pointer to their servers. Relative ones belong to the project in the current directory.
const FILES: [(DesktopClient, &str, &str); 10] = [
    (DesktopClient::ClaudeDesktop, "DATA/Claude/claude_desktop_config.json", "/mcpServers"),
    (DesktopClient::ClaudeCode, "~/.claude.json", "/mcpServers"),
    (DesktopClient::ClaudeCode, ".mcp.json", "/mcpServers"),
    (DesktopClient::Cursor, "~/.cursor/mcp.json", "/mcpServers"),
    (DesktopClient::Cursor, ".cursor/mcp.json", "/mcpServers"),
    (DesktopClient::VsCode, "DATA/Code*/User/mcp.json", "/servers"),
    (DesktopClient::VsCode, "DATA/Code*/User/profiles/*/mcp.json", "/servers"),
    (DesktopClient::VsCode, "DATA/Code*/User/settings.json", "/mcp/servers"),
    (DesktopClient::VsCode, "~/.vscode-server*/data/User/mcp.json", "/servers"),
    (DesktopClient::VsCode, ".vscode/mcp.json", "/servers"),
];

/// One configuration file.
#[derive(Debug)]
pub struct ClientConfig {
    /// The client that reads it.
    pub client: DesktopClient,
    /// The file.
    pub path: PathBuf,
    /// Whether the client runs on Windows, beside WSL.
    pub is_on_windows: bool,
    /// Its servers, or why it is unreadable.
    pub servers: Result<Vec<ServerEntry>, String>,
}

/// One server of a configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ServerEntry {
    /// Its key.
    #[serde(skip)]
    pub name: String,
    /// The project under which Claude Code lists it.
    #[serde(skip)]
    pub project: Option<String>,
    /// The program, if the client starts the server.
    pub command: Option<String>,
    /// The program's arguments.
    pub args: Vec<String>,
}

impl UserFolders {
    /// Reads the files that have servers or a mistake.
    pub fn configurations(&self) -> Vec<ClientConfig> {
        let moved =
            variable("CLAUDE_CONFIG_DIR").map(|folder| glob::Pattern::escape(&folder) + "/.claude.json");
        let moved = moved.as_deref().map(|file| (DesktopClient::ClaudeCode, file, "/mcpServers"));
        let (mut all, mut known) = (Vec::new(), BTreeSet::new());
        for (client, pattern, pointer) in FILES.into_iter().chain(moved) {
            for path in self.expand(pattern).iter().flat_map(|pattern| matches(pattern)) {
                let servers = read(&path, pointer, client);
                if known.insert(path.canonicalize().unwrap_or_else(|_| path.clone()))
                    && !servers.as_ref().is_ok_and(Vec::is_empty)
                {
                    let is_on_windows =
                        self.windows.as_ref().is_some_and(|profile| path.starts_with(profile));
                    all.push(ClientConfig { client, path, is_on_windows, servers });
                }
            }
        }
        all
    }
}

fn read(path: &Path, pointer: &str, client: DesktopClient) -> Result<Vec<ServerEntry>, String> {
    let mut bytes = Vec::new();
    let length = File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes));
    if length.map_err(|error| format!("cannot read it: {error}"))? as u64 == MAX_BYTES {
        return Err(format!("it has {} MiB or more", MAX_BYTES >> 20));
    }
    let text = &*TextEncoding::default().decode_file(&bytes).ok_or("cannot read it: it is not UTF-8 text")?;
    let root: Result<Value, String> = match client {
        _ if text.trim().is_empty() => Ok(Value::Null),
        DesktopClient::Cursor | DesktopClient::VsCode => {
            let options = jsonc_parser::ParseOptions {
                allow_missing_commas: false,
                allow_single_quoted_strings: false,
                allow_loose_object_property_names: false,
                ..Default::default()
            };
            jsonc_parser::parse_to_serde_value(text, &options).map_err(|error| error.to_string())
        }
        DesktopClient::ClaudeDesktop | DesktopClient::ClaudeCode => {
            serde_json::from_str(text).map_err(|error| error.to_string())
        }
    };
    let root = root.map_err(|error| {
        format!("invalid JSON: {error}; correct it, because the client cannot read it either")
    })?;
    let projects =
        root["projects"].as_object().into_iter().flatten().map(|(folder, own)| (Some(folder), own));
    let mut servers = Vec::new();
    for (project, scope) in [(None, &root)].into_iter().chain(projects) {
        let Some(entries) = scope.pointer(pointer) else { continue };
        for (name, entry) in entries
            .as_object()
            .ok_or_else(|| format!("`{}` must be an object with a member per server", &pointer[1..]))?
        {
            let is_complete = |own: &ServerEntry| own.command.is_some() || entry["url"].is_string();
            let own = ServerEntry::deserialize(entry).ok().filter(is_complete).ok_or_else(|| {
                format!("the entry `{name}` is invalid; give it a `url`, or a text `command` and a list of texts `args`")
            })?;
            servers.push(ServerEntry { name: name.clone(), project: project.cloned(), ..own });
        }
    }
    Ok(servers)
}
