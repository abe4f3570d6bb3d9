//! Each line ends up stored in Loki or as a dead letter, never both, through the sinks `loki` and `otlp`.
//!
//! The server follows `pkg/distributor/distributor.go` and `pkg/ingester/instance.go`: it stores the valid entries of a push, and
//! reports the distributor's errors only if the ingester has none for the last stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use mcpp::base::event::{MINUTE, Nanos, SECOND, unix_now};
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use serde_json::json;

use crate::harness::choices::Choices;
use crate::harness::mock_server::{HttpReply, MockServer, RecordedRequest};
use crate::harness::{export, loki, mcpp, otlp, read_dead_letters, test_dir, write_file};

const HOUR: Nanos = 60 * MINUTE;
const MAX_LINE: usize = 500;
const STREAM_LIMIT: &str = "maximum active stream limit exceeded when trying to create stream";

type Stream = (String, Vec<(Nanos, String)>);

#[derive(Default)]
struct Tenant {
    newest: BTreeMap<String, Nanos>,
    stored: BTreeSet<String>,
    pushes: usize,
    /// The push with this number is stored, but answered with 503.
    lost_answer: Option<usize>,
    /// Further streams are refused until the push with the second number.
    stream_limit: Option<(usize, usize)>,
    /// The pushes before this number are answered as for a blocked tenant.
    blocked_until: usize,
}

fn time(nanos: Nanos, format: &str) -> String {
    chrono::DateTime::from_timestamp_nanos(nanos).format(format).to_string()
}

fn seconds(nanos: Nanos) -> String {
    time(nanos, "%Y-%m-%dT%H:%M:%SZ")
}

impl Tenant {
    fn push(&mut self, streams: Vec<Stream>) -> HttpReply {
        let (now, mut invalid, mut of_last_stream) = (unix_now(), Vec::new(), None);
        if streams.is_empty() {
            return HttpReply::Full(422, vec![], b"error at least one valid stream is required".to_vec());
        }
        if self.pushes < self.blocked_until {
            self.pushes += 1;
            return HttpReply::Full(260, vec![], b"ingestion blocked for user fake".to_vec());
        }
        for (name, mut entries) in streams {
            entries.retain(|(at, line)| {
                let error = validate(&name, *at, line, now);
                invalid.extend(error.clone());
                error.is_none()
            });
            let is_full = self
                .stream_limit
                .is_some_and(|(most, until)| self.newest.len() >= most && self.pushes < until);
            if is_full && !self.newest.contains_key(&name) {
                of_last_stream = Some(STREAM_LIMIT.to_owned());
            } else if !entries.is_empty() {
                of_last_stream = self.ingest(&name, &entries);
            }
        }

        self.pushes += 1;
        let counted = Vec::from_iter(invalid.iter().map(|error| format!("1 errors like: {error}")));
        let of_distributor = if invalid.len() > 1 { Some(counted.join("; ")) } else { invalid.pop() };
        match of_last_stream.or(of_distributor) {
            _ if self.lost_answer == Some(self.pushes) => HttpReply::status(503),
            Some(error) if error == STREAM_LIMIT => HttpReply::Full(429, vec![], error.into_bytes()),
            Some(error) => HttpReply::Full(400, vec![], error.into_bytes()),
            None => HttpReply::status(204),
        }
    }

    fn ingest(&mut self, name: &str, entries: &[(Nanos, String)]) -> Option<String> {
        let (newest, mut ignored) = (self.newest.entry(name.to_owned()).or_default(), Vec::new());
        for (at, line) in entries {
            if *at >= *newest - HOUR {
                *newest = (*at).max(*newest);
                self.stored.insert(line.clone());
                continue;
            }
            ignored.push(format!(
                "entry with timestamp {} +0000 UTC ignored, reason: 'entry too far behind, entry timestamp is: {}, oldest \
                 acceptable timestamp is: {}',\n",
                time(*at, "%Y-%m-%d %H:%M:%S%.f"),
                seconds(*at),
                seconds(*newest - HOUR),
            ));
        }

        let total = format!("total ignored: {} out of {} for stream: {name}", ignored.len(), entries.len());
        (!ignored.is_empty())
            .then(|| format!("{}user 'fake', {total}", ignored[..ignored.len().min(10)].concat()))
    }
}

fn validate(stream: &str, at: Nanos, line: &str, now: Nanos) -> Option<String> {
    let oldest = now - 7 * 24 * HOUR;
    if at < oldest {
        let (at, oldest) = (seconds(at), seconds(oldest));
        return Some(format!(
            "entry for stream '{stream}' has timestamp too old: {at}, oldest acceptable timestamp is: {oldest}"
        ));
    }
    if at > now + 10 * MINUTE {
        return Some(format!("entry for stream '{stream}' has timestamp too new: {}", seconds(at)));
    }
    (line.len() > MAX_LINE)
        .then(|| format!("max entry size '{MAX_LINE}' bytes exceeded for stream '{stream}'"))
}

/// Over OTLP, only the service is a label.
fn streams(request: &RecordedRequest) -> Vec<Stream> {
    if request.path != "/otlp/v1/logs" {
        let entries = |stream: &loki::StreamAdapter| {
            stream.entries.iter().map(|one| (one.time(), one.line.clone())).collect()
        };
        return loki::streams(request)
            .iter()
            .map(|stream| (stream.labels.clone(), entries(stream)))
            .collect();
    }

    let mut streams = BTreeMap::<String, Vec<_>>::new();
    for record in otlp::read_http(request) {
        let Any::StringValue(service) = &record.resource["service.name"] else { panic!("{record:?}") };
        let entry = (record.log.time_unix_nano as Nanos, record.message().to_owned());
        streams.entry(format!("{{service_name={service:?}}}")).or_default().push(entry);
    }
    streams.into_iter().collect()
}

struct Line {
    time: Nanos,
    service: usize,
    is_too_long: bool,
}

/// A Loki, and the lines that were sent to it.
struct Situation {
    tenant: Arc<Mutex<Tenant>>,
    web: MockServer,
    is_otlp: bool,
    lines: BTreeSet<String>,
    dead_letters: BTreeSet<String>,
}

impl Situation {
    fn new(is_otlp: bool) -> Situation {
        let tenant = Arc::new(Mutex::new(Tenant::default()));
        let own = tenant.clone();
        let web = MockServer::start(move |request| own.lock().unwrap().push(streams(request)));
        Situation { tenant, web, is_otlp, lines: BTreeSet::new(), dead_letters: BTreeSet::new() }
    }

    /// Forwards a log with a new mcpp, and returns the number of its pushes.
    fn send(&mut self, log: impl Iterator<Item = Line>, events_per_request: usize) -> usize {
        let (dir, mut text, before) = (test_dir(), String::new(), self.web.requests().len());
        for line in log {
            let n = self.lines.len();
            let message = format!("line {n}{}", "x".repeat(MAX_LINE * usize::from(line.is_too_long)));
            let time = time(line.time, "%Y-%m-%dT%H:%M:%S%.3fZ");
            let record =
                json!({ "time": time, "msg": message, "logger": n % 3, "app": line.service, "node": n % 2 });
            text += &format!("{record}\n");
            self.lines.insert(message);
        }

        let mut sink = match self.is_otlp {
            true => {
                json!({ "otlp": { "url": format!("{}/otlp", self.web.url()), "resource": { "service.name": "{app}", "node": "{node}" } } })
            }
            false => json!({ "loki": { "url": self.web.url(), "labels": { "app": "{app}" } } }),
        };
        sink["delivery"] = json!({ "events": events_per_request, "retry_most": "5ms" });
        let source = json!({ "file": { "paths": [write_file(dir.path(), "app.log", text)] } });
        let pipeline =
            json!({ "sources": { "in": source }, "stages": [{ "parse": "auto" }], "sinks": { "out": sink } });
        let done = mcpp([
            "run",
            "--once",
            "--data-dir=data",
            &write_file(dir.path(), "p.yaml", pipeline.to_string()),
        ])
        .current_dir(dir.path())
        .output();

        let letters = read_dead_letters(&dir.path().join("data"), "out");
        done.assert_code(i32::from(!letters.is_empty()));
        self.dead_letters.extend(letters.iter().map(|letter| export::message(&letter["event"]).to_owned()));
        self.web.requests().len() - before
    }

    #[track_caller]
    fn assert_law(&self, name: &str) {
        let stored = &self.tenant.lock().unwrap().stored;
        let lost =
            self.lines.iter().filter(|line| !stored.contains(*line) && !self.dead_letters.contains(*line));
        assert_eq!(Vec::from_iter(lost), [""; 0], "{name}, otlp {}: lost", self.is_otlp);
        assert_eq!(
            Vec::from_iter(stored.intersection(&self.dead_letters)),
            [""; 0],
            "{name}, otlp {}: both",
            self.is_otlp
        );
    }
}

#[test]
fn each_line_is_stored_or_a_dead_letter() {
    for seed in 0..8 {
        let (mut choices, mut situation, now) = (Choices(seed), Situation::new(seed % 2 == 1), unix_now());
        for _ in 0..3 {
            let (count, reach) =
                (choices.pick(&[5, 120]), choices.pick(&[10, 70, 300, 24 * 60, 9 * 24 * 60]));
            let mut log = Vec::from_iter((0..count).map(|_| Line {
                time: now - choices.below(reach * 60_000) as Nanos * (SECOND / 1000)
                    + HOUR * Nanos::from(choices.below(50) == 0),
                service: choices.below(3),
                is_too_long: choices.below(30) == 0,
            }));
            if choices.below(3) > 0 {
                log.sort_by_key(|line| line.time);
            }
            situation.send(log.into_iter(), choices.pick(&[40, 2000]));
            situation.assert_law(&format!("seed {seed}"));
        }
    }
}

#[test]
fn a_push_whose_answer_is_lost_leaves_no_dead_letters() {
    for (is_otlp, lost_answer) in [(false, 1), (false, 2), (true, 2), (true, 3)] {
        let (mut situation, now) = (Situation::new(is_otlp), unix_now());
        situation.tenant.lock().unwrap().lost_answer = Some(lost_answer);
        situation.send(
            (0..100).map(|n| Line { time: now - (100 - n) * HOUR, service: 0, is_too_long: false }),
            2000,
        );
        situation.assert_law(&format!("answer {lost_answer}"));
        assert_eq!(situation.dead_letters.len(), 0);
    }
}

#[test]
fn a_tenant_that_is_blocked_or_has_too_many_streams_loses_nothing() {
    for is_otlp in [false, true] {
        let (mut situation, now) = (Situation::new(is_otlp), unix_now());
        let lines = |services: &[usize]| {
            Vec::from_iter(services.iter().map(|&service| Line {
                time: now - MINUTE,
                service,
                is_too_long: false,
            }))
        };
        situation.send(lines(&[0, 0, 1, 1]).into_iter(), 2000);

        // After a restart, the refused stream precedes those that Loki has.
        for (services, is_blocked) in
            [(vec![2, 0, 1], false), (Vec::from_iter(0..50), false), (vec![0], true)]
        {
            {
                let mut tenant = situation.tenant.lock().unwrap();
                tenant.stream_limit = Some((tenant.newest.len(), tenant.pushes + 3));
                tenant.blocked_until = if is_blocked { tenant.pushes + 1 } else { 0 };
            }
            situation.send(lines(&services).into_iter(), 2000);
            situation.assert_law(&format!("{services:?}"));
        }
        assert_eq!(situation.dead_letters.len(), 0);
    }
}

#[test]
fn neither_streams_nor_old_lines_cost_a_request_each() {
    for is_otlp in [false, true] {
        let (mut situation, now) = (Situation::new(is_otlp), unix_now());
        let recent = (0..1000).map(|service| Line { time: now - MINUTE, service, is_too_long: false });
        let quiet = (0..240).map(|n| Line {
            time: now - (239 - n) * HOUR - HOUR / 2,
            service: 1000,
            is_too_long: false,
        });
        let pushes = [situation.send(recent, 2000), situation.send(quiet, 2000)];
        assert!(pushes.iter().all(|count| *count < 10), "{pushes:?}");
        situation.assert_law("many");
        assert_eq!(situation.dead_letters.len(), 72);
    }
}

#[test]
fn check_connect_passes_loki_at_its_path_for_otlp() {
    let situation = Situation::new(true);
    let sink = json!({ "otlp": { "url": format!("{}/otlp", situation.web.url()) } });
    let pipeline = json!({ "sources": { "in": { "stdin": {} } }, "sinks": { "out": sink } });
    mcpp(["check", "--connect", "-"]).stdin(pipeline.to_string()).output().assert_code(0);
}
