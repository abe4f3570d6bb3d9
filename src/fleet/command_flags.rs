//! Completes the commands that messages suggest, so that they reach the monitor's engine and data directory.

use std::path::Path;

use crate::alerts::alert::Alert;
use crate::alerts::notify::SilenceTarget;
use crate::cli::run_report::{data_dir_flag, quoted};
use crate::platform::discovery::EngineChoice;

const ENGINE_COMMANDS: [&str; 4] = ["mcpp logs", "mcpp tools", "mcpp doctor", "mcpp list"];

/// Flags with a leading space; empty where the default applies.
pub(super) struct CommandFlags {
    engine: String,
    data_dir: String,
}

impl CommandFlags {
    /// Names the container engine only if there is exactly one, and its address has no credentials.
    pub fn new(engines: &[&EngineChoice], data_dir: Option<&Path>) -> CommandFlags {
        let engine = match engines {
            [EngineChoice { host: Some(host), .. }] if !host.contains('@') => {
                format!(" --host {}", quoted(host.as_ref()))
            }
            [EngineChoice { product: Some(product), .. }] => format!(" --backend {product}").to_lowercase(),
            _ => String::new(),
        };
        CommandFlags { engine, data_dir: data_dir.map(data_dir_flag).unwrap_or_default() }
    }

    pub fn apply(&self, mut alert: Alert) -> Alert {
        if let Some(see) = alert.annotations.get_mut("see")
            && let Some(command) = ENGINE_COMMANDS.iter().find(|command| see.starts_with(**command))
            && !["--host", "--backend", "--file"].iter().any(|flag| see.contains(flag))
        {
            see.insert_str(command.len(), &self.engine);
        }
        if !self.data_dir.is_empty() {
            let command = SilenceTarget::for_alert(&alert.labels).to_command() + &self.data_dir;
            alert.annotations.entry("silence".to_owned()).or_insert(command);
        }
        alert
    }
}
