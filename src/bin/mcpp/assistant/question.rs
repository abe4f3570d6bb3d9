//! The tools and their arguments. The comments on the arguments are what a model reads, so each word costs tokens.

use rmcp::model::{JsonObject, Tool, ToolAnnotations};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use mcpp::base::config::suggest;
use mcpp::base::event::Level;
use mcpp::pipeline::expr::quoted;

/// A call of a tool.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "tool", content = "arguments", rename_all = "snake_case")]
pub enum Question {
    Status(StatusQuestion),
    Report(ReportQuestion),
    SearchLogs(SearchQuestion),
    Query(QueryQuestion),
    Sessions(SessionsQuestion),
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatusQuestion {}

/// Narrows the inputs.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Selection {
    /// A server's name
    pub server: Option<String>,
    /// 2h (ago), 14:05 (today) or 2026-03-10T02:00Z. Default: all logs
    pub since: Option<String>,
    pub until: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReportQuestion {
    #[serde(flatten)]
    pub selection: Selection,
    /// What is new, slower or gone against: yesterday, 7d (earlier) or FROM..TO
    pub compare: Option<String>,
    /// Rows per table
    pub top: Option<u16>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SearchQuestion {
    /// Words that must all occur, in any case. No OR
    pub text: Option<String>,
    /// At least DEBUG, INFO, WARN or ERROR. Failed calls count as ERROR
    pub level: Option<String>,
    #[serde(flatten)]
    pub selection: Selection,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryQuestion {
    pub query: String,
    #[serde(flatten)]
    pub selection: Selection,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionsQuestion {
    /// Show this session
    pub id: Option<String>,
    pub user: Option<String>,
    /// Only those with a failed call
    pub failed: Option<bool>,
    /// Rows of the list
    pub top: Option<u16>,
    #[serde(flatten)]
    pub selection: Selection,
}

const STATUS: &str =
    "Which servers are broken right now, since when, and why. Worst first. Start here for the present.";

const REPORT: &str = "What happened in a period: each tool's calls, failures and latency, kinds of errors with their times, \
    tracebacks, crashes, redeploys, and tools called in loops. Start here for the past.";

const SEARCH_LOGS: &str = "Find log records, latest first. Records that differ only in values such as numbers are folded \
    and counted, with the latest as the example.";

const QUERY: &str = r#"Count, rank and measure records. Steps, joined by |: where CONDITION; stats F(VALUE) [as NAME], … [by KEY|1h, …]; top N KEY; sort KEY [desc]; head N; fields VALUE, …; set NAME = VALUE.
F: count sum avg min max first last distinct p50 p95. count(X) counts where X exists or holds; a condition tests that with exists(X).
Fields: timestamp (UTC) level message pattern deployment (container) template (kind of server) tool.name tool.call tool.error tool.duration, and a record's own, such as mcpp.client or client_id; `head 1` shows them.
where level >= ERROR and message contains "timeout" | stats count() by deployment, 1h
stats count(tool.call) as calls, count(tool.error) as failed, p95(tool.duration) by tool.name | sort p95 desc | head 5
where tool.duration > 2s | sort timestamp desc | head 3"#;

const SESSIONS: &str = "What happened to a user or client: lists sessions with their calls, failures and repeats. \
    With id, shows one session's calls in order, with the server's lines under each failure.";

/// A schema without what a model does not need. Clients differ in the schemas that they take, so it has only plain types.
fn tool<T: JsonSchema>(name: &'static str, description: &'static str) -> Tool {
    let schema = schemars::schema_for!(T);
    let plain = |(name, property): (&String, &Value)| {
        let mut own = json!({ "type": property["type"].get(0).unwrap_or(&property["type"]) });
        if let Some(description) = property.get("description") {
            own["description"] = description.clone();
        }
        (name.clone(), own)
    };

    let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten().map(plain);
    let mut object = JsonObject::from_iter([("type".to_owned(), json!("object"))]);
    object.insert("properties".to_owned(), JsonObject::from_iter(properties).into());
    object.extend(schema.get("required").map(|names| ("required".to_owned(), names.clone())));
    Tool::new(name, description, object)
        .with_annotations(ToolAnnotations::new().read_only(true).open_world(false))
}

/// The list of tools.
pub fn tools() -> Vec<Tool> {
    vec![
        tool::<StatusQuestion>("status", STATUS),
        tool::<ReportQuestion>("report", REPORT),
        tool::<SearchQuestion>("search_logs", SEARCH_LOGS),
        tool::<QueryQuestion>("query", QUERY),
        tool::<SessionsQuestion>("sessions", SESSIONS),
    ]
}

/// The most bytes of an argument.
const MAX_ARGUMENT: usize = 4000;

/// Models write `"3"` or `3.0` for 3, and a number for a text of digits.
fn converted(value: &Value, expected: &str) -> Option<Value> {
    match (expected, value) {
        ("string", Value::Number(number)) => Some(number.to_string().into()),
        ("boolean", Value::String(text)) => text.parse::<bool>().ok().map(Value::from),
        ("integer", Value::String(text)) => text.parse::<u16>().ok().map(Value::from),
        ("integer", Value::Number(number)) => number.as_f64().map(|number| Value::from(number as u16)),
        _ => None,
    }
}

impl Question {
    /// Reads the arguments of a tool. An error has the remedy.
    pub fn parse(tool: &Tool, mut arguments: JsonObject) -> Result<Question, String> {
        // Some models fill in every argument.
        arguments
            .retain(|_, value| !value.is_null() && value.as_str().is_none_or(|text| !text.trim().is_empty()));

        let properties = &tool.input_schema["properties"];
        let names =
            Vec::from_iter(properties.as_object().into_iter().flatten().map(|(name, _)| name.as_str()));
        for (name, value) in &mut arguments {
            let Some(expected) = properties[name]["type"].as_str() else {
                let near = suggest::near_miss(name, names.iter().copied())
                    .map(|near| format!("did you mean `{near}`? "));
                let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                return Err(format!(
                    "no argument `{name}`; {}{} takes {known}",
                    near.unwrap_or_default(),
                    tool.name
                ));
            };
            if let Some(meant) = converted(value, expected) {
                *value = meant;
            }
            match (expected, value) {
                ("string", Value::String(text)) if text.len() > MAX_ARGUMENT => {
                    return Err(format!("`{name}` has over {MAX_ARGUMENT} bytes; shorten it"));
                }
                ("string", Value::String(_))
                | ("boolean", Value::Bool(_))
                | ("integer", Value::Number(_)) => {}
                _ => return Err(format!("`{name}` must be of type {expected}")),
            }
        }
        serde_json::from_value(json!({ "tool": tool.name, "arguments": arguments }))
            .map_err(|cause| cause.to_string())
    }

    /// How to get a shorter or faster answer.
    pub fn advice(&self) -> &'static str {
        match self {
            Question::Status(_) => "ask `report` about one `server`",
            Question::Report(_) => "narrow it with `server`, `since` and `until`, or lower `top`",
            Question::SearchLogs(_) => {
                "narrow it with `text`, `level` or `server`, or go back in time with `until`"
            }
            Question::Query(_) => {
                "narrow it with `where`, `since` or `server`, summarise with `stats`, or choose columns with `fields`"
            }
            Question::Sessions(_) => "narrow it with `since`, `until`, `server` or `user`",
        }
    }
}

impl SearchQuestion {
    /// The conditions that a record must meet.
    pub fn to_conditions(&self) -> Result<Vec<String>, String> {
        let word = |word: &str| {
            let pattern = quoted(&format!("(?i){}", regex::escape(word.trim_matches('"'))));
            format!("message matches {pattern} or raw matches {pattern}")
        };
        let mut conditions =
            Vec::from_iter(self.text.iter().flat_map(|text| text.split_whitespace()).map(word));

        if let Some(name) = &self.level {
            let level = Level::parse(name.trim().as_bytes());
            let level =
                level.ok_or_else(|| format!("no level `{name}`; write DEBUG, INFO, WARN or ERROR"))?;
            let failed_calls = if level <= Level::Error { " or exists(tool.error)" } else { "" };
            conditions.push(format!("level >= {}{failed_calls}", level.as_str()));
        }
        Ok(conditions)
    }
}
