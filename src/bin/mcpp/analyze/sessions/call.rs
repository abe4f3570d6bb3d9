//! Reads what a session needs from the record of a call: a relay's line, a span, or a server's own line.

use std::borrow::Cow;
use std::hash::BuildHasher as _;

use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::selector::{SessionSelector, inferred_id};
use crate::analyze::log_name::log_name;
use crate::analyze::user_search::USER_FIELDS;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::event::tool_calls::{
    ARGUMENTS_HASH, DELAY, INFERRED_SESSION, RESULT_HASH, SESSION_FIELDS, STATELESS_REVISION, TIMED_OUT,
    session_hash,
};
use mcpp::base::event::{Batch, Event, Field, MILLISECOND, NO_TIME, Nanos, Origin, SECOND, Value, compose};
use mcpp::base::text::human::{CallLine, blank_controls, clean, result_text};
use mcpp::base::text::template::write_value;
use mcpp::mcp::calls::conversation::{for_each_relay_line, is_relay_logger};
use mcpp::mcp::calls::event_values::{event_time, label_text};
use mcpp::mcp::calls::tool_events::ToolEvent;

const CLIENT_FIELDS: [&str; 2] = ["mcpp.client", "mcp.client.name"];

const ARGUMENTS: &str = "gen_ai.tool.call.arguments";
const RESULT: &str = "gen_ai.tool.call.result";

/// The bytes that are kept of arguments or a result.
const MAX_TEXT: usize = 1000;

/// A relay reports no shorter call as running.
const SHORTEST_ANNOUNCED: Nanos = 9 * SECOND;

/// How a call has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok,
    Failed,
    /// A relay has reported it as running, and the logs have no end.
    Open,
    /// The log does not show it.
    #[default]
    Unknown,
}

/// The logged texts of a call: masked, and on one line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CallTexts {
    /// Why it has failed.
    pub reason: Option<String>,
    pub arguments: Option<String>,
    pub result: Option<String>,
}

/// What is read of the calls.
#[derive(Clone, Copy)]
pub(super) enum Reading<'a> {
    Figures,
    /// Also the texts, but only of the sessions that this may mean.
    Texts(&'a SessionSelector),
}

/// A call, or in a server's own log a part of one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SessionCall {
    /// The hash of its session; without one, of its caller.
    pub group: u64,
    pub session: Option<String>,
    pub is_inferred: bool,
    pub server: String,
    pub deployment: String,
    pub short_name: Option<String>,
    /// The name of its log, if that is no container's.
    pub log: Option<String>,
    pub client: Option<String>,
    pub user: Option<String>,
    pub address: Option<String>,
    pub tool: Option<String>,
    pub start: Nanos,
    pub end: Nanos,
    pub duration: Option<Nanos>,
    pub is_call: bool,
    /// Whether `extract` has derived it from other lines.
    pub is_derived: bool,
    pub outcome: Outcome,
    pub error: Option<String>,
    pub arguments_hash: Option<u64>,
    pub result_hash: Option<u64>,
    pub response_bytes: Option<u64>,
    pub texts: Option<CallTexts>,
}

/// Bytes that sort as the times do.
pub(super) fn sort_key(time: Nanos) -> [u8; 8] {
    (time.cast_unsigned() ^ 1 << 63).to_be_bytes()
}

/// The deployment of an origin, or else its log, with its namespace in Kubernetes.
pub(super) fn deployment_of(batch: &Batch, origin: &Origin) -> String {
    let name = origin.counted_as().or(origin.template.as_deref()).unwrap_or_else(|| log_name(batch));
    scoped_name(origin.pod().map(|[namespace, ..]| namespace), name)
}

/// The own fields of a record.
pub(super) struct Fields<'a> {
    event: Event<'a>,
    is_relayed: bool,
}

impl<'a> Fields<'a> {
    pub(super) fn new(event: Event<'a>) -> Fields<'a> {
        Fields { event, is_relayed: is_relay_logger(event.batch.assigned_value(event.index, Field::LOGGER)) }
    }

    fn value(&self, key: &str) -> Value<'_> {
        self.event.batch.own_value(self.event.row(), key.as_bytes())
    }

    /// The first of these fields that has a text or a number.
    fn text(&self, keys: &[&str]) -> Option<String> {
        let is_scalar = |value: &Value<'_>| match value {
            Value::Json(json) => json.first().is_some_and(u8::is_ascii_digit),
            other => *other != Value::Missing,
        };
        let texts = keys.iter().map(|key| self.value(key)).filter(is_scalar).map(label_text);
        texts.into_iter().find(|text| !text.is_empty())
    }

    fn bytes(&self, key: &str) -> Option<Cow<'_, [u8]>> {
        let bytes = match self.value(key) {
            Value::Text(bytes) | Value::Json(bytes) => Cow::Borrowed(bytes),
            other => {
                let mut bytes = Vec::new();
                write_value(other, &mut bytes);
                Cow::Owned(bytes)
            }
        };
        (!bytes.is_empty()).then_some(bytes)
    }

    fn number(&self, key: &str) -> Option<f64> {
        str::from_utf8(&self.bytes(key)?).ok()?.parse().ok().filter(|number| *number >= 0.0)
    }

    pub(super) fn size(&self, key: &str) -> Option<u64> {
        self.number(key).map(|size| size as u64)
    }

    fn time(&self, key: &str) -> Option<Nanos> {
        self.number(key).map(|ms| (ms * MILLISECOND as f64) as Nanos)
    }

    fn hash(&self, key: &str) -> Option<u64> {
        self.bytes(key).map(|bytes| xxh3_64(&bytes))
    }

    /// A relay cuts and masks its texts, so only its hashes tell calls apart.
    pub(super) fn arguments_hash(&self) -> Option<u64> {
        self.hash(if self.is_relayed { ARGUMENTS_HASH } else { ARGUMENTS })
    }

    pub(super) fn result_hash(&self) -> Option<u64> {
        self.hash(if self.is_relayed { RESULT_HASH } else { RESULT })
    }

    /// When its call has ended.
    pub(super) fn end(&self) -> Option<Nanos> {
        let previous = Some(self.event.batch.previous_time).filter(|time| *time != NO_TIME);
        let time = event_time(self.event.row()).or(previous)?;
        Some(time.saturating_sub(self.time(DELAY).unwrap_or(0)))
    }

    pub(super) fn outcome(&self, event: &ToolEvent) -> Outcome {
        match event.error {
            Some(_) => Outcome::Failed,
            None if event.duration.is_some() || has_succeeded(&self.event) => Outcome::Ok,
            None => Outcome::Unknown,
        }
    }

    pub(super) fn has_stated_session(&self) -> bool {
        self.value(INFERRED_SESSION) == Value::Missing && self.session().is_some()
    }

    fn session(&self) -> Option<String> {
        let id = self.text(&SESSION_FIELDS)?;
        if self.is_relayed && id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Some(id);
        }
        // The stateless revision has no sessions, but FastMCP makes one up for each call.
        let is_stateless =
            self.text(&["mcp.protocol.version"]).is_some_and(|own| own.as_str() >= STATELESS_REVISION);
        (!is_stateless).then(|| session_hash(xxh3_64(id.as_bytes())))
    }

    fn texts(&self, has_failed: bool) -> CallTexts {
        let shortened = |mut text: String| {
            text.truncate(text.floor_char_boundary(MAX_TEXT));
            text
        };
        let reason = if self.value(TIMED_OUT) != Value::Missing {
            Some("the client's time limit has passed".to_owned())
        } else {
            has_failed.then(|| CallLine::from_event(&self.event).reason)
        };
        CallTexts {
            reason: reason.filter(|reason| !reason.is_empty()).map(shortened),
            arguments: self.bytes(ARGUMENTS).map(|json| shortened(blank_controls(&clean(&json, true)))),
            result: self.bytes(RESULT).map(|json| shortened(result_text(&json))),
        }
    }
}

/// Whether a record shows the answer to a call, and no failure.
fn has_succeeded(event: &Event<'_>) -> bool {
    let line = CallLine::from_event(event);
    line.answered && !line.failed
}

/// Whose call a record is about.
pub(super) struct Caller {
    pub session: Option<String>,
    pub user: Option<String>,
    /// The hash of both, because a gateway may share one session among its users. Without a session, that of the caller.
    pub group: u64,
}

impl Caller {
    pub(super) fn read(fields: &Fields<'_>, deployment: &str) -> Caller {
        let (session, user) = (fields.session(), fields.text(&USER_FIELDS));
        let identity = match &session {
            Some(id) => [deployment, id, user.as_deref().unwrap_or_default()].join("\0"),
            None => {
                let (client, address) = (fields.text(&CLIENT_FIELDS), fields.text(&["client.address"]));
                // An older relay has logged no session over stdio, where its process is one.
                let call = fields.text(&["mcpp.call"]).filter(|_| address.is_none());
                let process = call.as_deref().and_then(|call| call.split('-').next());
                format!("{deployment}\0{client:?}{user:?}{address:?}{process:?}")
            }
        };
        Caller { session, user, group: xxh3_64(identity.as_bytes()) }
    }
}

impl SessionCall {
    /// Reads a call that has ended at `end`, or has been open for `event.duration` then.
    fn read(fields: &Fields<'_>, event: &ToolEvent, end: Nanos, reading: Reading<'_>) -> Option<SessionCall> {
        let batch = fields.event.batch;
        let origin = &batch.origin(fields.event.row()).origin;
        let deployment = deployment_of(batch, origin);
        let Caller { session, user, mut group } = Caller::read(fields, &deployment);

        let mut texts = None;
        if let Reading::Texts(selector) = reading {
            if !selector.may_mean(session.as_deref(), group) || !selector.means_user(user.as_deref()) {
                return None;
            }
            texts = Some(fields.texts(event.error.is_some()));
            // One session is shown with all its users.
            if let Some(id) = &session {
                group = xxh3_64(format!("{deployment}\0{id}").as_bytes());
            }
        }

        let tool = label_text(Value::Text(event.tool(batch, &mut Vec::new())));
        Some(SessionCall {
            group,
            is_inferred: session.is_none() || fields.value(INFERRED_SESSION) != Value::Missing,
            session,
            server: origin.template.clone().unwrap_or_else(|| deployment.clone()),
            short_name: compose::short_name(&deployment, &origin.labels).map(str::to_owned),
            deployment,
            log: origin.container.is_none().then(|| log_name(batch).to_owned()),
            client: fields.text(&CLIENT_FIELDS),
            user,
            address: fields.text(&["client.address"]),
            tool: Some(tool).filter(|tool| !tool.is_empty()),
            start: end.saturating_sub(event.duration.unwrap_or(0)),
            end,
            duration: event.duration,
            is_call: event.is_call,
            is_derived: batch.is_derived_call(event.index),
            outcome: fields.outcome(event),
            error: event.error.map(|class| class.as_str().to_owned()),
            arguments_hash: fields.arguments_hash(),
            result_hash: fields.result_hash(),
            response_bytes: fields.size("mcpp.response.size"),
            texts,
        })
    }

    /// Bytes that sort by group and time. The end of a call sorts after its start.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(512);
        row.extend(self.group.to_be_bytes());
        row.extend(sort_key(if self.is_call { self.start } else { self.end }));
        row.push(u8::from(!self.is_call));
        serde_json::to_writer(&mut row, self).expect("a call has only text keys");
        row
    }

    pub(super) fn decode(row: &[u8]) -> serde_json::Result<SessionCall> {
        serde_json::from_slice(&row[2 * size_of::<u64>() + 1..])
    }
}

/// An id that finds the session of a record, if it is about a call.
pub fn session_of(event: Event<'_>) -> Option<String> {
    let is_set = |field| event.batch.value(event.index, field) != Value::Missing;
    if ![Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION].into_iter().any(is_set) {
        return None;
    }

    let origin = &event.batch.origin(event.row()).origin;
    let caller = Caller::read(&Fields::new(event), &deployment_of(event.batch, origin));
    let time = event_time(event.row())?;
    Some(caller.session.unwrap_or_else(|| inferred_id(caller.group, time)))
}

/// The calls of a batch, encoded for sorting.
#[derive(Default)]
pub struct CallRecords {
    pub(super) rows: Vec<Vec<u8>>,
    /// The calls that a relay reports as running, by the hash of `mcpp.call`.
    pub(super) running: Vec<(u64, SessionCall)>,
    /// The calls that it may have reported so, and that have ended or were withdrawn.
    pub(super) closed: Vec<u64>,
    /// The deployments that have a relay.
    pub(super) relayed: Vec<u64>,
    pub(super) untimed: u64,
}

/// The key of a deployment in [`CallRecords::relayed`].
pub(super) fn deployment_key(deployment: &str) -> u64 {
    FxBuildHasher.hash_one(deployment)
}

impl CallRecords {
    /// Notes the end of a call that a relay may have reported as running.
    pub(super) fn close(&mut self, batch: &Batch, event: &ToolEvent) {
        if event.duration.is_none_or(|duration| duration >= SHORTEST_ANNOUNCED) {
            self.closed.extend(Fields::new(Event { batch, index: event.index }).hash("mcpp.call"));
        }
    }

    pub(super) fn add(&mut self, batch: &Batch, event: &ToolEvent, reading: Reading<'_>) {
        let fields = Fields::new(Event { batch, index: event.index });
        let Some(end) = fields.end() else {
            self.untimed += u64::from(event.is_call);
            return;
        };
        self.close(batch, event);
        self.rows.extend(SessionCall::read(&fields, event, end, reading).map(|call| call.encode()));
    }

    /// Adds the relays' lines about calls that have not ended yet.
    pub(super) fn add_open_calls(&mut self, batch: &Batch, reading: Reading<'_>) {
        let mut is_noted = vec![false; batch.origins.len()];
        for_each_relay_line(batch, |line| {
            let fields = Fields::new(Event { batch, index: line.index });
            let row = fields.event.row();
            if !std::mem::replace(&mut is_noted[usize::from(row.origin)], true) {
                self.relayed.push(deployment_key(&deployment_of(batch, &batch.origin(row).origin)));
            }

            match batch.text.stored(row.message) {
                b"tool call withdrawn" | b"tool call refused" => self.closed.extend(fields.hash("mcpp.call")),
                b"tool call running" => {
                    let duration = fields.time("mcpp.elapsed_ms");
                    let event = ToolEvent { is_call: true, duration, ..ToolEvent::uncounted(line.index) };
                    let call = SessionCall::read(&fields, &event, line.time, reading);
                    let call =
                        call.map(|call| SessionCall { outcome: Outcome::Open, duration: None, ..call });
                    self.running.extend(fields.hash("mcpp.call").zip(call));
                }
                _ => {}
            }
        });
    }
}
