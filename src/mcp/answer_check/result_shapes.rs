//! The forms of MCP's results, as far as the official clients insist on them.

use serde_json::Value;

use super::shape::Need::{Expected, Optional, Required};
use super::shape::Shape::{Base64, Boolean, Count, Integer, List, Object, OneOf, Share, Text, Variants};
use super::shape::{self, Member, Shape, Violation};
use crate::base::config::http_defaults::body_excerpt;

const ANY_OBJECT: Shape = Object(&[]);
const ROLE: Shape = OneOf(&["user", "assistant"]);
const META: Member = ("_meta", Optional, ANY_OBJECT);
const CURSOR: Member = ("nextCursor", Optional, Text);
const ICONS: Member = (
    "icons",
    Optional,
    List(&Object(&[("src", Required, Text), ("mimeType", Optional, Text), ("sizes", Optional, List(&Text))])),
);
const NOTES: Member = (
    "annotations",
    Optional,
    Object(&[
        ("audience", Optional, List(&ROLE)),
        ("priority", Optional, Share),
        ("lastModified", Optional, Text),
    ]),
);

const MESSAGE: &[Member] = &[("jsonrpc", Required, OneOf(&["2.0"])), ("result", Required, Object(&[META]))];

const CHANGING: Shape = Object(&[("listChanged", Optional, Boolean)]);
const SUBSCRIBABLE: Shape = Object(&[("listChanged", Optional, Boolean), ("subscribe", Optional, Boolean)]);
const CAPABILITIES: Shape = Object(&[
    ("tools", Optional, CHANGING),
    ("prompts", Optional, CHANGING),
    ("resources", Optional, SUBSCRIBABLE),
    ("logging", Optional, ANY_OBJECT),
    ("completions", Optional, ANY_OBJECT),
    ("experimental", Optional, ANY_OBJECT),
]);
const SERVER: Shape =
    Object(&[("name", Required, Text), ("version", Required, Text), ("title", Optional, Text), ICONS]);

const HINTS: Shape = Object(&[
    ("title", Optional, Text),
    ("readOnlyHint", Optional, Boolean),
    ("destructiveHint", Optional, Boolean),
    ("idempotentHint", Optional, Boolean),
    ("openWorldHint", Optional, Boolean),
]);
const TOOL: &[Member] = &[
    ("name", Required, Text),
    ("title", Optional, Text),
    ("description", Optional, Text),
    ("annotations", Optional, HINTS),
    ICONS,
    META,
];
const OBJECT_TYPE: Member = ("type", Required, OneOf(&["object"]));
const OBJECT_SCHEMA: Shape =
    Object(&[OBJECT_TYPE, ("properties", Optional, ANY_OBJECT), ("required", Optional, List(&Text))]);
const EXECUTION: Shape = Object(&[("taskSupport", Optional, Text)]);
const HANDSHAKE_TOOL: &[Member] = &[
    ("inputSchema", Required, OBJECT_SCHEMA),
    ("outputSchema", Optional, OBJECT_SCHEMA),
    ("execution", Optional, EXECUTION),
];
/// Its output schema may describe any value, such as a list.
const STATELESS_TOOL: &[Member] =
    &[("inputSchema", Required, Object(&[OBJECT_TYPE])), ("outputSchema", Optional, ANY_OBJECT)];

const RESOURCE: &[Member] = &[
    ("uri", Required, Text),
    ("name", Required, Text),
    ("title", Optional, Text),
    ("description", Optional, Text),
    ("mimeType", Optional, Text),
    ("size", Optional, Integer),
    NOTES,
    ICONS,
    META,
];
const TEMPLATE: Shape = Object(&[
    ("uriTemplate", Required, Text),
    ("name", Required, Text),
    ("description", Optional, Text),
    ("mimeType", Optional, Text),
]);
const ARGUMENT: Shape =
    Object(&[("name", Required, Text), ("description", Optional, Text), ("required", Optional, Boolean)]);
const PROMPT: Shape = Object(&[
    ("name", Required, Text),
    ("description", Optional, Text),
    ("arguments", Optional, List(&ARGUMENT)),
]);
const PROMPT_MESSAGE: Shape =
    Object(&[("role", Required, ROLE), ("content", Required, Variants(content_block))]);

fn content_block(block: &Value) -> &'static [Member] {
    const TYPES: Shape = OneOf(&["text", "image", "audio", "resource_link", "resource"]);
    match block["type"].as_str() {
        Some("text") => &[("text", Required, Text), NOTES, META],
        Some("image" | "audio") => &[("data", Required, Base64), ("mimeType", Required, Text), NOTES, META],
        Some("resource_link") => RESOURCE,
        Some("resource") => &[("resource", Required, Variants(resource_content)), NOTES, META],
        Some(_) => &[("type", Required, TYPES)],
        None => &[("type", Expected, TYPES)],
    }
}

fn resource_content(content: &Value) -> &'static [Member] {
    if content["text"].is_string() || content.get("blob").is_none() {
        &[("uri", Required, Text), ("text", Required, Text), ("mimeType", Optional, Text), META]
    } else {
        &[("uri", Required, Text), ("blob", Required, Base64), ("mimeType", Optional, Text), META]
    }
}

/// The members that a result has in every revision.
fn of_method(method: &str) -> &'static [Member] {
    match method {
        "initialize" => &[
            ("protocolVersion", Required, Text),
            ("capabilities", Required, CAPABILITIES),
            ("serverInfo", Required, SERVER),
            ("instructions", Optional, Text),
        ],
        "server/discover" => &[
            ("supportedVersions", Required, List(&Text)),
            ("capabilities", Required, CAPABILITIES),
            ("instructions", Optional, Text),
        ],
        "tools/list" => &[("tools", Required, List(&ANY_OBJECT)), CURSOR],
        "tools/call" => {
            &[("content", Expected, List(&Variants(content_block))), ("isError", Optional, Boolean)]
        }
        "resources/list" => &[("resources", Required, List(&Object(RESOURCE))), CURSOR],
        "resources/templates/list" => &[("resourceTemplates", Required, List(&TEMPLATE)), CURSOR],
        "resources/read" => &[("contents", Required, List(&Variants(resource_content)))],
        "prompts/list" => &[("prompts", Required, List(&PROMPT)), CURSOR],
        "prompts/get" => &[("messages", Required, List(&PROMPT_MESSAGE)), ("description", Optional, Text)],
        _ => &[],
    }
}

/// The members that depend on the revision.
fn of_revision(method: &str, is_stateless: bool) -> &'static [Member] {
    const COMPLETE: Member = ("resultType", Expected, OneOf(&["complete"]));
    match (method, is_stateless) {
        ("tools/call", false) => &[("structuredContent", Optional, ANY_OBJECT)],
        ("tools/call" | "prompts/get", true) => &[COMPLETE],
        (
            "tools/list" | "resources/list" | "resources/templates/list" | "resources/read" | "prompts/list",
            true,
        ) => &[COMPLETE, ("ttlMs", Required, Count), ("cacheScope", Expected, OneOf(&["public", "private"]))],
        _ => &[],
    }
}

/// The first violation in a message that has a result.
pub(super) fn find_violation(message: &Value, method: &str, is_stateless: bool) -> Option<Violation> {
    let result = &message["result"];
    let tools = if method == "tools/list" { result["tools"].as_array() } else { None };
    shape::find_violation(message, MESSAGE)
        .or_else(|| shape::find_violation(result, of_method(method)))
        .or_else(|| tools?.iter().find_map(|tool| violation_of_tool(tool, is_stateless)))
        .or_else(|| shape::find_violation(result, of_revision(method, is_stateless)))
        .or_else(|| further_member(message))
}

fn violation_of_tool(tool: &Value, is_stateless: bool) -> Option<Violation> {
    let schemas = if is_stateless { STATELESS_TOOL } else { HANDSHAKE_TOOL };
    let violation = shape::find_violation(tool, TOOL).or_else(|| shape::find_violation(tool, schemas))?;
    let name = body_excerpt(tool["name"].as_str().unwrap_or("without a name").as_bytes());
    Some(Violation { text: format!("in the tool {name}, {}", violation.text), ..violation })
}

/// The TypeScript client drops a message with any further member.
fn further_member(message: &Value) -> Option<Violation> {
    let key = message.as_object()?.keys().find(|key| !matches!(key.as_str(), "jsonrpc" | "id" | "result"))?;
    let name = if key == "error" { "`error`" } else { "an unknown member" };
    Some(Violation { text: format!("the answer has {name} beside its result"), is_tolerated: true })
}
