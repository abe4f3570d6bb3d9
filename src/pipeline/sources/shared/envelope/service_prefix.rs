//! The name in brackets that Skaffold puts before each line: `[shop] text`, or `[shop-7d4b9c6f88-x7k2p app] text`.

use std::collections::BTreeSet;

use super::sample::Sample;
use super::signs::Signs;
use crate::base::event::Level;
use crate::pipeline::grammar::line_shape::is_call_frame;
use crate::pipeline::sources::shared::decode::owner_of_pod;

/// The starts of Skaffold's own lines.
const OWN_LINES: [&str; 8] = [
    "Checking cache...",
    "Tags used in deployment:",
    "Waiting for deployments to stabilize...",
    "Generating tags...",
    "Starting deploy...",
    "Deployments stabilized in ",
    "Listing files to watch...",
    "Watching for changes...",
];

/// Kubernetes' limits on the names of a pod and of a container, together.
const MAX_LEN: usize = 253 + 1 + 63;

/// A parsed prefix.
pub(super) struct ServicePrefix<'a> {
    pub pod: Option<&'a str>,
    pub container: &'a str,
    /// Its length, with the blank after it.
    pub len: usize,
}

impl ServicePrefix<'_> {
    pub(super) fn parse(record: &[u8]) -> Option<ServicePrefix<'_>> {
        let rest = record.strip_prefix(b"[")?;
        let close = rest.iter().take(MAX_LEN + 1).position(|byte| *byte == b']')?;
        let names = str::from_utf8(&rest[..close]).ok()?;
        let (pod, container) =
            names.split_once(' ').map_or((None, names), |(pod, container)| (Some(pod), container));

        let is_prefix =
            matches!(rest.get(close + 1), None | Some(b' ')) && is_name(container) && pod.is_none_or(is_name);
        is_prefix.then_some(ServicePrefix { pod, container, len: record.len().min(close + "[] ".len()) })
    }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && Level::parse(name.as_bytes()).is_none()
}

/// Whether the names in brackets are servers. A program may put its own name, a thread or a component there, but hardly several of
/// them before a header with a time and a level.
pub(super) fn is_skaffolds_log(sample: &Sample) -> bool {
    let is_in_sample = |start: &&&str| sample.rows.iter().any(|row| row.text.starts_with(start.as_bytes()));
    let found =
        Vec::from_iter(sample.rows.iter().filter_map(|row| Some((row, ServicePrefix::parse(&row.text)?))));
    let has_pod = found.iter().any(|(_, prefix)| prefix.pod.is_some_and(|pod| owner_of_pod(pod) != pod));
    let has_headers = found.iter().any(|(row, prefix)| Signs::of(&row.text[prefix.len..]).has_whole_header());

    let names = BTreeSet::from_iter(found.iter().map(|(_, prefix)| prefix.container));
    let is_one_program = names.len() < 2
        || sample.count(|row| is_call_frame(&row.text) || row.text.starts_with(b"Traceback (")) > 0
        || names.iter().any(|name| matches!(*name, "main" | "stdout" | "stderr") || name.contains("thread"));
    OWN_LINES.iter().filter(is_in_sample).count() > 1
        || 2 * found.len() > sample.rows.len() && (has_pod || has_headers && !is_one_program)
}
