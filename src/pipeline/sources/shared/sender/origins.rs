//! The names and origins that partitions have for their next batches.
//!
//! * A source changes them when a container is renamed or gets a proxy.
//! * All sources of a pipeline share them, so that spans can find the log of their container.
//! * Only partitions have entries, whatever a client sends.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::event::{Identity, Nanos, Origin, PartitionId, SharedOrigin};

/// Number of digits of the id that a container has as its default host name.
const SHORT_ID_LEN: usize = 12;

/// The partitions that belong to a container or were renamed.
#[derive(Debug, Default)]
pub struct PartitionOrigins {
    entries: Mutex<OriginEntries>,
    /// Counts the changes, so that a partition takes the lock only after one.
    version: AtomicUsize,
}

#[derive(Debug, Default)]
struct OriginEntries {
    by_key: HashMap<String, OriginEntry>,
    /// The keys that each of the [`aliases`] belongs to, oldest first.
    keys_by_alias: HashMap<String, Vec<String>>,
}

#[derive(Debug)]
struct OriginEntry {
    name: String,
    origin: Arc<SharedOrigin>,
    /// The start of the first tool call that a span reported for this container.
    spans_since: Option<Nanos>,
}

/// The words under which a container is looked up: its short id and its name.
fn aliases(origin: &Origin) -> impl Iterator<Item = &str> {
    origin
        .container
        .as_deref()
        .and_then(|id| id.get(..SHORT_ID_LEN))
        .into_iter()
        .chain(origin.deployment.as_deref())
}

impl OriginEntries {
    fn insert(&mut self, key: String, name: &str, origin: Arc<SharedOrigin>) {
        let same = self.remove(&key).filter(|old| old.origin.origin.container == origin.origin.container);
        if same.as_ref().is_some_and(|old| old.origin.has_call_lines.load(Ordering::Relaxed)) {
            origin.has_call_lines.store(true, Ordering::Relaxed);
        }
        let spans_since = same.and_then(|old| old.spans_since);
        for alias in aliases(&origin.origin) {
            self.keys_by_alias.entry(alias.to_owned()).or_default().push(key.clone());
        }
        self.by_key.insert(key, OriginEntry { name: name.to_owned(), origin, spans_since });
    }

    fn remove(&mut self, key: &str) -> Option<OriginEntry> {
        let entry = self.by_key.remove(key)?;
        for alias in aliases(&entry.origin.origin) {
            let Some(keys) = self.keys_by_alias.get_mut(alias) else { continue };
            keys.retain(|other| other != key);
            if keys.is_empty() {
                self.keys_by_alias.remove(alias);
            }
        }
        Some(entry)
    }
}

impl PartitionOrigins {
    fn lock(&self) -> MutexGuard<'_, OriginEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a container's partition, unless its source has already set its origin.
    pub(super) fn open(&self, partition: &PartitionId) {
        if partition.identity != Identity::Container || partition.origin.origin.container.is_none() {
            return;
        }
        let mut entries = self.lock();
        if !entries.by_key.contains_key(&partition.key) {
            entries.insert(partition.key.clone(), &partition.name, partition.origin.clone());
        }
    }

    pub(super) fn close(&self, key: &str) {
        self.lock().remove(key);
    }

    pub(super) fn rename(&self, key: String, name: &str, origin: Arc<SharedOrigin>) {
        self.lock().insert(key, name, origin);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// The partition with its current name and origin, if any entry has changed since the version `seen`.
    pub(super) fn refresh(&self, partition: &PartitionId, seen: &mut usize) -> Option<PartitionId> {
        let version = self.version.load(Ordering::Acquire);
        if std::mem::replace(seen, version) == version {
            return None;
        }
        let entries = self.lock();
        let entry = entries.by_key.get(&partition.key)?;
        let mut origin = entry.origin.clone();
        if entry.spans_since.is_some() {
            Arc::make_mut(&mut origin).observed.spans_since = entry.spans_since;
        }
        Some(PartitionId {
            key: partition.key.clone(),
            name: entry.name.clone(),
            path: partition.path.clone(),
            identity: partition.identity,
            origin,
        })
    }

    /// Returns the origin of the container that an OpenTelemetry resource describes: by its id, else by `host.name`,
    /// else by an equal name. With `calls_since`, the container's log counts no tool calls from that time on, unless
    /// a relay writes it.
    pub fn join_resource(&self, resource: &Origin, calls_since: Option<Nanos>) -> Option<Arc<SharedOrigin>> {
        let OriginEntries { by_key, keys_by_alias, .. } = &mut *self.lock();
        let host = resource.labels.iter().find(|(key, _)| key == "host.name").map(|(_, host)| host.as_str());
        // The resource's container is a name if it has no id.
        let words = match resource.container.as_deref() {
            Some(container) => [container.get(..SHORT_ID_LEN).filter(|_| is_hex(container)), Some(container)],
            None => [host.filter(|host| is_hex(host)), resource.deployment.as_deref()],
        };
        let keys = words.into_iter().find_map(|word| keys_by_alias.get(word?))?;
        for key in keys.iter().filter(|_| calls_since.is_some()) {
            if let Some(entry) = by_key.get_mut(key).filter(|entry| entry.spans_since.is_none()) {
                entry.spans_since = calls_since;
                self.version.fetch_add(1, Ordering::Release);
            }
        }
        Some(by_key.get(keys.last()?)?.origin.clone())
    }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(id: &str, name: &str) -> PartitionId {
        let origin =
            Origin { deployment: Some(name.into()), container: Some(id.repeat(64)), ..Origin::default() };
        PartitionId {
            key: id.into(),
            name: name.into(),
            path: None,
            identity: Identity::Container,
            origin: SharedOrigin::new(origin),
        }
    }

    fn resource(service: &str, container: Option<&str>, host: &str) -> Origin {
        let (container, labels) = (container.map(str::to_owned), vec![("host.name".into(), host.into())]);
        Origin { deployment: Some(service.into()), container, labels, ..Origin::default() }
    }

    #[test]
    fn resource_joins_by_id_then_host_name_then_name() {
        let origins = PartitionOrigins::default();
        for (id, name) in [("a", "shop"), ("b", "mail"), ("c", "shop")] {
            origins.open(&container(id, name));
        }
        let [a, b, foreign] = ["a", "b", "f"].map(|id| id.repeat(64));
        for (resource, expected) in [
            (resource("mail", Some(&a), &b[..12]), Some("a")),
            (resource("shop", None, &b[..12]), Some("b")),
            (resource("shop", None, "b"), Some("c")),
            (resource("shop", Some("mail"), ""), Some("b")),
            (resource("shop", Some(&foreign), ""), None),
            (resource("other", None, ""), None),
        ] {
            let joined =
                origins.join_resource(&resource, None).and_then(|joined| joined.origin.container.clone());
            assert_eq!(joined, expected.map(|id| id.repeat(64)), "{resource:?}");
        }
    }

    #[test]
    fn log_is_observed_from_the_first_call_span_also_after_a_rename() {
        let (origins, shop, mut seen) = (PartitionOrigins::default(), container("a", "shop"), 0);
        origins.open(&shop);
        origins.join_resource(&resource("shop", None, ""), None);
        assert!(origins.refresh(&shop, &mut seen).is_none());
        for since in [10, 20] {
            origins.join_resource(&resource("shop", None, ""), Some(since));
        }
        origins.rename("a".into(), "new", container("a", "new").origin);
        let current = origins.refresh(&shop, &mut seen).unwrap();
        assert_eq!(
            (&*current.name, [9, 10].map(|time| current.origin.observed.contains(time))),
            ("new", [false, true])
        );
    }

    #[test]
    fn closed_entry_leaves_no_alias() {
        let origins = PartitionOrigins::default();
        origins.rename("a".into(), "silent", container("a", "silent").origin);
        origins.close("a");
        let entries = origins.lock();
        assert_eq!((entries.by_key.len(), entries.keys_by_alias.len()), (0, 0));
    }
}
