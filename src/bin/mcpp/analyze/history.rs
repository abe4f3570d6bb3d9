//! The life of one deployment: its containers, their events, and the lines that may explain an exit.
//!
//! An error line may be read long before the exit that it explains. A deployment therefore keeps the last line per time
//! bucket. Each kind of line has its own buckets, so that frequent errors do not displace a rare crash.

use rustc_hash::FxHashMap;

use super::timeline::{TimeSpan, Timeline};
use mcpp::base::event::{Event, Field, NO_TIME, Nanos, Origin};
use mcpp::mcp::calls::counts::{ErrorLine, LineWeight, Merge};
use mcpp::mcp::calls::event_values::label_text;

/// The kinds of lines that may explain an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineKind {
    /// A line on stderr without a level.
    Stderr,
    /// The same with the words of a failure.
    Complaint,
    /// A failed call of level ERROR or higher.
    FailedCall,
    /// Another record of such a level.
    Error,
    /// A traceback or a fatal error.
    Crash,
}

/// Ordered as they happen at equal times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    OutOfMemory,
    Exit { code: Option<i64>, stop_requested: Option<bool> },
    Start,
}

/// A start, an exit or an OOM kill.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerEvent {
    /// The hash of the container's id.
    pub(super) container: u64,
    pub(super) time: Nanos,
    pub(super) action: Action,
    pub(super) image: Option<Box<str>>,
}

fn container_key(origin: &Origin) -> u64 {
    origin.container.as_ref().map_or(0, |id| xxhash_rust::xxh3::xxh3_64(id.as_bytes()))
}

impl ContainerEvent {
    /// Reads an event with this `event.kind`; `None` if the analysis has no use for it.
    pub(super) fn new(kind: &[u8], event: &Event<'_>, time: Nanos) -> Option<ContainerEvent> {
        let (batch, origin) = (event.batch, &event.batch.origin(event.row()).origin);
        let text = |field| label_text(batch.value(event.index, field));
        let action = match kind {
            b"container_start" => Action::Start,
            b"container_oom" => Action::OutOfMemory,
            b"container_exit" => {
                // Older exports have the code only in the message.
                let in_message = || text(Field::MESSAGE).rsplit_once(" with code ")?.1.parse().ok();
                Action::Exit {
                    code: text(Field::named("exit_code")).parse().ok().or_else(in_message),
                    stop_requested: text(Field::named("stop_requested")).parse().ok(),
                }
            }
            _ => return None,
        };
        let is_routine =
            origin.is_one_call && matches!(action, Action::Start | Action::Exit { code: Some(0), .. });
        let image = Some(text(Field::IMAGE)).filter(|image| !image.is_empty()).map(String::into_boxed_str);
        (time != NO_TIME && !is_routine).then(|| ContainerEvent {
            container: container_key(origin),
            time,
            action,
            image,
        })
    }
}

/// The lines of one time bucket.
#[derive(Debug, Default)]
struct LastLine {
    span: TimeSpan,
    text: String,
}

impl LastLine {
    fn add(&mut self, span: TimeSpan, text: &str) {
        if (span.last, text) > (self.span.last, &self.text) {
            text.clone_into(&mut self.text);
        }
        self.span.merge(span);
    }
}

impl Merge for LastLine {
    fn merge(&mut self, other: LastLine) {
        self.add(other.span, &other.text);
    }
}

/// One container of a deployment. Compose gives a new container the old name.
#[derive(Debug, Default)]
pub(super) struct Container {
    pub(super) span: TimeSpan,
    pub(super) image: Option<String>,
    /// Its name within its pod. A sidecar does not replace the server.
    pub(super) role: Option<Box<str>>,
}

/// The life of one deployment.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) events: Vec<ContainerEvent>,
    pub(super) containers: FxHashMap<u64, Container>,
    lines: Vec<(LineKind, Timeline<LastLine>)>,
}

impl History {
    /// Notes the times of an origin's records. Returns whether its container is new.
    pub(super) fn add_records(&mut self, origin: &Origin, span: TimeSpan) -> bool {
        let known = self.containers.len();
        let container =
            self.containers.entry(if origin.is_one_call { 0 } else { container_key(origin) }).or_default();
        if !origin.is_one_call {
            container.span.merge(span);
        }
        if origin.image > container.image {
            container.image.clone_from(&origin.image);
        }
        if container.role.is_none() {
            container.role = origin.pod().map(|[.., name]| name.into());
        }
        self.containers.len() > known
    }

    pub(super) fn add_line(&mut self, mut kind: LineKind, time: Nanos, text: &str) {
        if kind == LineKind::Stderr && LineWeight::of_plain(text) == LineWeight::Complaint {
            kind = LineKind::Complaint;
        }
        let at = self.lines.iter().position(|(own, _)| *own == kind).unwrap_or_else(|| {
            self.lines.push((kind, Timeline::default()));
            self.lines.len() - 1
        });
        self.lines[at].1.at(time).add(TimeSpan { count: 1, first: time, last: time }, text);
    }

    /// Keeps at most `limit` lines of each kind.
    pub(super) fn limit_lines(&mut self, limit: usize) {
        self.lines.iter_mut().for_each(|(_, lines)| lines.limit(limit));
    }

    /// The times of the lines with this text that lead up to `time` without a longer pause, latest first.
    pub(super) fn repeats_before(&self, text: &str, time: Nanos, max_pause: Nanos) -> Vec<Nanos> {
        let all = self.lines.iter().flat_map(|(_, lines)| lines.buckets()).map(|(_, line)| line);
        let mut times = Vec::from_iter(
            all.filter(|line| line.text == text && line.span.last < time).map(|line| line.span.last),
        );
        times.sort_unstable_by(|a, b| b.cmp(a));

        let mut next = time;
        times.into_iter().take_while(|time| std::mem::replace(&mut next, *time) - time <= max_pause).collect()
    }

    /// The best explanation of an exit among the lines after `previous`.
    pub(super) fn cause(&self, previous: Nanos, exit: Nanos) -> Option<String> {
        let last_before = |(kind, lines): &(LineKind, Timeline<LastLine>)| {
            let buckets = lines.buckets();
            // If this bucket also has a line after the exit, its text is that one's, and explains nothing.
            let (_, line) = buckets[..buckets.partition_point(|(_, line)| line.span.first <= exit)].last()?;
            Some(ErrorLine::new(*kind > LineKind::Complaint, line.span.last, line.text.clone()))
        };
        let lines = self.lines.iter().filter_map(last_before);
        lines.filter(|line| line.may_explain(previous, exit)).max().map(|line| line.text)
    }
}
