//! Finds the fields that stages give a name from the Elastic Common Schema.
//!
//! A document has these under their names. Fields that a record brings along stay apart, so that log text cannot pose as
//! metadata.

use super::document::{DocumentFormat, EcsName, is_path, overlap};
use crate::base::config::{Diags, Settings};
use crate::base::event::field::{KNOWN, root_name};
use crate::base::event::{Field, Schema};

/// The schema's top-level field sets.
#[rustfmt::skip]
const FIELD_SETS: [&str; 40] = [
    "agent", "client", "cloud", "container", "data_stream", "destination", "device", "dll", "dns", "ecs", "email", "error",
    "event", "faas", "file", "gen_ai", "group", "host", "http", "log", "network", "observer", "orchestrator",
    "organization", "package", "process", "related", "rule", "server", "service", "source", "span", "tls", "trace",
    "threat", "transaction", "url", "user", "user_agent", "vulnerability",
];

/// Returns the fields that `format` would otherwise store elsewhere, and warns about those whose place is taken.
pub(super) fn find(
    input: &Schema,
    format: DocumentFormat,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Vec<EcsName> {
    let named = input
        .iter()
        .filter(|field| field.field.known().is_none() && matches!(&*field.from, "set" | "rename" | "enrich"));
    let mut found = Vec::new();
    for field in named.map(|field| field.field).filter(|field| is_in_schema(field.name())) {
        let name = field.name();
        let written = Field::built_in().filter(|(field, _)| *field != Field::RAW);
        let mut taken = written.map(|(field, known)| {
            (field, if format == DocumentFormat::Ecs { known.ecs } else { known.json })
        });
        match (format, taken.find(|(_, other)| overlap(name, other))) {
            (DocumentFormat::Beats, _) => {}
            (DocumentFormat::Flat, None)
                if KNOWN.iter().all(|known| root_name(known.json) != root_name(name)) => {}
            (_, None) => found.push(EcsName { field, name, replaces: None }),
            (DocumentFormat::Ecs, Some((built_in, other))) if other == name => {
                found.push(EcsName { field, name, replaces: Some(built_in) });
            }
            (_, Some((_, other))) => {
                let (place, help) = match format {
                    DocumentFormat::Flat => ("record", "write `format: ecs`, or choose another name"),
                    _ => ("mcp.fields", "choose another name"),
                };
                let message = format!(
                    "`{name}` is stored as `{place}.{name}`, because documents have a field `{other}`"
                );
                diags.warning(settings.range(), message, "this sink", Some(help.into()));
            }
        }
    }
    found
}

fn is_in_schema(name: &str) -> bool {
    name == "tags"
        || name.split_once('.').is_some_and(|(head, _)| FIELD_SETS.contains(&head)) && is_path(name)
}
