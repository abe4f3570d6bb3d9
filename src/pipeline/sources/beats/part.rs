//! Converts events to lines, with the [unwrapper](crate::pipeline::sources::shared::envelope).

use std::path::Path;

use crate::base::event::envelope::SENDER_LABEL;
use crate::base::event::partition::to_name;
use crate::base::event::{NO_TIME, Origin, OutputStream};
use crate::base::lexer::short_text::lossy_str;
use crate::base::lexer::timestamp::parse_rfc3339;
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::pipeline::sources::container_files::pod_origin;
use crate::pipeline::sources::shared::envelope::catalog::CATALOG;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::Parts;
use crate::pipeline::sources::shared::envelope::unwrapper::{OriginNames, Unwrapped, Unwrapper};
use crate::pipeline::sources::shared::receiver::relayed_lines::{
    Line, LineOrigin, Lines, MAX_ENVELOPE_BYTES,
};

/// The events of a window that get one ack. Their ids hash all of its lines.
pub(super) struct WindowPart {
    pub lines: Lines,
    /// The sequence number of the last event.
    pub last: u32,
    /// Whether an event has a time and a place in a file, so that an equal part is a repetition.
    pub is_unique: bool,
    /// The size of the events' frames, without compression.
    pub frame_bytes: usize,
    max_line_bytes: usize,
    unwrapper: Unwrapper,
}

impl WindowPart {
    pub fn new(max_line_bytes: usize) -> WindowPart {
        WindowPart {
            lines: Lines::default(),
            last: 0,
            is_unique: false,
            frame_bytes: 0,
            max_line_bytes,
            unwrapper: Unwrapper::default(),
        }
    }

    /// Appends an event. `frame_bytes` is the size in which it was sent, and `is_truncated` says that `json` is shorter.
    pub fn add_event(&mut self, sequence: u32, json: &[u8], frame_bytes: usize, is_truncated: bool) {
        self.last = sequence;
        self.frame_bytes += frame_bytes;

        let mut whole =
            Line { text: json, is_json: false, is_truncated, stream: OutputStream::None, time: NO_TIME };
        let text = lossy_str(json);
        // A refusal would make the client send this event for ever.
        let Some(fields) = Fields::parse(&text) else {
            RECEIVE.not_json.add(1);
            return self.lines.push(&LineOrigin::default(), &whole, self.max_line_bytes);
        };

        // A blank line of a file may continue a record. Any other event without text has its content in its fields.
        let is_of_file = fields.get("log.offset").is_some();
        let message = fields.member("message").and_then(Value::as_str);
        let has_message = message.is_some_and(|text| is_of_file || !text.trim_ascii().is_empty());

        let mut parts = Parts { fields, layout: &CATALOG.unlisted.layout };
        let time = parts.take(Part::Time, |value| parse_rfc3339(value.as_str()?.as_bytes()));
        self.is_unique |= time.is_some() && is_of_file;
        let Unwrapped { line, origin, stream, level, .. } = self.unwrapper.unwrap(&mut parts, &text);
        let origin = to_origin(origin, &parts.fields);
        whole.time = time.unwrap_or(NO_TIME);
        whole.stream = stream;

        let mut envelope = Vec::with_capacity(json.len());
        parts.fields.write(&mut envelope);
        match line {
            Some(line) if has_message && level.is_none() && envelope.len() <= MAX_ENVELOPE_BYTES => {
                let origin =
                    LineOrigin { origin, envelope: String::from_utf8(envelope).expect("JSON is UTF-8") };
                self.lines.push(&origin, &Line { text: line.as_bytes(), ..whole }, self.max_line_bytes);
            }
            _ => self.lines.push(&origin.into(), &whole, self.max_line_bytes),
        }
    }
}

/// Completes the unwrapper's names with what only a Beat's events have.
fn to_origin(names: OriginNames<'_>, fields: &Fields<'_>) -> Origin {
    let text = |name| fields.get(name).and_then(Value::as_str);
    let name = |field| to_name(text(field).unwrap_or_default());

    let mut origin = if text("kubernetes.pod.name").is_some() {
        let [namespace, pod, uid, container] = [
            "kubernetes.namespace",
            "kubernetes.pod.name",
            "kubernetes.pod.uid",
            "kubernetes.container.name",
        ]
        .map(name);
        pod_origin(&namespace, &pod, &uid, &container)
    } else {
        let file = || Path::new(text("log.file.path")?.rsplit('\\').next()?).file_stem()?.to_str();
        Origin {
            deployment: names
                .deployment
                .as_deref()
                .or_else(file)
                .or_else(|| text("@metadata.beat"))
                .map(to_name),
            template: names.template.as_deref().map(to_name),
            container: names.container.as_deref().map(to_name),
            labels: vec![(SENDER_LABEL.to_owned(), [name("host.name"), name("log.file.path")].join(":"))],
            ..Origin::default()
        }
    };
    origin.image = text("container.image.name").map(to_name);
    origin
}
