use rdkafka::message::Headers as _;

use super::*;
use crate::base::config::document::{Node, parse};
use crate::base::event::Level;
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};
use std::path::Path;

fn built(text: &str) -> Result<Box<dyn NetworkSink>, Vec<String>> {
    let mut diags = Diags::default();
    let node: Node = parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: Path::new("/conf") };
    match build(&given, &mut diags) {
        Some(AnySink::Network(remote)) => Ok(remote),
        _ => Err(diags.findings.into_iter().map(|finding| finding.message).collect()),
    }
}

/// Two events as the lane encodes them.
fn chunk(sink: &dyn NetworkSink, epoch: u64, first_pending: Option<EventKey>) -> Chunk {
    let mut sample = TestBatch::for_deployment("mcp-a", "");
    sample.batch.epoch = epoch;
    sample.log(Level::Warn, "slow").timestamp = TIME;
    sample.log(Level::Error, "broken");
    let mut chunk = Chunk::default();
    for index in 0..2 {
        sink.encode(Event { batch: &sample.batch, index }, &mut chunk);
    }
    sink.seal(&mut chunk, first_pending);
    chunk
}

fn headers(record: &BaseRecord<'_, [u8], [u8]>) -> BTreeMap<String, String> {
    let headers = record.headers.as_ref().unwrap();
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
    headers.iter().map(|header| (header.key.to_owned(), text(header.value))).collect()
}

#[test]
fn a_record_has_topic_key_headers_time_and_json() {
    let sink =
        built("{brokers: ['b:1'], topic: 'logs.{deployment}', headers: {team: 'of {level}'}}").unwrap();
    let request = Request::from_chunk(chunk(sink.as_ref(), 5, None));
    let pieces: Vec<_> = request.iter_frames().collect();
    let first = record(&pieces[0], false, TIME).unwrap();
    assert_eq!(
        (first.topic, first.key, first.timestamp),
        ("logs.mcp-a", Some(&b"mcp-a"[..]), Some(TIME / 1_000_000))
    );
    let body: serde_json::Value = serde_json::from_slice(first.payload.unwrap()).unwrap();
    assert_eq!(
        (&body["message"], &body["level"], &body["deployment"]),
        (&"slow".into(), &"WARN".into(), &"mcp-a".into())
    );
    assert!(!first.payload.unwrap().ends_with(b"\n"));
    let (own, other) = (headers(&first), headers(&record(&pieces[1], false, TIME).unwrap()));
    assert_eq!((&own["team"][..], &own["mcpp-seq"][..], &other["mcpp-seq"][..]), ("of WARN", "1.0", "2.0"));
    assert_eq!(own["mcpp-id"], pieces[0].frame.id.unwrap().to_string());
    assert_ne!(own["mcpp-id"], other["mcpp-id"]);
    assert_eq!((own["mcpp-origin"].len(), &own["mcpp-epoch"][..]), (32, "0000000000000005"));
}

#[test]
fn sequence_numbers_are_sent_only_when_meaningful() {
    let sink = built("{brokers: ['b:1'], topic: t}").unwrap();
    for (epoch, owed, notices) in [
        (5, None, [true, true]),
        (0, None, [false, false]),
        (5, Some(EventKey { seq: 2, index: 0 }), [true, false]),
        (5, Some(EventKey { seq: 1, index: 0 }), [false, false]),
    ] {
        let request = Request::from_chunk(chunk(sink.as_ref(), epoch, owed));
        let with: Vec<bool> = request
            .iter_frames()
            .map(|piece| headers(&record(&piece, false, TIME).unwrap()).contains_key("mcpp-seq"))
            .collect();
        assert_eq!(with, notices, "{epoch} {owed:?}");
    }
}

#[test]
fn overtaken_record_has_no_sequence_number() {
    let sink = built("{brokers: ['b:1'], topic: t}").unwrap();
    let request = Request::from_chunk(chunk(sink.as_ref(), 5, None));
    let names: Vec<String> =
        headers(&record(&request.iter_frames().next().unwrap(), true, TIME).unwrap()).into_keys().collect();
    assert_eq!(names, ["mcpp-id"]);
}

#[test]
fn rejected_batch_is_split_until_one_record_remains() {
    let sink = built("{brokers: ['b:1'], topic: t}").unwrap();
    let request = Request::from_chunk(chunk(sink.as_ref(), 5, None));
    let session = ProducerSession::new(
        ClientConfig::new().set("bootstrap.servers", "127.0.0.1:1"),
        BrokerOutage::default(),
    )
    .unwrap();
    let refused = || MessageResult::BatchRejected {
        rejection: Rejection::from_reason("too large".to_owned()),
        too_large: true,
    };
    let answer = |fates: &[MessageResult]| KafkaSink::combine_results(&session, &request, fates, false);
    assert!(matches!(answer(&[refused(), refused()]), Err(RequestError::Rejected { .. })));
    let Ok(SinkResponse::Each { results: verdicts, .. }) = answer(&[refused(), MessageResult::Stored]) else {
        panic!("one was alone")
    };
    assert!(matches!(verdicts[..], [FrameResult::Rejected(_), FrameResult::Stored]), "{verdicts:?}");
}

#[test]
fn denied_topic_fails_alone_and_keeps_its_sequence_numbers() {
    let reason = "cannot write to topic WARN: no";
    let each = |first| Ok(SinkResponse::Each { results: vec![first, FrameResult::Stored], after: None });
    for (topic, has_groups, response, is_overtaken) in [
        ("{level}", true, each(FrameResult::Retry(Rejection::from_reason(reason))), false),
        ("WARN", true, each(FrameResult::Busy), true),
        ("WARN", false, Err(RequestError::Denied { reason: reason.to_owned() }), true),
    ] {
        let sink = built(&format!("{{brokers: ['b:1'], topic: '{topic}'}}")).unwrap();
        let request = Request::from_chunk(chunk(sink.as_ref(), 5, None));
        let session = ProducerSession::new(&ClientConfig::new(), BrokerOutage::default()).unwrap();
        let results = [MessageResult::TopicDenied("no".to_owned()), MessageResult::Stored];
        assert_eq!(KafkaSink::combine_results(&session, &request, &results, has_groups), response);
        assert_eq!(session.is_overtaken(message_id(&request.iter_frames().next().unwrap())), is_overtaken);
    }
}

#[test]
fn invalid_settings_are_rejected() {
    for (settings, part) in [
        ("{brokers: [], topic: t}", "a broker address is missing"),
        ("{brokers: ['b:1'], topic: ''}", "the topic name is empty"),
        ("{brokers: ['b:1'], topic: 'a{b'}", "a brace is not closed"),
        ("{brokers: ['b:1'], topic: t, librdkafka: {linger.mss: 5}}", "no such option"),
        ("{brokers: ['b:1'], topic: t, librdkafka: {linger.ms: soon}}", "no such option"),
        ("{brokers: ['b:1'], topic: t, librdkafka: {acks: 1}}", "lose or duplicate"),
        ("{brokers: ['b:1'], topic: t, librdkafka: {max.in.flight: 9}}", "cannot create a Kafka client"),
        ("{brokers: ['b:1'], topic: t, partitioner: murmur3}", "murmur3"),
    ] {
        let reported = built(settings).err().unwrap_or_default().join("; ");
        assert!(reported.contains(part), "{settings}: {reported}");
    }
    built("{brokers: ['b:1'], topic: t, librdkafka: {linger.ms: 50, socket.keepalive.enable: true}}")
        .unwrap();
}

#[test]
fn settings_map_to_librdkafka_options() {
    let text = "{brokers: ['b:1'], topic: t, largest: 2MiB, compression: lz4, sasl: {mechanism: plain, user: u, password: p}, \
                tls: {ca: ca.pem}, librdkafka: {linger.ms: 50}}";
    let mut diags = Diags::default();
    let node = parse(text, 0, &mut diags).unwrap();
    let given = Settings { node: &node, dir: Path::new("/conf") };
    let config = configure(&given.decode().unwrap(), &given, &mut diags).unwrap();
    for (key, value) in [
        ("bootstrap.servers", "b:1"),
        ("ssl.ca.location", "/conf/ca.pem"),
        ("sasl.mechanisms", "PLAIN"),
        ("compression.type", "lz4"),
        ("message.max.bytes", "2097152"),
        ("enable.idempotence", "true"),
        ("linger.ms", "50"),
        ("partitioner", "consistent_random"),
    ] {
        assert_eq!(config.get(key), Some(value), "{key}");
    }
}

#[test]
fn a_mechanism_must_fit_the_credentials() {
    let oauth2 = "oauth2: {token_url: 'https://a.example/t', client_id: a, client_secret: b}";
    let password = "user: a, password: b";
    for (mechanism, credentials, fits) in [
        ("oauthbearer", oauth2, true),
        ("plain", oauth2, false),
        ("oauthbearer", password, false),
        ("plain", password, true),
    ] {
        let mut diags = Diags::default();
        let text = format!("{{brokers: ['b:1'], topic: t, sasl: {{mechanism: {mechanism}, {credentials}}}}}");
        let node = parse(&text, 0, &mut diags).unwrap();
        build(&Settings { node: &node, dir: Path::new("/conf") }, &mut diags);
        assert_eq!(!diags.has_errors(), fits, "{text}");
    }
}

#[test]
fn a_pipeline_is_valid_where_its_keys_are_absent() {
    assert!(built("{brokers: ['b:1'], topic: t, tls: {ca: ca.pem, cert: cert.pem, key: key.pem}}").is_ok());
}

#[test]
fn event_hubs_gets_no_compression_unless_the_user_sets_one() {
    for (settings, codec) in [
        ("brokers: ['b:1']", "zstd"),
        ("brokers: ['Logs.ServiceBus.windows.net:9093']", "none"),
        ("brokers: ['b:1'], sasl: {user: $ConnectionString, password: p}", "none"),
        ("brokers: ['a.servicebus.windows.net:9093'], compression: gzip", "gzip"),
        ("brokers: ['a.servicebus.windows.net:9093'], librdkafka: {compression.codec: gzip}", "gzip"),
    ] {
        let mut diags = Diags::default();
        let node = parse(&format!("{{topic: t, {settings}}}"), 0, &mut diags).unwrap();
        let given = Settings { node: &node, dir: Path::new("/conf") };
        let config = configure(&given.decode().unwrap(), &given, &mut diags).unwrap();
        assert_eq!(config.get("compression.type"), Some(codec), "{settings}");
    }
}

#[test]
fn templates_have_a_time_for_a_line_without_one() {
    let sink =
        built("{brokers: ['b:1'], topic: t, format: '{timestamp}', headers: {at: '{timestamp}'}}").unwrap();
    let mut sample = TestBatch::for_deployment("mcp-a", "");
    let row = sample.log(Level::Info, "ready");
    (row.timestamp, row.engine_time) = (NO_TIME, NO_TIME);
    let mut chunk = Chunk::default();
    sink.encode(Event { batch: &sample.batch, index: 0 }, &mut chunk);

    let request = Request::from_chunk(chunk);
    let sent = record(&request.iter_frames().next().unwrap(), false, TIME).unwrap();
    assert!(sent.payload.unwrap().starts_with(b"20") && headers(&sent)["at"].starts_with("20"));
}
