//! An API server that replays recorded objects, for the faults that a real one cannot produce on demand.
//!
//! A watch ends after its first events, and a followed log after its current lines.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};

use super::mock_server::{HttpReply, MockServer, RecordedRequest};
use super::{Mcpp, TestDir, mcpp, test_dir, write_file};

/// The contents of the cluster.
#[derive(Default)]
pub struct Objects {
    pub all: Vec<Value>,
    /// The events for watches. The version of a list is their number.
    events: Vec<Value>,
    /// Logs by `POD/CONTAINER`, and with `/previous` appended.
    pub logs: HashMap<String, String>,
    /// The status for each path that contains a text.
    pub refusals: Vec<(&'static str, u16)>,
    /// Replies that each answer one request whose path contains a text.
    pub faults: Vec<(&'static str, HttpReply)>,
    /// Answer the watches of all kinds, as a test that outlasts the client's timeout needs.
    pub answers_all_watches: bool,
}

impl Objects {
    /// The first object of a kind whose name starts with `name`.
    pub fn find(&self, kind: &str, name: &str) -> Value {
        let is_named =
            |one: &&Value| one["kind"] == kind && one["metadata"]["name"].as_str().unwrap().starts_with(name);
        self.all.iter().find(is_named).unwrap().clone()
    }

    /// Adds or replaces an object, without an event.
    pub fn put(&mut self, object: Value) {
        self.all.retain(|one| one["metadata"]["uid"] != object["metadata"]["uid"]);
        self.all.push(object);
    }

    /// Adds or replaces a pod, and tells the watches.
    pub fn announce(&mut self, mut pod: Value) {
        pod["metadata"]["resourceVersion"] = json!((self.events.len() + 1).to_string());
        self.events.push(json!({ "type": "MODIFIED", "object": pod }));
        self.put(pod);
    }

    /// Makes the watches of pods fail with 410.
    pub fn expire(&mut self) {
        self.events.push(
            json!({ "type": "ERROR", "object": { "kind": "Status", "code": 410, "message": "too old" } }),
        );
    }
}

/// A running server, and a kubeconfig for it.
pub struct MockCluster {
    pub server: MockServer,
    objects: Arc<Mutex<Objects>>,
    pub dir: TestDir,
}

impl MockCluster {
    /// Serves `fixtures/kubernetes`.
    pub fn start() -> MockCluster {
        let all = super::export::parse(include_bytes!("../../../fixtures/kubernetes/objects.ndjson"));
        let objects = Arc::new(Mutex::new(Objects { all, ..Objects::default() }));
        let (shared, dir) = (objects.clone(), test_dir());
        let server = MockServer::start(move |request| answer(&shared, request));
        let config = json!({
            "current-context": "test",
            "clusters": [{ "name": "test", "cluster": { "server": server.url() } }],
            "users": [{ "name": "test", "user": { "token": "test" } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test", "namespace": "staging" } }],
        });
        write_file(dir.path(), "kubeconfig", config.to_string());
        MockCluster { server, objects, dir }
    }

    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// `mcpp WORDS` with the kubeconfig, in the cluster's directory.
    pub fn mcpp(&self, words: &str) -> Mcpp {
        mcpp(words.split(' '))
            .env("KUBECONFIG", self.kubeconfig().to_str().unwrap())
            .current_dir(self.dir.path())
    }
}

fn answer(objects: &Mutex<Objects>, request: &RecordedRequest) -> HttpReply {
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let parts = Vec::from_iter(path.split('/'));
    let mut own = objects.lock().unwrap();
    if let Some(at) = own.faults.iter().position(|(part, _)| path.contains(part)) {
        return own.faults.remove(at).1;
    }
    let status = |code: u16, message: &str| {
        HttpReply::json(code, &json!({ "kind": "Status", "code": code, "message": message }))
    };
    if let Some((_, code)) = own.refusals.iter().find(|(part, _)| path.contains(part)) {
        return status(*code, &format!("it is forbidden: User \"test\" cannot get {path}"));
    }
    let kind = match parts[..] {
        [.., pod, "log"] => {
            let slot = parameter("previous").map_or("", |_| "/previous");
            let log = own.logs.get(&format!("{pod}/{}{slot}", parameter("container").unwrap()));
            let since = parameter("sinceTime").unwrap_or_default().replace("%3A", ":");
            let lines = log.into_iter().flat_map(|log| log.split_inclusive('\n'));
            let lines = Vec::from_iter(lines.filter(|line| *line >= since.get(..19).unwrap_or_default()));
            let tail = parameter("tailLines").map_or(usize::MAX, |count| count.parse().unwrap());
            let text = lines[lines.len().saturating_sub(tail)..].concat();
            return HttpReply::Full(200, Vec::new(), text.into_bytes());
        }
        _ if path.contains("metrics.k8s.io") => return status(404, "not found"),
        [.., "pods"] => "Pod",
        [.., "deployments"] => "Deployment",
        [.., "statefulsets"] => "StatefulSet",
        [.., "daemonsets"] => "DaemonSet",
        [.., "events"] => "Event",
        _ => return status(404, "not found"),
    };
    if parameter("watch").is_none() {
        let namespace = parts.iter().skip_while(|part| **part != "namespaces").nth(1);
        let is_listed = |one: &&Value| {
            one["kind"] == kind && namespace.is_none_or(|name| one["metadata"]["namespace"] == *name)
        };
        let items = Vec::from_iter(own.all.iter().filter(is_listed));
        return HttpReply::json(
            200,
            &json!({ "metadata": { "resourceVersion": own.events.len().to_string() }, "items": items }),
        );
    }
    let answers_all = own.answers_all_watches;
    drop(own);
    if kind != "Pod" && answers_all {
        std::thread::sleep(Duration::from_secs(2));
        return HttpReply::status(200);
    } else if kind != "Pod" {
        return HttpReply::Hang;
    }
    let version: usize = parameter("resourceVersion").unwrap().parse().unwrap();
    // A real server sends the headers at once, so the wait must stay below the client's timeout.
    for _ in 0..100 {
        if let Some(event) = objects.lock().unwrap().events.get(version) {
            return HttpReply::Full(200, Vec::new(), format!("{event}\n").into_bytes());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    HttpReply::status(200)
}
