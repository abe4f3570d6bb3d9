//! Log writers: numbered lines in files that rotate as with logrotate and dockerd.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// How lines are framed in the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Framing {
    /// Plain text.
    Text,
    /// Docker's json-file.
    JsonFile,
}

/// A log of numbered lines. Line `N` contains `<<NAME-N>>`. In a json-file, every seventh line is on stderr, with its
/// own numbering: `<<NAMEerr-N>>`.
pub struct Log {
    path: PathBuf,
    name: &'static str,
    framing: Framing,
    file: File,
    next: u64,
    next_err: u64,
    in_file: u64,
    per_file: u64,
    rotated: u64,
    max_rotated: u64,
    multiline: bool,
}

impl Log {
    /// Creates a log that rotates every `per_file` lines. With `multiline`, it has a traceback every 50 lines.
    pub fn new(path: &Path, name: &'static str, framing: Framing, per_file: u64, multiline: bool) -> Log {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let file = File::options().append(true).create(true).open(path).unwrap();
        let path = path.to_owned();
        Log {
            path,
            name,
            framing,
            file,
            next: 0,
            next_err: 0,
            in_file: 0,
            per_file,
            rotated: 0,
            max_rotated: u64::MAX,
            multiline,
        }
    }

    /// Keeps at most `max_rotated` rotated files and removes older ones.
    pub fn with_max_rotated(self, max_rotated: u64) -> Log {
        Log { max_rotated, ..self }
    }

    /// The name of each stream and how many lines it has.
    pub fn counts(&self) -> [(String, u64); 2] {
        [(self.name.to_owned(), self.next), (format!("{}err", self.name), self.next_err)]
    }

    /// Appends `count` lines in one write, or as many as fit before the next rotation.
    pub fn write(&mut self, count: u64) {
        let mut bytes = Vec::new();
        for _ in 0..count {
            self.line(&mut bytes);
            if self.in_file >= self.per_file {
                break;
            }
        }
        self.file.write_all(&bytes).unwrap();
        if self.in_file >= self.per_file {
            self.rotate();
        }
    }

    fn line(&mut self, out: &mut Vec<u8>) {
        let half_ms = self.next + self.next_err;
        self.in_file += 1;
        if self.framing == Framing::JsonFile && half_ms % 7 == 3 {
            let text = format!("{} WARN slow <<{}err-{}>>", time(half_ms, 3), self.name, self.next_err);
            self.next_err += 1;
            return frame(out, &text, "stderr", half_ms);
        }
        let number = self.next;
        self.next += 1;
        // One traceback per fifty lines, with three continuation lines.
        let step = if self.multiline { number % 50 } else { 0 };
        let mark = format!("<<{}-{number}>>", self.name);
        let text = match step {
            46 => format!("Traceback (most recent call last): {mark}"),
            47 => format!("  File \"/app/server.py\", line {}, in call {mark}", number % 400),
            48 => format!("    return await handler(request) {mark}"),
            49 => format!("ValueError: quota exceeded {mark}"),
            _ => format!("{} INFO request {mark} done", time(half_ms, 3)),
        };
        match self.framing {
            Framing::Text => {
                out.extend_from_slice(text.as_bytes());
                out.push(b'\n');
            }
            Framing::JsonFile => frame(out, &text, "stdout", half_ms),
        }
    }

    /// Renames `PATH` to `PATH.1`, `PATH.1` to `PATH.2`, and so on.
    pub fn rotate(&mut self) {
        if self.rotated >= self.max_rotated {
            fs::remove_file(self.rotation(self.max_rotated)).unwrap();
        }
        for number in (1..=self.rotated.min(self.max_rotated.saturating_sub(1))).rev() {
            fs::rename(self.rotation(number), self.rotation(number + 1)).unwrap();
        }
        fs::rename(&self.path, self.rotation(1)).unwrap();
        self.file = File::options().append(true).create_new(true).open(&self.path).unwrap();
        self.rotated += 1;
        self.in_file = 0;
    }

    fn rotation(&self, number: u64) -> PathBuf {
        PathBuf::from(format!("{}.{number}", self.path.display()))
    }
}

/// The timestamp `half_ms` half-milliseconds after a fixed start.
fn time(half_ms: u64, digits: usize) -> String {
    let time = chrono::DateTime::from_timestamp_nanos(1_769_500_000_000_000_000 + half_ms as i64 * 500_000);
    let form = if digits == 9 { chrono::SecondsFormat::Nanos } else { chrono::SecondsFormat::Millis };
    time.to_rfc3339_opts(form, true)
}

/// Writes a json-file line.
fn frame(out: &mut Vec<u8>, text: &str, stream: &str, half_ms: u64) {
    let log = serde_json::to_string(&format!("{text}\n")).unwrap();
    let time = time(half_ms, 9);
    writeln!(out, r#"{{"log":{log},"stream":"{stream}","time":"{time}"}}"#).unwrap();
}

/// A background thread that appends to logs.
pub struct Writer {
    stop: Arc<AtomicBool>,
    pause: Arc<AtomicBool>,
    rotations: Arc<AtomicU64>,
    thread: Option<JoinHandle<Vec<Log>>>,
}

/// Appends `lines` lines to every log every 10 ms.
pub fn grow(mut logs: Vec<Log>, lines: u64) -> Writer {
    let stop = Arc::new(AtomicBool::new(false));
    let pause = Arc::new(AtomicBool::new(false));
    let paused = pause.clone();
    let rotations = Arc::new(AtomicU64::new(0));
    let (stopped, rotation_count) = (stop.clone(), rotations.clone());
    let thread = std::thread::spawn(move || {
        while !stopped.load(Ordering::Relaxed) {
            if !paused.load(Ordering::Relaxed) {
                for log in &mut logs {
                    log.write(lines);
                }
            }
            rotation_count.store(logs.iter().map(|log| log.rotated).min().unwrap_or(0), Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(10));
        }
        logs
    });
    Writer { stop, pause, rotations, thread: Some(thread) }
}

impl Writer {
    /// The lowest rotation count of all logs.
    pub fn rotations(&self) -> u64 {
        self.rotations.load(Ordering::Relaxed)
    }

    /// Pauses or resumes writing.
    pub fn pause(&self, paused: bool) {
        self.pause.store(paused, Ordering::Relaxed);
    }

    /// Stops writing and returns the logs.
    pub fn finish(mut self) -> Vec<Log> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
