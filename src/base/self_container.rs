//! Identifies this process's own container, so that mcpp never reads its own output, nor listens where no client can connect.

use std::path::Path;
use std::sync::LazyLock;

use crate::base::event::is_container_id;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SelfContainer {
    /// Its full id.
    id: Option<String>,
    /// Its hostname, if that looks like a short id.
    hostname: Option<String>,
}

impl SelfContainer {
    fn detect() -> SelfContainer {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        SelfContainer::parse(
            &read("/proc/self/mountinfo"),
            &read("/proc/self/cgroup"),
            &read("/etc/hostname"),
            has_engine_mark(),
        )
    }

    fn parse(mounts: &str, cgroup: &str, hostname: &str, inside: bool) -> SelfContainer {
        // The container engine mounts the hostname file from `…/containers/ID/hostname`.
        let mounts = mounts.lines().filter(|line| line.contains("/hostname "));
        let mut words = mounts.chain(cgroup.lines()).flat_map(|line| line.split(['/', ' ', '-', '.']));
        let id = words.find(|word| is_container_id(word)).map(str::to_owned);
        let hostname = hostname.trim();
        let is_id = inside && hostname.len() == 12 && hostname.bytes().all(|b| b.is_ascii_hexdigit());
        SelfContainer { id, hostname: is_id.then(|| hostname.to_owned()) }
    }

    fn matches(&self, id: &str) -> bool {
        match &self.id {
            Some(own) => own == id,
            None => self.hostname.as_deref().is_some_and(|start| id.starts_with(start)),
        }
    }
}

/// Whether the root directory is that of a container. A virtual machine that was made from one has the mark too.
pub fn has_engine_mark() -> bool {
    ["/.dockerenv", "/run/.containerenv"].iter().any(|path| Path::new(path).exists())
}

static OWN: LazyLock<SelfContainer> = LazyLock::new(SelfContainer::detect);

/// Whether a container engine or Kubernetes runs this process. Unlike [`has_engine_mark`], it needs evidence that no image carries.
pub fn is_contained() -> bool {
    OWN.id.is_some() || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}

/// Whether a full id belongs to this process's container.
pub fn is_own(id: &str) -> bool {
    OWN.matches(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_own_container_by_mounts_cgroup_or_hostname() {
        let id = "0123456789ab".to_owned() + &"c".repeat(52);
        let mounts = format!(
            "612 600 0:1 / / rw - overlay overlay rw\n\
             620 612 254:1 /var/lib/docker/containers/{id}/hostname /etc/hostname rw - ext4 /dev/vda1 rw\n"
        );
        let group = format!("0::/system.slice/docker-{id}.scope\n");
        let other = "0123456789ab".to_owned() + &"d".repeat(52);
        for own in [
            SelfContainer::parse(&mounts, "0::/\n", "x\n", true),
            SelfContainer::parse("", &group, "x\n", true),
            SelfContainer::parse("", &format!("0::/docker/{id}\n"), "", true),
        ] {
            assert!(own.matches(&id) && !own.matches(&other), "{own:?}");
        }
        let by_name = SelfContainer::parse("", "0::/\n", "0123456789ab\n", true);
        assert!(by_name.matches(&id) && !by_name.matches(&"d".repeat(64)));
    }

    #[test]
    fn no_own_container_on_the_host() {
        let own = SelfContainer::parse(
            "22 1 8:1 / / rw - ext4 /dev/sda rw\n",
            "0::/user.slice\n",
            "0123456789ab\n",
            false,
        );
        assert_eq!(own, SelfContainer::default());
        assert!(!own.matches(&"0".repeat(64)));
    }
}
