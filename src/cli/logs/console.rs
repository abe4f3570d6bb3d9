//! Settings of the console sink: output format and colours.

use clap::ValueEnum;
use serde_json::{Value, json};

use super::{LogsArgs, LogsEnvironment};

/// Output format for records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Auto,
    /// NDJSON: one object per record.
    Json,
    /// Human-readable text without colours.
    Plain,
    /// The original text.
    Raw,
}

/// Whether to write colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ColorFlag {
    /// Use colours if the output is a terminal that supports them.
    #[default]
    Auto,
    /// Always use colours.
    Always,
    /// Never use colours.
    Never,
}

impl LogsArgs {
    /// Builds the console sink's settings.
    pub(super) fn to_sink(&self, env: LogsEnvironment) -> Value {
        let format = match self.format {
            LogFormat::Auto | LogFormat::Plain => "human",
            LogFormat::Json => "json",
            LogFormat::Raw => "raw",
        };
        let color = match (self.color, self.format) {
            _ if self.no_color || self.format == LogFormat::Plain || self.output.is_some() => "never",
            (ColorFlag::Always, _) => "always",
            (ColorFlag::Never, _) => "never",
            (ColorFlag::Auto, _) => "auto",
        };
        let mut console = json!({
            "format": format, "color": color, "utc": self.utc, "order": "time", "timestamps": self.timestamps,
        });
        if self.follow {
            console["window"] = json!(self.reorder);
        }
        if let Some(last) = self.tail_limit(env) {
            console["tail"] = json!(last);
        }
        if let Some(path) = &self.output {
            console["path"] = json!(path);
        }
        let highlight = self.filter.as_ref().or(self.grep.as_ref());
        if let Some(highlight) = highlight {
            console["highlight"] = json!([highlight]);
        }
        json!({ "console": console })
    }
}
