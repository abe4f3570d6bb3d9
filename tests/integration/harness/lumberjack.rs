//! A Beats protocol receiver on Elastic's go-lumber, which `tests/services/up` builds.

use std::process::Command;

use serde_json::Value;

use super::peers::Peer;

/// A running receiver, stopped on drop.
pub struct Lumberjack {
    /// Its host and port.
    pub address: String,
    peer: Peer,
}

impl Lumberjack {
    /// Starts a receiver with the flags of `tests/services/lumberjack/main.go`.
    pub fn start(flags: &[&str]) -> Lumberjack {
        let peer = Peer::start(
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/target/test-services/lumberjack")).args(flags),
        );
        Lumberjack { address: peer.greeting.clone(), peer }
    }

    /// The events received so far.
    pub fn events(&self) -> Vec<Value> {
        self.peer.json()
    }

    /// The messages received so far.
    pub fn messages(&self) -> Vec<String> {
        self.events().iter().map(|event| event["message"].as_str().unwrap().to_owned()).collect()
    }
}
