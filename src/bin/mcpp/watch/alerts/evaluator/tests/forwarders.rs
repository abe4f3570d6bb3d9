//! The alerts about a cluster's agents and aggregators.

use serde_json::{Value, json};

use super::*;
use crate::watch::health::forwarders::{Forwarder, ForwarderId};
use mcpp::base::event::pod::NODE_LABEL;
use mcpp::base::telemetry::account::LossCause;
use mcpp::containers::replica::Replica;

/// A cluster with a server and a working agent on `node-1`, and a working aggregator.
fn cluster() -> Host {
    let mut host = Host::new("{}");
    host.seen.engines[0].is_cluster = true;
    host.container().deployment.labels.push((NODE_LABEL.into(), "node-1".into()));

    let forwarder = |id, name: &str| {
        let mut pod = running(name, "mcpp", START).deployment;
        pod.replica = Some(Box::new(Replica { pod: name.into(), is_ready: true, ..Replica::default() }));
        Forwarder { id, pod, readiness: Ok(Default::default()) }
    };
    let forwarders = vec![
        forwarder(ForwarderId::Agent("node-1".into()), "agent"),
        forwarder(ForwarderId::Aggregator("count-0".into()), "count-0"),
    ];
    host.seen.forwarders =
        ForwarderPoll::Listed { exempt_nodes: vec!["fargate-*".parse().unwrap()], forwarders };
    assert_eq!(host.wait(5), "");
    host
}

impl Host {
    fn forwarders(&mut self) -> &mut Vec<Forwarder> {
        let ForwarderPoll::Listed { forwarders, .. } = &mut self.seen.forwarders else { panic!() };
        forwarders
    }

    fn answer(&mut self, at: usize, body: Value) {
        self.forwarders()[at].readiness = serde_json::from_value(body).map_err(|_| "refused".to_owned());
    }

    fn is_paging(&self) -> bool {
        self.evaluator.alerts(true).any(Alert::is_critical)
    }
}

#[test]
fn each_fault_fires_after_its_time_and_resolves() {
    let sink = json!([{ "sink": "out", "reason": "503" }]);
    for (at, body, minutes, pages, cause) in [
        (0, json!({ "reasons": sink }), 2, true, "sink out: 503"),
        (0, json!({ "reasons": [], "pods": ["other"] }), 2, true, "does not read web"),
        (0, json!({ "reasons": [], "warnings": sink }), 15, false, "503"),
        (0, json!("no account"), 2, false, "refused"),
        (1, json!({ "reasons": sink }), 15, true, "503"),
        (1, json!({ "reasons": [{ "reason": "no broker" }] }), 2, true, "no broker"),
    ] {
        let mut host = cluster();
        host.answer(at, body);
        assert_eq!([host.wait(minutes), host.wait(1)], ["", "mcpp_blind"], "{cause}");
        assert_eq!(host.is_paging(), pages, "{cause}");
        assert!(host.last("description").contains(cause), "{cause}");

        host.answer(at, json!({ "reasons": [] }));
        assert_eq!(host.wait(1), "");
    }
}

#[test]
fn an_agent_in_a_crash_loop_pages_once_also_across_a_restart_of_the_monitor() {
    let mut host = cluster();
    for minutes in [1, 2, 1, 4, 1] {
        host.forwarders()[0].pod.state = ContainerState::Restarting;
        host.wait(1);

        let now = host.seen.now;
        let pod = &mut host.forwarders()[0].pod;
        pod.state = ContainerState::Running;
        pod.details =
            Some(Box::new(Details { restarts: Some(1), started: Some(now + STEP), ..Details::default() }));
        host.wait(minutes);
    }
    let poll = std::mem::replace(&mut host.seen.forwarders, ForwarderPoll::Pending);
    host.absence(0, |_| {});
    assert_eq!(host.wait(1), "mcpp_blind");
    assert_eq!(host.transitions.len(), 1);

    host.seen.forwarders = poll;
    assert_eq!(host.wait(5), "");
}

#[test]
fn only_a_node_with_a_selected_pod_needs_an_agent() {
    let mut host = cluster();
    host.forwarders().remove(0);
    let mut wait_on = |node: &str, minutes| {
        host.container().deployment.labels.last_mut().unwrap().1 = node.to_owned();
        host.wait(minutes)
    };

    assert_eq!(wait_on("fargate-1", 5), "");
    // Each pod on this node is too short to fire by itself.
    assert_eq!([wait_on("node-1", 1), wait_on("fargate-1", 5), wait_on("node-1", 1)], ["", "", "mcpp_blind"]);
    assert_eq!([wait_on("fargate-1", 14), wait_on("fargate-1", 2)], ["mcpp_blind", ""]);
    assert_eq!(host.last("summary"), "mcpp: the agent on node-1 does not forward its logs");
}

#[test]
fn without_aggregators_the_sink_of_an_agent_gets_the_time_of_any_sink() {
    let mut host = cluster();
    host.forwarders().pop();
    host.answer(0, json!({ "reasons": [{ "sink": "out", "reason": "503" }] }));
    assert_eq!([host.wait(15), host.wait(1)], ["", "mcpp_blind"]);
}

#[test]
fn a_loss_fires_whenever_it_grows() {
    let mut host = cluster();
    let dead_letters = LossCause::DeadLetters("out".to_owned());
    for (cause, text, pages) in [
        (&dead_letters, "dead letters of sink out: 1", true),
        (&dead_letters, "dead letters of sink out: 2", true),
        (&LossCause::SuspectedGaps, "in any words: 1", false),
    ] {
        let mut loss = json!(cause);
        loss["reason"] = json!(text);
        let body = json!({ "reasons": [], "losses": [loss] });
        host.answer(1, body.clone());
        assert_eq!(host.wait(1), "mcpp_blind");
        assert_eq!(host.is_paging(), pages);
        assert_eq!(host.wait(15), "");

        host.answer(1, Value::Null);
        host.wait(1);
        host.absence(0, |_| {});
        host.answer(1, body);
        assert_eq!(host.wait(1), "");
    }
}
