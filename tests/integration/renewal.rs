//! Certificates and secret files that change while mcpp runs.

use std::path::Path;

use serde_json::json;

use crate::harness::forwarder::{Forwarder, count_distinct, numbered_lines};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{collector, pem};
use crate::harness::{mcpp, scrape, test_dir, wait_until, write_file};

/// Replaces a link, as Kubernetes does in a mounted secret.
fn link(dir: &Path, name: &str, fixture: &str) {
    std::os::unix::fs::symlink(pem(fixture), dir.join("new")).unwrap();
    std::fs::rename(dir.join("new"), dir.join(name)).unwrap();
}

#[test]
#[ignore = "needs peers"]
fn a_sink_uses_a_renewed_authority_and_client_certificate() {
    let tls =
        json!({ "cert_file": pem("server"), "key_file": pem("server-key"), "client_ca_file": pem("ca") });
    let (receiver, [url, _]) = collector("bodies", Some(tls));
    let sink = json!({ "url": url, "protocol": "grpc", "tls": { "ca": "ca", "cert": "cert", "key": "key" } });
    let forwarder =
        Forwarder::new(json!({ "otlp": sink, "delivery": { "retry_most": "1s" } }), &numbered_lines(0..3));
    let dir = forwarder.dir.path();
    link(dir, "ca", "other-ca");
    link(dir, "cert", "self-signed/server");
    link(dir, "key", "self-signed/server-key");
    let process = forwarder.follow().start();
    wait_until("the refusal", || {
        process.stderr_so_far().contains("WARN") || process.stderr_so_far().contains("ERROR")
    });
    link(dir, "cert", "client");
    wait_until("a warning about the half", || {
        process.stderr_so_far().contains("the earlier credentials stay in use")
    });
    link(dir, "key", "client-key");
    link(dir, "ca", "ca");
    wait_until("the events", || count_distinct(&receiver.text()) == 3);
    process.stop().assert_code(0);
}

#[test]
fn waiting_events_metrics_and_alerts_use_a_renewed_token() {
    let web = MockServer::start(|request| {
        HttpReply::status(if request.header("authorization") == Some("Bearer second-token") {
            200
        } else {
            401
        })
    });
    let with_auth =
        |path: &str| json!({ "url": format!("{}/{path}", web.url()), "auth": { "bearer": "${file:token}" } });
    let with_header = |path: &str| json!({ "url": format!("{}/{path}", web.url()), "headers": { "Authorization": "Bearer ${file:token}" } });
    let (delivery, mut metrics) = (json!({ "retry_most": "1s" }), with_auth("metrics"));
    metrics["every"] = json!("1s");
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["app.log"] } } },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }],
        "sinks": {
            "auth": { "http": with_auth("auth"), "delivery": delivery },
            "header": { "http": with_header("header"), "delivery": delivery },
            "loki": { "loki": with_header("loki"), "delivery": delivery },
            "metrics": { "stages": [{ "metrics": {} }], "prometheus_remote_write": metrics },
        },
        "alerts": {
            "defaults": false, "evaluation_interval": "1s", "alerts": [{ "name": "always", "condition": "vector(1)" }],
            "notifications": { "group_wait": "0s", "group_interval": "0s", "receivers": { "hook": { "webhook": with_auth("alert") } } },
        },
    });
    let dir = test_dir();
    write_file(dir.path(), "p.yaml", format!("{pipeline:#}"));
    write_file(dir.path(), "app.log", numbered_lines(0..1));
    write_file(dir.path(), "token", "first-token\n");
    mcpp(["check", "p.yaml"]).current_dir(dir.path()).output().assert_code(0);
    let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    for header in ["Bearer first-token", "Bearer second-token"] {
        for path in ["/auth", "/header", "/loki", "/metrics", "/alert"] {
            wait_until(&format!("{header} at {path}"), || {
                web.requests()
                    .iter()
                    .any(|request| request.path == path && request.header("authorization") == Some(header))
            });
        }
        write_file(dir.path(), "token", "second-token\n");
    }
    assert!(!process.stop().assert_code(0).stderr.contains("-token"));
}

#[test]
#[ignore = "needs curl"]
fn a_listener_uses_a_renewed_certificate_and_token() {
    let (dir, address) = (test_dir(), format!("127.0.0.1:{}", scrape::port()));
    let source = json!({ "listen": address, "token": "${file:token}", "tls": { "certificate": "cert", "key": "key" } });
    write_file(
        dir.path(),
        "p.yaml",
        json!({ "sources": { "in": { "http": source } }, "sinks": { "out": { "console": {} } } }).to_string(),
    );
    let install = |name: &str, token: &str| {
        link(dir.path(), "cert", name);
        link(dir.path(), "key", &format!("{name}-key"));
        write_file(dir.path(), "token", token);
    };
    let is_served = |ca: &str, token: &str| {
        let mut curl = std::process::Command::new("curl");
        curl.args([
            "-f",
            "--noproxy",
            "*",
            "--cacert",
            &pem(ca),
            "--oauth2-bearer",
            token,
            "-H",
            "Content-Type: text/plain",
            "-d",
            "line",
        ]);
        curl.arg(format!("https://{address}")).output().unwrap().status.success()
    };
    install("self-signed/server", "first");
    let _process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    wait_until("the first credentials", || is_served("self-signed/server", "first"));
    install("server", "second");
    wait_until("the second credentials", || is_served("ca", "second"));
    assert!(!is_served("ca", "first"));
}
