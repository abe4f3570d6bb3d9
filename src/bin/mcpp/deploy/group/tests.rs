use std::time::Duration;

use super::*;
use crate::deploy::spec::{ContainerSpec, PortSpec};
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::group::{GROUP, Policy, REVISION, SLOT, SlotStatus, replica_host};

const SURPLUS: Role = Role::Draining { until: None };

/// A group of revision 1 whose replicas all serve. Each has as many sessions as its slot's number.
fn group(roles: &[Role], max_replicas: u16) -> Group {
    let (mut status, mut containers) =
        (GroupStatus { name: "g".into(), ..GroupStatus::default() }, Vec::new());
    for (slot, role) in (1..).zip(roles.iter().copied()) {
        let (name, host) = (format!("r{slot}"), replica_host("g", 1, slot));
        let labels = [(GROUP, "g".to_owned()), (REVISION, "1".into()), (SLOT, slot.to_string())];
        let labels = labels.map(|(key, value)| (key.to_owned(), value)).to_vec();
        containers.push(Deployment {
            name: name.clone(),
            labels,
            state: ContainerState::Running,
            ..Deployment::default()
        });
        status.slots.insert(
            slot,
            SlotStatus { host, weight: 256, is_up: true, sessions: slot.into(), ..SlotStatus::default() },
        );
        status.state.members.push(Member { slot, revision: 1, name, port: 80, role });
    }
    let state = &mut status.state;
    (state.live, state.last_revision, state.last_slot) = (Some(1), 1, roles.len() as u16);
    state.instances = state.with_role(Role::Live).count() as u16;
    state.policy = Some(Policy { max_replicas, ..Policy::fixed(1) });
    Group { status, balancer: Deployment::default(), containers }
}

fn scale(group: &Group, instances: u16) -> (u16, Vec<u16>, Vec<u16>, usize) {
    let repairs = group.repairs(&Upkeep { instances: Some(instances), ..Upkeep::default() });
    let slots = |all: Vec<Member>| all.iter().map(|one| one.slot).collect();
    (repairs.instances, slots(repairs.surplus), slots(repairs.revived), repairs.missing)
}

#[test]
fn scaling_stays_within_the_policy_and_disturbs_the_fewest_sessions() {
    assert_eq!(scale(&group(&[Role::Live; 3], 3), 2), (2, vec![1], vec![], 0));
    assert_eq!(scale(&group(&[Role::Live; 3], 3), 4), (3, vec![], vec![], 0));
    assert_eq!(scale(&group(&[Role::Live], 3), 0), (1, vec![], vec![], 0));
    assert_eq!(scale(&group(&[Role::Live], 3), 2), (2, vec![], vec![], 1));
    assert_eq!(scale(&group(&[Role::Live, SURPLUS], 3), 2), (2, vec![], vec![2], 0));
}

#[test]
fn only_failover_replaces_a_dead_or_silent_replica() {
    let mut group = group(&[Role::Live; 3], 3);
    group.containers[0].state = ContainerState::Exited;
    let silent = [((2, 1), Duration::from_secs(30)), ((3, 1), Duration::from_secs(29))].into();
    let upkeep = Upkeep { silent, ..Upkeep::default() };
    let expected =
        ["replacing r1, which does not run", "replacing r2, which has not answered tools/list for 30s"];
    assert_eq!(
        (group.repairs(&upkeep).reasons, group.repairs(&upkeep).missing),
        (expected.map(String::from).to_vec(), 2)
    );
    group.status.state.policy.as_mut().unwrap().failover_after = None;
    assert_eq!((group.repairs(&upkeep).reasons, group.repairs(&upkeep).missing), (Vec::new(), 0));
}

#[test]
fn a_surplus_replica_keeps_its_sessions_until_the_next_version() {
    let mut group = group(&[Role::Live, SURPLUS], 3);
    assert_eq!(group.settled(Nanos::MAX).0.members.len(), 2);
    group.status.state = Rollout::of(&group).state_to_save(Some(5));
    assert_eq!(group.settled(4).1, [""; 0]);
    assert_eq!(group.settled(5).1, ["removing r2, which cuts 2 sessions and 0 requests"]);
}

#[test]
fn months_of_updates_reuse_slots_and_always_leave_a_replica_with_weight() {
    let port = PortSpec { address: String::new(), host_port: 1, container_port: 80, protocol: "tcp".into() };
    let server = ContainerSpec { ports: vec![port], ..ContainerSpec::default() };
    let mut group = group(&[Role::Live; MAX_REPLICAS as usize], MAX_REPLICAS);
    for _ in 0..20 {
        let mut rollout = Rollout::of(&group);
        rollout.add_version(server.clone(), &Strategy::Rolling { instances: None, policy: None }).unwrap();
        assert_eq!(GroupState::from_line(&rollout.after.to_line()).unwrap().members.len(), 100);
        let commands = haproxy::commands(&group.status, &rollout.after);
        let old = group.status.state.members[0].slot;
        let lowered = commands.iter().position(|line| *line == format!("set server mcp/s{old} weight 0"));
        assert!(commands.iter().rposition(|line| line.ends_with("weight 256")).unwrap() < lowered.unwrap());
        rollout.after.members.retain(|one| one.role == Role::Live);
        let slot = |one: &Member| SlotStatus {
            host: replica_host("g", one.revision, one.slot),
            weight: 256,
            ..SlotStatus::default()
        };
        group.status.slots = rollout.after.members.iter().map(|one| (one.slot, slot(one))).collect();
        group.status.state = rollout.after;
    }
}

#[test]
fn settings_of_a_later_generation_are_not_reloaded() {
    let mut status = group(&[Role::Live], 1).status;
    for (description, is_current) in [
        ("3/random(1)/5000/3", true),
        ("9/random(1)/5000/3", true),
        ("2/random(1)/5000/3", false),
        ("3/leastconn/5000/3", false),
    ] {
        status.description = description.to_owned();
        assert_eq!(haproxy::has_settings(&status), is_current, "{description}");
    }
}

#[test]
fn removed_tools_and_newly_required_arguments_are_found() {
    let tool = |name: &str, required: &str| {
        let schema = format!(r#"{{"properties":{{"a":{{}},"b":{{}}}},"required":[{required}]}}"#);
        let extra =
            [("inputSchema".to_owned(), serde_json::value::RawValue::from_string(schema).unwrap())].into();
        mcpp::mcp::client::ToolInfo { name: name.to_owned(), description: None, extra }
    };
    let (old, new) =
        ([tool("gone", ""), tool("find", r#""a""#)], [tool("find", r#""a","b""#), tool("new", r#""a""#)]);
    let expected = (vec!["gone"], vec!["the tool find newly requires the argument b".to_owned()]);
    assert_eq!(tool_changes::differences(&old, &new), expected);
}
