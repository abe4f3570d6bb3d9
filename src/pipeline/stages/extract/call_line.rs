//! Reads the call lines that `mcpp wrap`, `mcpp proxy` and a group's balancer write, one JSON object each.
//!
//! * The logger identifies a call line. No other recogniser sees it, because its members may quote any text.
//! * `mcpp.call` identifies the call, also among several wrappers that write to one file.

use std::path::Path;
use std::sync::Arc;

use crate::base::event::{Batch, ErrorClass, Identity, Origin, Row, SharedOrigin, Value, json, template_of};

use crate::base::event::partition::BALANCER;

use super::duration::{self, DurationUnit};
use super::observation::{CallFormat, CallPhase, Observation, Observations, hash};
use super::record::{RecordView, first_line, plain};

/// Returns a top-level member of the line, whether or not `parse` has read it.
fn member<'a>(record: &RecordView<'a>, name: &[u8]) -> Value<'a> {
    let mut found = Value::Missing;
    if record.logger.is_empty() {
        json::members(record.text, |member| {
            if &record.text[member.key.0..member.key.1] == name {
                found = json::as_value(record.text, member);
            }
        });
        return found;
    }
    match name {
        b"logger" => Value::Text(record.logger),
        b"message" => Value::Text(first_line(record.text)),
        _ => record.field(&[name]),
    }
}

/// Returns whether the record is a line of `mcpp wrap` or `mcpp proxy`. A notice yields no observation.
pub fn recognise(record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
    let mut scratch = Vec::new();
    let may_be_line = !record.logger.is_empty() || record.text.starts_with(b"{\"time\":");
    if !may_be_line || !matches!(plain(member(record, b"logger"), &mut scratch), b"mcpp.wrap" | b"mcpp.proxy")
    {
        return false;
    }
    let line = |phase| Observation::new(CallFormat::CallLine, phase);
    let millis = |name: &[u8]| duration::from_value(member(record, name), Some(DurationUnit::Ms));
    let mut seen = match plain(member(record, b"message"), &mut scratch) {
        b"watching tool calls" => line(CallPhase::Watching),
        b"tool call running" => line(CallPhase::Running).with_duration(millis(b"mcpp.elapsed_ms")),
        b"tool call progress" => line(CallPhase::Running),
        b"tool call withdrawn" => line(CallPhase::Withdrawn),
        b"tool call finished" => {
            line(CallPhase::End).with_outcome(None).with_duration(millis(b"duration_ms"))
        }
        b"tool call failed" => {
            let class = match ErrorClass::parse(plain(member(record, b"error.type"), &mut Vec::new())) {
                // HAProxy's state of termination starts with the side that has closed the connection.
                Some(ErrorClass::Lost)
                    if plain(member(record, b"mcpp.termination"), &mut Vec::new()).starts_with(b"C") =>
                {
                    Some(ErrorClass::Cancelled)
                }
                Some(class) => Some(class),
                // A balancer logs only the code of a JSON-RPC error.
                None => {
                    rpc_code(record).map_or(Some(ErrorClass::Tool), |code| ErrorClass::from_code(code, b""))
                }
            };
            match class {
                Some(_) => line(CallPhase::End).with_outcome(class).with_duration(millis(b"duration_ms")),
                None => line(CallPhase::Withdrawn),
            }
        }
        _ => return true,
    };
    seen.id = hash(plain(member(record, b"mcpp.call"), &mut scratch));
    found.add_verbatim(seen, plain(member(record, b"gen_ai.tool.name"), &mut scratch));
    true
}

fn rpc_code(record: &RecordView<'_>) -> Option<i64> {
    str::from_utf8(plain(member(record, b"rpc.response.status_code"), &mut Vec::new())).ok()?.parse().ok()
}

/// Returns the origin that a call line names with `service.name`, unless its source knows the deployment. A balancer's
/// line names a replica, or `-` if none was available.
pub fn named_origin(record: &RecordView<'_>) -> Option<Arc<SharedOrigin>> {
    let origin = &record.batch.origin(record.row).origin;
    let is_balancer = origin.is_balancer();
    if !is_balancer
        && (origin.container.is_some()
            || origin.deployment.is_some() && !is_named_after_file(record.batch, record.row))
    {
        return None;
    }
    let name = String::from_utf8_lossy(plain(member(record, b"service.name"), &mut Vec::new())).into_owned();
    if name.is_empty() || name == "-" {
        return None;
    }
    if !is_balancer {
        let template = template_of(&name).map(str::to_owned);
        return Some(SharedOrigin::new(Origin { deployment: Some(name), template, ..origin.clone() }));
    }
    let known = record.batch.partition.origin.replicas.iter();
    let known = known.rev().find(|replica| replica.deployment.as_ref() == Some(&name)).cloned();
    Some(SharedOrigin::new(known.unwrap_or_else(|| {
        let labels = origin.labels.iter().filter(|(key, _)| key != BALANCER).cloned().collect();
        Origin { deployment: Some(name), template: origin.template.clone(), labels, ..Origin::default() }
    })))
}

fn is_named_after_file(batch: &Batch, row: &Row) -> bool {
    let stem = Path::new(&batch.partition.name).file_stem().and_then(|stem| stem.to_str());
    batch.partition.identity == Identity::File
        && batch.origin(row).origin.deployment.as_deref() == stem.filter(|stem| template_of(stem).is_some())
}
