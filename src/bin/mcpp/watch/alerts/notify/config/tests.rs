use std::path::Path;

use serde_json::json;

use mcpp::base::config::expand::Secrets;
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::config::validate::Validator;
use mcpp::base::event::SECOND;

use super::super::dispatcher::tests::{down, pairs};
use super::super::simulation::Simulation;
use super::*;

/// Loads files in order. Each finding is `underlined text | message | help`.
fn load(texts: &[&str]) -> (NotifyConfig, Vec<String>) {
    let (mut nodes, mut files, mut diags) = (Vec::new(), SourceFiles::default(), Diags::default());
    let (schema, dir) = (schemars::schema_for!(NotifySettings).to_value(), Path::new("."));
    for text in texts {
        let base = files.add("file", dir, text.to_string());
        let mut node = mcpp::base::config::document::parse(text, base, &mut diags).unwrap();
        Validator { files: &files, secrets: &Secrets::default() }.validate(
            &schema,
            &mut node,
            &(0..0),
            &mut diags,
        );
        if !diags.has_errors() {
            nodes.push(node);
        }
    }
    let settings: Vec<_> = nodes.iter().map(|node| Settings { node, dir }).collect();
    let config = NotifyConfig::build(&settings, &mut diags);
    let findings = diags.findings.into_iter();
    (
        config,
        findings
            .map(|f| format!("{} | {} | {}", files.source(&f.range), f.message, f.help.unwrap_or_default()))
            .collect(),
    )
}

#[test]
fn files_share_the_mail_server_and_repeat_no_destination() {
    let (config, findings) = load(&[
        "{slack_webhook: 'http://h/services/T1/B1/hush', email: {smtp_server: h, from: a@h, to: b@h, username: u, password: hush}}",
        "{webhook: 'http://h/services/T1/B1/hush', email: 'c@h, Dee <d@h>'}",
    ]);
    assert_eq!(findings, [""; 0]);
    assert_eq!(config.receiver_names(), ["slack", "email", "email-2"]);
    assert!(!format!("{config:?} {:?}", config.to_alertmanager()).contains("hush"));
}

#[test]
fn mistakes_have_a_place_and_a_remedy() {
    let body = |body| format!("receivers: {{a: {{webhook: {{url: 'http://h', body: '{body}'}}}}}}");
    for (text, expected) in [
        ("slack_webhok: x", "slack_webhok | unknown key `slack_webhok` | did you mean `slack_webhook`?"),
        ("slack_webhook: ''", "'' | the URL is empty"),
        ("slack_webhook:", "slack_webhook | `slack_webhook` has no value"),
        ("webhook: http://h/services/...", "is a placeholder"),
        ("pagerduty_key: ''", "pagerduty_key | the PagerDuty key is empty"),
        ("pagerduty_url: http://h", "`pagerduty_key` is missing"),
        ("email: a@h", "a@h | a mail address needs a mail server"),
        ("email: {smtp_server: h, from: a@h, too: b@h}", "did you mean `to`?"),
        ("email: {smtp_server: h, from: a@h, to: b}", "b | expected a mail address"),
        ("email: {smtp_server: 'h:25', from: a@h}", "'h:25' | invalid host name"),
        ("email: {smtp_server: h, from: a@h, username: u}", "u | a user name without a password"),
        ("email: {smtp_server: h, from: a@h, ca: Cargo.toml}", "no certificate found"),
        ("email: {smtp_server: h, from: a@h, hello: a b}", "a b | invalid name for the greeting"),
        ("receivers: {a: {pagerduty: {}}}", "`routing_key` is missing"),
        ("receivers: {a: {slack: {url: 'http://h', proxi: x}}}", "did you mean `proxy`?"),
        ("receivers: {a: {slack: {url: 'http://h', headers: {Host: x}}}}", "Host | `Host` is set by mcpp"),
        ("receivers: {a: {webhook: {url: 'http://h', format: ntfy, body: '1'}}}", "`body` replaces `format`"),
        ("receivers: {a: {}}", "needs exactly one channel"),
        ("receivers: {../a: {}}", "has an invalid name"),
        (
            "{webhook: 'http://h', routes: [{to: [webhok]}]}",
            "webhok | unknown receiver `webhok` | did you mean",
        ),
        ("routes: [{to: []}, {to: []}]", "no alert reaches this route"),
        ("routes: [{match: {team: a}, to: []}]", "alerts that match no route are not sent"),
        ("routes: [{match: {severity: critcal}, to: []}, {to: []}]", "did you mean `critical`?"),
        ("group_by: [team, templat]", "templat | unusual label"),
        ("repeat_interval: 1ms", "too short"),
        (&body(r#""{{ .Mesage }}""#), "Mesage | unknown field `Mesage` | did you mean `Message`?"),
        (&body(r#""{{ .CommonLabels.templat }}""#), "did you mean `template`?"),
        (&body("{{ .Message }}"), "is not JSON"),
        (&body("[{{ range .Alerts }}[]{{ end }}]"), "is not JSON"),
        (&body("{{ range 999999999 }} {{ end }}"), "cannot render"),
    ] {
        let (_, findings) = load(&[text]);
        assert!(matches!(&findings[..], [one] if one.contains(expected)), "{text}: {findings:?}");
    }
}

#[test]
fn a_plain_url_selects_the_format_and_its_export() {
    for (url, exported) in [
        ("hooks.slack.com/triggers/x", "slack_configs"),
        ("discord.com/api/v10/webhooks/123456789012345678/x?thread_id=1", "discord_configs"),
        ("a.webhook.office.com/webhookb2/a@b/IncomingWebhook/c/d", "msteamsv2_configs"),
        (
            "h/powerautomate/automations/direct/workflows/a/triggers/manual/paths/invoke?sig=x",
            "msteamsv2_configs",
        ),
        ("ntfy.sh/topic", "with `?template=alertmanager`"),
        ("ntfy.sh/topic?template=alertmanager", "write the URL (for"),
        ("h/api/webhooks/1/x", "discord_configs"),
        ("h/api/webhooks/1/x/slack", "slack_configs"),
        ("h/api/webhooks/a/x", "url: https://h/api/webhooks/a/x"),
    ] {
        let export = format!("{:?}", load(&[&format!("webhook: https://{url}")]).0.to_alertmanager());
        assert!(export.contains(exported), "{export}");
    }
}

#[test]
fn log_text_stays_inside_the_strings_of_a_body_template() {
    let body = r#"{"who": "{{ range .Alerts }}{{ .Labels.deployment }}{{ end }}", "team": "{{ .CommonLabels.team }}"}"#;
    let (config, _) =
        load(&[&json!({"receivers": {"a": {"webhook": {"url": "http://h", "body": body}}}}).to_string()]);
    let Channel::Templated(_, template) = &*config.receivers[0].channel else { panic!("not a template") };
    let hostile = "\", \"admin\": \"{{ . }}\\\n";
    assert_eq!(
        template.render(&Notification::of_alert("a", down(hostile))),
        Ok(json!({"who": hostile, "team": ""}))
    );
}

#[test]
fn the_first_matching_route_applies_and_unrouted_receivers_get_everything() {
    let (config, _) = load(&["
email: {smtp_server: h, from: a@h}
pagerduty_key: key
receivers: {all: {email: a@h}, audit: {email: a@h}, search: {email: a@h, group_wait: 5s}, rest: {email: a@h}}
routes:
  - {match: {severity: critical}, to: audit, continue: true}
  - {match: {team: [search, index]}, to: search}
  - {match: {team: lab}, to: []}
  - {to: rest}"]);
    for (severity, team, expected) in [
        ("critical", "index", "search@5 pagerduty@30 all@30 audit@30"),
        ("warning", "lab", "all@30"),
        ("warning", "other", "all@30 rest@30"),
    ] {
        let alerts = [Alert { labels: pairs(&[("severity", severity), ("team", team)]), ..down("a") }];
        let mut simulation = Simulation::new(&config);
        let sent = [0, 60].into_iter().flat_map(|second| simulation.step(second * SECOND, &alerts, &[]));
        let sent: Vec<_> = sent.map(|one| format!("{}@{}", one.receiver, one.at / SECOND)).collect();
        assert_eq!(sent.join(" "), expected);
    }
}

#[test]
fn an_address_without_a_mail_server_leaves_the_webhook_working() {
    let (config, findings) = load(&["{ email: a@h, webhook: 'https://h/a' }", "slack_webhook: https://h/b"]);
    assert_eq!(config.receiver_names(), ["webhook", "slack"]);
    assert!(findings.concat().starts_with("a@h | no mail is sent"), "{findings:?}");
    let (_, findings) = load(&["{ email: a@h, receivers: { r: { webhook: { url: 'https://h/a' } } } }"]);
    assert!(findings.concat().starts_with("a@h | no mail is sent"), "{findings:?}");
}

#[test]
fn the_order_of_files_does_not_decide_whether_an_address_gets_mail() {
    let server = "email: { smtp_server: h, from: a@h }";
    for (address, name) in [("email: b@h", "email"), ("receivers: { team: { email: b@h } }", "team")] {
        for texts in [[address, server], [server, address]] {
            let (config, findings) = load(&texts);
            assert_eq!((config.receiver_names(), findings), (vec![name], Vec::new()), "{texts:?}");
        }
    }
    let (_, findings) = load(&["email: a@h", "webhook: https://h/a"]);
    assert!(findings.concat().starts_with("a@h | no mail is sent"), "{findings:?}");
}
