//! Decodes Loki push requests (snappy-compressed `logproto.PushRequest`, or JSON), and mocks Loki's validation and
//! responses (`pkg/distributor/validator.go`, `pkg/validation/validate.go`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use prost::Message as _;
use serde_json::Value;

use super::mock_server::{HttpReply, MockServer, RecordedRequest};

#[derive(Clone, PartialEq, prost::Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<StreamAdapter>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamAdapter {
    #[prost(string, tag = "1")]
    pub labels: String,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<EntryAdapter>,
    #[prost(uint64, tag = "3")]
    pub hash: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryAdapter {
    #[prost(message, optional, tag = "1")]
    pub timestamp: Option<Timestamp>,
    #[prost(string, tag = "2")]
    pub line: String,
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<LabelPairAdapter>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LabelPairAdapter {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

impl EntryAdapter {
    /// Nanoseconds since the epoch.
    pub fn time(&self) -> i64 {
        let at = self.timestamp.as_ref().unwrap();
        at.seconds * 1_000_000_000 + i64::from(at.nanos)
    }

    /// A value of its structured metadata.
    pub fn metadata(&self, name: &str) -> Option<&str> {
        let found: Vec<_> = self.metadata.iter().filter(|pair| pair.name == name).collect();
        assert!(found.len() < 2, "duplicate {name}: {:?}", self.metadata);
        found.first().map(|pair| pair.value.as_str())
    }
}

/// The streams of a request.
#[track_caller]
pub fn streams(request: &RecordedRequest) -> Vec<StreamAdapter> {
    assert_eq!((request.method.as_str(), request.path.as_str()), ("POST", "/loki/api/v1/push"));
    match request.header("content-type") {
        Some("application/x-protobuf") => {
            assert!(matches!(request.header("content-encoding"), None | Some("gzip")));
            let plain = snap::raw::Decoder::new().decompress_vec(&request.body).unwrap();
            PushRequest::decode(&plain[..]).unwrap().streams
        }
        Some("application/json") => {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            body["streams"].as_array().unwrap().iter().map(stream_from_json).collect()
        }
        other => panic!("Loki does not read {other:?}"),
    }
}

/// Converts a stream from the JSON format.
fn stream_from_json(stream: &Value) -> StreamAdapter {
    let pairs = |object: &Value| -> Vec<LabelPairAdapter> {
        let members = object.as_object().unwrap().iter();
        members
            .map(|(name, value)| LabelPairAdapter {
                name: name.clone(),
                value: value.as_str().unwrap().into(),
            })
            .collect()
    };
    let labels: Vec<String> =
        pairs(&stream["stream"]).iter().map(|pair| format!("{}={:?}", pair.name, pair.value)).collect();
    let entry = |value: &Value| {
        let nanos: i64 = value[0].as_str().unwrap().parse().unwrap();
        let at = Timestamp { seconds: nanos / 1_000_000_000, nanos: (nanos % 1_000_000_000) as i32 };
        let metadata = value.get(2).map(pairs).unwrap_or_default();
        EntryAdapter { timestamp: Some(at), line: value[1].as_str().unwrap().to_owned(), metadata }
    };
    StreamAdapter {
        labels: format!("{{{}}}", labels.join(", ")),
        entries: stream["values"].as_array().unwrap().iter().map(entry).collect(),
        hash: 0,
    }
}

/// Loki versions whose responses differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V2_9,
    V3_0,
    V3_4,
    V3_7,
}

/// Ingestion limits of the mock; 0 means unlimited.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub version: Version,
    /// `allow_structured_metadata`
    pub metadata: bool,
    /// `max_structured_metadata_entries_count`
    pub entries: usize,
    /// `max_structured_metadata_size`
    pub size: usize,
    /// `max_line_size`
    pub line: usize,
    /// Whether `/config` can be reached.
    pub config: bool,
}

impl Rules {
    /// The defaults of a version. Loki 2.9 rejects structured metadata and has no limits for it.
    pub fn defaults(version: Version) -> Rules {
        let (metadata, entries, size) = match version {
            Version::V2_9 => (false, 0, 0),
            _ => (true, 128, 64 << 10),
        };
        Rules { version, metadata, entries, size, line: 256 << 10, config: false }
    }

    /// The error message if the entry is rejected.
    fn rejection(&self, labels: &str, entry: &EntryAdapter) -> Option<String> {
        let size: usize = entry.metadata.iter().map(|pair| pair.name.len() + pair.value.len()).sum();
        let (count, line) = (entry.metadata.len(), entry.line.len());
        let (setting, large) = match self.version {
            Version::V2_9 | Version::V3_0 => ("structured_metadata", "structured_metadata_max_size"),
            _ => ("allow_structured_metadata", "max_structured_metadata_size"),
        };
        let dot = if self.version == Version::V3_7 { "" } else { "." };
        let see = |setting: &str, what: &str| {
            format!(
                "Please see `limits_config.{setting}` or contact your Loki administrator to {what} it{dot}"
            )
        };
        if self.line > 0 && line > self.line {
            let (most, max) = (self.line, if self.version == Version::V3_7 { "max" } else { "Max" });
            return Some(format!(
                "{max} entry size '{most}' bytes exceeded for stream '{labels}' while adding an entry with length '{line}' bytes"
            ));
        }
        if count > 0 && !self.metadata {
            let see = see(setting, "enable");
            return Some(format!(
                "stream '{labels}' includes structured metadata, but this feature is disallowed. {see}"
            ));
        }
        if self.size > 0 && size > self.size {
            let (most, see) = (self.size, see(large, "increase"));
            return Some(format!(
                "stream '{labels}' has structured metadata too large: '{size}' bytes, limit: '{most}' bytes. {see}"
            ));
        }
        (self.entries > 0 && count > self.entries).then(|| {
            let (most, see) = (self.entries, see("max_structured_metadata_entries_count", "increase"));
            format!(
                "stream '{labels}' has too many structured metadata labels: '{count}', limit: '{most}'. {see}"
            )
        })
    }
}

/// A running mock Loki.
pub struct Loki {
    pub web: MockServer,
    stored: Arc<Mutex<Vec<(String, EntryAdapter)>>>,
}

impl Loki {
    pub fn start(rules: Rules) -> Loki {
        let stored = Arc::new(Mutex::new(Vec::new()));
        let storage = stored.clone();
        let web = MockServer::start(move |requests| match requests.path.as_str() {
            "/config" if rules.config => {
                // Loki omits settings that are false.
                let metadata = if rules.metadata { "  allow_structured_metadata: true\n" } else { "" };
                let limits = format!(
                    "  max_structured_metadata_size: {}B\n  max_structured_metadata_entries_count: {}\n",
                    rules.size, rules.entries
                );
                let text = format!(
                    "target: all\nlimits_config:\n  max_line_size: 256KB\n{metadata}{limits}frontend_worker:\n  a: true\n"
                );
                HttpReply::Full(
                    200,
                    vec![("Content-Type", "text/plain; charset=utf-8".to_owned())],
                    text.into_bytes(),
                )
            }
            "/loki/api/v1/push" => push(&rules, &streams(requests), &storage),
            _ => HttpReply::Full(404, vec![], b"404 page not found\n".to_vec()),
        });
        Loki { web, stored }
    }

    /// The stored entries, each with its stream labels.
    pub fn stored(&self) -> Vec<(String, EntryAdapter)> {
        self.stored.lock().unwrap().clone()
    }
}

/// Stores the valid entries of a request and reports the invalid ones.
fn push(rules: &Rules, streams: &[StreamAdapter], stored: &Mutex<Vec<(String, EntryAdapter)>>) -> HttpReply {
    if streams.is_empty() && rules.version >= Version::V3_4 {
        return HttpReply::Full(
            422,
            vec![],
            b"error at least one valid stream is required for ingestion\n".to_vec(),
        );
    }
    let mut pairs = streams.iter().flat_map(|stream| &stream.entries).flat_map(|entry| &entry.metadata);
    if let Some(pair) = pairs.find(|pair| pair.name.bytes().all(|b| b == b'_'))
        && rules.version == Version::V3_7
    {
        let text = format!("normalization for label name {:?} resulted in invalid name", pair.name);
        return HttpReply::Full(500, vec![], text.into_bytes());
    }
    let mut errors: BTreeMap<String, usize> = BTreeMap::new();
    for stream in streams {
        for entry in &stream.entries {
            match rules.rejection(&stream.labels, entry) {
                Some(error) => *errors.entry(error).or_default() += 1,
                None => stored.lock().unwrap().push((stream.labels.clone(), entry.clone())),
            }
        }
    }
    let is_single = errors.values().sum::<usize>() == 1;
    let text: Vec<String> = errors
        .iter()
        .map(|(error, count)| if is_single { error.clone() } else { format!("{count} errors like: {error}") })
        .collect();
    match text.is_empty() {
        true => HttpReply::status(204),
        false => HttpReply::Full(400, vec![], format!("{}\n", text.join("; ")).into_bytes()),
    }
}
