use std::sync::Arc;

use super::*;
use crate::base::config::units::Interval;
use crate::base::event::unix_now;
use crate::base::event::{Level, NO_TIME};
use crate::pipeline::sinks::shared::Backlog;
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

/// The bytes written, and the errors to return before writes succeed.
#[derive(Clone, Default)]
struct Pipe(Arc<Mutex<(Vec<u8>, Vec<io::ErrorKind>)>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut pipe = self.0.lock().unwrap();
        if let Some(kind) = pipe.1.pop() {
            return Err(kind.into());
        }
        // Simulate short writes.
        let taken = bytes.len().min(10);
        pipe.0.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pipe {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().0.clone()).unwrap()
    }
}

fn console(
    format: ConsoleFormat,
    screen: ScreenState,
    change: impl FnOnce(&mut ConsoleSettings),
) -> (Console, Pipe) {
    let mut settings = ConsoleSettings { utc: true, ..ConsoleSettings::default() };
    change(&mut settings);
    let pipe = Pipe::default();
    (Console::with_writer(&settings, format, Vec::new(), screen, false, Box::new(pipe.clone())), pipe)
}

fn chunk(console: &Console, sample: &TestBatch) -> Chunk {
    let mut chunk = Chunk::default();
    for index in 0..sample.batch.rows.len() {
        console.encode(Event { batch: &sample.batch, index }, &mut chunk);
    }
    chunk
}

fn send(console: &Console, partition: usize, frontier: i64, chunk: &Chunk) -> Result<ChunkResult, SendError> {
    console.send(
        &ChunkOrigin {
            partition,
            watermark: frontier,
            first_buffered: None,
            lease: None,
            ended: false,
            caught_up: false,
            backlog: None,
        },
        chunk,
    )
}

fn batch_from(deployment: &str, times: &[i64]) -> TestBatch {
    let mut sample = TestBatch::for_deployment(deployment, "demo");
    for time in times {
        sample.log(Level::Info, &format!("{time}")).engine_time = TIME + time;
    }
    sample
}

#[test]
fn events_of_two_deployments_are_merged_and_labelled() {
    let (console, pipe) =
        console(ConsoleFormat::Human, ScreenState::None, |settings| settings.order = OutputOrder::Time);
    for partition in 0..2 {
        send(&console, partition, NO_TIME, &Chunk::default()).unwrap();
    }
    let first = chunk(&console, &batch_from("mcp-demo-0127-164730-0a1b2c3d", &[1, 3]));
    let second = chunk(&console, &batch_from("mcp-demo-0127-164731-0a1b2cff", &[2, 9]));
    send(&console, 0, TIME + 3, &first).unwrap();
    assert_eq!(pipe.text(), "");
    send(&console, 1, TIME + 9, &second).unwrap();
    console.close().unwrap();
    assert_eq!(
        pipe.text(),
        "── 2026-01-27 Tue UTC ──\n\
         16:47:30.124 demo-3d INFO  1\n\
         16:47:30.124 demo-ff INFO  2\n\
         16:47:30.124 demo-3d INFO  3\n\
         16:47:30.124 demo-ff INFO  9\n"
    );
}

#[test]
fn tail_shows_the_last_events_once_then_new_ones() {
    let (console, pipe) =
        console(ConsoleFormat::Line(LineFormat::Raw), ScreenState::None, |settings| settings.tail = Some(2));
    send(&console, 0, NO_TIME, &Chunk::default()).unwrap();
    let old = chunk(&console, &batch_from("d", &[1, 2, 3, 4]));
    send(&console, 0, TIME + 4, &old).unwrap();
    assert_eq!(pipe.text(), "");
    let nothing_more = ChunkOrigin {
        partition: 0,
        watermark: TIME + 4,
        first_buffered: None,
        lease: None,
        ended: false,
        caught_up: true,
        backlog: None,
    };
    console.send(&nothing_more, &Chunk::default()).unwrap();
    assert_eq!(pipe.text(), "3\n4\n");
    let new = chunk(&console, &batch_from("d", &[5]));
    send(&console, 0, TIME + 5, &new).unwrap();
    assert_eq!(pipe.text(), "3\n4\n5\n");
    console.close().unwrap();
    assert_eq!(pipe.text(), "3\n4\n5\n");
}

#[test]
fn new_events_do_not_count_towards_tail() {
    // File records with future timestamps, and without timestamps.
    for time in [NO_TIME, unix_now() + 3_600_000_000_000] {
        for (order, window) in [(OutputOrder::Time, Some("300ms")), (OutputOrder::Arrival, None)] {
            let (console, pipe) =
                console(ConsoleFormat::Line(LineFormat::Raw), ScreenState::None, |settings| {
                    settings.tail = Some(1);
                    settings.order = order;
                    settings.window = window.map(|window| Interval::parse(window).unwrap());
                });
            let send = |records: std::ops::Range<u64>, last, sent| {
                let mut sample = TestBatch::for_deployment("d", "demo");
                for seq in records {
                    let row = sample.log(Level::Info, &format!("{seq}"));
                    (row.engine_time, row.timestamp, row.key.seq) = (NO_TIME, time, seq);
                }
                let backlog = Some(Backlog { last, sent });
                let from = ChunkOrigin {
                    partition: 0,
                    watermark: time,
                    first_buffered: None,
                    lease: None,
                    ended: false,
                    caught_up: false,
                    backlog,
                };
                console.send(&from, &chunk(&console, &sample)).unwrap();
                pipe.text()
            };
            assert_eq!(send(0..0, u64::MAX, false), "");
            assert_eq!(send(1..3, u64::MAX, false), "");
            assert_eq!(send(0..0, 3, false), "", "the third may continue");
            assert_eq!(send(3..6, 3, true), "3\n4\n5\n", "{time} {order:?}");
            assert_eq!(send(6..7, 3, true), "3\n4\n5\n6\n");
        }
    }
}

#[test]
fn a_tail_is_shown_at_the_end_of_input() {
    let (console, pipe) = console(ConsoleFormat::Line(LineFormat::Raw), ScreenState::None, |settings| {
        settings.tail = Some(2);
        settings.order = OutputOrder::Time;
    });
    for partition in 0..2 {
        send(&console, partition, NO_TIME, &Chunk::default()).unwrap();
    }
    let (a, b) = (chunk(&console, &batch_from("a", &[1, 8])), chunk(&console, &batch_from("b", &[2, 7])));
    send(&console, 1, TIME + 7, &b).unwrap();
    send(&console, 0, TIME + 8, &a).unwrap();
    console.close().unwrap();
    assert_eq!(pipe.text(), "7\n8\n");
}

#[test]
fn broken_pipe_is_reported_as_closed() {
    let (console, pipe) = console(ConsoleFormat::Line(LineFormat::Json), ScreenState::None, |_| {});
    pipe.0.lock().unwrap().1.push(io::ErrorKind::BrokenPipe);
    let chunk = chunk(&console, &batch_from("a", &[1]));
    assert!(matches!(send(&console, 0, 0, &chunk), Err(SendError::Closed { .. })));
}

#[test]
fn retry_prints_nothing_twice() {
    let (console, pipe) = console(ConsoleFormat::Line(LineFormat::Raw), ScreenState::None, |_| {});
    let chunk = chunk(&console, &batch_from("a", &[1_000_000, 2_000_000, 3_000_000]));
    pipe.0.lock().unwrap().1 =
        vec![io::ErrorKind::StorageFull, io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted];
    assert!(matches!(send(&console, 0, 0, &chunk), Err(SendError::Unreachable { .. })));
    send(&console, 0, 0, &chunk).unwrap();
    assert_eq!(pipe.text(), "1000000\n2000000\n3000000\n");
}

#[test]
fn a_terminal_gets_no_controls_in_any_format_and_a_pipe_gets_every_byte() {
    let bad = "\x1b[2J del\x7f csi\u{9b}31m \u{202e}rtl caf\u{e9}";
    for format in ["json", "raw", "{message}"] {
        let line = || match format {
            "json" => LineFormat::Json,
            "raw" => LineFormat::Raw,
            other => LineFormat::Template(crate::base::text::template::Template::parse(other).unwrap()),
        };
        let mut sample = TestBatch::for_deployment("d", "");
        sample.log(Level::Info, bad);
        let (terminal, shown) = console(ConsoleFormat::Line(line()), ScreenState::Fixed(80), |_| {});
        send(&terminal, 0, 0, &chunk(&terminal, &sample)).unwrap();
        let text = shown.text();
        assert!(text.chars().all(|c| c == '\n' || !c.is_control() && c != '\u{202e}'), "{text:?}");
        assert!(text.contains("caf\u{e9}"), "{text:?}");
        let (pipe, piped) = console(ConsoleFormat::Line(line()), ScreenState::None, |_| {});
        send(&pipe, 0, 0, &chunk(&pipe, &sample)).unwrap();
        if format == "json" {
            for text in [text, piped.text()] {
                let event: Value = serde_json::from_str(&text).unwrap();
                assert_eq!(event["message"], bad);
            }
        } else {
            assert_eq!(piped.text(), format!("{bad}\n"));
        }
    }
}

#[test]
fn path_redirects_output_to_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let settings = ConsoleSettings { path: Some("out.txt".to_owned()), ..ConsoleSettings::default() };
    std::fs::write(dir.path().join("out.txt"), "old").unwrap();
    let console = Console::new(&settings, ConsoleFormat::Line(LineFormat::Raw), Vec::new(), dir.path());
    console.open(None).unwrap();
    let chunk = chunk(&console, &batch_from("a", &[1]));
    send(&console, 0, 0, &chunk).unwrap();
    assert_eq!(std::fs::read_to_string(dir.path().join("out.txt")).unwrap(), "1\n");
    let settings = ConsoleSettings { path: Some("no/such/folder".to_owned()), ..settings };
    let error = Console::new(&settings, ConsoleFormat::Human, Vec::new(), dir.path()).open(None).unwrap_err();
    assert!(error.to_string().ends_with("no/such/folder"), "{error}");
}

#[test]
fn colours_follow_setting_environment_and_terminal() {
    type Env<'a> = &'a [(&'a str, &'a str)];
    let cases: [(ColorChoice, bool, Env<'_>, bool); 9] = [
        (ColorChoice::Auto, true, &[("TERM", "xterm")], true),
        (ColorChoice::Auto, false, &[], false),
        (ColorChoice::Auto, true, &[("NO_COLOR", "1")], false),
        (ColorChoice::Auto, true, &[("NO_COLOR", "")], true),
        (ColorChoice::Auto, false, &[("CLICOLOR_FORCE", "1")], true),
        (ColorChoice::Auto, false, &[("CLICOLOR_FORCE", "0")], false),
        (ColorChoice::Auto, true, &[("TERM", "dumb")], false),
        (ColorChoice::Always, false, &[("NO_COLOR", "1")], true),
        (ColorChoice::Never, true, &[("CLICOLOR_FORCE", "1")], false),
    ];
    for (color, terminal, env, on) in cases {
        let env = |name: &str| env.iter().find(|(n, _)| *n == name).map(|(_, value)| (*value).to_owned());
        assert_eq!(color.is_on(terminal, env), on, "{color:?} {terminal}");
    }
}
