//! The names of a Kubernetes pod in an [`Origin`], and the fields that its events get from them.

use std::sync::LazyLock;

use super::field::Field;
use super::partition::Origin;

/// The container label that holds a pod's namespace.
pub const NAMESPACE_LABEL: &str = "io.kubernetes.pod.namespace";
/// The label with the pod's name.
pub const POD_LABEL: &str = "io.kubernetes.pod.name";
/// The label with the pod's uid.
pub const UID_LABEL: &str = "io.kubernetes.pod.uid";
/// The label with the pod's workload as `KIND/NAME`.
pub const OWNER_LABEL: &str = "io.kubernetes.pod.owner";
/// The label with the container's name within the pod.
pub const CONTAINER_LABEL: &str = "io.kubernetes.container.name";
/// The label with the name of the pod's node.
pub const NODE_LABEL: &str = "io.kubernetes.node.name";

/// The start of the labels that hold a pod's annotations.
pub const ANNOTATION_PREFIX: &str = "annotation.";

/// The fields of a pod's events, each with the label that supplies it. They are not built in, so that the records of
/// other logs keep their own fields of these names.
pub const POD_FIELDS: [(&str, &str); 3] =
    [("namespace", NAMESPACE_LABEL), ("pod", POD_LABEL), ("node", NODE_LABEL)];

/// [`POD_FIELDS`] with interned names.
pub fn pod_fields() -> [(Field, &'static str); 3] {
    static FIELDS: LazyLock<[(Field, &str); 3]> =
        LazyLock::new(|| POD_FIELDS.map(|(name, label)| (Field::named(name), label)));
    *FIELDS
}

/// `NAMESPACE/NAME`, or the name alone without a namespace.
pub fn scoped_name(namespace: Option<&str>, name: &str) -> String {
    match namespace.filter(|namespace| !namespace.is_empty()) {
        Some(namespace) => format!("{namespace}/{name}"),
        None => name.to_owned(),
    }
}

/// Whether a part of a name is the time in minutes that a CronJob appends, as opposed to a date such as 20260127.
pub fn is_scheduled_time(text: &str) -> bool {
    text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_digit()) && text > "25000000"
}

impl Origin {
    /// A label by its name.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// The namespace, pod and container, if the origin is a container of a pod.
    pub fn pod(&self) -> Option<[&str; 3]> {
        let (pod, container) = self.container.as_deref()?.split_once('/')?;
        Some([self.label(NAMESPACE_LABEL)?, pod, container])
    }

    /// `NAMESPACE/NAME` of a pod's workload.
    pub fn workload_id(&self) -> Option<String> {
        let [namespace, ..] = self.pod()?;
        Some(scoped_name(Some(namespace), self.deployment.as_deref()?))
    }
}
