//! Whole incidents: real containers fail and recover while `mcpp monitor` notifies every channel.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::receivers::{Alertmanager, Inbox, PAGERDUTY_KEY, SmtpServer};
use crate::harness::services::{BUSYBOX, Container, docker, unique};
use crate::harness::{Mcpp, TestDir, mcpp, test_dir, wait_until, write_file};

/// A host with the platform's `alerts.yaml` and `alert-config.json`. Only waiting times and addresses differ.
struct Site {
    dir: TestDir,
    mark: String,
    slack: Inbox,
    pagerduty: Inbox,
    webhook: Inbox,
    mail: SmtpServer,
}

impl Site {
    fn new(receivers: &Value) -> Site {
        let (slack, pagerduty, webhook) = (Inbox::slack(), Inbox::pagerduty(), Inbox::webhook());
        let (dir, mail) = (test_dir(), SmtpServer::start("starttls"));
        let config = json!({
            "slack_webhook": slack.url(), "email": mail.settings(),
            "pagerduty_key": PAGERDUTY_KEY, "pagerduty_url": pagerduty.url(),
        });
        let fast = json!({
            "evaluation_interval": "1s", "interval": 1, "defaults": false,
            "notifications": { "group_wait": "0s", "group_interval": "0s", "webhook": webhook.url(), "receivers": receivers },
        });
        write_file(dir.path(), "alert-config.json", config.to_string());
        write_file(dir.path(), "fast.yaml", fast.to_string());
        write_file(
            dir.path(),
            "alerts.yaml",
            include_str!("../../fixtures/alerts/alerts.yaml").replace("for: 5m", "for: 0s"),
        );
        Site { dir, mark: unique("notify"), slack, pagerduty, webhook, mail }
    }

    fn deploy(&self, template: &str) -> Container {
        let container = docker().deployment(template, BUSYBOX).label(&self.mark, "yes");
        container.option("--restart=unless-stopped").command(["sleep", "3600"]).start()
    }

    fn monitor(&self) -> Mcpp {
        mcpp([
            "monitor",
            "--alerts",
            "alerts.yaml",
            "--alerts",
            "fast.yaml",
            "--data-dir",
            "data",
            "--label",
            &self.mark,
        ])
        .current_dir(self.dir.path())
        .env("DOCKER_HOST", docker().host())
        .env("SSL_CERT_FILE", &SmtpServer::ca())
    }

    fn mail_to(&self, address: &str) -> Vec<Value> {
        self.mail.messages().into_iter().filter(|mail| mail["recipients"] == address).collect()
    }

    /// The messages of Slack, mail and the webhook.
    fn texts(&self) -> [Vec<String>; 3] {
        [self.slack.messages(), self.mail_to("ops@example.com"), self.webhook.messages()].map(texts)
    }
}

fn texts(messages: Vec<Value>) -> Vec<String> {
    messages.iter().map(|one| one["text"].as_str().or(one["message"].as_str()).unwrap().to_owned()).collect()
}

/// Whether a message has news of this kind about the rule `deployment_down`.
fn reports(text: &str, icon: char, container: &Container) -> bool {
    let summary = format!("MCP deployment {} is down", container.name());
    text.lines().any(|line| line.starts_with(icon) && line.contains(&summary) && !line.contains("still"))
}

#[test]
#[ignore = "needs docker, receivers"]
fn the_platforms_files_notify_all_four_channels() {
    let (site, second_slack) = (Site::new(&json!({})), Inbox::slack());
    let mut health_check: Value =
        serde_json::from_str(include_str!("../../fixtures/alerts/health-check.json")).unwrap();
    health_check["notifications"]["webhook"] = json!(second_slack.url());
    write_file(site.dir.path(), "health-check.json", health_check.to_string());
    let (app, _files) = (site.deploy("critical-app"), site.deploy("filesystem-prod"));
    let wait_for_all = |icon: char| {
        wait_until(&format!("{icon} on every channel"), || {
            let own = [second_slack.messages(), site.mail_to("admin@company.com")].map(texts);
            site.texts()
                .iter()
                .chain(&own)
                .all(|channel| channel.iter().any(|text| reports(text, icon, &app)))
                && site.pagerduty.open_incidents().is_empty() == (icon == '✅')
        });
    };
    app.kill();
    let monitor = site.monitor().args(["--config", "health-check.json"]).start();
    wait_for_all('🔴');
    app.start();
    wait_for_all('✅');
    monitor.stop().assert_code(0);
    assert_eq!(site.pagerduty.message(0)["payload"]["component"], app.name());
}

#[test]
#[ignore = "needs docker, receivers"]
fn sixty_kills_lose_no_announcement_and_no_resolution() {
    /// Each point but the last leaves a message unsent, so the next run reaches its own point.
    const POINTS: [&str; 5] =
        ["notify-intent-saved", "notify-sent", "notify-intent-saved", "notify-sent", "notify-result-saved"];
    let alertmanager = Alertmanager::start();
    let site = Site::new(&json!({ "central": { "alertmanager": { "url": alertmanager.url() } } }));
    let [a, b, c] = &["one", "two", "three"].map(|name| site.deploy(&unique(name)));
    let changes = [('🔴', a, 1), ('🔴', b, 2), ('✅', a, 1), ('🔴', c, 2), ('✅', c, 1), ('✅', b, 0)];
    for (index, (icon, container, open)) in changes.into_iter().enumerate() {
        if icon == '🔴' {
            container.kill()
        } else {
            container.start()
        }
        for point in POINTS {
            site.monitor().failpoint(point, 1).output().assert_aborted_at(point);
        }
        let monitor = site.monitor().start();
        wait_until("the change on every channel", || {
            site.texts().iter().all(|channel| channel.iter().any(|text| reports(text, icon, container)))
                && site.pagerduty.open_incidents().len() == open
        });
        assert_eq!(alertmanager.inbox.message(index)["commonLabels"]["deployment"], container.name());
        monitor.stop().assert_code(0);

        // Kills while nothing is in flight, at any stage of starting and saving, repeat nothing.
        let before = (site.texts(), site.pagerduty.messages());
        for (point, count) in [("replacement-written", 1), ("replacement-renamed", 2), ("replaced", 5)] {
            site.monitor().failpoint(point, count + index as u32).output().assert_aborted_at(point);
        }
        for millis in [40, 250] {
            let monitor = site.monitor().start();
            std::thread::sleep(Duration::from_millis(millis * (index as u64 + 1)));
            monitor.kill();
        }
        assert_eq!((site.texts(), site.pagerduty.messages()), before);
    }
    for channel in site.texts() {
        let distinct: Vec<_> = channel.chunk_by(|a, b| a == b).collect();
        assert_eq!(distinct.len(), changes.len(), "{channel:#?}");
        for (copies, (icon, container, _)) in distinct.iter().zip(changes) {
            assert!(reports(&copies[0], icon, container) && copies.len() <= 1 + POINTS.len(), "{channel:#?}");
        }
    }
    let mut events = site.pagerduty.messages();
    events.dedup();
    assert_eq!((events.len(), alertmanager.inbox.messages().len()), (changes.len(), changes.len()));
}

#[test]
fn damaged_state_neither_resolves_nor_repeats_an_alert() {
    let (dir, webhook) = (test_dir(), Inbox::webhook());
    let pipeline = json!({
        "name": "p", "sources": { "app": { "file": { "paths": ["app.log"] } } }, "stages": [{ "parse": "auto" }],
        "alerts": {
            "evaluation_interval": "1s", "defaults": false,
            "alerts": [{ "name": "errors", "logs": "level >= ERROR", "more_than": 0, "within": "1h" }],
            "notifications": { "group_wait": "0s", "group_interval": "0s", "webhook": webhook.url() },
        },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    write_file(dir.path(), "app.log", "ERROR no database\nINFO retrying\n");
    let start = || mcpp(["run", "--data-dir=data", "p.yaml"]).current_dir(dir.path()).start();
    let run = start();
    wait_until("the alert", || !webhook.messages().is_empty());
    run.stop().assert_code(0);
    let [state, status] =
        ["state.json.zst", "status.json"].map(|name| dir.path().join("data/p/alerts").join(name));
    let whole = std::fs::read(&state).unwrap();
    for damaged in [Some(&whole[..whole.len() - 1]), Some(&[]), None] {
        damaged.map_or_else(|| std::fs::remove_file(&state), |bytes| std::fs::write(&state, bytes)).unwrap();
        let (run, mut seen) = (start(), std::collections::HashSet::new());
        wait_until("two evaluations", || seen.insert(std::fs::read(&status).unwrap()) && seen.len() > 2);
        run.stop().assert_code(0);
        assert_eq!(webhook.messages().len(), 1);
        assert!(std::fs::read_to_string(&status).unwrap().contains(r#""firing":[{"#));
    }
}
