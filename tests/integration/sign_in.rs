//! `auth: aws` and `auth: oauth2`, verified by botocore and OAuthLib. Every source of credentials is a mock.

use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};

use crate::harness::forwarder::{Forwarder, numbered_lines};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{Peer, SCRIPTS, python};
use crate::harness::{wait_until, write_file};

fn verifier() -> Peer {
    Peer::start(python().arg(format!("{SCRIPTS}/sign_in.py")))
}

fn oauth2(url: &str, secret: &str, client_auth: &str) -> Value {
    json!({ "oauth2": {
        "token_url": format!("{url}/token"), "client_id": "mcpp", "client_secret": secret, "client_auth": client_auth,
        "scopes": ["logs", "write"],
    } })
}

#[test]
#[ignore = "needs peers"]
fn every_http_sink_signs_in_and_sends_its_headers() {
    let server = verifier();
    let url = &server.greeting;
    let aws = json!({ "aws": { "region": "eu-west-1", "service": "es", "access_key_id": "key", "secret_access_key": "key-secret" } });
    for (auth, identity) in [
        (aws, "key eu-west-1 es"),
        (oauth2(url, "s3cr:t +&%", "basic"), "oauth2"),
        (oauth2(url, "s3cr:t +&%", "body"), "oauth2"),
    ] {
        for (kind, mut settings) in [
            ("http", json!({ "url": format!("{url}/a b/c:d?z=1&a=x%2Fy") })),
            ("http", json!({ "url": url, "compression": "gzip" })),
            ("elasticsearch", json!({ "endpoints": [url], "pipeline": "a b" })),
            ("loki", json!({ "url": url, "compression": "gzip" })),
            ("otlp", json!({ "url": url, "protocol": "http/json" })),
            ("s3", json!({ "endpoint": url, "bucket": "logs" })),
            ("prometheus_remote_write", json!({ "url": url })),
        ] {
            (settings["auth"], settings["headers"]) = (auth.clone(), json!({ "X-Team": "web" }));
            let mut sink = json!({ kind: settings });
            if kind == "prometheus_remote_write" {
                sink["stages"] = json!([{ "metrics": {} }]);
            }
            let before = server.json().len();
            let done = Forwarder::new(sink, &numbered_lines(0..1)).once().output();
            let requests = &server.json()[before..];
            let is_right = |request: &Value| request["identity"] == identity && request["team"] == "web";
            assert!(
                !requests.is_empty() && requests.iter().all(is_right),
                "{kind}: {requests:?}\n{}",
                done.stderr
            );
            done.assert_code(0);
        }
    }
    let bare = Forwarder::new(json!({ "http": { "url": url, "auth": "oauth2" } }), "");
    bare.check().output().assert_code(78).assert_stderr_contains("{ oauth2: … }");
    let wrong =
        Forwarder::new(json!({ "http": { "url": url, "auth": oauth2(url, "wrong-secret", "basic") } }), "");
    let done = wrong.check().output().assert_code(1);
    assert!(
        done.text().contains("invalid_client") && !done.text().contains("wrong-secret"),
        "{}",
        done.text()
    );
}

/// The metadata of an instance and of a container, and the token service. Each names its key after itself.
fn credential_sources() -> MockServer {
    MockServer::start(|request| {
        let text = |text: &str| HttpReply::Full(200, Vec::new(), text.into());
        let document = |key: &str| {
            let credentials = json!({
                "Code": "Success", "AccessKeyId": key, "SecretAccessKey": format!("{key}-secret"), "Token": "session",
                "Expiration": "2200-01-01T00:00:00Z",
            });
            HttpReply::json(200, &credentials)
        };
        let role = |action: &str, key: &str| {
            text(&format!(
                "<{action}Response><{action}Result><Credentials><AccessKeyId>{key}</AccessKeyId>\
                 <SecretAccessKey>{key}-secret</SecretAccessKey><SessionToken>session</SessionToken>\
                 <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></{action}Result></{action}Response>"
            ))
        };
        let all = format!("{} {}", request.path, String::from_utf8_lossy(&request.body));
        match request.path.as_str() {
            "/latest/api/token" => text("ticket"),
            "/latest/meta-data/iam/security-credentials/" => text("node"),
            "/latest/meta-data/iam/security-credentials/node" => document("instance"),
            "/container" if request.header("authorization") == Some("pod-token") => document("container"),
            _ if all.contains("WebIdentityToken=pod-token") => {
                role("AssumeRoleWithWebIdentity", "ASIAWEBIDENTITY00")
            }
            _ if all.contains("ExternalId=outside") => role("AssumeRole", "ASIAASSUMEDROLE00"),
            _ => HttpReply::status(403),
        }
    })
}

#[test]
#[ignore = "needs peers"]
fn aws_credentials_come_from_the_first_source_that_is_configured() {
    const ROLE: &str = "arn:aws:iam::123456789012:role/logs";
    let (server, sources) = (verifier(), credential_sources());
    let container = format!("{}/container", sources.url());
    let keys = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "variable-secret")];
    let web = |file| vec![("AWS_ROLE_ARN", ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", file)];
    let pod = |file| {
        vec![
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", container.as_str()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
        ]
    };
    for (auth, variables, key) in [
        (json!("aws"), keys.to_vec(), Some("variable")),
        (json!({ "aws": { "profile": "team" } }), keys.to_vec(), Some("profile")),
        (json!("aws"), vec![("AWS_PROFILE", "team")], Some("profile")),
        (json!("aws"), vec![("AWS_PROFILE", "tool")], Some("process")),
        (json!("aws"), web("token"), Some("ASIAWEBIDENTITY00")),
        (json!("aws"), pod("token"), Some("container")),
        (json!("aws"), Vec::new(), Some("instance")),
        (
            json!({ "aws": { "role_arn": ROLE, "external_id": "outside" } }),
            keys.to_vec(),
            Some("ASIAASSUMEDROLE00"),
        ),
        // None of these may act as the instance.
        (json!("aws"), web("missing"), None),
        (json!("aws"), pod("missing"), None),
        (json!("aws"), vec![("AWS_PROFILE", "missing")], None),
    ] {
        let forwarder = Forwarder::new(
            json!({ "s3": { "endpoint": server.greeting, "bucket": "logs", "auth": auth } }),
            "a\n",
        );
        for (name, text) in [
            ("token", "pod-token"),
            (
                "credentials",
                "[team]\r\nAWS_ACCESS_KEY_ID=profile\r\naws_secret_access_key = profile-secret\r\n",
            ),
            ("config", "[profile tool]\ncredential_process = cat answer\n"),
            ("answer", r#"{"Version":1,"AccessKeyId":"process","SecretAccessKey":"process-secret"}"#),
        ] {
            write_file(forwarder.dir.path(), name, text);
        }
        let command = if key.is_some() { forwarder.once() } else { forwarder.check() }
            .env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &sources.url())
            .env("AWS_EC2_METADATA_DISABLED", "false")
            .env("AWS_ENDPOINT_URL_STS", &sources.url())
            // Whatever ignores these addresses ends at the mock, too.
            .env("HTTPS_PROXY", &sources.url())
            .env("AWS_SHARED_CREDENTIALS_FILE", "credentials")
            .env("AWS_CONFIG_FILE", "config")
            .env("AWS_REGION", "eu-west-1");
        let before = server.json().len();
        let done = variables.iter().fold(command, |command, (name, value)| command.env(name, value)).output();
        let identities: Vec<_> =
            server.json()[before..].iter().map(|request| request["identity"].clone()).collect();
        let session = if matches!(key, Some("variable" | "profile" | "process")) { "" } else { " session" };
        assert_eq!(
            identities,
            Vec::from_iter(key.map(|key| format!("{key} eu-west-1 s3{session}"))),
            "{variables:?}: {}",
            done.stderr
        );
        assert!(key.is_some() || done.text().contains("AWS credentials"), "{}", done.text());
    }
}

#[test]
fn a_token_is_replaced_when_it_is_refused_or_ages() {
    let issued = AtomicU32::new(1);
    let web = MockServer::start(move |request| {
        match (request.path.as_str(), request.header("authorization")) {
            ("/token", _) => match issued.fetch_add(1, Ordering::Relaxed) {
                4.. => HttpReply::status(400),
                n => HttpReply::json(
                    200,
                    &json!({ "access_token": format!("token-{n}"), "expires_in": if n == 2 { 2 } else { 3600 } }),
                ),
            },
            (_, Some("Bearer token-1")) => HttpReply::json(401, &json!("token-1 is revoked")),
            _ => HttpReply::status(200),
        }
    });
    let sink = json!({ "http": { "url": web.url(), "auth": oauth2(&web.url(), "secret", "basic") }, "delivery": { "retry_most": "1s", "in_flight": 1 } });
    let forwarder = Forwarder::new(sink, &numbered_lines(0..1));
    let process = forwarder.follow().start();
    let sent_with = |token| {
        web.requests()
            .into_iter()
            .filter(|request| request.header("authorization") == Some(token))
            .collect::<Vec<_>>()
    };
    wait_until("two requests with the third token", || {
        forwarder.log(1..2);
        sent_with("Bearer token-3").len() > 1
    });
    assert_eq!(sent_with("Bearer token-2")[0].lines()[0]["message"], "<<n-0>>");
    assert!(!process.stop().assert_code(0).assert_stderr_contains("is revoked").stderr.contains("token-1"));
}

#[test]
fn broken_aws_settings_are_reported_instead_of_replaced_by_defaults() {
    let forwarder = Forwarder::new(json!({ "s3": { "bucket": "logs" } }), "");
    write_file(forwarder.dir.path(), "config", "[default\n");
    write_file(forwarder.dir.path(), "private", "[default]\nservices = own\n");
    for (name, value, message) in [
        ("AWS_CONFIG_FILE", "config", "cannot read the AWS profiles"),
        ("AWS_CONFIG_FILE", "private", "profile's `services`"),
        ("AWS_SHARED_CREDENTIALS_FILE", ".", "cannot read .:"),
        ("AWS_ACCESS_KEY_ID", "key", "need each other"),
    ] {
        let check = crate::harness::mcpp(["check", "p.yaml"]).current_dir(forwarder.dir.path());
        check.env(name, value).output().assert_code(78).assert_stderr_contains(message);
    }
}

#[test]
fn a_hanging_credential_process_is_ended() {
    let web = MockServer::start(|_| HttpReply::status(403));
    let sink = json!({ "s3": { "bucket": "logs", "endpoint": web.url() }, "delivery": { "timeout": "1s", "linger": "1s" } });
    let forwarder = Forwarder::new(sink, "a\n");
    write_file(forwarder.dir.path(), "config", "[default]\ncredential_process = sh hang\n");
    write_file(
        forwarder.dir.path(),
        "hang",
        "[ ! -e pid ] || exit 1; echo $$ >new; mv new pid; exec sleep 600",
    );
    let _process = forwarder.follow().env("AWS_CONFIG_FILE", "config").start();
    let pid = crate::harness::wait_for("the program", || {
        std::fs::read_to_string(forwarder.dir.path().join("pid")).ok()
    });
    wait_until("its end", || !std::fs::exists(format!("/proc/{}/exe", pid.trim())).unwrap());
}

#[test]
fn expired_credentials_make_no_dead_letters_whatever_the_status() {
    let nginx = "<html>\r\n<head><title>400 The SSL certificate error</title></head>";
    for (status, body) in [(495, ""), (400, nginx), (400, r#"{"__type":"ExpiredTokenException"}"#)] {
        let count = AtomicU32::new(0);
        let web = MockServer::start(move |_| match count.fetch_add(1, Ordering::Relaxed) {
            0 => HttpReply::Full(status, Vec::new(), body.into()),
            _ => HttpReply::status(200),
        });
        let sink = json!({ "http": { "url": web.url() }, "delivery": { "retry_most": "1s" } });
        Forwarder::new(sink, "a\n").once().output().assert_code(0);
        assert_eq!(web.requests().len(), 2, "{body}");
    }
}

#[test]
fn a_token_endpoint_is_not_asked_again_before_its_retry_after() {
    let count = AtomicU32::new(0);
    let web = MockServer::start(move |_| match count.fetch_add(1, Ordering::Relaxed) {
        0 => HttpReply::Full(429, vec![("Retry-After", "2".to_owned())], Vec::new()),
        _ => HttpReply::json(200, &json!({ "access_token": "token" })),
    });
    let auth = oauth2(&web.url(), "secret", "basic");
    let sink = json!({ "http": { "url": web.url(), "auth": auth }, "delivery": { "retry_most": "10ms", "events": 1 } });

    Forwarder::new(sink, &numbered_lines(0..8)).once().output().assert_code(0);

    let requests = web.requests();
    assert!(requests[1].at - requests[0].at >= std::time::Duration::from_secs(2));
}
