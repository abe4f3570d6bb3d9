//! Seeded sequences of writes, rotations, stalls, stops, kills and reloads. The writer knows the truth:
//!
//! * A line has one id, however often it is sent, and no other line has that id. Without a gap, it also keeps its number.
//! * A line that is still on disk arrives.
//! * A destroyed line arrives, or a gap is reported. Only a file of which the reader never saw a line may go unnoticed.
//! * No gap is reported unless a file was destroyed.
//!
//! A copy named `a.1.log` may be taken for a log of its own, so its lines may arrive twice.
//!
//! The reader runs only when an action lets it, on a clock that moves only then. `MCPP_MODEL_SEEDS=FROM..TO` chooses others.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::OnceLock;

use super::super::file_position::has_time;
use super::clock::TestClock;
use super::follow::follow_with;
use super::*;
use crate::pipeline::sources::shared::last_read::{LastRead, LastReadTerms};

/// How the old text leaves the log's path.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    Rename,
    CopyTruncate,
    /// Either, at random.
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Naming {
    /// `a.log.1` is the newest.
    Numbered,
    Dated,
    /// `a.1.log` is the newest, and the pattern matches it.
    Infix,
    /// A script's `cp a.log a.log.1`, which overwrites the last copy.
    OneCopy,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Compression {
    None,
    AtOnce,
    /// At the next rotation, like logrotate's `delaycompress`.
    Delayed,
}

/// What stays the same during a sequence.
#[derive(Clone, Copy, Debug)]
struct Setup {
    method: Method,
    naming: Naming,
    compression: Compression,
    kept_files: usize,
    pattern: &'static str,
    has_times: bool,
    /// Whether the log is also emptied or deleted without a copy.
    destroys: bool,
}

impl Setup {
    fn choose(random: &mut fastrand::Rng) -> Setup {
        fn one<T: Copy>(random: &mut fastrand::Rng, choices: &[T]) -> T {
            choices[random.usize(..choices.len())]
        }
        let mut setup = Setup {
            method: one(random, &[Method::Rename, Method::CopyTruncate, Method::Both]),
            naming: one(
                random,
                &[Naming::Numbered, Naming::Numbered, Naming::Dated, Naming::Infix, Naming::OneCopy],
            ),
            compression: one(random, &[Compression::None, Compression::AtOnce, Compression::Delayed]),
            kept_files: one(random, &[2, 100, 100]),
            pattern: one(random, &["a.log", "a.log*"]),
            has_times: one(random, &[true, true, false]),
            destroys: one(random, &[false, false, true]),
        };
        if setup.naming == Naming::OneCopy {
            (setup.method, setup.compression) = (Method::CopyTruncate, Compression::None);
        }
        if setup.naming == Naming::Infix {
            (setup.pattern, setup.compression) = ("*.log", Compression::None);
        }
        setup
    }
}

/// The lines that were written between two rotations.
type Lines = std::ops::Range<usize>;

/// A server with its rotation.
struct Writer {
    dir: tempfile::TempDir,
    setup: Setup,
    /// The lines in the log, including an unfinished one.
    current: Lines,
    unfinished: Option<String>,
    /// Oldest first.
    rotated: Vec<(PathBuf, Lines)>,
    rotations: usize,
    destroyed: Vec<Lines>,
}

impl Writer {
    fn path(&self, suffix: &str) -> PathBuf {
        self.dir.path().join(format!("a.log{suffix}"))
    }

    fn numbered(&self, number: usize) -> PathBuf {
        match self.setup.naming {
            Naming::Infix => self.dir.path().join(format!("a.{number}.log")),
            _ => self.path(&format!(".{number}")),
        }
    }

    fn line(&self, number: usize) -> String {
        let time = if self.setup.has_times { "2026-05-04T15:00:00Z " } else { "" };
        format!("{time}INFO order #{number}# {}", "x".repeat(number * 31 % 50))
    }

    /// Waits until file times differ from the earlier ones. They order the files, and no clock of ours moves them.
    fn tick(&self) {
        let probe = tempfile::tempfile_in(self.dir.path()).unwrap();
        let stamp = || {
            (&probe).write_all(b"x").unwrap();
            probe.metadata().map(|file| (file.mtime(), file.mtime_nsec())).unwrap()
        };
        let first = stamp();
        std::thread::sleep(Duration::from_millis(11));
        while stamp() == first {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn finish_line(&mut self) {
        if let Some(rest) = self.unfinished.take() {
            append(self.path(""), &rest);
        }
    }

    fn write(&mut self, count: usize) {
        self.finish_line();
        let numbers = self.current.end..self.current.end + count;
        append(self.path(""), &numbers.map(|number| self.line(number) + "\n").collect::<String>());
        self.current.end += count;
    }

    fn begin_line(&mut self, length: usize) {
        self.finish_line();
        let mut line = self.line(self.current.end) + "\n";
        self.unfinished = Some(line.split_off(length));
        append(self.path(""), &line);
        self.current.end += 1;
    }

    fn take_current(&mut self) -> Lines {
        self.finish_line();
        self.tick();
        let end = self.current.end;
        std::mem::replace(&mut self.current, end..end)
    }

    /// Rotates the log. `pause` runs between the steps.
    fn rotate(&mut self, copies: bool, pause: &mut dyn FnMut()) {
        let lines = self.take_current();
        self.rotations += 1;
        self.make_room();
        let to = match self.setup.naming {
            Naming::Numbered | Naming::Infix | Naming::OneCopy => self.numbered(1),
            Naming::Dated => self.path(&format!("-{}", 20_260_100 + self.rotations)),
        };

        if copies {
            fs::write(&to, fs::read(self.path("")).unwrap()).unwrap();
        } else {
            fs::rename(self.path(""), &to).unwrap();
        }
        // Without times, an early copy cannot be told from lines that were written twice.
        if !copies || self.setup.has_times {
            pause();
        }
        fs::File::create(self.path("")).unwrap();
        self.rotated.push((to, lines));

        if self.setup.compression == Compression::AtOnce {
            pause();
            self.compress_newest();
        }
        self.tick();
    }

    fn make_room(&mut self) {
        if self.setup.naming == Naming::OneCopy {
            self.destroyed.extend(self.rotated.pop().map(|(_, lines)| lines));
        }
        if self.rotated.len() == self.setup.kept_files {
            let (oldest, lines) = self.rotated.remove(0);
            fs::remove_file(oldest).unwrap();
            self.destroyed.push(lines);
        }
        if self.setup.compression == Compression::Delayed {
            self.compress_newest();
        }

        for at in (0..self.rotated.len()).filter(|_| self.setup.naming != Naming::Dated) {
            let mut to = self.numbered(self.rotated.len() + 1 - at);
            if self.rotated[at].0.extension().unwrap() == "gz" {
                to.add_extension("gz");
            }
            fs::rename(&self.rotated[at].0, &to).unwrap();
            self.rotated[at].0 = to;
        }
    }

    /// Keeps the modification time, as gzip and logrotate do.
    fn compress_newest(&mut self) {
        let Some((path, _)) = self.rotated.last_mut() else { return };
        let to = path.with_added_extension("gz");
        let mut packed = fs::File::create(&to).unwrap();
        packed.write_all(&gzip(&fs::read(&path).unwrap())).unwrap();
        packed.set_modified(path.metadata().unwrap().modified().unwrap()).unwrap();
        fs::remove_file(std::mem::replace(path, to)).unwrap();
    }

    fn destroy(&mut self, deletes: bool) {
        let lines = self.take_current();
        self.destroyed.push(lines);
        if deletes {
            fs::remove_file(self.path("")).unwrap();
        }
        fs::File::create(self.path("")).unwrap();
        self.tick();
    }
}

/// How a run ends.
#[derive(Clone, Copy, Debug)]
enum End {
    Reload,
    /// With a last read.
    Stop,
    /// A reload at which the sink has not taken this many of the last batches.
    Behind(usize),
    /// The checkpoint lacks this many of the last batches.
    Kill(usize),
}

/// The runs of one pipeline.
struct Reader {
    dir: PathBuf,
    pattern: &'static str,
    running: Option<(Running, Arc<OnceLock<Arc<LastRead>>>)>,
    saved: HashMap<String, SavedPartition>,
    journal: Vec<(String, serde_json::Value)>,
    /// Every record that a sink may have had.
    sent: Vec<ReceivedRecord>,
    /// The texts of those that it is sure to have.
    stored: HashSet<String>,
    gaps: u64,
}

impl Reader {
    fn run(&mut self) -> &Running {
        if self.running.is_none() {
            let mut saved = self.saved.clone();
            add_journal(&mut saved, &self.journal);

            let last_read = Arc::<OnceLock<_>>::default();
            let shared = last_read.clone();
            let adapt = move |sender: SourceSender| {
                shared.get_or_init(|| sender.last_read().clone());
                sender.with_date_test(Some(|_, line| has_time(line)))
            };
            let run = follow_with(&self.dir, self.pattern, saved, TestClock::stalled(), adapt);
            run.advance(0);
            self.running = Some((run, last_read));
        }
        &self.running.as_ref().unwrap().0
    }

    /// Lets the reader do all that it can.
    fn settle(&mut self) {
        let run = self.run();
        run.release();
        run.skip_millis(8000);
        run.advance(0);
    }

    fn end(&mut self, end: End) {
        let Some((run, last_read)) = self.running.take() else { return };
        let seen = match end {
            End::Kill(lag) => {
                let seen = Remains::behind(&run.seen.lock().unwrap(), lag);
                run.stop.send_replace(true);
                run.release();
                drop(run.join());
                seen
            }
            End::Behind(lag) => {
                run.stop.send_replace(true);
                run.release();
                Remains::behind(&run.join().0, lag)
            }
            End::Reload | End::Stop => {
                if let End::Stop = end {
                    let until = Instant::now() + Duration::from_millis(300);
                    let terms = LastReadTerms { until, is_final: false, streams_are_read: true };
                    last_read.wait().begin(terms);
                }
                run.stop.send_replace(true);
                run.release();
                let (seen, _) = run.join();
                Remains::of(&seen, seen.saved.clone(), seen.records.len())
            }
        };

        self.saved.retain(|key, _| !seen.forgotten.contains(key));
        self.journal.retain(|(key, _)| !seen.forgotten.contains(key));
        self.saved.extend(seen.saved);
        self.journal.extend(seen.file_starts);
        self.stored.extend(seen.records[..seen.stored].iter().map(|record| record.text.clone()));
        self.sent.extend(seen.records);
        self.gaps += seen.gaps;
    }
}

/// What a run leaves.
struct Remains {
    saved: HashMap<String, SavedPartition>,
    forgotten: Vec<String>,
    file_starts: Vec<(String, serde_json::Value)>,
    records: Vec<ReceivedRecord>,
    /// The number of records before the saved positions.
    stored: usize,
    gaps: u64,
}

impl Remains {
    fn of(seen: &Observed, saved: HashMap<String, SavedPartition>, stored: usize) -> Remains {
        Remains {
            saved,
            forgotten: seen.forgotten.clone(),
            file_starts: seen.file_starts.clone(),
            records: seen.records.clone(),
            stored,
            gaps: seen.progress.read.gaps.get(),
        }
    }

    fn behind(seen: &Observed, lag: usize) -> Remains {
        let (checkpoint, stored) = seen.history.iter().rev().nth(lag).cloned().unwrap_or_default();
        let mut saved = seen.starts.clone();
        saved.extend(checkpoint.into_iter().filter(|(key, _)| seen.saved.contains_key(key)));
        Remains::of(seen, saved, stored)
    }
}

/// Runs a sequence, and returns the first broken law with the actions.
fn check(seed: u64) -> Result<(), String> {
    let random = &mut fastrand::Rng::with_seed(seed);
    let setup = Setup::choose(random);
    let mut writer = Writer {
        dir: tempfile::tempdir().unwrap(),
        setup,
        current: 0..0,
        unfinished: None,
        rotated: Vec::new(),
        rotations: 0,
        destroyed: Vec::new(),
    };
    let mut reader = Reader {
        dir: writer.dir.path().to_owned(),
        pattern: setup.pattern,
        running: None,
        saved: HashMap::new(),
        journal: Vec::new(),
        sent: Vec::new(),
        stored: HashSet::new(),
        gaps: 0,
    };

    writer.write(random.usize(..2) * 3);
    writer.tick();
    reader.settle();
    let mut story = vec![format!("seed {seed}: {setup:?}, {:?}", writer.current)];
    for _ in 0..random.usize(5..30) {
        story.push(act(random, &mut writer, &mut reader));
    }

    writer.finish_line();
    reader.settle();
    reader.end(End::Reload);
    judge(&writer, &reader).map_err(|law| format!("{law}\n  {}", story.join("; ")))
}

/// Performs a random action, and describes it.
fn act(random: &mut fastrand::Rng, writer: &mut Writer, reader: &mut Reader) -> String {
    match random.usize(..20) {
        0..=5 => {
            writer.write([1, 3, 40, 2000][random.usize(..4)]);
            format!("write {:?}", writer.current)
        }
        6 => {
            writer.begin_line(random.usize(1..14));
            format!("half of {}", writer.current.end - 1)
        }
        7..=10 => {
            let method = writer.setup.method;
            let copies = method == Method::CopyTruncate || method == Method::Both && random.bool();
            let mut pauses = Vec::new();
            writer.rotate(copies, &mut || {
                pauses.push(random.usize(..3) / 2 * random.usize(..40));
                if let Some(passes @ 1..) = pauses.last() {
                    reader.run().advance(*passes);
                }
            });
            format!("{} {pauses:?}", if copies { "copytruncate" } else { "rename" })
        }
        11 if writer.setup.destroys => {
            let deletes = random.bool();
            writer.destroy(deletes);
            (if deletes { "delete" } else { "truncate" }).to_owned()
        }
        11..=14 => {
            let passes = random.usize(1..40);
            reader.run().advance(passes);
            format!("run {passes}")
        }
        15..=16 => {
            reader.settle();
            "settle".to_owned()
        }
        _ => {
            let lag = [random.usize(..8), usize::MAX][random.usize(..2)];
            let end =
                [End::Reload, End::Stop, End::Behind(lag), End::Kill(lag), End::Kill(lag)][random.usize(..5)];
            reader.end(end);
            format!("{end:?}")
        }
    }
}

fn judge(writer: &Writer, reader: &Reader) -> Result<(), String> {
    let may_repeat = writer.setup.naming == Naming::Infix && writer.setup.method != Method::Rename;
    let (mut ids, mut texts, mut seqs) = (HashMap::new(), HashMap::new(), HashMap::new());
    for ReceivedRecord { text, id, seq, .. } in &reader.sent {
        if *seqs.entry(text).or_insert(seq) != seq && reader.gaps == 0 && !may_repeat {
            return Err(format!("two sequence numbers for {text}"));
        }
        if *ids.entry(text).or_insert(id) != id && !may_repeat {
            return Err(format!("two ids for {text}"));
        }
        if *texts.entry(id).or_insert(text) != text {
            return Err(format!("the id of another line for {text}"));
        }
    }

    let lines = Vec::from_iter((0..writer.current.end).map(|number| writer.line(number)));
    let written: HashSet<&String> = lines.iter().collect();
    if let Some(text) = ids.keys().find(|text| !written.contains(*text)) {
        return Err(format!("never written: {text}"));
    }

    let was_seen = |file: &Lines| file.clone().any(|number| ids.contains_key(&lines[number]));
    for number in (0..lines.len()).filter(|number| !reader.stored.contains(&lines[*number])) {
        match writer.destroyed.iter().find(|file| file.contains(&number)) {
            None => return Err(format!("line {number} is on disk, and did not arrive")),
            Some(file) if reader.gaps == 0 && was_seen(file) => {
                return Err(format!("line {number} is lost in silence"));
            }
            Some(_) => {}
        }
    }

    if reader.gaps > 0 && writer.destroyed.is_empty() && !may_repeat {
        return Err("a gap, although nothing was destroyed".to_owned());
    }
    Ok(())
}

#[test]
fn each_line_arrives_with_one_id_or_lies_in_a_reported_gap() {
    const THREADS: usize = 8;
    let chosen = std::env::var("MCPP_MODEL_SEEDS").unwrap_or_else(|_| "0..120".to_owned());
    let (from, to) = chosen.split_once("..").unwrap();
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();

    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let (seeds, failures) = (seeds.clone().skip(thread).step_by(THREADS), &failures);
            scope.spawn(move || {
                let found = Vec::from_iter(seeds.filter_map(|seed| check(seed).err()));
                failures.lock().unwrap().extend(found);
            });
        }
    });

    let mut failures = failures.into_inner().unwrap();
    failures.sort_by_key(String::len);
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures[..failures.len().min(25)].join("\n")
    );
}
