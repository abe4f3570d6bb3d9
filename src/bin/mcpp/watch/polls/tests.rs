//! The facts in the polls of an engine watch.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use crate::watch::health::EnginePoll;
use crate::watch::polls::{EngineWatch, WatchSettings};
use mcpp::base::event::unix_now;
use mcpp::containers::discovery::EngineChoice;
use serde_json::json;
use tokio::time::Instant;

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::services::{docker, podman, unique};

/// Watches one container, and polls only on request.
fn watch(host: &str, name: &str) -> EngineWatch {
    let (engine, name) =
        (EngineChoice { host: Some(host.to_owned()), ..EngineChoice::default() }, name.to_owned());
    EngineWatch::start(engine, WatchSettings::new(Duration::MAX, move |one| one.name == name))
}

async fn poll(watch: &EngineWatch) -> EnginePoll {
    watch.refresh();
    watch.wait_for_poll(Some(Instant::now())).await;
    watch.to_poll()
}

fn events(actions: &[&str], time: i64) -> Vec<u8> {
    let line = |action| {
        let actor = json!({ "ID": "aa11", "Attributes": { "name": "a" } });
        format!("{}\n", json!({ "Type": "container", "Action": action, "Actor": actor, "timeNano": time }))
    };
    format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{}", String::from_iter(actions.iter().map(line)))
        .into()
}

/// An engine with the container `a`, which has exited once `has_exited` is set.
fn engine(
    has_exited: Arc<AtomicBool>,
    other: impl Fn(&str) -> Option<Reply> + Send + Sync + 'static,
) -> MockEngine {
    MockEngine::with_containers(json!([{ "Id": "aa11", "Names": ["/a"] }]), move |path| {
        let state = if has_exited.load(Ordering::SeqCst) { "exited" } else { "running" };
        let inspected = json!({ "Id": "aa11", "Name": "/a", "State": { "Status": state } });
        other(path).or((path == "/containers/aa11/json").then_some(Reply::Json(200, inspected)))
    })
}

#[tokio::test]
#[ignore = "needs docker, podman"]
async fn the_first_poll_without_a_removed_container_has_its_exit() {
    for engine in [docker(), podman()] {
        let name = unique("watch");
        let container =
            engine.shell(&name, "until [ -e /end ]; do sleep 0.1; done; exit 3").option("--rm").start();
        let watch = watch(engine.host(), &name);
        let mut latest = poll(&watch).await;
        assert_eq!((latest.statuses[0].samples.len(), latest.removed.len()), (1, 0));
        engine.try_cli(["exec", &name, "touch", "/end"]);
        while !latest.statuses.is_empty() {
            latest = poll(&watch).await;
        }
        let events = &latest.removed[container.id()];
        assert_eq!((events.exits.len(), events.stop_requested), (1, false), "{}", engine.host());
    }
}

#[tokio::test]
async fn a_poll_waits_for_a_die_event_that_lags_behind_the_list() {
    let (has_exited, (inspected, wait)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
    let (seen, wait) = (has_exited.clone(), Mutex::new(wait));
    let engine = engine(has_exited.clone(), move |path| {
        if path.ends_with("aa11/json") && seen.load(Ordering::SeqCst) {
            inspected.send(()).unwrap();
        }
        let is_stream = path.starts_with("/events") && !path.contains("until");
        is_stream.then(|| {
            wait.lock().unwrap().recv().unwrap();
            std::thread::sleep(Duration::from_millis(100));
            Reply::Hang(events(&["die"], unix_now()))
        })
    });
    let watch = watch(&engine.host(), "a");
    assert!(!poll(&watch).await.statuses[0].events.ended);
    has_exited.store(true, Ordering::SeqCst);
    assert!(poll(&watch).await.statuses[0].events.ended);
}

#[tokio::test]
async fn stop_events_do_not_outlast_their_connection() {
    let (has_restarted, time) = (Arc::new(AtomicBool::new(false)), unix_now());
    let seen = has_restarted.clone();
    // Every event stream ends at once.
    let engine = engine(Arc::new(AtomicBool::new(true)), move |path| {
        let is_known = path.starts_with("/events") && !seen.load(Ordering::SeqCst);
        is_known.then(|| Reply::Bytes(events(&["kill", "die", "stop"], time)))
    });
    let watch = watch(&engine.host(), "a");
    let before = poll(&watch).await.statuses.remove(0).events;
    assert_eq!((before.exits.len(), before.stop_requested), (1, true));
    has_restarted.store(true, Ordering::SeqCst);
    let is_forgotten = async { while poll(&watch).await.statuses[0].events.stop_requested {} };
    tokio::time::timeout(Duration::from_secs(60), is_forgotten).await.unwrap();
}
