use std::path::Path;

use super::*;
use crate::base::config::document;
use crate::base::event::Level;
use crate::pipeline::sinks::shared::test_batch::TestBatch;

/// Builds a sink from settings, or returns the errors with their locations.
fn read(text: &str) -> Result<Box<dyn NetworkSink>, Vec<(String, String)>> {
    let node = document::parse(text, 0, &mut Diags::default()).unwrap();
    let mut diags = Diags::default();
    let built = build(&Settings { node: &node, dir: Path::new(".") }, &mut diags);
    match built {
        Some(AnySink::Network(remote)) => Ok(remote),
        _ => Err(diags.findings.into_iter().map(|f| (text[f.range].to_owned(), f.message)).collect()),
    }
}

fn request(sink: &dyn NetworkSink, sample: &TestBatch) -> Vec<Request> {
    let mut chunks: Vec<Chunk> = Vec::new();
    let mut all = Chunk::default();
    for index in 0..sample.batch.rows.len() {
        let mut chunk = Chunk::default();
        let event = Event { batch: &sample.batch, index };
        sink.encode(event, &mut chunk);
        sink.encode(event, &mut all);
        chunks.push(chunk);
    }
    let mut requests: Vec<Request> = chunks.into_iter().map(Request::from_chunk).collect();
    if all.groups.len() == 1 {
        requests.push(Request::from_chunk(all));
    }
    requests
}

fn two() -> TestBatch {
    let mut sample = TestBatch::for_deployment("a b/é", "");
    sample.log(Level::Info, "one");
    sample.text_field("user", "x\r\nEvil: 1");
    sample.log(Level::Info, "two");
    sample
}

#[test]
fn bodies_are_lines_or_an_array_or_one_event() {
    let sample = two();
    for (format, begin, lines) in [("ndjson", "{\"message", 2), ("json_array", "[{\"message", 1)] {
        let sink = read(&format!("url: http://a/b\nformat: {format}")).unwrap_or_else(|e| panic!("{e:?}"));
        let all = request(sink.as_ref(), &sample).pop().unwrap();
        let body = sink.build_body(&all).unwrap().to_bytes();
        let text = std::str::from_utf8(&body).unwrap();
        let begin =
            begin.replace("message", if text.contains("timestamp") { "timestamp" } else { "message" });
        assert!(text.starts_with(&begin), "{text}");
        assert_eq!(text.lines().count(), lines, "{text}");
        assert_eq!(text.matches("\"id\":\"").count(), 2, "{text}");
    }
    let sink = read("url: http://a/b\nformat: event").unwrap_or_else(|e| panic!("{e:?}"));
    assert_eq!(sink.delivery().events, 1);
    let requests = request(sink.as_ref(), &sample);
    let body = sink.build_body(&requests[1]).unwrap().to_bytes();
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap()["message"], "two");
    assert!(sink.build_body(&requests[2]).is_err());
}

/// Renders a URL template and a header template for a request.
fn rendered(request: &Request, url: &str, header: &str) -> Result<(String, String), RequestError> {
    let pattern = |text: &str| Template::parse(text).unwrap();
    let mut values = TargetValues::from_request(request);
    let url = values.render_url(&pattern(url))?;
    let header = values.render_header(&pattern(header))?;
    Ok((String::from_utf8(url).unwrap(), String::from_utf8(header).unwrap()))
}

#[test]
fn fields_define_groups_and_are_escaped() {
    let (url, header) = ("http://a/t0ken/{deployment}?u={user}", "t0ken/{user}{{}}");
    let sink = read(&format!("url: '{url}'\nheaders: {{ X-User: '{header}', X-Same: same }}"))
        .unwrap_or_else(|e| panic!("{e:?}"));
    let requests = request(sink.as_ref(), &two());
    assert_eq!(requests.len(), 2, "two groups");
    // Literal text around a field is not stored with the events.
    assert_eq!(requests[0].group(), "deployment=a%20b%2F%C3%A9&user=x%0D%0AEvil%3A%201");
    assert_eq!(requests[1].group(), "deployment=a%20b%2F%C3%A9&user=");
    assert_eq!(
        rendered(&requests[0], url, header),
        Ok((
            "http://a/t0ken/a%20b%2F%C3%A9?u=x%0D%0AEvil%3A%201".to_owned(),
            "t0ken/x  Evil: 1{}".to_owned()
        ))
    );
}

#[test]
fn spooled_events_use_the_current_settings() {
    let chunk = |group: &str, bodies: &[&str]| {
        let mut chunk = Chunk { groups: vec![group.to_owned()], ..Chunk::default() };
        for body in bodies {
            chunk.bytes.extend_from_slice(body.as_bytes());
            let (end, key) = (chunk.bytes.len() as u32, crate::base::event::EventKey { seq: 0, index: 0 });
            chunk.frames.push(crate::pipeline::sinks::shared::Frame {
                end,
                header_len: 0,
                group: 0,
                time: 0,
                order: 0,
                key,
                id: None,
            });
        }
        Request::from_chunk(chunk)
    };
    let (a, b) = (r#"{"tool":"a","n":1}"#, r#"{"tool":"b","n":1}"#);
    // The first release's format holds the rendered URL and headers.
    let old = chunk("http://a/x%20y\nu=1\n", &[a]);
    assert_eq!(
        rendered(&old, "http://b/{user}", "{user}"),
        Ok(("http://a/x%20y".to_owned(), "u=1".to_owned()))
    );
    // A newly configured field is read from the events; the request is split if they differ.
    let new = "http://b/{tool.name}/{user}";
    assert_eq!(rendered(&chunk("user=1", &[a]), new, "{n}"), Ok(("http://b/a/1".to_owned(), "1".to_owned())));
    assert!(matches!(
        rendered(&chunk("user=1", &[a, b]), new, "x"),
        Err(RequestError::Rejected { status: None, .. })
    ));
    assert_eq!(
        rendered(&chunk("", &[a, b]), "http://b/{none}", "{n}"),
        Ok(("http://b/none".to_owned(), "1".to_owned()))
    );
}

#[test]
fn invalid_settings_are_reported_with_their_location() {
    for (text, place, part) in [
        ("url: logs.example.com", "logs.example.com", "must start with http://"),
        ("url: 'http://{host}/a'", "'http://{host}/a'", "after the host"),
        ("url: 'http://u:secret@a/{host}'", "'http://u:secret@a/{host}'", "cannot contain credentials"),
        ("url: 'http://a/{'", "{", "not closed"),
        ("url: http://a\nheaders: { 'a b': c }", "c", "not a valid header name"),
        ("url: http://a\nheaders: { Content-Length: '1' }", "'1'", "mcpp itself"),
        ("url: http://a\nheaders: { X: \"a\\nb\" }", "\"a\\nb\"", "a single line of plain text"),
        ("url: http://a\nproxy: nowhere", "nowhere", "invalid proxy address"),
        ("url: http://a\ntls: { ca: none.pem }", "none.pem", "cannot read"),
    ] {
        let findings = read(text).err().unwrap_or_else(|| panic!("{text} is good"));
        assert_eq!(findings[0].0, place, "{findings:?}");
        assert!(findings[0].1.contains(part), "{findings:?}");
        assert!(!findings[0].1.contains("secret"), "{findings:?}");
    }
}

#[test]
fn conflict_becomes_permanent_after_the_maximum_wait() {
    let keys = UnansweredKeys::default();
    for (now, may_wait) in [(7, true), (MAX_CONFLICT_WAIT, true), (MAX_CONFLICT_WAIT + 7, false)] {
        keys.begin(1);
        assert_eq!(keys.may_wait(1, now, now), may_wait, "{now}");
    }
    // A half of that request.
    keys.begin(2);
    assert!(!keys.may_wait(2, 7, MAX_CONFLICT_WAIT + 8));
}
