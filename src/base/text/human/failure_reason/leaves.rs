//! Visits the values of a record at any depth, under paths that do not depend on the spelling of its keys.

use crate::base::event::json::{self, as_value};
use crate::base::event::{Event, Value};

/// Loggers nest their own fields less deeply than this. The limit keeps the time linear.
const MAX_DEPTH: usize = 6;

/// The ends of the keys whose values a caller has sent. They may quote any error.
const CALLERS_KEYS: [&str; 8] =
    ["args", "arguments", "params", "parameters", "input", "prompt", "query", "headers"];

/// Calls `f` with each value that is no object and no list of objects, in the order of the record.
///
/// A path has the letters and digits of its keys in lower case, with dots between them: `httprequest.requesturl`. The key of
/// an object in a list is its index.
pub(super) fn for_each<'a>(event: &Event<'a>, f: &mut dyn FnMut(&str, Value<'a>)) {
    let batch = event.batch;
    let mut path = String::new();
    for pair in batch.record_fields(&batch.rows[event.index]) {
        visit(batch.text.stored(pair.key), batch.cell_value(pair.value), MAX_DEPTH, &mut path, f);
    }
}

fn visit<'a>(
    key: &[u8],
    value: Value<'a>,
    depth: usize,
    path: &mut String,
    f: &mut dyn FnMut(&str, Value<'a>),
) {
    let parent = path.len();
    if parent > 0 {
        path.push('.');
    }
    let letters = key.iter().filter(|byte| byte.is_ascii_alphanumeric() || **byte == b'.');
    path.extend(letters.map(|byte| char::from(byte.to_ascii_lowercase())));

    let is_callers = |key: &str| CALLERS_KEYS.iter().any(|end| key.ends_with(end));
    match value {
        _ if depth == 0 || path[parent..].split('.').any(is_callers) => {}
        Value::Json(object @ [b'{', ..]) => {
            json::members(object, |member| {
                visit(&object[member.key.0..member.key.1], as_value(object, member), depth - 1, path, f);
            });
        }
        Value::Json(list @ [b'[', rest @ ..]) if rest.trim_ascii_start().starts_with(b"{") => {
            for (index, element) in json::elements(list).into_iter().flatten().enumerate() {
                visit(index.to_string().as_bytes(), Value::Json(element), depth - 1, path, f);
            }
        }
        _ => f(path, value),
    }
    path.truncate(parent);
}
