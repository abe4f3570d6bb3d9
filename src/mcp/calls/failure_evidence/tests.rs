use super::*;
use crate::base::event::MILLISECOND;

/// What the calls of a simulated tool do.
#[derive(Clone, Copy)]
struct Tool {
    name: &'static str,
    milliseconds: i64,
    fails: bool,
    logs: &'static [&'static str],
}

const NOISE: &str = "the option page is deprecated";
const CAUSE: &str = "the replica is unreachable";
const WORKING: Tool = Tool { name: "read", milliseconds: 20, fails: false, logs: &[NOISE] };
const BROKEN: Tool = Tool { name: "search", milliseconds: 40, fails: true, logs: &[NOISE, CAUSE] };

fn line(time: Nanos, text: &str) -> Entry {
    let wording = Wording::new(text.to_owned(), entry::LineKind::Warning);
    Entry::Line(Line {
        log: 1,
        time,
        is_placed: true,
        wording,
        is_in_failure: false,
        unrelayed_tool: None,
        ids: Default::default(),
    })
}

/// Lets each client make 60 calls of random tools, while the server also logs a line every 100 ms.
fn simulate(seed: u64, clients: u64, tools: &[Tool]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for client in 0..clients {
        let mut time = SECOND;
        for number in 0..60 {
            let draw = xxhash_rust::xxh3::xxh3_64_with_seed(&(client << 32 | number).to_le_bytes(), seed);
            let tool = tools[draw as usize % tools.len()];
            let end = time + tool.milliseconds * MILLISECOND + (draw >> 44) as Nanos;
            entries.extend(tool.logs.iter().zip(1..).map(|(text, at)| line(time + at * MILLISECOND, text)));
            let outcome = if tool.fails { Outcome::Error } else { Outcome::Success };
            entries.push(Entry::Call(Call {
                log: 1,
                tool: tool.name.into(),
                start: time,
                end,
                outcome,
                ids: Default::default(),
            }));
            time = end + MILLISECOND;
        }
    }
    let end = entries.iter().map(Entry::time).max().unwrap();
    entries.extend(
        (SECOND..end).step_by(100 * MILLISECOND as usize).map(|time| line(time, "the cache is cold")),
    );
    entries.sort_by_key(Entry::time);
    entries
}

fn tally_of(entries: Vec<Entry>) -> Tally {
    let mut evidence = FailureEvidence::default();
    entries.into_iter().for_each(|entry| evidence.add(entry));
    evidence.to_tally(Nanos::MIN..=Nanos::MAX)
}

fn texts(tally: &Tally, tool: &str) -> Vec<String> {
    tally.causes(tool).into_iter().map(|cause| cause.text).collect()
}

#[test]
fn the_planted_line_is_the_only_cause_for_any_number_of_clients() {
    let silent = Tool { name: "export", milliseconds: 300, fails: true, logs: &[NOISE] };
    let sharing = Tool { name: "list", ..BROKEN };
    for (seed, clients) in (0..30).zip([1, 2, 4, 12].into_iter().cycle()) {
        let entries = simulate(seed, clients, &[WORKING, WORKING, BROKEN]);
        let failures =
            entries.iter().filter_map(Entry::call).filter(|call| call.outcome.is_failure()).count() as u64;
        let successes = 60 * clients - failures;
        let cause = LoggedCause {
            text: CAUSE.to_owned(),
            in_failures: failures,
            failures,
            in_successes: 0,
            successes,
        };
        assert_eq!(tally_of(entries).causes("search"), [cause], "seed {seed}");

        let tally = tally_of(simulate(seed, clients, &[WORKING, WORKING, BROKEN, silent]));
        assert_eq!(
            (texts(&tally, "search"), texts(&tally, "export")),
            (vec![CAUSE.to_owned()], vec![]),
            "seed {seed}"
        );

        let tally = tally_of(simulate(seed, clients.min(2), &[WORKING, WORKING, BROKEN, sharing]));
        assert_eq!([texts(&tally, "search"), texts(&tally, "list")], [[CAUSE], [CAUSE]], "seed {seed}");
    }
}

#[test]
fn a_warning_is_no_cause_without_successes_to_compare() {
    assert!(texts(&tally_of(simulate(0, 2, &[BROKEN])), "search").is_empty());
}

#[test]
fn a_line_without_a_usable_time_belongs_to_the_next_call_of_its_log() {
    for shift in [None, Some(5 * 3600 * SECOND), Some(-5 * 3600 * SECOND)] {
        let mut entries = simulate(1, 1, &[WORKING, BROKEN]);
        for entry in &mut entries {
            if let Entry::Line(line) = entry {
                line.time = shift.map_or(NO_TIME, |shift| line.time + shift);
                line.is_placed = false;
            }
        }
        assert_eq!(texts(&tally_of(entries), "search"), [CAUSE], "{shift:?}");
    }
}

#[test]
fn a_failure_beside_a_relay_counts_only_outside_its_calls() {
    let failure = |time: Nanos| {
        let Entry::Line(own) = line(time, CAUSE) else { panic!("a line") };
        Entry::Line(Line { unrelayed_tool: Some("search".into()), ..own })
    };
    let call = |start: Nanos, outcome| {
        Entry::Call(Call {
            log: 1,
            tool: "a_search".into(),
            start,
            end: start + SECOND,
            outcome,
            ids: Default::default(),
        })
    };
    let entries = vec![
        failure(SECOND + 1),
        call(SECOND, Outcome::Error),
        call(10 * SECOND, Outcome::Abandoned),
        failure(20 * SECOND),
        failure(30 * SECOND),
        failure(40 * SECOND),
    ];
    let tally = tally_of(entries);
    assert_eq!(
        Vec::from_iter(tally.unrelayed().map(|(tool, failures)| (tool, failures.count))),
        [("search", 2)]
    );
}

#[test]
fn state_is_bounded_and_parts_merge() {
    let word =
        |number: i64| String::from_iter(number.to_string().bytes().map(|digit| char::from(digit + 49)));
    let mut all = FailureEvidence::default();
    for part in 0..10 {
        let mut later = FailureEvidence::default();
        for mut entry in simulate(part as u64, 6, &[WORKING, WORKING, BROKEN]) {
            match &mut entry {
                Entry::Call(call) => {
                    (call.start, call.end) = (call.start + part * 9 * SECOND, call.end + part * 9 * SECOND)
                }
                Entry::Line(line) => line.time += part * 9 * SECOND,
            }
            later.add(line(entry.time(), &format!("no {}", word(entry.time()))));
            later.add(entry);
        }
        all.merge(later);
        assert!(
            all.entries.len() < 2 * WINDOW
                && all.earlier_lines.len() <= WINDOW
                && all.tallies.len() <= MAX_TALLIES
        );
    }
    assert_eq!(texts(&all.to_tally(Nanos::MIN..=Nanos::MAX), "search"), [CAUSE]);
}
