//! The sink and the source `otlp` against the OpenTelemetry Collector's receiver and exporters.

use serde_json::json;

use crate::harness::forwarder::{Forwarder, count_distinct};
use crate::harness::peers::{collector, pem, program};
use crate::harness::{export, mcpp, scrape, test_dir, wait_for, write_file};

#[test]
#[ignore = "needs peers"]
fn the_receiver_gets_each_record_once_with_every_wire_setting() {
    let line = r#"{"time":"2026-01-27T16:47:00Z","level":"info","msg":"tool call","tool":"search","duration_ms":250}"#;
    for tls in [
        None,
        Some(
            json!({ "cert_file": pem("server"), "key_file": pem("server-key"), "client_ca_file": pem("ca") }),
        ),
    ] {
        let own = tls.as_ref().map_or(
            json!({}),
            |_| json!({ "ca": pem("ca"), "cert": pem("client"), "key": pem("client-key") }),
        );
        let (receiver, [grpc, http]) = collector("receive", tls);
        for (protocol, url, compressions) in [
            ("grpc", &grpc, "gzip none"),
            ("http/protobuf", &http, "gzip none zstd"),
            ("http/json", &http, "gzip none zstd"),
        ] {
            for (compression, signal) in
                compressions.split(' ').flat_map(|name| [(name, "logs"), (name, "traces")])
            {
                let sink = json!({ "url": url, "protocol": protocol, "compression": compression, "signal": signal, "tls": own });
                let forwarder = Forwarder::new(json!({ "otlp": sink }), line);
                forwarder.check().output().assert_code(0);
                let before = receiver.json().len();
                let said = forwarder.once().output().assert_code(0).stderr;
                assert!(!said.contains("WARN"), "{sink}: {said}");
                let [request] = &receiver.json()[before..] else { panic!("{sink}: {}", receiver.text()) };
                let log = &request["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
                let span = &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
                match signal {
                    "logs" => assert_eq!(
                        json!([log["body"]["stringValue"], log["timeUnixNano"], log["severityNumber"]]),
                        json!(["tool call", "1769532420000000000", 9])
                    ),
                    _ => assert_eq!(
                        json!([span["name"], span["startTimeUnixNano"]]),
                        json!(["tools/call search", "1769532419750000000"])
                    ),
                }
            }
        }
    }
}

#[test]
#[ignore = "needs peers"]
fn the_exporters_deliver_or_are_told_which_compressions_work() {
    for has_tls in [false, true] {
        let (dir, address) = (test_dir(), format!("127.0.0.1:{}", scrape::port()));
        let mut source = json!({ "listen": address, "token": "let-me-in" });
        if has_tls {
            source["tls"] = json!({ "certificate": pem("server"), "key": pem("server-key") });
        }
        let pipeline = json!({ "sources": { "in": { "otlp": source } }, "sinks": { "out": { "file": { "path": "out" } } } });
        let _process =
            mcpp(["run", &write_file(dir.path(), "p.yaml", pipeline.to_string()), "--data-dir", "data"])
                .current_dir(dir.path())
                .start();
        wait_for("the source", || std::net::TcpStream::connect(&address).ok());
        for (exporter, encoding) in [("grpc", ""), ("http", "proto"), ("http", "json")] {
            for compression in ["gzip", "none", "zstd", "snappy"] {
                let name = format!("{exporter} {encoding} {compression}");
                let span = json!({ "name": name, "traceId": "1".repeat(32), "spanId": "2".repeat(16) });
                let input = json!({
                    "resourceLogs": [{ "scopeLogs": [{ "logRecords": [{ "body": { "stringValue": name } }] }] }],
                    "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }],
                });
                let mut settings = json!({
                    "endpoint": format!("{}://{address}", if has_tls { "https" } else { "http" }),
                    "tls": if has_tls { json!({ "ca_file": pem("ca") }) } else { json!({ "insecure": true }) },
                    "compression": compression, "headers": { "authorization": "Bearer let-me-in" },
                    "sending_queue": { "enabled": false }, "timeout": "4m",
                });
                if exporter == "http" {
                    settings["encoding"] = json!(encoding);
                }
                let input = std::fs::File::open(write_file(dir.path(), "input", input.to_string())).unwrap();
                let done = program("collector")
                    .args([exporter, &settings.to_string()])
                    .stdin(input)
                    .output()
                    .unwrap();
                let said = String::from_utf8_lossy(&done.stderr);
                let events = export::read(&dir.path().join("out"));
                let has = |is_span| {
                    events
                        .iter()
                        .any(|event| event["message"] == name && event.get("span_id").is_some() == is_span)
                };
                match compression {
                    "snappy" => assert!(
                        said.contains(if encoding == "json" {
                            "Code 415"
                        } else {
                            "may be identity, gzip or zstd"
                        }),
                        "{name}: {said}"
                    ),
                    _ => assert!(done.status.success() && has(true) && has(false), "{name}: {said}"),
                }
            }
        }
    }
}

#[test]
#[ignore = "slow; needs peers"]
fn a_million_lines_reach_the_receiver_through_ten_kills() {
    let (receiver, [grpc, _]) = collector("bodies", None);
    let forwarder = Forwarder::new(json!({ "otlp": { "url": grpc, "protocol": "grpc" } }), "");
    forwarder.send_a_million_through_ten_kills(|command| command);
    assert_eq!(count_distinct(&receiver.text()), 1_000_000);
}
