//! `console`: prints events to standard output, for terminals and pipes.
//!
//! * Control characters from a log never reach a terminal, in any format. A pipe gets JSON and raw text byte for byte.
//! * A closed pipe (`mcpp … | head`) stops the sink silently, unless `ignore_closed` is set.
//! * Unwritten output stays buffered and is written first, so a retry prints nothing twice.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use regex::Regex;
use serde_json::Value;

use crate::base::config::canonical_path::Inode;
use crate::base::config::diagnostic::regex_error;
use crate::base::config::{Diags, Settings};
use crate::base::event::time::to_rfc3339;
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::unix_now;
use crate::base::event::{Event, FieldDemand, NO_TIME, Schema};
use crate::base::lexer::controls::escape_bytes;
use crate::base::text::event_fields::check_time_is_kept;
use crate::base::text::human::{CallLine, DisplayZone, Human, Printer};
use crate::pipeline::sinks::shared::line_format::{LineFormat, has_no_line};
use crate::pipeline::sinks::shared::time_merge::{FrameQueue, LastFrames, MergeError, TimeMerge};
use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin, ChunkResult, SendError, Sink, SinkKind};

mod call_view;
mod context_view;
mod renderer;
mod settings;
mod view;

use call_view::CallView;
use context_view::ContextView;
use renderer::{LineBuffer, Renderer};
pub use settings::{ColorChoice, ConsoleSettings, ConsoleStream, OutputOrder, StreamReader};
use view::{TaggedBody, Tagger, View};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "console",
    summary: "shows events on standard output",
    schema: || schemars::schema_for!(ConsoleSettings),
    build,
};

/// How a console sink writes events.
#[derive(Debug)]
pub enum ConsoleFormat {
    /// Human-readable output.
    Human,
    /// One line per tool call.
    Calls,
    /// JSON, raw or templated lines.
    Line(LineFormat),
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<AnySink> {
    Some(AnySink::Sink(Box::new(from_settings(given, diags)?)))
}

/// Builds a console, reporting invalid settings to `diags`.
pub fn from_settings(given: &Settings<'_>, diags: &mut Diags) -> Option<Console> {
    let settings: ConsoleSettings = given.read(diags)?;
    let format = match settings.format.as_str() {
        "text" => Some(ConsoleFormat::Human),
        "calls" => Some(ConsoleFormat::Calls),
        other => LineFormat::parse(other, given, "text, ", diags).map(ConsoleFormat::Line),
    };
    if settings.zone.as_deref().is_some_and(|zone| DefaultZone::parse(zone).is_none()) {
        let help = Some("write +02:00, or a name such as Europe/Berlin".to_owned());
        diags.error(given.range_at(&["zone"]), "unknown time zone", "this zone", help);
    }
    let mut highlight = Vec::new();
    for (at, pattern) in settings.highlight.iter().enumerate() {
        // Accept GNU-style alternation, as filters do.
        match Regex::new(&pattern.replace("\\|", "|")) {
            Ok(regex) => highlight.push(regex),
            Err(error) => {
                // Same message as in filters, so that a pattern given to both is reported once.
                let (message, help) = regex_error(&error);
                let range = given.range_at(&["highlight", &at.to_string()]);
                diags.error(range, message, "this pattern", help);
            }
        }
    }
    if highlight.len() < settings.highlight.len() {
        return None;
    }
    Some(Console::new(&settings, format?, highlight, given.dir))
}

/// Buffered bytes that trigger a write while a tail or the merge is drained.
const FLUSH_THRESHOLD: usize = 256 << 10;

/// Whether the output is a terminal, and where its width comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScreenState {
    /// Not a terminal: lines are not wrapped.
    None,
    /// A terminal; its width is queried for every chunk.
    Live(ConsoleStream),
    /// A terminal with a fixed width.
    #[cfg(test)]
    Fixed(usize),
}

/// The `console` sink.
pub struct Console {
    format: ConsoleFormat,
    /// Set if there is a view.
    tagger: Option<Tagger>,
    human: Human,
    id: bool,
    timestamps: bool,
    merges: bool,
    screen: ScreenState,
    destination: String,
    /// Output file, used instead of a standard stream.
    path: Option<PathBuf>,
    redirected_file: Option<Inode>,
    state: Mutex<ConsoleState>,
}

struct ConsoleState {
    out: Box<dyn Write + Send>,
    reader: StreamReader,
    merge: TimeMerge,
    renderer: Renderer,
}

impl Console {
    /// Creates a console that writes to a standard stream or a file. A relative path is resolved against `base_dir`.
    pub fn new(
        settings: &ConsoleSettings,
        format: ConsoleFormat,
        highlight: Vec<Regex>,
        base_dir: &Path,
    ) -> Console {
        let stream = settings.stream;
        let path = settings.path.as_ref().map(|path| base_dir.join(path));
        let terminal = path.is_none() && stream.is_terminal();
        let colour = settings.color.is_on(terminal, |name| std::env::var(name).ok());
        let screen = if terminal { ScreenState::Live(stream) } else { ScreenState::None };
        let out =
            if settings.ignore_closed { Box::new(IgnoreClosed(stream.writer())) } else { stream.writer() };
        let mut console = Console::with_writer(settings, format, highlight, screen, colour, out);
        match &path {
            Some(path) => console.destination = path.display().to_string(),
            None => console.lock().reader = stream.reader(),
        }
        console.redirected_file = stream.redirected_file().filter(|_| path.is_none());
        console.path = path;
        console
    }

    fn with_writer(
        settings: &ConsoleSettings,
        format: ConsoleFormat,
        highlight: Vec<Regex>,
        screen: ScreenState,
        colour: bool,
        out: Box<dyn Write + Send>,
    ) -> Console {
        let zone = match settings.zone.as_deref().and_then(DefaultZone::parse) {
            Some(zone) => DisplayZone::Other(zone),
            None if settings.utc => DisplayZone::Utc,
            None => DisplayZone::Local,
        };
        let mut merge = TimeMerge::new(settings.order == OutputOrder::Time);
        merge = match settings.window {
            Some(window) => merge.with_window(window.0, unix_now()),
            None => merge.with_external_sort(settings.tail),
        };
        let printer = Printer::new(zone, colour).with_full_times(settings.timestamps);
        let lines = LineBuffer {
            tail: settings.tail.map(LastFrames::new),
            queued: FrameQueue::default(),
            printer: (!matches!(format, ConsoleFormat::Line(_))).then_some(printer),
            width: None,
            unwritten: Vec::new(),
        };
        let console = Console {
            format,
            tagger: None,
            human: Human {
                hides_export: false,
                highlight: if colour { highlight } else { Vec::new() },
                terminal: screen != ScreenState::None,
                is_unstyled: !colour && screen == ScreenState::None,
            },
            id: settings.id,
            timestamps: settings.timestamps,
            merges: settings.order == OutputOrder::Time || settings.tail.is_some(),
            screen,
            destination: settings.stream.name().to_owned(),
            path: None,
            redirected_file: None,
            state: Mutex::new(ConsoleState {
                out,
                reader: StreamReader::File,
                merge,
                renderer: Renderer { view: None, lines },
            }),
        };
        match console.format {
            ConsoleFormat::Calls => console.with_view(Box::new(call_view::tag), Box::<CallView>::default()),
            _ => console,
        }
    }

    /// Shows only matches, each with `before` and `after` events from any partition of its container.
    pub fn with_context(
        self,
        before: usize,
        after: usize,
        is_match: impl Fn(&Event<'_>) -> bool + Send + Sync + 'static,
    ) -> Console {
        let tagger: Tagger = Box::new(move |event, out| out.push(u8::from(is_match(event))));
        self.with_view(tagger, Box::new(ContextView::new(before, after)))
    }

    fn with_view(mut self, tagger: Tagger, view: Box<dyn View>) -> Console {
        self.tagger = Some(tagger);
        let state = self.state.get_mut().unwrap_or_else(|e| e.into_inner());
        state.renderer.view = Some(view);
        state.merge.keep_all_frames();
        self
    }

    fn lock(&self) -> MutexGuard<'_, ConsoleState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    fn width(&self) -> Option<usize> {
        match self.screen {
            ScreenState::None => None,
            ScreenState::Live(output) => output.width(),
            #[cfg(test)]
            ScreenState::Fixed(width) => Some(width),
        }
    }

    /// Converts a merge failure into a send error. `temp_dir` holds the merge's temporary files.
    fn merge_error(&self, temp_dir: Option<PathBuf>, stuck: MergeError) -> SendError {
        match stuck {
            MergeError::Consumer(cause) => self.error(cause),
            MergeError::TempFile(cause) => {
                let temp_dir = temp_dir.unwrap_or_else(std::env::temp_dir);
                let destination =
                    format!("a temporary file in {} (TMPDIR selects another directory)", temp_dir.display());
                SendError::Unreachable { destination, cause }
            }
        }
    }

    fn error(&self, cause: io::Error) -> SendError {
        SendError::from_write(&self.destination, cause)
    }
}

impl ConsoleState {
    fn temp_dir(&self) -> Option<PathBuf> {
        self.merge.temp_dir().map(Path::to_owned)
    }

    /// Adds a chunk to the merge and renders the frames that are ready.
    fn add_chunk(
        &mut self,
        width: Option<usize>,
        from: &ChunkOrigin,
        chunk: &Chunk,
    ) -> Result<(), MergeError> {
        self.renderer.lines.width = width;
        if self.renderer.lines.printer.is_some() {
            for at in 0..chunk.frames.len() {
                self.renderer.register_name(chunk.body(at));
            }
        }
        self.merge.add(from, chunk, |frame, body| self.renderer.push(frame, body))?;
        self.flush_tail_if_caught_up();
        Ok(())
    }

    /// Renders the frames whose delay has expired.
    fn poll(&mut self, width: Option<usize>) {
        let now = Instant::now();
        self.renderer.lines.width = width;
        self.merge.flush_expired(now, |frame, body| self.renderer.push(frame, body));
        self.renderer.flush_view(Some(now));
        self.flush_tail_if_caught_up();
    }

    /// Renders the tail once the backlog has been read.
    fn flush_tail_if_caught_up(&mut self) {
        if self.renderer.lines.tail.is_some() && self.merge.has_caught_up() {
            self.renderer.flush();
        }
    }

    fn finish(&mut self, width: Option<usize>) -> Result<(), MergeError> {
        let ConsoleState { merge, renderer, out, reader } = self;
        renderer.lines.width = width;
        merge.finish(|frame, body| {
            renderer.push(frame, body);
            let unwritten = &mut renderer.lines.unwritten;
            if unwritten.len() < FLUSH_THRESHOLD { Ok(()) } else { write(out.as_mut(), *reader, unwritten) }
        })?;
        renderer.flush();
        self.write().map_err(MergeError::Consumer)
    }

    fn write(&mut self) -> io::Result<()> {
        let lines = &mut self.renderer.lines;
        loop {
            lines.render_queued(FLUSH_THRESHOLD)?;
            write(self.out.as_mut(), self.reader, &mut lines.unwritten)?;
            if lines.is_written() {
                return Ok(());
            }
        }
    }
}

/// Discards the output that a closed pipe refuses.
struct IgnoreClosed(Box<dyn Write + Send>);

impl IgnoreClosed {
    fn or_if_closed<T>(result: io::Result<T>, value: T) -> io::Result<T> {
        result.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(value) } else { Err(error) })
    }
}

impl Write for IgnoreClosed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        IgnoreClosed::or_if_closed(self.0.write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        IgnoreClosed::or_if_closed(self.0.flush(), ())
    }
}

/// Writes `unwritten`, leaving in it the bytes that could not be written.
fn write(out: &mut dyn Write, reader: StreamReader, unwritten: &mut Vec<u8>) -> io::Result<()> {
    let _terminal_guard = if unwritten.is_empty() { None } else { reader.clear_progress() };
    let mut done = 0;
    let result = loop {
        if done == unwritten.len() {
            break out.flush();
        }
        match out.write(&unwritten[done..]) {
            Ok(0) => break Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => done += written,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // A terminal that another program has made non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(error) => break Err(error),
        }
    };
    unwritten.drain(..done);
    result
}

impl Sink for Console {
    fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        match &self.format {
            ConsoleFormat::Line(line) => line.check(input, given, diags),
            ConsoleFormat::Human | ConsoleFormat::Calls => check_time_is_kept(input, given, diags),
        }
    }

    fn demand(&self) -> FieldDemand {
        match &self.format {
            ConsoleFormat::Line(line) => line.demand(),
            _ => FieldDemand::all(),
        }
    }

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let id = self.id.then(|| event.id());
        let start = chunk.bytes.len();
        match &self.format {
            ConsoleFormat::Human => self.human.encode(&event, &mut chunk.bytes),
            ConsoleFormat::Calls => CallLine::write_header(&event, &mut chunk.bytes),
            ConsoleFormat::Line(line) => {
                if self.timestamps && *line == LineFormat::Raw && !has_no_line(&event) {
                    let row = event.row();
                    let known = if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time };
                    if known != NO_TIME {
                        chunk.bytes.extend_from_slice(to_rfc3339(known).as_bytes());
                        chunk.bytes.push(b' ');
                    }
                }
                line.write(&event, id, &mut chunk.bytes);
                if self.screen != ScreenState::None {
                    let body = chunk.bytes.split_off(start);
                    chunk.bytes.extend_from_slice(&escape_bytes(&body));
                }
            }
        }
        if let Some(tagger) = &self.tagger {
            TaggedBody::append(tagger, &event, &mut chunk.bytes);
        }
        chunk.end_frame(&event, id);
    }

    fn open(&self, _: Option<&Value>) -> Result<(), SendError> {
        if let Some(path) = &self.path {
            let file = super::file::create_output(path).map_err(|cause| self.error(cause))?;
            self.lock().out = Box::new(file);
        }
        Ok(())
    }

    fn redirected_file(&self) -> Option<Inode> {
        self.redirected_file
    }

    fn output_paths(&self) -> Vec<PathBuf> {
        self.path.clone().into_iter().collect()
    }

    fn send(&self, from: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        let mut state = self.lock();
        // Unwritten output means this is a retry: the chunk is already merged and only the write failed.
        if state.renderer.lines.is_written() {
            let shown = state.add_chunk(self.width(), from, chunk);
            shown.map_err(|stuck| self.merge_error(state.temp_dir(), stuck))?;
        }
        if !state.renderer.lines.is_written() {
            state.write().map_err(|cause| self.error(cause))?;
        }
        Ok(ChunkResult::AllStored)
    }

    fn close(&self) -> Result<(), SendError> {
        let mut state = self.lock();
        let finished = state.finish(self.width());
        finished.map_err(|stuck| self.merge_error(state.temp_dir(), stuck))
    }

    fn wants_watermarks(&self) -> bool {
        self.merges
    }

    fn next_tick(&self) -> Option<Instant> {
        let state = self.lock();
        let view = state.renderer.view.as_ref().and_then(|view| view.next_deadline());
        view.into_iter().chain(state.merge.next_deadline()).min()
    }

    fn tick(&self) -> Result<(), SendError> {
        let mut state = self.lock();
        state.poll(self.width());
        state.write().map_err(|cause| self.error(cause))
    }
}

#[cfg(test)]
mod tests;
