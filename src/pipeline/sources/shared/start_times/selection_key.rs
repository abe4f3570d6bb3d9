//! The key under which a checkpoint has the start time of a selection.
//!
//! * The key is a stored format: if it changes for the same settings, a restart with `start: now` skips lines.
//! * It covers only criteria that are set, so a new criterion changes no existing key.

use std::collections::BTreeSet;

use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::base::sorting::IntoMap as _;
use crate::containers::EngineProduct;
use crate::containers::discovery::{ClusterChoice, EngineChoice};
use crate::containers::select::{LabelFilter, Selection};

/// Identifies the containers that a source reads.
pub(crate) struct SelectionKey {
    pub(super) current: String,
    /// The key that version 0.4.0 saved for the same settings.
    pub(super) legacy: String,
}

impl SelectionKey {
    /// `logs` is the source's setting of that name, if it has one.
    pub(crate) fn new(engine: &EngineChoice, selection: &Selection, logs: Option<bool>) -> SelectionKey {
        SelectionKey {
            current: key_of(&criteria_text(engine, selection, logs)),
            legacy: key_of(&legacy_text(engine, selection, logs)),
        }
    }
}

fn key_of(text: &str) -> String {
    format!("selection-{:016x}", xxh3_64(text.as_bytes()))
}

/// The criteria as JSON, in sorted order.
fn criteria_text(engine: &EngineChoice, selection: &Selection, logs: Option<bool>) -> String {
    // The patterns are exhaustive, so that the author of a new field decides whether it selects containers.
    let EngineChoice { host, product, cluster, excluded } = engine;
    let ClusterChoice {
        kubeconfig,
        context,
        namespaces,
        container,
        exclusions,
        node,
        only_pods: _,
        max_streams: _,
    } = cluster;
    let Selection { all, targets, labels, projects, exclude, is_exact, allow_unmatched_globs: _ } = selection;

    let mut criteria = [
        ("all", texts(all.then_some(true))),
        ("backend", texts(product.map(EngineProduct::as_str))),
        ("container", texts(container)),
        ("context", texts(context)),
        ("exact", texts(is_exact.then_some(true))),
        ("exclude", texts(exclude.iter().chain(excluded))),
        ("exclude_containers", texts(&exclusions.containers)),
        ("exclude_namespaces", texts(&exclusions.namespaces)),
        ("host", texts(host)),
        ("kubeconfig", texts(kubeconfig.iter().map(|path| path.display()))),
        ("labels", texts(labels.iter().map(|LabelFilter { key, value, .. }| json!([key, value])))),
        ("logs", texts(logs.filter(|logs| !logs))),
        ("namespaces", texts(namespaces)),
        ("node", texts(node)),
        ("projects", texts(projects)),
        ("targets", texts(targets)),
    ]
    .into_map();
    criteria.retain(|_, values| !values.is_empty());
    json!(criteria).to_string()
}

fn texts(values: impl IntoIterator<Item = impl ToString>) -> BTreeSet<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

/// The text that version 0.4.0 hashed. Its names are fixed, whatever the types and their fields are called.
fn legacy_text(engine: &EngineChoice, selection: &Selection, logs: Option<bool>) -> String {
    let host = &engine.host;
    let ClusterChoice { kubeconfig, context, namespaces, container, node, max_streams, .. } = &engine.cluster;
    let Selection { all, targets, labels, projects, exclude, allow_unmatched_globs, is_exact, .. } =
        selection;

    let product = match engine.product {
        None => "None",
        Some(EngineProduct::Docker) => "Some(Docker)",
        Some(EngineProduct::Podman) => "Some(Podman)",
        Some(EngineProduct::Kubernetes) => "Some(Kubernetes)",
    };
    let labels =
        labels.iter().map(|one| format!("LabelFilter {{ key: {:?}, value: {:?} }}", one.key, one.value));
    let labels = Vec::from_iter(labels).join(", ");
    let logs = logs.map(|logs| format!(", {logs}")).unwrap_or_default();

    format!(
        "(EngineChoice {{ host: {host:?}, product: {product}, cluster: ClusterChoice {{ kubeconfig: {kubeconfig:?}, \
         context: {context:?}, namespaces: {namespaces:?}, container: {container:?}, node: {node:?}, \
         max_streams: {max_streams:?} }} }}, Selection {{ all: {all}, targets: {targets:?}, labels: [{labels}], \
         projects: {projects:?}, exclude: {exclude:?}, allow_unmatched_globs: {allow_unmatched_globs}, \
         is_exact: {is_exact} }}{logs})"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every_criterion() -> (EngineChoice, Selection) {
        let cluster = ClusterChoice {
            kubeconfig: Some("/k".into()),
            context: Some("c".into()),
            namespaces: vec!["n".into(), "m".into()],
            container: Some("s".into()),
            node: Some("o".into()),
            exclusions: Default::default(),
            only_pods: false,
            max_streams: Some(7),
        };
        let selection = Selection {
            all: true,
            targets: vec!["b*".into(), "a".into()],
            labels: vec![LabelFilter::parse("k=\"ü"), LabelFilter::parse("any")],
            projects: vec!["p".into()],
            exclude: vec!["x".into()],
            allow_unmatched_globs: true,
            is_exact: true,
        };
        (
            EngineChoice {
                host: Some("h".into()),
                product: Some(EngineProduct::Podman),
                cluster,
                excluded: Vec::new(),
            },
            selection,
        )
    }

    #[test]
    fn stored_keys_are_stable() {
        let (engine, selection) = every_criterion();
        let key = SelectionKey::new(&engine, &selection, Some(false));
        assert_eq!([key.current, key.legacy], ["selection-a19abc547cdbd97f", "selection-6dc53463cf64d787"]);
    }

    #[test]
    fn unset_criteria_are_not_part_of_the_key() {
        let selection = Selection { all: true, ..Selection::default() };
        assert_eq!(criteria_text(&EngineChoice::default(), &selection, Some(true)), r#"{"all":["true"]}"#);
    }

    #[test]
    fn only_other_containers_change_the_key() {
        let (mut engine, mut selection) = every_criterion();
        let before = SelectionKey::new(&engine, &selection, None).current;

        engine.cluster.max_streams = Some(500);
        engine.cluster.namespaces.reverse();
        selection.labels.reverse();
        assert_eq!(SelectionKey::new(&engine, &selection, None).current, before);

        std::mem::swap(&mut selection.targets, &mut selection.exclude);
        assert_ne!(SelectionKey::new(&engine, &selection, None).current, before);
    }
}
