//! Fails the requests whose answers a client rejects, and remembers the output schemas that each client has listed.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use xxhash_rust::xxh3::xxh3_64;

use super::handshake::DISCOVER;
use super::{Call, CallEnd, CallTable, Channel, Reporter, Scope};
use crate::base::event::ErrorClass;
use crate::base::event::error_class::{is_about_input, missing_name};
use crate::base::event::tool_calls::STATELESS_REVISION;
use crate::mcp::answer_check::{self, Expectation, OutputSchema, Unchecked, Verdict};
use crate::mcp::relay::scanner::{Message, ToolsPage};

/// Beyond either limit all schemas are forgotten, and calls are unchecked until their client lists the tools again.
const MAX_LISTED_TOOLS: usize = 200_000;
const MAX_SCHEMA_BYTES: usize = 4 << 20;

/// Beyond this, all schemas are compiled again when they are needed.
const MAX_COMPILED_PATTERNS: usize = 1024;

/// The output schemas. A server may offer each client other ones.
#[derive(Debug, Default)]
pub(super) struct ListedSchemas {
    /// The hash of the schema, by that of the client and the tool.
    by_tool: HashMap<u64, u64>,
    by_hash: HashMap<u64, OutputSchema>,
    bytes: usize,
    compiled_patterns: usize,
}

impl ListedSchemas {
    pub(super) fn add(&mut self, request: &Call, page: &ToolsPage) {
        if self.by_tool.len() > MAX_LISTED_TOOLS || self.bytes > MAX_SCHEMA_BYTES {
            *self = ListedSchemas::default();
        }

        for ((name, _), text) in page.tools.iter().zip(&page.schemas) {
            let hash = xxh3_64(text.as_bytes());
            self.by_tool.insert(self.key(request, name), hash);
            self.by_hash.entry(hash).or_insert_with(|| {
                self.bytes += text.len();
                OutputSchema::new(text.clone())
            });
        }
    }

    fn of(&mut self, call: &Call) -> Option<&OutputSchema> {
        if self.compiled_patterns > MAX_COMPILED_PATTERNS {
            self.by_hash.values_mut().for_each(OutputSchema::forget_compiled);
            self.compiled_patterns = 0;
        }

        let schema = self.by_hash.get(self.by_tool.get(&self.key(call, &call.tool))?)?;
        self.compiled_patterns += schema.uncompiled_patterns();
        Some(schema)
    }

    fn key(&self, request: &Call, tool: &str) -> u64 {
        match request.scope {
            Scope::Exchange(_) => self.by_tool.hasher().hash_one((
                request.target,
                request.credentials,
                &request.peer.version,
                tool,
            )),
            scope => self.by_tool.hasher().hash_one((scope, tool)),
        }
    }
}

impl<R: Reporter> CallTable<R> {
    /// Checks an answer that would be a success.
    pub(super) fn judge(&mut self, serial: u64, channel: &Channel, message: &Message, end: &mut CallEnd<'_>) {
        let call = &self.calls[&serial];
        if end.error.is_some() || call.is_probe && !call.is_tool_call() {
            return;
        }

        self.speaks_stateless |= call.method == DISCOVER || !message.result_type.is_empty();
        if self.has_rejected_greeting && call.is_handshake() {
            return end.verdict = Verdict::Unchecked(Unchecked::Client);
        }

        // An older server may ignore the revision in a request. It owes the new members only once it has shown that it knows them.
        let is_unconfirmed =
            call.peer.version.as_deref() == Some(STATELESS_REVISION) && !self.speaks_stateless;
        let revision = if is_unconfirmed { "" } else { call.peer.version.as_deref().unwrap_or_default() };
        let expected = Expectation {
            method: &call.method,
            revision,
            delivery: channel.delivery,
            output: self.schemas.of(call),
        };
        end.verdict = answer_check::check(message.text.as_deref(), expected);
        if matches!(end.verdict, Verdict::Rejected(_)) {
            end.error = Some(ErrorClass::Protocol);
            // The text is the result's, which is logged only on request.
            end.text = &[];
            self.has_rejected_greeting |= call.method == "initialize" && call.scope == Scope::Process;
        } else if is_unconfirmed {
            end.verdict = Verdict::Unchecked(Unchecked::Revision);
        }
    }
}

impl Call {
    /// Whether an error's text is about the call's input. It may quote an argument, or miss a name from one, as from a query.
    pub fn is_subject_of(&self, error: &[u8]) -> bool {
        let arguments = &self.argument_values;
        let quotes_argument = arguments.iter().any(|value| has_word(error, value))
            || missing_name(error).is_some_and(|name| arguments.iter().any(|value| has_word(value, name)));
        is_about_input(error, quotes_argument)
    }
}

fn has_word(text: &[u8], word: &[u8]) -> bool {
    let is_outside_word =
        |byte: Option<&u8>| !byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    memchr::memmem::find_iter(text, word)
        .any(|at| is_outside_word(text[..at].last()) && is_outside_word(text.get(at + word.len())))
}
