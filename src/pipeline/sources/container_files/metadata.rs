//! Derives container metadata from a log file's path and neighbouring files.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::base::event::pod::{CONTAINER_LABEL, NAMESPACE_LABEL, POD_LABEL, UID_LABEL};
use crate::base::event::{Origin, is_container_id};
use crate::pipeline::sources::shared::decode::{owner_of_pod, template_of};

/// A container's key and metadata.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ContainerInfo {
    /// Stable key: the full id, or namespace, pod, uid, container and restart count.
    pub(super) key: String,
    pub(super) origin: Origin,
}

/// Metadata of the container that writes to `path`.
pub(super) fn from_path(path: &Path) -> ContainerInfo {
    if let Some(id) = container_id(path) {
        return from_docker_config(path, id);
    }
    if let Some(known) = from_pod_path(path) {
        return known;
    }
    let key = path.to_string_lossy().into_owned();
    if let Some(origin) = from_pod_link(path) {
        return ContainerInfo { key, origin };
    }
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    let origin = Origin { container: Some(stem.clone()), ..Origin::of_deployment(Some(stem)) };
    ContainerInfo { key, origin }
}

/// The metadata of the Docker container in whose directory `path` is.
pub(in crate::pipeline::sources) fn docker_origin(path: &Path) -> Option<Origin> {
    Some(from_docker_config(path, container_id(path)?).origin)
}

/// The container id in the file name (`ID-json.log`) or in the nearest directory name.
fn container_id(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    let from_name = name.split(['-', '.']).next().filter(|part| is_container_id(part));
    from_name
        .or_else(|| path.iter().rev().filter_map(|part| part.to_str()).find(|part| is_container_id(part)))
}

fn from_docker_config(path: &Path, id: &str) -> ContainerInfo {
    let config = path.with_file_name("config.v2.json");
    let config: Value = match fs::read(&config) {
        Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_default(),
        Err(cause) => {
            if cause.kind() != std::io::ErrorKind::NotFound {
                tracing::warn!(path = %config.display(), %cause, "cannot read a container's name and labels");
            }
            Value::Null
        }
    };
    let labels: Vec<(String, String)> = config["Config"]["Labels"]
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
        .collect();
    let origin = container_origin(id, config["Name"].as_str(), config["Config"]["Image"].as_str(), labels);
    ContainerInfo { key: id.to_owned(), origin }
}

/// The origin of a Docker container's lines.
pub(in crate::pipeline::sources) fn container_origin(
    id: &str,
    name: Option<&str>,
    image: Option<&str>,
    labels: Vec<(String, String)>,
) -> Origin {
    let name = name.map(|name| name.trim_start_matches('/')).filter(|name| !name.is_empty());
    let labelled = labels.iter().find(|(key, value)| key == "template" && !value.is_empty());
    let template = labelled.map(|(_, value)| value.clone());
    Origin {
        template: template.or_else(|| name.and_then(template_of).map(str::to_owned)),
        // Fall back to the short id.
        deployment: Some(name.or(id.get(..12)).unwrap_or(id).to_owned()),
        container: Some(id.to_owned()),
        image: image.map(str::to_owned),
        host: None,
        is_one_call: crate::containers::deployment::is_one_call(name.unwrap_or_default(), &labels, None),
        labels,
        resource: None,
    }
}

/// `…/NAMESPACE_POD_UID/CONTAINER/RESTART.log`
fn from_pod_path(path: &Path) -> Option<ContainerInfo> {
    let restart = path.file_stem()?.to_str()?;
    let container = path.parent()?.file_name()?.to_str()?;
    let dir = path.parent()?.parent()?.file_name()?.to_str()?;
    let mut parts = dir.splitn(3, '_');
    let (namespace, pod, uid) = (parts.next()?, parts.next()?, parts.next()?);
    if !restart.bytes().all(|b| b.is_ascii_digit()) || uid.contains('_') {
        return None;
    }
    let origin = pod_origin(namespace, pod, uid, container);
    Some(ContainerInfo { key: format!("{dir}/{container}/{restart}"), origin })
}

/// `/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log`, which links to the pod's directory.
fn from_pod_link(path: &Path) -> Option<Origin> {
    if let Some(linked) = fs::read_link(path).ok().and_then(|target| from_pod_path(&target)) {
        return Some(linked.origin);
    }
    let (names, id) = path.file_stem()?.to_str()?.rsplit_once('-')?;
    let [pod, namespace, container] = Vec::from_iter(names.split('_')).try_into().ok()?;
    is_container_id(id).then(|| pod_origin(namespace, pod, "", container))
}

/// The container and restart number of a pod's log, and the file in the pod's directory.
pub(super) fn pod_run(path: &Path) -> Option<(String, u32, PathBuf)> {
    let linked = || Some(path.parent()?.join(fs::read_link(path).ok()?));
    let file = if from_pod_path(path).is_some() { path.to_owned() } else { linked()? };
    let key = from_pod_path(&file)?.key;
    let (container, number) = super::lost_runs::split_key(&key)?;
    Some((container.to_owned(), number, file))
}

/// The origin of the lines of a pod's container. Unknown parts are empty.
pub(in crate::pipeline::sources) fn pod_origin(
    namespace: &str,
    pod: &str,
    uid: &str,
    container: &str,
) -> Origin {
    let owner = owner_of_pod(pod);
    let labels =
        [(NAMESPACE_LABEL, namespace), (POD_LABEL, pod), (UID_LABEL, uid), (CONTAINER_LABEL, container)];
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    Origin {
        template: template_of(owner).map(str::to_owned),
        deployment: Some(owner.to_owned()),
        container: Some(format!("{pod}/{container}")),
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        ..Origin::default()
    }
}
