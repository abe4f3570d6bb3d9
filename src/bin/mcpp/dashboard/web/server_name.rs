//! The name of a line's server, which is that of `mcpp analyze`.

use crate::analyze::log_name::log_name;
use crate::watch::fleet::snapshot::log_line::MAX_LINE_BYTES;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::event::{Batch, Event, Origin};

/// The deployment, or else the template, or else the file.
pub(super) fn unscoped_name<'a>(batch: &'a Batch, origin: &'a Origin) -> &'a str {
    origin.counted_as().or(origin.template.as_deref()).unwrap_or_else(|| log_name(batch))
}

/// The name with its namespace in Kubernetes.
pub(super) fn server_name(event: &Event<'_>) -> String {
    let origin = &event.batch.origin(event.row()).origin;
    scoped(origin, unscoped_name(event.batch, origin))
}

/// Like [`server_name`], but the deployments of a template share its name, as in a report.
pub(super) fn report_name(event: &Event<'_>) -> String {
    let origin = &event.batch.origin(event.row()).origin;
    scoped(origin, origin.template.as_deref().unwrap_or_else(|| unscoped_name(event.batch, origin)))
}

fn scoped(origin: &Origin, name: &str) -> String {
    scoped_name(
        origin.pod().map(|[namespace, ..]| namespace),
        &name[..name.floor_char_boundary(MAX_LINE_BYTES)],
    )
}
