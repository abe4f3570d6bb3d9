//! Notifications: each channel against its server, failing receivers, silences, and the export for Alertmanager.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::receivers::{Alertmanager, Inbox, PAGERDUTY_KEY, SLACK_TOKEN, SMTP_PASSWORD, SmtpServer};
use crate::harness::{Mcpp, ProcessOutput, isolated, mcpp, test_dir, wait_for, wait_until, write_file};

/// A rule that always fires for a template.
fn rule(template: &str) -> Value {
    json!({
        "name": format!("{template}_broken"),
        "condition": "vector(1)",
        "labels": { "severity": "critical", "template": template },
        "annotations": { "summary": format!("{template} is broken") },
    })
}

/// Runs rules and notifies without delay. The alerts of rules that an earlier run had resolve.
fn run(dir: &Path, rules: &[Value], notifications: &Value) -> Mcpp {
    let notifications = merged(notifications.clone(), json!({ "group_wait": "0s", "group_interval": "0s" }));
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": [write_file(dir, "app.log", "")] } } },
        "alerts": { "defaults": false, "evaluation_interval": "1s", "alerts": rules, "notifications": notifications },
    });
    write_file(dir, "app.yaml", format!("{pipeline:#}"));
    mcpp(["run", "app.yaml", "--data-dir", "data"]).current_dir(dir).env("SSL_CERT_FILE", &SmtpServer::ca())
}

fn merged(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

fn send_test(receiver: &str, config: &Value) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "alert-config.json", config.to_string());
    mcpp(["alerts", "send-test", receiver]).current_dir(dir.path()).output()
}

fn text(message: &Value) -> &str {
    message["text"].as_str().unwrap()
}

#[track_caller]
fn assert_no_secrets(text: &str) {
    assert!(
        ![SLACK_TOKEN, PAGERDUTY_KEY, SMTP_PASSWORD].iter().any(|secret| text.contains(secret)),
        "{text}"
    );
}

#[test]
#[ignore = "needs receivers"]
fn mail_is_sent_with_starttls_tls_or_neither() {
    for (security, settings) in [
        ("starttls", json!({ "ca": SmtpServer::ca() })),
        ("tls", json!({ "ca": SmtpServer::ca(), "security": "tls" })),
        ("none", json!({ "username": "", "to": "closed@example.com, ops@example.com" })),
    ] {
        let server = SmtpServer::start(security);
        send_test("email", &json!({ "email": merged(server.settings(), settings) })).assert_code(0);
        let [firing, resolved] = &server.messages()[..] else { panic!("{:?}", server.messages()) };
        assert_eq!(firing["recipients"], "ops@example.com");
        assert_eq!(firing["subject"], text(firing).lines().next().unwrap());
        assert!(text(firing).starts_with("🔴 Test alert") && text(resolved).starts_with('✅'));
    }
}

#[test]
#[ignore = "needs receivers"]
fn offered_starttls_is_used_and_verified_only_on_request() {
    let send = |server: &SmtpServer, settings: Value| {
        let without_login = merged(server.settings(), json!({ "username": "" }));
        send_test("email", &json!({ "email": merged(without_login, settings) }))
    };
    for (offer, settings, starttls) in [
        ("offered", json!({}), "yes"),
        ("offered", json!({ "ca": SmtpServer::ca() }), "yes"),
        ("offered", json!({ "security": "none" }), "no"),
        ("none", json!({}), "no"),
    ] {
        let server = SmtpServer::start(offer);
        send(&server, settings.clone()).assert_code(0);
        assert_eq!(server.messages()[0]["starttls"], starttls, "{offer}, {settings}");
    }
    for (offer, settings, remedy) in [
        ("offered", json!({ "security": "starttls" }), "set `ca`"),
        ("offered", json!({ "username": "mcpp" }), "set `ca`"),
        ("broken", json!({}), "set `security: none`"),
    ] {
        let server = SmtpServer::start(offer);
        send(&server, settings).assert_code(1).assert_stderr_contains(remedy);
        assert!(server.messages().is_empty());
    }
}

#[test]
#[ignore = "needs receivers"]
fn the_greeting_is_a_full_name_or_an_address_and_can_be_set() {
    let server = SmtpServer::start("none");
    for hello in [json!(null), json!("mcpp.example.com."), json!("::1")] {
        let settings = merged(server.settings(), json!({ "username": "", "hello": hello }));
        send_test("email", &json!({ "email": settings })).assert_code(0);
    }
    let greetings: Vec<_> = server.messages().iter().step_by(2).map(|mail| mail["hello"].clone()).collect();
    assert!(greetings[0].as_str().unwrap().contains('.'), "{greetings:?}");
    assert_eq!(greetings[1..], ["mcpp.example.com", "[IPv6:::1]"]);
}

#[test]
#[ignore = "needs receivers"]
fn mail_fails_without_encryption_trust_or_the_right_password() {
    let (plain, secure) = (SmtpServer::start("none"), SmtpServer::start("starttls"));
    for (settings, error) in [
        (plain.settings(), "STARTTLS"),
        (secure.settings(), "set `ca`"),
        (merged(secure.settings(), json!({ "ca": SmtpServer::ca(), "password": "wrong" })), "535"),
    ] {
        send_test("email", &json!({ "email": settings })).assert_code(1).assert_stderr_contains(error);
    }
    assert!(plain.messages().is_empty() && secure.messages().is_empty());
}

#[test]
fn a_webhook_sends_its_template_and_credentials() {
    let server = MockServer::start(|_| HttpReply::status(204));
    let config = json!({ "receivers": { "chat": { "webhook": {
        "url": server.url(),
        "auth": { "bearer": "token" },
        "headers": { "X-Team": "search" },
        "body": r#"{"state": "{{ .Status }}", "count": {{ len .Alerts }}}"#,
    } } } });
    send_test("chta", &config).assert_code(1).assert_stderr_contains("did you mean `chat`?");
    assert_eq!(send_test("chat", &config).assert_code(0).text(), "chat: sent\n");
    let request = &server.requests()[1];
    assert_eq!(request.body, br#"{"count":1,"state":"resolved"}"#);
    assert_eq!(
        [request.header("authorization"), request.header("x-team")],
        [Some("Bearer token"), Some("search")]
    );
}

#[test]
#[ignore = "needs receivers"]
fn the_webhook_has_the_fields_of_a_real_alertmanager() {
    /// Asserts that each field of `expected` exists with the same type.
    fn assert_shape(expected: &Value, actual: &Value) {
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(std::mem::discriminant(value), std::mem::discriminant(&actual[key]), "{key}");
        }
    }
    let (dir, alertmanager, webhook) = (test_dir(), Alertmanager::start(), Inbox::webhook());
    let config = json!({ "webhook": webhook.url(), "receivers": { "central": { "alertmanager": { "url": alertmanager.url() } } } });
    for (index, rules) in [vec![rule("github")], vec![]].iter().enumerate() {
        let process = run(dir.path(), rules, &config).start();
        let (theirs, ours) = (alertmanager.inbox.message(index), webhook.message(index));
        process.stop().assert_code(0);
        assert_shape(&theirs, &ours);
        assert_shape(&theirs["alerts"][0], &ours["alerts"][0]);
        assert_eq!(ours["status"], ["firing", "resolved"][index]);
        for key in ["status", "commonLabels", "commonAnnotations"] {
            assert_eq!(ours[key], theirs[key]);
        }
    }
}

#[test]
#[ignore = "needs receivers"]
fn markup_and_line_breaks_stay_text() {
    let (dir, slack, mail) = (test_dir(), Inbox::slack(), SmtpServer::start("starttls"));
    let summary = "<!channel> =?utf-8?q?ok?= &\r\nBcc: other@example.com";
    let rules =
        [merged(rule("github"), json!({ "annotations": { "summary": summary, "description": ".\nQUIT" } }))];
    let _process =
        run(dir.path(), &rules, &json!({ "slack_webhook": slack.url(), "email": mail.settings() })).start();
    assert!(text(&slack.message(0)).starts_with("🔴 &lt;!channel&gt; =?utf-8?q?ok?= &amp; Bcc:"));
    let mail = wait_for("the mail", || mail.messages().pop());
    assert!(mail["subject"].as_str().unwrap().contains("?q?ok?= & Bcc: other@example.com"), "{mail}");
    assert!(mail.get("bcc").is_none() && text(&mail).contains("\n.\nQUIT\nSilence:"), "{mail}");
}

#[test]
fn discord_teams_and_ntfy_get_text_within_their_limits() {
    let throttled = AtomicBool::new(true);
    let server = MockServer::start(move |request| {
        match request.path.starts_with("/webhookb2") && throttled.swap(false, Ordering::Relaxed) {
            true => HttpReply::json(
                200,
                &json!("Microsoft Teams endpoint returned HTTP error 429 with ContextId 1"),
            ),
            false => HttpReply::status(200),
        }
    });
    let summary = "@everyone ```[a](b) é";
    let annotations = json!({ "annotations": { "summary": summary, "description": format!("{}\n", "🙂".repeat(200)).repeat(5) } });
    let rules = ["a", "b", "c"].map(|template| merged(rule(template), annotations.clone()));
    let discord = format!("{}/api/webhooks/123456789012345678", server.url());
    let config = json!({ "webhook": format!("{discord}/plain"), "receivers": {
        "own": { "webhook": { "url": format!("{discord}/own"), "body": r#"{"content": "{{ .Message }}"}"# } },
        "teams": { "webhook": { "url": format!("{}/webhookb2/a/IncomingWebhook/b/teams", server.url()) } },
        "phone": { "webhook": { "url": format!("{}/ntfy", server.url()), "format": "ntfy" } },
        "quiet": { "webhook": { "url": format!("{}/topic?p=low", server.url()), "format": "ntfy" } },
        "emulated": { "slack": { "url": format!("{}/api/webhooks/1/x/slack", server.url()) } },
    } });
    let dir = test_dir();
    let _process = run(dir.path(), &rules, &config).start();
    let request = |end: &str, index| {
        wait_for(end, || server.requests().into_iter().filter(|one| one.path.ends_with(end)).nth(index))
    };
    let body = |end, index| serde_json::from_slice::<Value>(&request(end, index).body).unwrap();
    let content = |end| body(end, 0)["content"].as_str().unwrap().to_owned();
    assert!(content("plain").len() <= 2000 && content("own").len() <= 2000);
    assert!(content("plain").contains("\nSilence:") && content("plain").matches("```").count() == 2);
    assert_eq!(body("plain", 0)["allowed_mentions"], json!({ "parse": [] }));
    let first = &body("teams", 1)["attachments"][0]["content"]["body"][0]["inlines"][0];
    assert!(first["type"] == "TextRun" && text(first).contains(summary), "{first}");
    let emulated = body("slack", 0)["text"].as_str().unwrap().to_owned();
    assert!(emulated.chars().count() <= 2000 && !emulated.contains("@everyone"));
    let quiet = wait_for("ntfy", || server.requests().into_iter().find(|one| one.path.starts_with("/topic")));
    assert_eq!((quiet.header("priority"), quiet.header("title")), (None, Some("mcpp")));
    let push = request("ntfy", 0);
    assert!(push.body.len() < 4096 && push.header("priority") == Some("5"));
    assert!(str::from_utf8(&push.body).unwrap().contains(summary));
}

#[test]
fn every_channel_links_to_the_incident_in_the_dashboard() {
    let (dir, server) = (test_dir(), MockServer::start(|_| HttpReply::status(200)));
    let webhook =
        |format| json!({ "webhook": { "url": format!("{}/{format}", server.url()), "format": format } });
    let mut receivers = Value::from_iter(
        ["alertmanager", "slack", "discord", "teams", "ntfy"].map(|name| (name, webhook(name))),
    );
    receivers["pager"] =
        json!({ "pagerduty": { "routing_key": PAGERDUTY_KEY, "url": format!("{}/pager", server.url()) } });
    receivers["api"] = json!({ "alertmanager": { "url": server.url() } });
    let mut broken = rule("git hub");
    broken["labels"]["namespace"] = json!("prod");
    let command = run(dir.path(), &[broken], &json!({ "receivers": receivers }));
    let pipeline = serde_json::from_slice(&std::fs::read(dir.path().join("app.yaml")).unwrap()).unwrap();
    let web = json!({ "web": { "listen": "127.0.0.1:0", "url": "https://ops.example.com/mcpp" } });
    write_file(dir.path(), "app.yaml", merged(pipeline, web).to_string());
    let _process = command.start();
    let request =
        |end: &str| wait_for(end, || server.requests().into_iter().find(|one| one.path.ends_with(end)));
    let member = |end, pointer| {
        serde_json::from_slice::<Value>(&request(end).body)
            .unwrap()
            .pointer(pointer)
            .unwrap()
            .as_str()
            .unwrap()
            .to_owned()
    };
    let start = member("alertmanager", "/alerts/0/startsAt");
    let link = format!("https://ops.example.com/mcpp/#view=server&server=prod%2Fgit%20hub&at={start}");
    assert_eq!(member("alertmanager", "/alerts/0/generatorURL"), link);
    assert_eq!(member("alerts", "/0/generatorURL"), link);
    assert_eq!(member("pager", "/links/0/href"), link);
    assert_eq!(member("teams", "/attachments/0/content/actions/0/url"), link);
    assert_eq!(request("ntfy").header("click"), Some(&*link));
    assert!(member("discord", "/content").ends_with(&format!("```\n{link}")));
    assert!(member("slack", "/text").contains(&format!("\nOpen:    {}\n", link.replace('&', "&amp;"))));
}

#[test]
fn failures_are_retried_without_delaying_others_or_revealing_secrets() {
    let failures = |secret: &str| {
        [
            HttpReply::Full(429, vec![("Retry-After", "3".to_owned())], Vec::new()),
            HttpReply::json(500, &json!(secret)),
        ]
    };
    let (slack, pagerduty) =
        (Inbox::slack().failing(failures(SLACK_TOKEN)), Inbox::pagerduty().failing(failures(PAGERDUTY_KEY)));
    let (dir, hung) = (test_dir(), MockServer::start(|_| HttpReply::Hang));
    let revoked = MockServer::start(|request| HttpReply::json(404, &json!(request.path)));
    let config = json!({
        "slack_webhook": format!("{}/{SLACK_TOKEN}", revoked.url()),
        "webhook": hung.url(),
        "receivers": {
            "chat": { "slack": { "url": slack.url() } },
            "pager": { "pagerduty": { "routing_key": PAGERDUTY_KEY, "url": pagerduty.url() } },
        },
    });
    let process = run(dir.path(), &[rule("github")], &config).start();
    for inbox in [&slack, &pagerduty] {
        inbox.message(0);
        let [first, second, third, ..] = &inbox.requests()[..] else { panic!("{:?}", inbox.requests()) };
        assert!(second.at - first.at >= Duration::from_secs(3) && first.body == third.body);
    }
    wait_until("`mcpp alerts` to report the receiver", || {
        mcpp(["alerts", "--data-dir", "data"])
            .current_dir(dir.path())
            .output()
            .stderr
            .contains("404 Not Found")
    });
    assert_no_secrets(&process.kill().assert_stderr_contains("answered 500").stderr);
    let paths = glob::glob(&format!("{}/data/**/*.*", dir.path().display())).unwrap();
    for path in paths.map(Result::unwrap).filter(|path| path.is_file()) {
        let bytes = std::fs::read(path).unwrap();
        assert_no_secrets(&String::from_utf8_lossy(&zstd::decode_all(bytes.as_slice()).unwrap_or(bytes)));
    }
}

#[test]
fn a_dead_receiver_is_reported_despite_routes_and_stops_the_heartbeat() {
    let status = Arc::new(AtomicU16::new(410));
    let reply = status.clone();
    let team = MockServer::start(move |request| {
        HttpReply::json(reply.load(Ordering::Relaxed), &json!(request.path))
    });
    let (dir, other, heartbeat) =
        (test_dir(), Inbox::webhook(), MockServer::start(|_| HttpReply::status(200)));
    let config = json!({
        "slack_webhook": format!("{}/{SLACK_TOKEN}", team.url()),
        "webhook": other.url(),
        "heartbeat": heartbeat.url(),
        "heartbeat_interval": "1s",
        "routes": [{ "match": { "severity": "critical" }, "to": "slack" }, { "to": "webhook" }],
    });
    let process = run(dir.path(), &[rule("github")], &config).start();
    let report = other.message(0);
    assert_eq!(report["commonLabels"]["receiver"], "slack");
    assert!(report["message"].as_str().unwrap().contains("410 Gone"), "{report}");
    assert_no_secrets(&report.to_string());
    let (beats, attempts) = (heartbeat.requests().len(), team.requests().len());
    wait_until("two retries", || team.requests().len() >= attempts + 2);
    assert!(heartbeat.requests().len() <= beats + 1);
    // A restart is no recovery, although the failure then looks new and temporary.
    process.stop().assert_code(0);
    status.store(503, Ordering::Relaxed);
    let (beats, attempts) = (heartbeat.requests().len(), team.requests().len());
    let _process = run(dir.path(), &[rule("github")], &config).start();
    wait_until("two more attempts", || team.requests().len() >= attempts + 2);
    assert_eq!(heartbeat.requests().len(), beats);
    status.store(200, Ordering::Relaxed);
    wait_until("heartbeats", || heartbeat.requests().len() > beats + 1);
    assert_eq!(other.message(1)["status"], "resolved");
    assert!(team.requests().iter().all(|one| !String::from_utf8_lossy(&one.body).contains("the receiver")));
}

#[test]
#[ignore = "needs receivers"]
fn a_permanent_smtp_reply_is_reported_at_once() {
    let (dir, server, other) = (test_dir(), SmtpServer::start("starttls"), Inbox::webhook());
    let config =
        json!({ "email": merged(server.settings(), json!({ "password": "wrong" })), "webhook": other.url() });
    let _process = run(dir.path(), &[rule("github")], &config).start();
    wait_until("the report", || {
        other.requests().iter().any(|one| String::from_utf8_lossy(&one.body).contains("535"))
    });
}

#[test]
fn findings_do_not_show_the_secrets_on_their_line() {
    let config = json!({
        "email": { "from": "a@example.com", "password": SMTP_PASSWORD, "port": 1, "smtp_server": "127.0.0.1" },
        "pagerduty_key": PAGERDUTY_KEY,
        "repeat": 1,
        "slack_webhook": format!("http://127.0.0.1:1/{SLACK_TOKEN}"),
    });
    assert_no_secrets(
        &send_test("email", &config).assert_code(78).assert_stderr_contains("unknown key `repeat`").stderr,
    );
}

#[test]
fn only_a_kill_during_a_request_repeats_a_message() {
    let (dir, slack) = (test_dir(), Inbox::slack());
    let config = json!({ "slack_webhook": slack.url() });
    for (point, messages) in [("notify-intent-saved", 0), ("notify-sent", 1), ("notify-result-saved", 2)] {
        run(dir.path(), &[rule("github")], &config).failpoint(point, 1).output().assert_aborted_at(point);
        assert_eq!(slack.messages().len(), messages, "{point}");
    }
    assert_eq!(slack.message(0), slack.message(1));
    let _process = run(dir.path(), &[], &config).start();
    assert!(text(&slack.message(2)).starts_with('✅'));
}

#[test]
fn corrupt_and_unwritable_files_stop_no_message_reminder_or_heartbeat() {
    let (dir, slack, heartbeat) = (test_dir(), Inbox::slack(), MockServer::start(|_| HttpReply::status(200)));
    for file in
        ["silences.json", "app/alerts/notifications/slack.json", "app/alerts/notifications/slack.json.part/x"]
    {
        write_file(&dir.path().join("data"), file, "{");
    }
    let config = json!({ "slack_webhook": slack.url(), "repeat_interval": "1s", "heartbeat": heartbeat.url(), "heartbeat_interval": "1s" });
    let process = run(dir.path(), &[rule("github")], &config).start();
    assert!(text(&slack.message(1)).starts_with("🔴 still firing after"));
    wait_until("two heartbeats", || heartbeat.requests().len() >= 2);
    process
        .stop()
        .assert_stderr_contains("ignoring silences")
        .assert_stderr_contains("discarding corrupt state")
        .assert_stderr_contains("cannot save notification state");
}

#[test]
fn a_running_monitor_follows_the_silences() {
    let (dir, slack) = (test_dir(), Inbox::slack());
    std::fs::create_dir(dir.path().join("data")).unwrap();
    let silence = |args: &str| {
        mcpp(["alerts", "silence", "--data-dir", "data"])
            .args(args.split(' '))
            .current_dir(dir.path())
            .output()
    };
    silence("github 1d --comment upgrade").assert_code(0).assert_stderr_contains("no monitor is running");
    let _process =
        run(dir.path(), &[rule("github"), rule("files")], &json!({ "slack_webhook": slack.url() })).start();
    assert!(!text(&slack.message(0)).contains("github"));
    let listed = silence("--format json").json_document();
    assert_eq!((&listed[0]["firing"], &listed[0]["comment"]), (&json!(1), &json!("upgrade")));

    assert_eq!(silence("github --remove").assert_code(0).text(), "no silences\n");
    let message = slack.message(1);
    assert!(text(&message).starts_with("🔴 github is broken"), "{message}");
    let suggested = text(&message).lines().find_map(|line| line.strip_prefix("Silence: mcpp "));
    let line = format!("exec \"$0\" {}", suggested.unwrap());
    let output = isolated("sh").args(["-c", &line, env!("CARGO_BIN_EXE_mcpp")]).output().unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("(1 firing)"), "{output:?}");

    silence("gihtub").assert_code(0).assert_stderr_contains("did you mean `github`?");
    silence("files --remove").assert_code(1);
    silence("files 400d").assert_code(2);
}

#[test]
#[ignore = "needs receivers"]
fn amtool_accepts_the_export_and_routes_alike() {
    let dir = test_dir();
    let config = json!({
        "slack_webhook": format!("http://127.0.0.1:1/{SLACK_TOKEN}"),
        "pagerduty_key": PAGERDUTY_KEY,
        "pagerduty_url": "http://127.0.0.1:1/v2/enqueue",
        "email": { "smtp_server": "127.0.0.1", "from": "a@example.com", "to": "b@example.com", "username": "a", "password": SMTP_PASSWORD },
        "webhook": "http://127.0.0.1:1/alerts",
        "heartbeat": "http://127.0.0.1:1/ping",
        "group_by": ["team"],
        "group_interval": "0s",
        "routes": [
            { "match": { "team": ["a.b", "no"] }, "to": ["email", "webhook"] },
            { "match": { "team": "lab" }, "to": [] },
            { "to": "slack" },
        ],
    });
    write_file(dir.path(), "alert-config.json", config.to_string());
    let output = mcpp(["alerts", "export"]).current_dir(dir.path()).output().assert_code(0);
    assert_no_secrets(
        &output.assert_stderr_contains("write the password to /etc/alertmanager/secrets/email").stderr,
    );
    assert_no_secrets(&std::fs::read_to_string(dir.path().join("alertmanager.yml")).unwrap());
    let amtool = |args: &str| {
        let output = Command::new("amtool").args(args.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    amtool("check-config alertmanager.yml");
    for (labels, receivers) in [
        ("team=a.b severity=critical", "pagerduty,webhook,email"),
        ("team=axb", "slack"),
        ("team=lab", "not sent"),
        ("alertname=Watchdog", "heartbeat"),
    ] {
        assert_eq!(
            amtool(&format!("config routes test --config.file=alertmanager.yml {labels}")).trim(),
            receivers
        );
    }
}

#[test]
fn the_examples_in_the_manual_are_valid() {
    let blocks = include_str!("../../docs/reference/notifications.md").split("```");
    let examples: Vec<_> =
        blocks.filter_map(|block| block.strip_prefix("yaml").or(block.strip_prefix("json"))).collect();
    let (dir, variable) = (test_dir(), regex::Regex::new(r"\$\{(\w+)\}").unwrap());
    let mut check = mcpp(["alerts", "check"]).current_dir(dir.path());
    for (index, example) in examples.iter().enumerate() {
        check = check.args([write_file(dir.path(), &format!("{index}.yaml"), example)]);
        for found in variable.captures_iter(example) {
            check = check
                .env(&found[1], if found[1].ends_with("URL") { "http://127.0.0.1:1" } else { PAGERDUTY_KEY });
        }
    }
    check.output().assert_code(0).assert_no_stderr();
}
