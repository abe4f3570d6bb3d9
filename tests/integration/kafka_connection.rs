//! The `kafka` source and sink with TLS and SASL against the real broker, and their reports when they cannot connect.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mcpp::base::config::{Diags, Settings, document};
use mcpp::base::event::{SECOND, unix_now};
use mcpp::pipeline::sinks::shared::kafka_cluster::ClusterSettings;
use rdkafka::mocking::MockCluster;
use serde_json::json;

use crate::harness::kafka::{self, listener, secure_dir};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{SCRIPTS, python, succeed};
use crate::harness::services::unique;
use crate::harness::{Process, append, export, mcpp, scrape, test_dir, wait_until, write_file};

fn tls(ca: &str) -> String {
    format!("tls: {{ ca: '{}/{ca}.pem' }}", secure_dir())
}

fn sasl(mechanism: &str, password: &str) -> String {
    format!("sasl: {{ mechanism: {mechanism}, user: mcpp, password: {password} }}")
}

/// The settings of a connection.
fn connection(address: &str, settings: &[&str]) -> String {
    format!("brokers: ['{address}'], {}", settings.iter().map(|one| format!("{one}, ")).collect::<String>())
}

fn source(name: &str, connection: &str, topic: &str) -> String {
    format!("  {name}: {{ kafka: {{ {connection} topics: [{topic}], group: {topic}-{name} }} }}\n")
}

fn sink(name: &str, connection: &str, topic: &str) -> String {
    format!("  {name}: {{ kafka: {{ {connection} topic: {topic} }} }}\n")
}

#[test]
#[ignore = "needs kafka"]
fn events_pass_with_tls_a_client_certificate_and_every_sasl_mechanism() {
    let (dir, topic, certificates) = (test_dir(), unique("mcpp-secure"), secure_dir());
    kafka::create(&kafka::shared(), &topic, 1);
    let client = format!(
        "tls: {{ ca: '{certificates}/ca.pem', cert: '{certificates}/client.pem', key: '{certificates}/client.key' }}"
    );
    let connections = [
        connection(&listener("SSL"), &[&client]),
        connection(&listener("SASL_SSL"), &[&tls("ca"), &sasl("plain", "mcpp-secret")]),
        connection(&listener("SASL_SSL"), &[&tls("ca"), &sasl("scram-sha-512", "mcpp-secret")]),
        connection(&listener("SASL_PLAINTEXT"), &[&sasl("scram-sha-256", "mcpp-secret")]),
    ];
    let each = |entry: fn(&str, &str, &str) -> String| -> String {
        connections.iter().enumerate().map(|(n, one)| entry(&format!("c{n}"), one, &topic)).collect()
    };
    write_file(dir.path(), "app.log", "a line\n");
    write_file(
        dir.path(),
        "write.yaml",
        format!("sources: {{ in: {{ file: {{ paths: [app.log] }} }} }}\nsinks:\n{}", each(sink)),
    );
    write_file(
        dir.path(),
        "read.yaml",
        format!("sources:\n{}sinks: {{ out: {{ console: {{ format: json }} }} }}\n", each(source)),
    );
    let succeed = |args: &[&str]| mcpp(args).current_dir(dir.path()).output().assert_code(0);
    let checked = succeed(&["check", "--connect", "write.yaml", "read.yaml"]);
    assert_eq!(checked.text().matches("(kafka): Kafka cluster").count(), 8, "{}", checked.text());
    succeed(&["run", "--once", "write.yaml"]);
    let read = succeed(&["run", "--once", "read.yaml"]).json();
    // Every source reads the record of every sink.
    assert_eq!(read.iter().map(export::message).collect::<Vec<_>>(), [r#"{"message":"a line"}"#; 16]);
}

#[test]
#[ignore = "needs kafka, root"]
fn without_a_ca_the_roots_of_the_system_or_the_environment_are_trusted() {
    let dir = test_dir();
    let topic = unique("mcpp-roots");
    kafka::create(&kafka::shared(), &topic, 1);
    let settings = connection(&listener("SASL_SSL"), &["tls: true", &sasl("plain", "mcpp-secret")]);
    let pipeline =
        format!("sources:\n{}sinks: {{ out: {{ console: {{}} }} }}\n", source("in", &settings, &topic));
    write_file(dir.path(), "read.yaml", pipeline);
    for name in ["ca", "other-ca"] {
        let certificate = std::fs::read(format!("{}/{name}.pem", secure_dir())).unwrap();
        write_file(dir.path(), &format!("{name}/ca-certificates.crt"), certificate);
    }

    for (system, variables, is_trusted) in [
        ("ca", "", true),
        ("other-ca", "", false),
        ("ca", "SSL_CERT_FILE=other-ca/ca-certificates.crt", false),
        ("other-ca", "SSL_CERT_FILE=ca/ca-certificates.crt", true),
        ("other-ca", "SSL_CERT_DIR=ca", true),
        ("ca", "SSL_CERT_FILE=other-ca/ca-certificates.crt SSL_CERT_DIR=other-ca", false),
    ] {
        let script = format!(
            r#"mount --bind {system} /etc/ssl/certs; env -i {variables} "$0" check --connect read.yaml 2>&1"#
        );
        let mut check = std::process::Command::new("unshare");
        check.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_mcpp")]).current_dir(dir.path());
        let text = String::from_utf8(check.output().unwrap().stdout).unwrap();

        let expected = if is_trusted { "(kafka): Kafka cluster" } else { "certificate is not trusted" };
        assert!(text.contains(expected), "{system} {variables}: {text}");
    }
}

#[test]
#[ignore = "needs kafka"]
fn check_connect_names_the_wrong_setting_of_a_source_and_a_sink() {
    let (plaintext, sasl_plaintext, sasl_ssl) =
        (kafka::shared(), listener("SASL_PLAINTEXT"), listener("SASL_SSL"));
    let (ca, login) = (tls("ca"), sasl("plain", "mcpp-secret"));
    let cases = [
        (connection(&sasl_ssl, &[&tls("other-ca"), &login]), "certificate is not trusted; set `tls.ca`"),
        (connection(&sasl_ssl, &[&login]), "set `tls`"),
        (connection(&sasl_ssl, &[&ca]), "set `sasl`"),
        (connection(&sasl_plaintext, &[]), "set `sasl`"),
        (connection(&sasl_ssl, &[&ca, &sasl("plain", "mistyped")]), "`sasl.password`"),
        (connection(&sasl_plaintext, &[&sasl("scram-sha-256", "mistyped")]), "`sasl.password`"),
        (connection(&sasl_plaintext, &[&login]), "set `sasl.mechanism`"),
        (connection(&listener("SSL"), &[&ca]), "set `tls.cert` and `tls.key`"),
        (connection(&plaintext, &[&ca]), "remove `tls`"),
        (connection(&plaintext, &[&login]), "remove `sasl`"),
    ];
    // A longer pause between attempts spares the shared broker.
    let each = |entry: fn(&str, &str, &str) -> String| -> String {
        let patient = |one: &str| format!("{one} librdkafka: {{ reconnect.backoff.ms: 3000 }},");
        cases.iter().enumerate().map(|(n, (one, _))| entry(&format!("c{n}"), &patient(one), "t")).collect()
    };
    let pipeline = format!("sources:\n{}sinks:\n{}", each(source), each(sink));
    // librdkafka recognises some causes only if the broker closes the connection within two seconds.
    let mut unnamed: Vec<_> = (0..cases.len()).flat_map(|n| [(n, "source"), (n, "sink")]).collect();
    wait_until("every remedy", || {
        let command = mcpp(["check", "--connect", "--format", "json", "-"]);
        let file = &command.stdin(pipeline.clone()).output().assert_code(1).json_document()["files"][0];
        unnamed.retain(|&(n, role)| {
            let result = &file[format!("{role}s")][n];
            assert_eq!(result[role], format!("c{n}"));
            println!("{result}");
            !result["error"].as_str().unwrap().contains(cases[n].1)
        });
        unnamed.is_empty()
    });
}

/// Runs a source, and returns the port of the API.
fn follow(dir: &Path, connection: &str) -> (Process, u16) {
    let pipeline =
        format!("sources:\n{}sinks: {{ out: {{ blackhole: {{}} }} }}\n", source("in", connection, "t"));
    let (pipeline, port) = (write_file(dir, "app.yaml", pipeline), scrape::port());
    let command = mcpp(["run", &pipeline, "--data-dir", "data", "--api", &format!("127.0.0.1:{port}")]);
    (command.current_dir(dir).start(), port)
}

fn wait_until_unready(port: u16, reason: &str) {
    wait_until(reason, || {
        scrape::get_with_status(port, "/readyz", 503).is_some_and(|body| body.contains(reason))
    });
}

#[test]
#[ignore = "needs kafka"]
fn a_running_source_names_the_wrong_setting_in_the_log_and_in_readyz() {
    let dir = test_dir();
    let (process, port) = follow(dir.path(), &connection(&listener("SASL_SSL"), &[&tls("ca")]));
    wait_until_unready(port, "set `sasl`");
    process.stop().assert_code(0).assert_stderr_contains("set `sasl`");
}

/// The shared broker must stay up, so a mock goes down.
#[test]
fn readyz_follows_the_outages_of_a_source_without_records() {
    kafka::in_own_process(|| {
        let (cluster, dir) = (MockCluster::new(1).unwrap(), test_dir());
        cluster.create_topic("t", 1, 1).unwrap();
        cluster.broker_down(1).unwrap();
        let (process, port) = follow(dir.path(), &connection(&cluster.bootstrap_servers(), &[]));
        for _ in 0..2 {
            wait_until_unready(port, "cannot reach");
            cluster.broker_up(1).unwrap();
            wait_until("readiness", || scrape::get(port, "/readyz").is_some());
            cluster.broker_down(1).unwrap();
        }
        process.kill();
    });
}

#[test]
#[ignore = "needs kafka"]
fn a_source_and_a_sink_use_renewed_credentials() {
    let (dir, from, to) = (test_dir(), unique("mcpp-renewed"), unique("mcpp-renewed"));
    [&from, &to].into_iter().for_each(|topic| kafka::create(&kafka::shared(), topic, 1));
    let settings =
        connection(&listener("SASL_SSL"), &["tls: { ca: ca.pem }", &sasl("plain", "'${file:password}'")]);
    write_file(
        dir.path(),
        "p.yaml",
        format!("sources:\n{}sinks:\n{}", source("in", &settings, &from), sink("out", &settings, &to)),
    );
    let ca = std::fs::read_to_string(format!("{}/ca.pem", secure_dir())).unwrap();
    write_file(dir.path(), "ca.pem", &ca);
    write_file(dir.path(), "password", "expired");
    let writer = kafka::Writer::new(&kafka::shared(), &from);
    writer.write("a", 0..5);
    let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
    wait_until("the refusal", || process.stderr_so_far().contains("sasl"));
    write_file(dir.path(), "password", "mcpp-secret");
    kafka::read(&kafka::shared(), &to, 5);
    // This time the source has its partition.
    write_file(dir.path(), "ca.pem", ca.repeat(2));
    wait_until("the renewal", || {
        process
            .stderr_so_far()
            .lines()
            .any(|line| line.contains("using the renewed") && line.contains("ca.pem"))
    });
    writer.write("a", 5..10);
    let messages: Vec<_> = kafka::read(&kafka::shared(), &to, 10)
        .iter()
        .map(|record| record.json()["message"].clone())
        .collect();
    assert_eq!(messages, (0..10).map(|n| format!("INFO a-{n}")).collect::<Vec<_>>());
    process.stop().assert_code(0);
}

#[test]
#[ignore = "needs kafka"]
fn events_pass_after_the_first_tokens_have_expired() {
    const LIFETIME: i64 = 15;
    let issuer = MockServer::start(|request| {
        if request.path != "/token" {
            return HttpReply::json(401, &json!({ "error": "invalid_client" }));
        }
        let parts =
            [json!({ "alg": "none" }), json!({ "sub": "mcpp", "exp": unix_now() / SECOND + LIFETIME })];
        let token = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()) + ".").concat();
        HttpReply::json(200, &json!({ "access_token": token, "expires_in": LIFETIME }))
    });
    let dir = test_dir();
    let topic = unique("mcpp-oauth");
    kafka::create(&kafka::shared(), &topic, 1);
    let command = |path: &str, args: &[&str]| {
        let sasl = format!(
            "sasl: {{ oauth2: {{ token_url: '{}/{path}', client_id: mcpp, client_secret: hunter26 }} }}",
            issuer.url()
        );
        let settings = connection(&listener("OAUTH"), &[&sasl]);
        write_file(
            dir.path(),
            "write.yaml",
            format!(
                "sources: {{ in: {{ file: {{ paths: [app.log] }} }} }}\nsinks:\n{}",
                sink("out", &settings, &topic)
            ),
        );
        write_file(
            dir.path(),
            "read.yaml",
            format!(
                "sources:\n{}sinks: {{ out: {{ console: {{ format: raw }} }} }}\n",
                source("in", &settings, &topic)
            ),
        );
        mcpp(args).args(["write.yaml", "read.yaml"]).current_dir(dir.path())
    };

    let log = write_file(dir.path(), "app.log", "first\n");
    let process = command("token", &["run", "--data-dir", "data"]).start();
    wait_until("the first event", || process.stdout_so_far().contains("first"));
    let expiry = unix_now() + (LIFETIME + 1) * SECOND;
    wait_until("the tokens' expiry", || unix_now() > expiry);
    append(&log, "second\n");
    wait_until("the second event", || process.stdout_so_far().contains("second"));
    assert_eq!(process.stop().messages(), ["first", "second"]);

    let refused = command("other", &["check", "--connect"]).output().assert_code(1);
    assert_eq!(refused.text().matches("invalid_client").count(), 2, "{}", refused.text());
}

#[test]
#[ignore = "needs peers"]
fn botocore_verifies_a_token_for_msk() {
    let text = "{ brokers: ['b-1.logs.c2.kafka.eu-west-1.amazonaws.com:9098'], \
        sasl: { aws: { access_key_id: key, secret_access_key: hunter26, session_token: a/b+c= } } }";
    let mut diags = Diags::default();
    let node = document::parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: Path::new(".") };
    let tokens = given.decode::<ClusterSettings>().unwrap().token_source(&given, &mut diags).unwrap();

    let token = tokens.issue().unwrap().token;
    let verified =
        succeed(python().arg(format!("{SCRIPTS}/msk_token.py")).args([&token, "hunter26", "eu-west-1"]));
    assert_eq!(verified.trim(), "kafka.eu-west-1.amazonaws.com kafka-cluster:Connect a/b+c=");
}

#[test]
fn a_broker_that_lacks_replicas_is_quoted() {
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
    let (cluster, dir) = (MockCluster::new(1).unwrap(), test_dir());
    cluster.create_topic("logs", 1, 1).unwrap();
    cluster.request_errors(
        RDKafkaApiKey::Produce,
        &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS; 500],
    );
    write_file(dir.path(), "app.log", "ready\n");
    let sink = sink("out", &connection(&cluster.bootstrap_servers(), &[]), "logs");
    write_file(
        dir.path(),
        "p.yaml",
        format!("sources: {{ in: {{ file: {{ paths: [app.log] }} }} }}\nsinks:\n{sink}"),
    );

    let process = mcpp(["run", "p.yaml", "--data-dir=data"]).current_dir(dir.path()).start();
    wait_until("the cause", || {
        process.stderr_so_far().contains("refuses the records: Not enough in-sync replicas")
    });
}

/// Relays to a broker, and replaces the port that it advertises. Returns the relay's address.
fn advertising(broker: String, port: u16) -> String {
    let address = |port: u16| [&b"127.0.0.1"[..], &u32::from(port).to_be_bytes()].concat();
    let (own, other) = (address(broker.rsplit(':').next().unwrap().parse().unwrap()), address(port));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay = listener.local_addr().unwrap().to_string();

    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut broker) = TcpStream::connect(&broker) else { return };
            let (mut from, mut to) = (client.try_clone().unwrap(), broker.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            let (own, other) = (own.clone(), other.clone());
            std::thread::spawn(move || -> std::io::Result<()> {
                loop {
                    let mut length = [0; 4];
                    broker.read_exact(&mut length)?;
                    let mut answer = vec![0; u32::from_be_bytes(length) as usize];
                    broker.read_exact(&mut answer)?;
                    if let Some(at) = answer.windows(own.len()).position(|bytes| bytes == own) {
                        answer[at..][..own.len()].copy_from_slice(&other);
                    }
                    client.write_all(&[&length[..], &answer].concat())?;
                }
            });
        }
    });
    relay
}

#[test]
fn check_connect_fails_if_a_broker_advertises_an_address_that_is_closed() {
    let (cluster, closed) = (MockCluster::new(1).unwrap(), scrape::port());
    let check = |address: &str| {
        let sink = sink("out", &connection(address, &[]), "logs");
        mcpp(["check", "--connect", "-"])
            .stdin(format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks:\n{sink}"))
            .output()
    };
    check(&cluster.bootstrap_servers()).assert_code(0);

    let output = check(&advertising(cluster.bootstrap_servers(), closed)).assert_code(1);
    assert!(output.text().contains(&format!("advertises 127.0.0.1:{closed}")), "{}", output.text());
}
