//! Compares searches that skip blocks with full reads: random patterns, periods and block sizes on the recorded samples.

use super::*;
use mcpp::pipeline::sources::shared::block_index::members;

/// A seeded source of choices.
pub(super) struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 += 1;
        xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes()) as usize % limit
    }

    pub fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }
}

fn samples() -> Vec<String> {
    let paths =
        glob::glob(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/samples/*/*.log")).unwrap().flatten();
    let texts = paths.filter_map(|path| fs::read_to_string(path).ok());
    texts.filter(|text| (500..20_000).contains(&text.len())).collect()
}

/// A record that has the word `zeppelin` in some disguise.
fn needle(dice: &mut Dice) -> String {
    let (start, end) = "zeppelin".split_at(1 + dice.below(7));
    dice.pick(&[
        format!("ERROR the {start}\x1b[1;31m{end}\x1b[0m is lost\n"),
        format!("{{\"level\":\"info\",\"msg\":\"the {start}\\u{:04x}{}\"}}\n", end.as_bytes()[0], &end[1..]),
        format!("[11/14/23 22:13:20] INFO     {start:x>36} logging.py:122\n{:29}{end:51}\n", ""),
        format!("ERROR lost\n{}\tat a.zeppelin(A.java:1)\n", "\tat a.b(A.java:1)\n".repeat(600)),
        format!("INFO {}zeppelin\n", "x".repeat(3995 - start.len())),
    ])
}

/// Samples and needles between stretches of ordinary lines.
fn random_text(samples: &[String], dice: &mut Dice) -> String {
    let mut text = String::new();
    for stretch in 0..6 {
        let line = |number| text_line(1000 * stretch + number).replace("done", &"done ".repeat(30));
        text.extend((0..200 + dice.below(400) as i64).map(line));
        text += &if stretch % 2 == 0 { dice.pick(samples) + "\n" } else { needle(dice) };
    }
    text
}

/// Puts the lines into a container engine's format, which splits the long ones, or behind a tool's prefix.
fn frame(text: &str, dice: &mut Dice) -> String {
    let format = dice.below(4);
    let mut framed = String::new();
    let mut seconds = 1_700_000_000;
    for (number, mut line) in text.split_inclusive('\n').enumerate() {
        seconds += 10 * i64::from(line.contains("done done"));
        let time = to_rfc3339(seconds * SECOND + 1 + number as i64);
        let stream = if line.contains("done done") { "stdout" } else { "stderr" };
        while !line.is_empty() {
            let (part, rest) =
                line.split_at(if format < 2 { line.floor_char_boundary(4000) } else { line.len() });
            framed += &match format {
                0 => format!("{}\n", json!({ "log": part, "stream": stream, "time": time })),
                1 if rest.is_empty() => format!("{time} {stream} F {part}"),
                1 => format!("{time} {stream} P {part}\n"),
                2 => format!("{stream}-1  | {time} {part}"),
                _ => part.to_owned(),
            };
            line = rest;
        }
    }
    framed
}

/// Writes a log as rotated files: plain, as ordinary gzip, or as the `file` sink compresses them.
fn rotate(text: &str, dice: &mut Dice) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let lines = Vec::from_iter(text.split_inclusive('\n'));
    for (age, lines) in lines.rchunks(lines.len() / (1 + dice.below(4)) + 1).enumerate() {
        let text = lines.concat().into_bytes();
        let mut stored = Vec::new();
        let name = match dice.below(3) {
            _ if age == 0 => "a.log".to_owned(),
            0 => format!("a.log.{age}"),
            1 => {
                flate2::write::GzEncoder::new(&mut stored, flate2::Compression::fast())
                    .write_all(&text)
                    .unwrap();
                format!("a.log.{age}.gz")
            }
            _ => {
                members::compress(&text[..], dice.pick(&[10_000, 70_000]), &mut stored).unwrap();
                // Damage to the first entry leaves the text readable.
                if stored[3] == 4 && dice.below(3) == 0 {
                    stored[16 + dice.below(60)] ^= 1;
                }
                format!("a.log.{age}.gz")
            }
        };
        fs::write(dir.path().join(&name), if stored.is_empty() { text } else { stored }).unwrap();
        let written = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_750_000_000 - age as u64);
        fs::File::open(dir.path().join(name)).unwrap().set_modified(written).unwrap();
    }
    dir
}

/// Flags with a piece of a message that `events` have, and perhaps a period, context or masking.
fn random_args(events: &[Value], dice: &mut Dice) -> LogsArgs {
    let messages = Vec::from_iter(
        events
            .iter()
            .filter_map(|event| event["message"].as_str())
            .filter(|text| text.len() > 8 && !text.contains("done done")),
    );
    let letters = Vec::from_iter(dice.pick(&messages).chars());
    let piece = String::from_iter(letters[dice.below(letters.len())..].iter().take(5 + dice.below(40)));
    let piece = dice.pick(&[&piece, &piece, "zeppelin"]);

    let mut args = LogsArgs {
        format: dice.pick(&[LogFormat::Raw, LogFormat::Text, LogFormat::Json]),
        ..LogsArgs::default()
    };
    match dice.below(5) {
        0 => args.input.where_ = Some(format!("message contains {}", json!(piece))),
        1 => args.filter = Some(format!("(?i){}", regex::escape(&piece.to_uppercase()))),
        2 => args.grep = Some(format!("{}|request 2100 ", regex::escape(piece))),
        _ => args.filter = Some(regex::escape(piece)),
    }
    args.context.extend((dice.below(3) == 0).then(|| dice.pick(&["1", "3", "40"]).to_owned()));
    args.input.redact = dice.below(5) == 0;
    let start = dice.below(2000) as i64;
    args.input.since = (dice.below(3) == 0).then(|| time_of(start));
    args.input.until = (dice.below(4) == 0).then(|| time_of(start + 1 + dice.below(1500) as i64));
    args
}

pub(super) fn events_of(recording: &Recording) -> Vec<Value> {
    recording.events.values().flatten().map(|json| serde_json::from_str(json).unwrap()).collect()
}

fn damage_cache(cache: &Path, dice: &mut Dice) {
    for path in glob::glob(&format!("{}/*/[0-9a-f]*", cache.display())).unwrap().flatten() {
        let mut bytes = fs::read(&path).unwrap();
        let at = dice.below(bytes.len() + 1);
        match (dice.below(4), bytes.get_mut(at)) {
            (0, Some(byte)) => *byte = 0,
            (1, _) => bytes.truncate(at),
            _ => {}
        }
        fs::write(path, bytes).unwrap();
    }
}

/// Returns the share of the searches that have skipped text, in percent.
fn compare(seeds: std::ops::Range<u64>, is_archive: bool) -> usize {
    const SEARCHES: usize = 4;
    let samples = samples();
    let mut skipping = 0;
    for seed in seeds.clone() {
        let dice = &mut Dice(seed << 32);
        let mut text = frame(&random_text(&samples, dice), dice);
        let mut export = LogsArgs { format: LogFormat::Json, ..LogsArgs::default() };
        export.input.lines.name = Some("shop".into());
        let all = read(dir_with(text.clone()).path(), &export, None);
        if is_archive {
            text = all.events.values().flatten().cloned().collect();
        }

        let events = events_of(&all);
        let dir = rotate(&text, dice);
        let cache = tempfile::tempdir().unwrap();
        for _ in 0..SEARCHES {
            let args = random_args(&events, dice);
            let window = dice.pick(&[16 << 10, 64 << 10, 200_000]);
            let full = read(dir.path(), &args, None);
            let limited = read_with_cache(dir.path(), &args, Some(window), Some(cache.path()));
            damage_cache(cache.path(), &mut Dice(dice.0));

            // The format `raw` shows only the text.
            let is_exact = is_archive || args.format != LogFormat::Raw;
            let shown = |event: Value| match is_exact {
                true => event,
                false => json!([event["id"], event["message"]]),
            };
            let [expected, found] =
                [&full, &limited].map(|one| Vec::from_iter(events_of(one).into_iter().map(shown)));
            let at = expected.iter().zip(&found).take_while(|(a, b)| a == b).count();
            assert_eq!(found.get(at), expected.get(at), "seed {seed}, window {window}: {args:?}");
            skipping += usize::from(limited.bytes < full.bytes);
        }
    }
    100 * skipping / (SEARCHES * seeds.count())
}

#[test]
fn a_search_selects_the_records_of_a_full_read() {
    let share = compare(0..16, false);
    assert!(share >= 30, "{share} %");
}

#[test]
fn an_index_changes_no_answer() {
    let share = compare(12..24, true);
    assert!(share >= 35, "{share} %");
}

#[test]
#[ignore = "slow"]
fn many_searches_select_the_records_of_a_full_read() {
    assert!(compare(16..160, false) >= 30);
}

#[test]
#[ignore = "slow"]
fn many_indexes_change_no_answer() {
    assert!(compare(24..88, true) >= 50);
}
