//! Every TLS client against a server with a self-signed certificate, as `openssl req -x509` makes it.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::json;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::receivers::{SMTP_PASSWORD, SmtpServer};
use crate::harness::{ProcessOutput, mcpp, scrape, test_dir, wait_for, write_file};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/tls/self-signed");
const OWN: &str = "server.pem";
const KEY: &str = "server-key.pem";

/// Another self-signed certificate with the same subject.
const STRANGER: &str = "no-names.pem";

/// A server that presents [`OWN`] and signs the handshake with `key`.
fn server(key: &str) -> MockServer {
    let provider = Arc::new(mcpp::base::config::http_defaults::crypto_provider());
    let key =
        provider.key_provider.load_private_key(PrivateKeyDer::from_pem_file(format!("{DIR}/{key}")).unwrap());
    let chain = vec![CertificateDer::from_pem_file(format!("{DIR}/{OWN}")).unwrap()];
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap()))));
    MockServer::start_tls(Arc::new(config), |_| HttpReply::status(200))
}

fn send_mail(port: u16, security: &str, ca: &str) -> ProcessOutput {
    let dir = test_dir();
    let email = json!({
        "smtp_server": "127.0.0.1", "smtp_port": port, "security": security, "ca": format!("{DIR}/{ca}"),
        "from": "a@example.com", "to": "b@example.com", "username": "mcpp", "password": SMTP_PASSWORD,
    });
    write_file(dir.path(), "alert-config.json", json!({ "email": email }).to_string());
    mcpp(["alerts", "send-test", "email"]).current_dir(dir.path()).output()
}

fn check_sink(port: u16, ca: &str) -> ProcessOutput {
    let sink = format!("http: {{ url: 'https://localhost:{port}', tls: {{ ca: '{DIR}/{ca}' }} }}");
    let pipeline = format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {{ out: {{ {sink} }} }}\n");
    mcpp(["check", "--connect", "-"]).stdin(pipeline).output()
}

#[test]
fn a_sink_accepts_only_the_certificate_given_as_ca() {
    let web = server(KEY);
    let refused = check_sink(web.port(), STRANGER).assert_code(1);
    assert!(refused.text().contains("unknown issuer; set `tls.ca`"), "{}", refused.text());
    assert!(web.requests().is_empty());
    check_sink(web.port(), OWN).assert_code(0);
}

#[test]
fn aws_ca_bundle_applies_to_sinks_that_sign_for_aws() {
    let web = server(KEY);
    let aws = json!({ "aws": { "service": "es", "region": "eu-west-1", "access_key_id": "id", "secret_access_key": "s" } });
    let check = |auth: &serde_json::Value, bundle: &str| {
        let sink = json!({ "http": { "url": format!("https://localhost:{}", web.port()), "auth": auth } });
        let pipeline = json!({ "sources": { "in": { "stdin": {} } }, "sinks": { "out": sink } });
        let command = mcpp(["check", "--connect", "-"]).env("AWS_CA_BUNDLE", &format!("{DIR}/{bundle}"));
        command.stdin(pipeline.to_string()).output()
    };

    check(&aws, OWN).assert_code(0);
    check(&aws, STRANGER).assert_code(1);
    check(&aws, "missing.pem").assert_code(78).assert_stderr_contains("AWS_CA_BUNDLE names");
    check(&json!({ "bearer": "token" }), OWN).assert_code(1);
}

#[test]
fn a_server_without_the_certificates_key_is_refused() {
    let web = server("../server-key.pem");
    check_sink(web.port(), OWN).assert_code(1);
    send_mail(web.port(), "tls", OWN).assert_code(1).assert_stderr_contains("the server's certificate");
    assert!(web.requests().is_empty());
}

#[test]
#[ignore = "needs receivers"]
fn mail_goes_only_to_the_server_whose_certificate_is_ca() {
    for security in ["starttls", "tls"] {
        let server = SmtpServer::start_with_certificate(security, DIR);
        let port = server.settings()["smtp_port"].as_u64().unwrap() as u16;
        send_mail(port, security, STRANGER).assert_code(1).assert_stderr_contains("unknown issuer; set `ca`");
        assert!(server.messages().is_empty());
        send_mail(port, security, OWN).assert_code(0);
    }
}

#[test]
fn the_engine_client_accepts_only_the_certificate_in_ca_pem() {
    let (web, dir) = (server(KEY), test_dir());
    let list = |ca: &str| {
        std::fs::copy(format!("{DIR}/{ca}"), dir.path().join("ca.pem")).unwrap();
        mcpp(["list", "--host", &format!("tcp://localhost:{}", web.port())])
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", dir.path().to_str().unwrap())
            .output()
    };
    list(STRANGER).assert_stderr_contains("unknown issuer; set ca.pem");
    assert!(web.requests().is_empty());
    list(OWN);
    assert!(!web.requests().is_empty());
}

#[test]
fn the_proxy_accepts_only_the_certificate_in_ssl_cert_file() {
    let web = server(KEY);
    for (ca, is_accepted) in [(STRANGER, false), (OWN, true)] {
        let port = scrape::port();
        let (listen, upstream) = (format!("127.0.0.1:{port}"), format!("https://localhost:{}", web.port()));
        let proxy = mcpp(["proxy", "--listen", &listen, "--upstream", &upstream])
            .env("SSL_CERT_FILE", &format!("{DIR}/{ca}"))
            .start();
        wait_for("the proxy listens", || std::net::TcpStream::connect(&listen).ok());
        assert_eq!(scrape::get(port, "/").is_some(), is_accepted);
        let log = proxy.stop().stderr;
        assert_eq!(log.contains("unknown issuer; set `SSL_CERT_FILE`"), !is_accepted, "{log}");
    }
}

#[test]
fn every_user_of_a_private_key_explains_an_unusable_one() {
    use base64::Engine as _;

    for (name, cause) in [
        ("encrypted.pem", "the private key is encrypted"),
        ("encrypted-traditional.pem", "the private key is encrypted"),
        ("key.der", "the file is DER"),
        ("bundle.p12", "PKCS#12"),
    ] {
        let dir = test_dir();
        let key = std::fs::read(format!("{DIR}/../unusable/{name}")).unwrap();
        write_file(dir.path(), "key.pem", &key);
        write_file(dir.path(), "cert.pem", std::fs::read(format!("{DIR}/../client.pem")).unwrap());
        let assert_explains = |command: crate::harness::Mcpp| {
            let output = command.current_dir(dir.path()).output();
            let text = format!("{}{}", output.text(), output.stderr);
            assert!(text.contains(cause), "{name}: {text}");
        };

        let client = json!({ "cert": "cert.pem", "key": "key.pem" });
        let server =
            json!({ "listen": "127.0.0.1:1", "tls": { "certificate": "cert.pem", "key": "key.pem" } });
        for (source, sink) in [
            (json!({ "http": server }), json!({ "console": {} })),
            (json!({ "stdin": {} }), json!({ "http": { "url": "https://127.0.0.1:1", "tls": client } })),
            #[cfg(feature = "kafka")]
            (
                json!({ "stdin": {} }),
                json!({ "kafka": { "brokers": ["127.0.0.1:1"], "topic": "t", "tls": client } }),
            ),
        ] {
            let pipeline = json!({ "sources": { "in": source }, "sinks": { "out": sink } });
            write_file(dir.path(), "p.yaml", pipeline.to_string());
            assert_explains(mcpp(["check", "p.yaml", "--format", "json"]));
        }

        let docker = mcpp(["logs", "--all", "--host", "tcp://127.0.0.1:1"]);
        assert_explains(docker.env("DOCKER_TLS_VERIFY", "1").env("DOCKER_CERT_PATH", "."));

        let embedded = base64::engine::general_purpose::STANDARD.encode(&key);
        if cfg!(feature = "kubernetes") {
            for (setting, value) in [("client-key", "key.pem"), ("client-key-data", &embedded)] {
                let config = json!({
                    "current-context": "a",
                    "contexts": [{ "name": "a", "context": { "cluster": "a", "user": "a" } }],
                    "clusters": [{ "name": "a", "cluster": { "server": "https://127.0.0.1:1" } }],
                    "users": [{ "name": "a", "user": { "client-certificate": "cert.pem", setting: value } }],
                });
                let config = write_file(dir.path(), "config", config.to_string());
                assert_explains(mcpp(["logs", "--all", "--backend", "kubernetes", "--kubeconfig", &config]));
            }
        }
    }
}

#[test]
#[ignore = "needs python"]
fn a_sender_that_never_reads_loses_no_line_by_closing() {
    const SENDER: &str = "import socket, ssl, sys\n\
        context = ssl.create_default_context()\n\
        context.check_hostname, context.verify_mode, context.minimum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_3\n\
        with context.wrap_socket(socket.create_connection(('127.0.0.1', int(sys.argv[1])))) as sender:\n    \
            sender.sendall(bytes.fromhex(sys.argv[2]) * 20000)";
    let messages: [(&str, &[u8]); 2] = [
        ("syslog", b"<14>1 - web-1 export - - - a row of the archive\n"),
        ("forward", b"\x93\xa1t\x01\x81\xa3log\xa5a row"),
    ];
    for (kind, message) in messages {
        let (port, tls) =
            (scrape::port(), json!({ "certificate": format!("{DIR}/{OWN}"), "key": format!("{DIR}/{KEY}") }));
        let run = crate::harness::source_run::SourceRun::new(
            json!({ kind: { "listen": format!("127.0.0.1:{port}"), "tls": tls } }),
        );
        let _process = run.start();
        assert!(
            std::process::Command::new("python3")
                .args(["-c", SENDER, &port.to_string(), &hex::encode(message)])
                .status()
                .unwrap()
                .success()
        );
        crate::harness::wait_until(kind, || run.stored().len() == 20_000);
    }
}
