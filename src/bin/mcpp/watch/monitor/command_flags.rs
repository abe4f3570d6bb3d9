//! Completes the commands that messages suggest, so that they reach the same engine and data directory, and links
//! each alert to the dashboard in the browser.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use url::Url;

use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::notify::SilenceTarget;
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::wording::shell_word;
use mcpp::containers::discovery::EngineChoice;
use mcpp::pipeline::checkpoint::locations::data_dir;

const ENGINE_COMMANDS: [&str; 4] = ["mcpp logs", "mcpp tools", "mcpp doctor", "mcpp list"];

/// Flags with a leading space; empty where the default applies.
pub(super) struct CommandFlags {
    /// By the label `engine`, which is empty for the only or the default one.
    engines: BTreeMap<String, String>,
    data_dir: String,
    page: Option<Url>,
}

impl CommandFlags {
    pub fn new(engines: &[&EngineChoice], data_dir: Option<&Path>, page: Option<Url>) -> CommandFlags {
        let flags =
            |engine: &&EngineChoice| (engine.name_among(engines).unwrap_or_default(), engine_flags(engine));
        let data_dir = data_dir.map(data_dir_flag).unwrap_or_default();
        CommandFlags { engines: engines.iter().map(flags).into_map(), data_dir, page }
    }

    pub fn apply(&self, mut alert: Alert) -> Alert {
        let has_several = self.engines.len() > 1;
        let label = alert.label("engine").filter(|_| has_several).unwrap_or_default();
        let engine = self.engines.get(label).map_or("", String::as_str);

        if let Some(see) = alert.annotations.get_mut("see")
            && let Some(command) = ENGINE_COMMANDS.iter().find(|command| see.starts_with(**command))
            && !["--host", "--backend", "--file"].iter().any(|flag| see.contains(flag))
        {
            see.insert_str(command.len(), engine);
            // A user may be allowed to read only this namespace.
            let namespace = alert.labels.get("namespace").filter(|_| engine.contains("kubernetes"));
            see.extend(namespace.map(|name| format!(" --namespace {}", shell_word(name))));
        }
        if !self.data_dir.is_empty() || has_several {
            let to_target =
                if has_several { SilenceTarget::for_alert_among_engines } else { SilenceTarget::for_alert };
            let command = to_target(&alert.subject_labels()).to_command() + &self.data_dir;
            alert.annotations.entry("silence".to_owned()).or_insert(command);
        }
        if let Some(page) = &self.page {
            alert.link_to(page);
        }
        alert
    }
}

/// The flags that select an engine, unless its address has credentials.
fn engine_flags(engine: &EngineChoice) -> String {
    match engine {
        EngineChoice { host: Some(host), .. } if !host.contains('@') => {
            format!(" --host {}", shell_word(host))
        }
        _ if engine.is_cluster() => {
            let context =
                engine.cluster.context.iter().map(|name| format!(" --kube-context {}", shell_word(name)));
            " --backend kubernetes".to_owned() + &context.collect::<String>()
        }
        EngineChoice { product: Some(product), .. } => format!(" --backend {product}").to_lowercase(),
        _ => String::new(),
    }
}

/// Returns ` --data-dir DIR` for a suggested command; empty for the default directory.
pub fn data_dir_flag(dir: &Path) -> String {
    if data_dir(None).is_some_and(|default| default == dir) {
        return String::new();
    }
    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    format!(" --data-dir {}", shell_word(path.as_os_str().as_bytes()))
}
