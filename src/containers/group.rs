//! Groups: replicas of a server behind one HAProxy container, the *balancer*.
//!
//! * Labels say which group a container belongs to, and cannot change.
//! * Everything that changes is the [`GroupState`], which the balancer's configuration holds.
//! * A [`GroupStatus`] adds the balancer's view of each replica.
//!
//! Labels and state are stored formats. This module only reads. `deploy/group` makes the changes.

mod state;
mod status;
mod tunnel;

use crate::base::event::partition::BALANCER;
use std::collections::BTreeSet;

pub use state::{Algorithm, Canary, GroupState, Member, Policy, Role, ScaleTrigger};
pub use status::{GroupStatus, SlotStatus, admin_script};
pub(super) use tunnel::open_tunnel;

use super::Deployment;

/// The label with the group's name.
pub const GROUP: &str = "mcpp.group";

/// The label with the number of a replica's version.
pub const REVISION: &str = "mcpp.revision";

/// The label with a replica's slot in the balancer.
pub const SLOT: &str = "mcpp.slot";

/// The directory of the balancer's files. In the official image, it is the only one that HAProxy may write to.
pub const BALANCER_DIR: &str = "/var/lib/haproxy";

/// Starts the host names that mcpp gives to a group's containers.
const HOST_PREFIX: &str = "mcpp-";

const BALANCER_SUFFIX: &str = "-balancer";

/// The name of a group's balancer.
pub fn balancer_name(group: &str) -> String {
    format!("{group}{BALANCER_SUFFIX}")
}

/// Whether a name is that of a balancer, for records without labels.
pub fn is_balancer_name(name: &str) -> bool {
    name.ends_with(BALANCER_SUFFIX)
}

/// The host name of a group's balancer in its network. A container's name may be too long for DNS.
pub fn balancer_host(group: &str) -> String {
    format!("{HOST_PREFIX}{:016x}", xxhash_rust::xxh3::xxh3_64(group.as_bytes()))
}

/// The host name of a replica.
pub fn replica_host(group: &str, revision: u32, slot: u16) -> String {
    format!("{}-r{revision}-s{slot}", balancer_host(group))
}

/// Whether [`balancer_host`] or [`replica_host`] has made a host name.
pub fn is_group_host(name: &str) -> bool {
    let hash = name.strip_prefix(HOST_PREFIX).and_then(|rest| rest.split('-').next());
    hash.is_some_and(|hash| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The groups of these containers, except those that Compose manages.
pub fn managed_groups<'a>(all: impl IntoIterator<Item = &'a Deployment>) -> BTreeSet<String> {
    all.into_iter()
        .filter(|one| one.project.is_none())
        .filter_map(Deployment::group)
        .map(str::to_owned)
        .collect()
}

impl Deployment {
    /// The name of its group.
    pub fn group(&self) -> Option<&str> {
        self.label(GROUP).filter(|name| !name.is_empty())
    }

    /// Whether it is the balancer of its group.
    pub fn is_balancer(&self) -> bool {
        self.group().is_some() && self.label(BALANCER).is_some()
    }

    /// The number of its version, if it is a replica or a standby.
    pub fn revision(&self) -> Option<u32> {
        self.label(REVISION)?.parse().ok()
    }

    /// Its slot, if it is a replica.
    pub fn slot(&self) -> Option<u16> {
        self.label(SLOT)?.parse().ok()
    }

    /// Whether it is a *standby*: a container that never starts, and keeps the settings and image of a revision.
    pub fn is_standby(&self) -> bool {
        self.group().is_some() && self.revision().is_some() && self.slot().is_none()
    }
}
