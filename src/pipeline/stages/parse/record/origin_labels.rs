//! Restores the labels of an origin, and a pod's image, from the fields of a record that mcpp has exported.

use std::collections::BTreeMap;

use crate::base::event::pod::{CONTAINER_LABEL, NAMESPACE_LABEL, NODE_LABEL, POD_LABEL};
use crate::base::event::{Batch, Cell, Origin, RecordField, Row, Span, Text, compose};

const KEYS: [&[u8]; 5] = [b"namespace", b"pod", b"node", b"image", b"labels"];

/// The values of [`KEYS`] in one record; empty if it lacks them.
pub(super) struct PodFields([Span; KEYS.len()]);

impl PodFields {
    /// Finds the fields, if `container` is `POD/CONTAINER`.
    pub(super) fn find(batch: &Batch, row: &Row, container: Span) -> Option<PodFields> {
        batch.text.stored(container).contains(&b'/').then_some(())?;
        let mut spans = [Span::EMPTY; KEYS.len()];
        for field in batch.record_fields(row) {
            let at = KEYS.iter().position(|key| *key == batch.text.stored(field.key));
            if let (Some(at @ 0..4), Cell::Text(span)) | (Some(at @ 4), Cell::Json(span)) = (at, field.value)
            {
                spans[at] = span;
            }
        }
        Some(PodFields(spans))
    }

    /// The texts that identify the origin.
    pub(super) fn spans(&self) -> &[Span] {
        &self.0
    }

    /// Completes an origin that has its container. `text` reads a span that is not empty.
    pub(super) fn restore(&self, origin: &mut Origin, text: impl Fn(Span) -> Option<String>) {
        let [namespace, pod, node, image, labels] = self.0.map(text);
        let Some((own_pod, container)) = origin.container.as_deref().and_then(|names| names.split_once('/'))
        else {
            return;
        };
        let mut labels: BTreeMap<String, String> =
            labels.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
        // A server may log a `namespace` of its own, which an export without these fields has in their place.
        if pod.as_deref() == Some(own_pod) {
            let names = [
                (NAMESPACE_LABEL, namespace),
                (POD_LABEL, pod),
                (NODE_LABEL, node),
                (CONTAINER_LABEL, Some(container.to_owned())),
            ];
            for (key, value) in names.into_iter().filter_map(|(key, value)| Some((key, value?))) {
                labels.entry(key.to_owned()).or_insert(value);
            }
        }
        if labels.contains_key(NAMESPACE_LABEL) {
            (origin.labels, origin.image) = (Vec::from_iter(labels), image);
        }
    }
}

/// The labels of a Compose container, if a record has its project and service.
pub(super) fn compose_labels(text: &Text, fields: &[RecordField]) -> Option<Vec<(String, String)>> {
    let own = |key: &str| match fields.iter().find(|field| text.stored(field.key) == key.as_bytes())?.value {
        Cell::Text(span) | Cell::Json(span) => {
            Some(String::from_utf8_lossy(text.plain(span, &mut Vec::new())).into_owned())
        }
        _ => None,
    };

    let named = compose::to_labels(own(compose::PROJECT_FIELD)?, own(compose::SERVICE_FIELD)?);
    let mut labels: BTreeMap<String, String> =
        own("labels").and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
    labels.extend(named);
    Some(Vec::from_iter(labels))
}
