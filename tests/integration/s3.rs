//! The sink `s3` and the reading of archives, against SeaweedFS.

use serde_json::{Value, json};

use crate::harness::forwarder::{Forwarder, count_distinct, numbered_lines};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::ObjectStore;
use crate::harness::{export, mcpp, read_dead_letters, spooled, test_dir, wait_until, write_file};

fn texts_below(store: &ObjectStore, prefix: &str) -> Vec<String> {
    store.objects().into_iter().filter(|(key, _)| key.starts_with(prefix)).map(|(_, text)| text).collect()
}

fn count(store: &ObjectStore, url: &str) -> Value {
    store
        .sign_in(mcpp(["query", "stats count()", url, "--format", "json"]), "key")
        .output()
        .assert_code(0)
        .json()[0]["count"]
        .clone()
}

#[test]
#[ignore = "needs peers"]
fn every_compression_and_any_field_value_give_objects_that_are_read_back() {
    let store = ObjectStore::start();
    let folders = [("a b+ü%2F?#&<", "a b+ü%2F?#&<"), ("..", "__"), ("x/../y", "x_.._y"), ("", "none")];
    let log = folders.map(|(team, _)| {
        format!("{}\n", json!({ "time": "2026-01-27T16:47:00Z", "msg": "hello", "team": team }))
    });
    for (compression, extension) in [("gzip", ".ndjson.gz"), ("zstd", ".ndjson.zst"), ("none", ".ndjson")] {
        let mut sink = json!({ "bucket": "logs", "prefix": format!("{compression}/{{team}}/%F/"), "compression": compression });
        if compression == "zstd" {
            (sink["checksum"], sink["headers"]) = (json!("sha256"), json!({ "x-amz-meta-team": "a  b" }));
        }
        let forwarder = Forwarder::new(json!({ "s3": sink }), &log.concat());
        // The second run repeats the objects.
        for key in ["writer", "key"] {
            store.sign_in(forwarder.check(), key).output().assert_code(0);
            store.sign_in(forwarder.once(), key).output().assert_code(0);
            std::fs::remove_dir_all(forwarder.dir.path().join("data")).unwrap();
        }
        store.sign_in(forwarder.check(), "stranger").output().assert_code(1);
        let objects = store.objects();
        for (team, folder) in folders {
            let start = format!("{compression}/{folder}/2026-01-27/20260127T164700Z_20260127T164700Z_mcpp1_");
            let found: Vec<_> = objects
                .iter()
                .filter(|(key, _)| key.starts_with(&start) && key.ends_with(extension))
                .collect();
            assert_eq!(found.len(), 1, "{start}: {objects:?}");
            assert_eq!(export::parse(found[0].1.as_bytes())[0]["team"], team);
        }
        assert_eq!(count(&store, &format!("s3://logs/{compression}")), 4);
    }
}

#[test]
#[ignore = "needs peers"]
fn objects_close_by_size_by_age_and_at_the_end() {
    let store = ObjectStore::start();
    for (has_spool, files) in [(true, 1), (false, 1), (true, 200), (false, 200)] {
        let prefix = format!("{has_spool}-{files}/");
        let sink = json!({ "s3": { "bucket": "logs", "prefix": prefix }, "delivery": { "linger": "1h", "bytes": "4MiB" }, "spool": has_spool });
        let forwarder = Forwarder::new(sink, "");
        let each = 100_000 / files;
        for n in 0..files {
            write_file(forwarder.dir.path(), &format!("{n}.log"), numbered_lines(n * each..(n + 1) * each));
        }
        store.sign_in(forwarder.once(), "key").output().assert_code(0);
        let texts = texts_below(&store, &prefix);
        let sizes: Vec<_> = texts.iter().map(String::len).collect();
        assert!(sizes.iter().all(|size| *size <= 4 << 20) && sizes.len() <= 5, "{prefix}: {sizes:?}");
        assert_eq!(count_distinct(&texts.concat()), 100_000);
    }
    let start = |linger: &str| {
        let sink = json!({ "s3": { "bucket": "logs", "prefix": linger }, "delivery": { "linger": linger } });
        let forwarder = Forwarder::new(sink, &numbered_lines(0..3));
        (store.sign_in(forwarder.follow(), "key").start(), forwarder)
    };
    let (_quick, (slow, forwarder)) = (start("2s"), start("1h"));
    wait_until("the aged object", || count_distinct(&texts_below(&store, "2s").concat()) == 3);
    wait_until("the spool", || spooled(&forwarder.dir.path().join("data")) == 3);
    assert!(texts_below(&store, "1h").is_empty());
    slow.stop().assert_code(0);
    assert_eq!(count_distinct(&texts_below(&store, "1h").concat()), 3);
}

#[test]
#[ignore = "needs peers"]
fn refused_credentials_delay_events_and_lose_none() {
    let store = ObjectStore::start();
    let forwarder = Forwarder::new(
        json!({ "s3": { "bucket": "logs" }, "delivery": { "linger": "1s" } }),
        &numbered_lines(0..100),
    );
    let process = store.sign_in(forwarder.follow(), "stranger").start();
    wait_until("the refusal", || process.stderr_so_far().contains("InvalidAccessKeyId"));
    wait_until("the spool", || spooled(&forwarder.dir.path().join("data")) == 100);
    process.stop().assert_code(0);
    std::fs::write(forwarder.dir.path().join("app.log"), "").unwrap();
    store.sign_in(forwarder.once(), "key").output().assert_code(0);
    assert_eq!(count_distinct(&texts_below(&store, "").concat()), 100);
}

#[test]
fn only_an_unusable_key_makes_dead_letters() {
    let error = |code: &str| format!("<Error><Code>{code}</Code><Message>No.</Message></Error>");
    for (status, body, is_rejected) in [
        (400, error("ExpiredToken"), false),
        (200, "<html>".to_owned(), false),
        (400, error("KeyTooLongError"), true),
    ] {
        let web = MockServer::start(move |_| HttpReply::Full(status, Vec::new(), body.clone().into()));
        let auth = json!({ "aws": { "access_key_id": "key", "secret_access_key": "key-secret" } });
        let sink = json!({ "s3": { "bucket": "logs", "endpoint": web.url(), "auth": auth }, "delivery": { "linger": "1s", "retry_most": "1s" } });
        let forwarder = Forwarder::new(sink, &numbered_lines(0..1));
        let data = forwarder.dir.path().join("data");
        if is_rejected {
            forwarder.once().output();
            assert_eq!(read_dead_letters(&data, "out").len(), 1);
        } else {
            let _process = forwarder.follow().start();
            wait_until("retries from the spool", || web.requests().len() > 2 && spooled(&data) == 1);
        }
    }
}

#[test]
#[ignore = "needs peers"]
fn commands_read_archives_and_skip_objects_outside_the_period() {
    let (store, temporary) = (ObjectStore::start(), test_dir());
    // More objects than a page of the listing has.
    let sink = json!({ "s3": { "bucket": "logs", "prefix": "app/" }, "delivery": { "events": 1 } });
    store.sign_in(Forwarder::new(sink, &numbered_lines(0..1001)).once(), "key").output().assert_code(0);
    let damaged = "app/20200101T000000Z_20200101T000000Z_mcpp1_0.ndjson.gz";
    store.put(damaged, b"\x1f\x8b\x08\0");
    store.put("app2/other.log", "2026-01-27T10:00:00Z ERROR from another tool\n");
    let run = |line: &str| {
        store.sign_in(mcpp(line.split(' ')), "key").env("TMPDIR", temporary.path().to_str().unwrap()).output()
    };
    let events = run("logs s3://logs/app --since 2026-01-01 --format json").assert_code(0).json();
    assert_eq!(events.len(), 1001);
    export::assert_all_numbers(&events, "n", 1001);
    assert!(run("analyze s3://logs/app2/other.log").assert_code(0).text().contains("from another tool"));
    run("logs s3://logs/app --until 2021-01-01").assert_code(1).assert_stderr_contains(damaged);
    run("logs s3://logs/app --since 2026-02-01")
        .assert_stderr_contains("no object of s3://logs/app is in the period");
    run("analyze s3://logs/nothing").assert_code(1).assert_stderr_contains("no object has this prefix");
    run("analyze s3://missing").assert_code(1).assert_stderr_contains("NoSuchBucket");
    run("logs s3://logs/app --follow").assert_code(2);
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
}

#[test]
#[ignore = "needs peers"]
fn a_period_finds_objects_in_any_folder_and_a_tail_downloads_only_the_newest() {
    let store = ObjectStore::start();
    let line = |n: u32| format!("2026-01-{:02}T10:{:02}:00Z INFO n{n}\n", 1 + n / 50, n % 50);
    let sink = json!({ "s3": { "bucket": "logs", "prefix": "app/%Y/%m/%d/" }, "delivery": { "events": 1 } });
    store
        .sign_in(Forwarder::new(sink, &String::from_iter((0..1200).map(line))).once(), "key")
        .output()
        .assert_code(0);
    // Both are beyond the first page. Reading the second fails.
    store.put("app/2026/01/22/copied.log", b"2026-01-24T09:00:00Z INFO from another program\n");
    store.put("app/2026/01/22/20260122T000000Z_20260122T101000Z_mcpp1_0.ndjson.gz", b"\x1f\x8b\x08\0");

    let run = |flags: &str| {
        store.sign_in(mcpp(["logs", "s3://logs/app", "--format=json"]).args(flags.split(' ')), "key").output()
    };
    assert_eq!(run("--since=2026-01-24").assert_code(0).json().len(), 51);
    assert_eq!(run("--tail=2 --filter=^n[0-9]*[05]$").assert_code(0).messages(), ["n1190", "n1195"]);
    run("--tail=2 --no-seek").assert_code(1);
}

#[test]
#[ignore = "slow; needs peers"]
fn a_million_lines_reach_the_store_through_ten_kills_and_count_once() {
    let store = ObjectStore::start();
    let forwarder =
        Forwarder::new(json!({ "s3": { "bucket": "logs" }, "delivery": { "bytes": "1MiB" } }), "");
    forwarder.send_a_million_through_ten_kills(|command| store.sign_in(command, "writer"));
    assert_eq!(count_distinct(&texts_below(&store, "").concat()), 1_000_000);
    assert_eq!(count(&store, "s3://logs"), 1_000_000);
}

#[test]
fn a_single_run_retries_and_fails_unless_its_objects_are_stored() {
    let web = MockServer::start(|_| HttpReply::status(503));
    let sink = json!({ "bucket": "logs", "prefix": "{level}/", "endpoint": web.url(), "auth": { "bearer": "token" } });
    let forwarder = Forwarder::new(json!({ "s3": sink }), &numbered_lines(0..3));
    let process = forwarder.once().start();
    wait_until("retries", || web.requests().len() > 2);
    assert!(!process.stop().status.success());
}

#[test]
fn a_single_run_fails_if_it_stops_with_spooled_events() {
    let is_first = std::sync::atomic::AtomicBool::new(true);
    let web = MockServer::start(move |_| match is_first.swap(false, std::sync::atomic::Ordering::SeqCst) {
        true => HttpReply::Full(200, vec![("ETag", "1".to_owned())], Vec::new()),
        false => HttpReply::status(503),
    });
    let sink = json!({ "bucket": "logs", "endpoint": web.url(), "auth": { "bearer": "token" } });
    let forwarder = Forwarder::new(json!({ "s3": sink, "delivery": { "events": 1 } }), &numbered_lines(0..3));
    let process = forwarder.once().start();
    wait_until("retries", || web.requests().len() > 4);
    assert!(!process.stop().status.success());
}

#[test]
fn an_object_that_a_conditional_write_finds_is_stored() {
    let count = std::sync::atomic::AtomicU32::new(0);
    // The response to the first write is lost.
    let web = MockServer::start(move |_| match count.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
        0 => HttpReply::Raw(Vec::new()),
        _ => HttpReply::Full(412, Vec::new(), b"<Error><Code>PreconditionFailed</Code></Error>".to_vec()),
    });
    let headers = json!({ "If-None-Match": "*" });
    let sink =
        json!({ "bucket": "logs", "endpoint": web.url(), "auth": { "bearer": "token" }, "headers": headers });

    Forwarder::new(json!({ "s3": sink }), &numbered_lines(0..3)).once().output().assert_code(0);

    let paths: Vec<String> = web.requests().into_iter().map(|request| request.path).collect();
    assert_eq!(paths, [paths[0].as_str(); 2]);
}
