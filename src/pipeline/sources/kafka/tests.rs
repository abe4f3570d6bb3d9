use super::*;
use crate::base::config::document::parse;
use std::path::Path;

fn configured(text: &str) -> Result<ClientConfig, String> {
    let mut diags = Diags::default();
    let node = parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: Path::new("/conf") };
    let built = build(&given, &mut diags);
    let output: Vec<String> = diags.findings.iter().map(|finding| finding.message.clone()).collect();
    built.map(|_| configure(&given.decode().unwrap(), &given, &mut diags).unwrap()).ok_or(output.join("; "))
}

#[test]
fn settings_map_to_librdkafka_options() {
    let text = "{brokers: ['b:1', 'c:2'], topics: [t], group: g, group_instance_id: one, librdkafka: {session.timeout.ms: 6000}}";
    let config = configured(text).unwrap();
    for (key, value) in [
        ("bootstrap.servers", "b:1,c:2"),
        ("group.id", "g"),
        ("group.instance.id", "one"),
        ("partition.assignment.strategy", "cooperative-sticky"),
        ("enable.auto.commit", "false"),
        ("session.timeout.ms", "6000"),
    ] {
        assert_eq!(config.get(key), Some(value), "{key}");
    }
}

#[test]
fn invalid_settings_are_rejected() {
    for (settings, part) in [
        ("{brokers: [], topics: [t], group: g}", "brokers: a name is missing"),
        ("{brokers: ['b:1'], topics: [''], group: g}", "topics: a name is missing"),
        ("{brokers: ['b:1'], topics: [t], group: ''}", "the group must not be empty"),
        ("{brokers: ['b:1'], topics: [t], group: g, longest_record: 1KiB}", "invalid line length limit"),
        (
            "{brokers: ['b:1'], topics: [t], group: g, librdkafka: {enable.auto.commit: true}}",
            "could lose events",
        ),
        ("{brokers: ['b:1'], topics: [t], group: g, librdkafka: {session.timeout: 5}}", "no such option"),
        (
            "{brokers: ['b:1'], topics: [t], group: g, librdkafka: {group.protocol: consumer, session.timeout.ms: 6000}}",
            "`session.timeout.ms` is not supported",
        ),
        ("{brokers: ['b:1'], topics: [t], group: g, librdkafka: {max.poll.interval.ms: 1000}}", "must be >="),
    ] {
        let output = configured(settings).err().unwrap_or_default();
        assert!(output.contains(part), "{settings}: {output}");
    }
}

#[test]
fn an_invalid_record_limit_is_reported_at_its_value() {
    let text = "{brokers: ['b:1'], topics: [t], group: g, longest_record: 1KiB}";
    let mut diags = Diags::default();
    let node = parse(text, 0, &mut diags).unwrap();
    assert!(build(&Settings { node: &node, dir: Path::new("/conf") }, &mut diags).is_none());
    assert_eq!(&text[diags.findings[0].range.clone()], "1KiB");
}

#[test]
fn defaults_yield_to_options_that_conflict_with_them() {
    for option in ["group.protocol: consumer", "group.protocol: CONSUMER", "reconnect.backoff.ms: 8000"] {
        configured(&format!("{{brokers: ['b:1'], topics: [t], group: g, librdkafka: {{{option}}}}}"))
            .unwrap();
    }
}
