//! `--save` and `--diff`: keeps a list of tools in a file, and prints how another differs from it.

use std::path::Path;

use serde_json::Value;

use crate::cli::{CommandError, fail};
use mcpp::base::lexer::encoding::without_mark;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::json_yaml::{object, to_json};
use mcpp::base::wording::count;
use mcpp::mcp::calls::tool_lists::{
    ChangeKind, DESCRIBING_MEMBERS, ToolChange, ToolDigest, ToolList, canonicalize,
};

/// Reads the tools of a saved file, or of the output of `--format json`.
pub(super) fn load(path: &Path) -> Result<Vec<Value>, CommandError> {
    let failed =
        |cause: String| fail(format!("cannot read {}: {cause}; write it with --save", path.display()));
    let text = std::fs::read(path).map_err(|cause| failed(cause.to_string()))?;
    let mut saved: Value =
        serde_json::from_slice(without_mark(&text)).map_err(|cause| failed(cause.to_string()))?;
    match saved.get_mut("tools").map(Value::take) {
        Some(Value::Array(tools)) if tools.iter().all(|tool| tool["name"].is_string()) => Ok(tools),
        _ => Err(failed("it has no list `tools` with names".to_owned())),
    }
}

fn canonical(value: &Value) -> Value {
    let mut copy = value.clone();
    canonicalize(&mut copy);
    copy
}

/// Writes the tools with sorted names and keys, so that the file changes only with them.
pub(super) fn save(path: &Path, tools: &[Value]) -> Result<(), CommandError> {
    let mut tools = Vec::from_iter(tools.iter().map(canonical));
    tools.shared_sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    std::fs::write(path, to_json(&object! { tools: tools }))
        .map_err(|cause| fail(format!("cannot write {}: {cause}", path.display())))
}

/// A change, with the name and both values of each member that differs.
pub(super) struct Difference {
    change: ToolChange,
    members: Vec<(&'static str, Value, Value)>,
}

/// Compares two lists.
pub(super) fn differences(before: &[Value], after: &[Value]) -> Vec<Difference> {
    let to_list = |tools: &[Value]| {
        let mut list = ToolList::default();
        tools.iter().for_each(|tool| {
            list.add(tool["name"].as_str().unwrap_or_default().to_owned(), ToolDigest::new(tool.clone(), 0))
        });
        list
    };
    let describe = |change: ToolChange| {
        let [old, new] = [before, after]
            .map(|tools| tools.iter().find(|tool| tool["name"] == *change.tool).unwrap_or(&Value::Null));
        let members =
            DESCRIBING_MEMBERS.into_iter().map(|name| (name, canonical(&old[name]), canonical(&new[name])));
        Difference { members: members.filter(|(_, old, new)| old != new).collect(), change }
    };
    to_list(after).changes_since(&to_list(before)).into_iter().map(describe).collect()
}

pub(super) fn to_output(differences: &[Difference]) -> impl serde::Serialize {
    let changes = differences.iter().map(|Difference { change, members }| {
        let members = members.iter().map(|(name, old, new)| object! { name: name, before: old, after: new });
        object! { tool: &change.tool, kind: change.kind, members: Vec::from_iter(members) }
    });
    object! { changes: Vec::from_iter(changes) }
}

/// Text with its invisible characters escaped, because they can hide instructions.
fn visible(text: &str) -> String {
    let escape = |c: char| if "\"'\\".contains(c) { c.to_string() } else { c.escape_debug().to_string() };
    text.chars().map(escape).collect()
}

pub(super) fn to_text(differences: &[Difference], path: &Path) -> String {
    let mut text = String::new();
    for Difference { change, members } in differences {
        text += &format!("{} {}\n", change.kind.as_str(), visible(&change.tool));
        for (name, old, new) in members.iter().filter(|_| change.kind != ChangeKind::Removed) {
            for (sign, value) in [('-', old), ('+', new)].into_iter().filter(|(_, value)| !value.is_null()) {
                text += &format!("  {sign} {name}: {}\n", visible(&value.to_string()));
            }
        }
    }
    let changes = if differences.is_empty() {
        "no change".to_owned()
    } else {
        count(differences.len() as u64, "change")
    };
    format!("{text}{changes} since {}\n", path.display())
}
