use proptest::prelude::*;
use serde_json::{Value, json};

use super::patterns::{Tokenizer, glob_from_regex, regex_from_go, time_format};
use super::variables::{ReferenceScope, VariableText};
use crate::base::config::report::ReportStyle;
use crate::base::config::{Diags, document};
use crate::pipeline::plan::{CheckOptions, PipelineText, Plan};

const STDIN: &str = "filebeat.inputs: [{ type: stdin }]\n";

fn variable(name: &str) -> Option<String> {
    let all = [("HOST", "es.test"), ("LIST", "[a.test, 'b.test:1']"), ("PASS", "hunter2-of-filebeat")];
    all.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
}

fn options() -> CheckOptions<'static> {
    CheckOptions { variables: &variable, ..CheckOptions::default() }
}

/// The imported pipeline, which must be valid.
fn imported(text: &str) -> Value {
    let document = PipelineText { name: "filebeat.yml".into(), folder: ".".into(), text: text.into() };
    let (yaml, report) = document.import(&variable);
    let yaml = yaml.unwrap_or_else(|| panic!("{}", report.to_text(ReportStyle::default())));
    assert_eq!(findings(&yaml), [""; 0], "{yaml}");
    document::parse(&yaml, 0, &mut Diags::default()).unwrap().to_json()
}

fn findings(text: &str) -> Vec<String> {
    let report = Plan::from_text("filebeat.yml", text, &options()).report.to_json();
    let line = |found: &Value| {
        format!("{} {} {} {}", found["line"], found["severity"], found["message"], found["help"])
    };
    report["findings"].as_array().unwrap().iter().map(|found| line(found).replace('"', "")).collect()
}

#[test]
fn kubernetes_autodiscover_reads_the_logs_of_the_node() {
    let pipeline = imported(
        "output.console: {}
filebeat.autodiscover.providers:
  - type: kubernetes
    node: a
    namespace: shop
    hints.enabled: true
    templates:
      - condition.equals.kubernetes.annotations.team: web
        config: [{ type: container, paths: ['/logs/*${data.kubernetes.container.id}.log'] }]",
    );
    let cluster = json!({ "node": "a", "annotations": ["co.elastic.logs", ""], "required": true });
    assert_eq!(
        pipeline["sources"]["autodiscover"]["container_files"],
        json!({ "paths": ["/logs/*.log"], "namespaces": ["shop"], "kubernetes": cluster, "longest_line": "10MiB" })
    );
    assert!(pipeline.to_string().contains(r#"labels.annotation.team"#), "{pipeline}");
}

#[test]
fn dotted_and_nested_keys_are_the_same() {
    let dotted = "filebeat.inputs: [{ paths: [a], json.keys_under_root: true }]\noutput.logstash.hosts: [h]\noutput.logstash.ssl.enabled: true";
    let nested = "filebeat: { prospectors: [{ input_type: log, paths: a, json: { keys_under_root: yes } }] }\noutput: { logstash: { hosts: h, ssl: {} } }";
    assert_eq!(imported(dotted), imported(nested));
    assert_eq!(imported(nested)["sinks"]["logstash"], json!({ "logstash": { "hosts": ["h"], "tls": {} } }));
}

#[test]
fn hosts_get_defaults_and_variables_stay_references() {
    let output = "output.elasticsearch: { hosts: ['${HOST}', '${LIST}', 'https://c/es', '${NO:d:2}'], username: u, password: '${PASS:?set it}' }";
    let sink = &imported(&format!("{STDIN}{output}"))["sinks"]["elasticsearch"]["elasticsearch"];
    let endpoints = [
        "http://${HOST}:9200",
        "http://a.test:9200",
        "http://b.test:1",
        "https://c:9200/es",
        "http://${NO:-d:2}",
    ];
    assert_eq!(sink["endpoints"], json!(endpoints));
    assert_eq!(sink["auth"]["password"], "${PASS:?set it}");
}

#[test]
fn problems_are_reported_with_their_line() {
    for (line, expected) in [
        ("procesors: []", "warning `procesors` is not carried over did you mean `processors`?"),
        ("setup.kibana.host: x", "warning ignored, and no action is needed: setup"),
        ("processors: [script: { source: x }]", "error `script` cannot be carried over"),
        ("processors: [truncate_fields.max_bytes: 9]", "error `truncate_fields` cannot be carried over"),
        ("processors: [add_cloud_metadata: ~]", "warning `add_cloud_metadata` is not carried over"),
        (
            "filebeat.prospectors: [{ paths: a, parsers: [include_message.patterns: a] }]",
            "error `include_message`",
        ),
        (
            "filebeat.prospectors: [{ paths: a, prospector.scanner.include_files: a }]",
            "error `prospector.scanner",
        ),
        ("processors: [add_tags: { tags: a, colour: b }]", "warning `add_tags.colour` is not carried over"),
        ("processors: [drop_event.when.equals.a: b]", "warning no event has a field `a`"),
        ("processors: [drop_event.wehn.equals.a: b]", "error `when` is missing"),
        ("processors: [{ drop_event: ~, when.equals.a: b }]", "error expected one processor"),
        (
            "processors: [drop_event.when.equal.a: b]",
            "error `drop_event.when.equal` cannot be carried over did you mean",
        ),
        (
            "processors: [drop_event.when.not.equals.cloud.region: b]",
            "error mcpp does not provide `cloud.region`",
        ),
        ("processors: [drop_event.when.regexp.message: '(']", "error not a regular expression"),
        ("processors: [dissect.tokenizer: '%{a']", "error `dissect.tokenizer` cannot be carried over"),
        ("filebeat.prospectors: [type: winlog]", "error this type of input is not supported"),
        ("filebeat.modules: [module: cisco]", "error `module` cannot be carried over list its filesets"),
        ("filebeat.autodiscover.providers: [type: nomad]", "error this provider is not supported"),
        (
            "filebeat.autodiscover.providers: [{ type: kubernetes, resource: service, hints.enabled: true }]",
            "error `resource` cannot be carried over",
        ),
        (
            "filebeat.autodiscover.providers: [{ type: kubernetes, templates: [config: [paths: ['/a/*_web-${data.container.id}.log'], paths: ['/a/*-${data.container.id}.log']]] }]",
            "error `paths` cannot be carried over give all inputs",
        ),
        ("filebeat.autodiscover.providers: [type: docker]", "error this provider reads no container"),
        (
            "filebeat.autodiscover.providers: [{ type: docker, hints.default_config.paths: [/a.log] }]",
            "error `hints.default_config.paths` cannot be carried over",
        ),
        (
            "filebeat.autodiscover.providers: [{ type: docker, templates: [{ condition.equals.port: 80, config: [{}] }] }]",
            "error mcpp does not provide `port`",
        ),
        ("processors: [drop_fields.fields: [agent.build, pin]]", "warning no event has a field `pin`"),
        (
            "processors: [dissect.tokenizer: '%{&a} %{b}']",
            "error `dissect.tokenizer` cannot be carried over give each",
        ),
        ("fields: [app: shop]", "warning `fields` is not carried over Filebeat ignores a list"),
        ("name: ${data.container.id}", "error `${data.…}` is not supported here"),
        ("name: ${UNSET:?see the wiki}", "error the variable UNSET is not set see the wiki"),
        ("filebeat.prospectors: [{ type: http_endpoint, basic_auth: true }]", "error `basic_auth` cannot"),
        ("filebeat: { inputs: [] }", "error `filebeat.inputs` is set twice"),
        ("fields: a", "error expected a map in `fields`"),
        ("fields.a: ${UNSET}", "error the variable UNSET is not set"),
        ("\tname: a", "error a tab in the indentation"),
        (format!("{}a: 1", "a.".repeat(100)).as_str(), "warning `a` is not carried over"),
    ] {
        let found = findings(&format!("{STDIN}output.console:\n{line}\n"));
        assert!(
            found.first().is_some_and(|first| first.starts_with(&format!("3 {expected}"))),
            "{line}: {found:?}"
        );
    }
}

#[test]
fn only_harmless_setup_needs_no_action() {
    for (setup, expected) in [
        (
            "kibana.host: x, template.settings.index.number_of_shards: 1",
            "ignored, and no action is needed: setup",
        ),
        (
            "ilm: { enabled: false, policy_name: p }, dashboards.enabled: no",
            "ignored, and no action is needed: setup",
        ),
        (
            "ilm: { enabled: auto, policy_name: p }",
            "`setup.ilm.enabled` is not carried over mcpp installs no lifecycle",
        ),
        ("template.settings.index.codec: x", "`setup.template.settings.index.codec` is not carried over"),
        ("unknown: [1]", "`setup.unknown` is not carried over"),
    ] {
        let found = findings(&format!("{STDIN}output.elasticsearch.hosts: h\nsetup: {{ {setup} }}\n"));
        assert!(matches!(&found[..], [one] if one.contains(expected)), "{setup}: {found:?}");
    }
}

#[test]
fn settings_that_need_no_action_share_one_line() {
    let input = "{ type: stdin, scan_frequency: 1s, close_inactive: 1m, backoff: 1s }";
    let text = format!(
        "setup.template.settings.index.codec: x\nlogging.level: info\nfilebeat.inputs: [{input}]\noutput.console:\n\
         filebeat.config.modules: {{ path: none/*.yml, reload.enabled: false }}\nqueue.mem.events: 1\nx-anchors: 1"
    );
    let report = Plan::from_text("filebeat.yml", &text, &options()).report.to_text(ReportStyle::default());
    let names = "setup, logging, scan_frequency, close_inactive, backoff, modules, queue";
    assert_eq!(report, format!("  ⚠ filebeat.yml:1: ignored, and no action is needed: {names}\n1 warning\n"));
}

#[test]
fn references_name_other_settings() {
    let text = "search: { hosts: [a.test, '${HOST}'], user: u }\nname: ${name:n}\nfields.app: shop\n\
                output.elasticsearch: { hosts: '${search.hosts}', username: '${search.user}', index: '${fields.app}-${name}-${no.such:x}' }";
    let sink = &imported(&format!("{STDIN}{text}"))["sinks"]["elasticsearch"]["elasticsearch"];
    assert_eq!(sink["endpoints"], json!(["http://a.test:9200", "http://${HOST}:9200"]));
    assert_eq!(json!([sink["auth"]["user"], sink["index"]]), json!(["u", "shop-${name:-n}-x"]));
    for value in [r#""X X X X X X X X X X""#, r#"["X", "X", "X", "X", "X", "X", "X", "X", "X", "X"]"#] {
        let level = |n: usize| format!("l{n}: {}\n", value.replace('X', &format!("${{l{}}}", n + 1)));
        let found =
            findings(&format!("{STDIN}output.console:\nl7: [x]\n{}", (0..7).map(level).collect::<String>()));
        assert!(found.iter().any(|line| line.contains("copy more than")), "{found:?}");
    }
}

#[test]
fn a_cloud_id_gives_the_endpoint() {
    // eu.example.test:9243$search$kibana
    let cloud = "cloud.id: shop:ZXUuZXhhbXBsZS50ZXN0OjkyNDMkc2VhcmNoJGtpYmFuYQ==\ncloud.auth: u:${PASS}";
    for output in ["", "output.elasticsearch.hosts: [localhost]"] {
        let sink = &imported(&format!("{STDIN}{cloud}\n{output}"))["sinks"]["elasticsearch"]["elasticsearch"];
        assert_eq!(sink["endpoints"], json!(["https://search.eu.example.test:9243"]));
        assert_eq!(sink["auth"], json!({ "basic": "u:${PASS}" }));
    }
    assert!(findings(&format!("{STDIN}cloud.id: shop"))[0].contains("not an Elastic Cloud id"));
}

#[test]
fn a_template_is_installed_where_filebeat_has_one() {
    for (index, setup, is_installed) in [
        ("filebeat-%{[agent.version]}-%{+yyyy}", "enabled: false", true),
        ("shop-%{+yyyy}", "", false),
        ("shop-%{+yyyy}", "pattern: shop-*", true),
        ("shop-%{+yyyy}", "pattern: shop-*, enabled: false", false),
    ] {
        let text = format!(
            "{STDIN}output.elasticsearch: {{ hosts: h, index: '{index}' }}\nsetup.template: {{ {setup} }}"
        );
        let sink = &imported(&text)["sinks"]["elasticsearch"]["elasticsearch"];
        assert_eq!(sink["template"] == true, is_installed, "{index} {setup}");
    }
}

#[test]
fn tab_after_an_unquoted_value_is_reported_on_its_own_line() {
    let found = findings("filebeat.inputs:\n- type: log\n\tpaths: [a]\n");
    assert_eq!(found, ["3 error a tab in the indentation indent with spaces"]);
}

#[test]
fn findings_do_not_quote_credentials() {
    for line in ["http.password: sésame", "http.host: http://u:sésame@h", "\tpassword: 'sésame'"] {
        let checked = Plan::from_text("filebeat.yml", &format!("{STDIN}output.console:\n{line}"), &options());
        let report = checked.report.to_text(ReportStyle::default());
        assert!(report.contains("*******") && !report.contains("sésame"), "{report}");
    }
}

#[test]
fn go_patterns_are_converted() {
    for (go, line) in [
        ("^{", "{"),
        (r"^\d{2}}", "12}"),
        ("^[[]", "["),
        (r"^[\w-.]+$", "a-."),
        (r"\Q(\E\<", "(<"),
        ("^[[:space:]]", " "),
        (r"\b\d{4}\b", "卡号4111已"),
        (r"^\W\D\S[^\w][\W\d-]+\B$", "é٣\u{a0}é1-"),
        (r"^[\w.+-]{1,64}@[\w.-]{1,255}$", "a+b@c.d"),
    ] {
        assert!(regex::Regex::new(&regex_from_go(go)).unwrap().is_match(line), "{go}");
    }
    for (regex, glob) in [(r"\.gz$", Some("*.gz")), (".*a.b.*", Some("*a?b*")), ("a|bc", None)] {
        assert_eq!(glob_from_regex(regex).as_deref(), glob);
    }
    assert_eq!(time_format("2006-01-02T15:04:05.999Z07:00"), "%Y-%m-%dT%H:%M:%S%.f%#z");
    assert_eq!(time_format("Jan _2 15:04:05,000"), "%b %e %H:%M:%S%.f");
}

#[test]
fn an_index_that_is_one_field_needs_a_value_in_it() {
    let input = "filebeat.inputs: [{ type: stdin, json.keys_under_root: true }]";
    let output = "output.elasticsearch: { hosts: [es.test], index: rest, indices: [index: '%{[app]}'] }";
    let pipeline = imported(&format!("{input}\n{output}")).to_string();
    assert!(pipeline.contains(r#"text(app) != \"\""#), "{pipeline}");
}

#[test]
fn a_constant_can_go_into_an_existing_field() {
    let decode = "decode_json_fields: { fields: [message], target: fields }";
    for earlier in ["add_fields.fields.a: 1", decode, &format!("{decode}, include_fields.fields: [fields]")] {
        imported(&format!("{STDIN}output.console:\nprocessors: [{earlier}, add_fields.fields.a.b: 2]"));
    }
}

proptest! {
    #[test]
    fn converters_accept_any_text(text in r"(%\{|\$\{|\\Q|05|->|[}{\[\]\\$:+?/|.,*éa0-]){0,16}") {
        glob_from_regex(&regex_from_go(&text));
        time_format(&text);
        let root = super::tree::map([("a", super::tree::text(&text))]);
        let parsed = VariableText::parse(&text, &ReferenceScope::new(&root, &variable));
        assert!(text.contains("${") || parsed.written == text);
        if let Ok(tokenizer) = Tokenizer::parse(&text) {
            regex_syntax::parse(&tokenizer.regex).unwrap();
        }
    }

    #[test]
    fn written_yaml_reads_back(text in r#"[ -~\n\té]{0,12}|0600|off|null|1e3|0x1f"#) {
        let tree = super::tree::map([("a", super::tree::text(text))]);
        let read = document::parse(&super::tree::to_yaml(&tree), 0, &mut Diags::default()).unwrap();
        assert_eq!(read.to_json(), tree.to_json());
    }
}

#[test]
#[cfg(feature = "kafka")]
fn only_kafka_takes_the_passphrase_of_a_key() {
    let ssl = "ssl: { certificate: fixtures/tls/client.pem, key: fixtures/tls/unusable/encrypted.pem, key_passphrase: sesame1 }";
    let pipeline = imported(&format!("{STDIN}output.kafka: {{ hosts: ['h:1'], topic: t, {ssl} }}"));
    assert!(pipeline["sinks"]["kafka"]["kafka"]["tls"]["key_password"].is_string(), "{pipeline}");

    let found = findings(&format!("{STDIN}output.logstash: {{ hosts: [h], {ssl} }}")).join("\n");
    assert!(found.contains("the private key is encrypted") && found.contains("only for Kafka"), "{found}");
}
