//! Reads random histories of one container from a model of the kubelet.
//!
//! In the model, a file takes six seconds to fill, a restart takes 1.3 seconds, and each run logs a line as it exits.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::super::run_plan::{RunPlanner, Sighting};
use super::*;

const MILLISECOND: Nanos = SECOND / 1000;
const START: Nanos = 1_800_000_000 * SECOND;

/// A longer time between two statuses is an outage, during which no reader makes a request.
const MAX_STATUS_DELAY: Nanos = 10 * SECOND;

struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: i64) -> i64 {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        (self.0 % limit as u64) as i64
    }

    /// A time below one of these numbers of seconds.
    fn time(&mut self, limits: &[i64]) -> Nanos {
        let limit = limits[self.below(limits.len() as i64) as usize];
        (1 + self.below(limit * 1000)) * MILLISECOND
    }
}

#[derive(Debug)]
struct Run {
    period: Range<Nanos>,
    /// A line is identified by its time.
    lines: Vec<Nanos>,
    rotations: Vec<Nanos>,
}

impl Run {
    fn generate(start: Nanos, dice: &mut Dice) -> Run {
        let end = start + SECOND + dice.time(&[1, 20, 90]);
        let mut run = Run { period: start..end, lines: Vec::new(), rotations: Vec::new() };

        let mut time = start + dice.time(&[1, 15]);
        let mut file_start = time;
        while time < end {
            run.lines.push(time);
            let next = time + dice.time(&[1, 1, 2, 12]);
            if time - file_start > 6 * SECOND && dice.below(3) == 0 {
                run.rotations.push(time + 1);
                file_start = next;
            }
            time = next;
        }
        run.lines.push(end);
        run
    }

    /// The lines from the start of the current file, including future ones.
    fn file(&self, now: Nanos) -> impl Iterator<Item = Nanos> {
        let start = self.rotations.iter().copied().filter(|time| *time <= now).max();
        self.lines.iter().copied().filter(move |time| Some(*time) > start)
    }
}

#[derive(Debug)]
struct History {
    runs: Vec<Run>,
    /// The times at which the cache gets the kubelet's status.
    statuses: Vec<Nanos>,
    deletion: Nanos,
}

impl History {
    fn generate(dice: &mut Dice) -> History {
        let mut runs = Vec::new();
        let mut time = START + dice.time(&[1]);
        for _ in 0..=dice.below(5) {
            let run = Run::generate(time, dice);
            time = run.period.end + 1300 * MILLISECOND + dice.time(&[1, 20]);
            runs.push(run);
        }

        let mut statuses = vec![START];
        while let Some(&last) = statuses.last().filter(|last| **last < time) {
            statuses.push(last + dice.time(&[1, 1, 1, 1, 1, 9, 9, 9, 60]));
        }
        History { runs, statuses, deletion: time }
    }

    fn kubelet_status(&self, now: Nanos) -> Vec<ContainerRun> {
        let describe = |number: usize, slot| {
            let Range { start, end } = self.runs[number].period;
            ContainerRun {
                id: number.to_string(),
                number: number as u32,
                slot,
                started: Some(start / SECOND * SECOND),
                exit: (end < now).then_some((Some(end / SECOND * SECOND), 1)),
                ..ContainerRun::default()
            }
        };
        match self.runs.iter().rposition(|run| run.period.start <= now) {
            None => Vec::new(),
            Some(last) if now > self.runs[last].period.end + 3 * SECOND => {
                vec![describe(last, RunSlot::Previous)]
            }
            Some(0) => vec![describe(0, RunSlot::Latest)],
            Some(last) => vec![describe(last - 1, RunSlot::Previous), describe(last, RunSlot::Latest)],
        }
    }

    fn cached_status(&self, id: &str, now: Nanos) -> Option<RunStatus> {
        let time = *self.statuses.iter().rfind(|time| **time <= now)?;
        RunStatus::find(&self.kubelet_status(time), id).filter(|_| time < self.deletion)
    }

    fn end_of_outage(&self, now: Nanos) -> Nanos {
        let is_outage =
            |pair: &&[Nanos]| pair[0] < now && now < pair[1] && pair[1] - pair[0] > MAX_STATUS_DELAY;
        self.statuses.windows(2).find(is_outage).map_or(now, |pair| pair[1])
    }

    fn served(&self, is_previous: bool, now: Nanos) -> Option<&Run> {
        let status = self.kubelet_status(now);
        let run = status.iter().rfind(|run| !is_previous || run.slot == RunSlot::Previous)?;
        (now < self.deletion).then_some(&self.runs[run.number as usize])
    }
}

/// Does what a [`RunLog`] asks for.
struct Reader<'a> {
    history: &'a History,
    dice: &'a mut Dice,
    now: Nanos,
    log: RunLog,
}

impl Reader<'_> {
    fn read(mut self, id: &str) -> RunLog {
        let has_stream = self.dice.below(4) > 0;
        loop {
            self.now = self.history.end_of_outage(self.now) + MILLISECOND;
            let Some(status) = self.history.cached_status(id, self.now) else {
                self.log.note_removal();
                return self.log;
            };

            let end = self.request(status, has_stream && !status.has_ended);
            match self.log.next_step(status, end, self.now) {
                NextStep::Request => {}
                NextStep::AwaitStatus => {
                    self.now += 3 * SECOND;
                    self.log
                        .note_exit(self.history.cached_status(id, self.now).is_none_or(|now| now.has_ended));
                }
                NextStep::Retry(_) => self.now += self.dice.time(&[1, 30]),
                NextStep::Finish => return self.log,
                other => panic!("{other:?}"),
            }
        }
    }

    fn request(&mut self, status: RunStatus, follows: bool) -> ResponseEnd {
        let query = self.log.to_query(status, follows);
        let Some(run) = self.history.served(query.is_previous, self.now) else {
            return ResponseEnd::Gone(ClusterError::Kubelet("not found".to_owned()));
        };

        let mut response = self.log.begin(status, follows, 0, self.now);
        let end = self.stream(run, query, &mut response).err().unwrap_or(ResponseEnd::Clean);
        self.log.end(response, end, self.now)
    }

    fn stream(&mut self, run: &Run, query: LogQuery, response: &mut Response) -> Result<(), ResponseEnd> {
        let since = query.since.unwrap_or(0) / SECOND * SECOND;
        let until = if query.follows { Nanos::MAX } else { self.now };
        let mut was_prompt = false;
        for time in run.file(self.now).filter(|time| (since..=until).contains(time)) {
            let line = format!("{} at {time}\n", to_rfc3339(time));
            let (head, tail) = line.as_bytes().split_at(self.dice.below(line.len() as i64) as usize);
            match self.dice.below(25) {
                // The kubelet is killed, and reports nothing for a while.
                0 if query.follows && self.now + 4 * SECOND < run.period.end && self.is_cached(run) => break,
                1 if was_prompt => self.now += self.dice.time(&[40]),
                _ => {}
            }
            was_prompt = time > self.now;
            self.now = self.now.max(time);

            self.push(response, Some(head))?;
            if self.dice.below(15) == 0 {
                return Err(ResponseEnd::Failed(ClusterError::Kubelet("cut".to_owned())));
            }
            self.push(response, Some(tail))?;
        }
        self.push(response, None)
    }

    /// Whether the cache knows the run, so that no status from before a kill is still on its way.
    fn is_cached(&self, run: &Run) -> bool {
        self.history.statuses.iter().any(|time| (run.period.start..self.now).contains(time))
    }

    fn push(&mut self, response: &mut Response, mut piece: Option<&[u8]>) -> Result<(), ResponseEnd> {
        loop {
            let result = match &mut piece {
                Some(piece) => self.log.push(response, piece, self.now),
                None => self.log.push_end(response, self.now),
            };
            match result {
                Ok(()) => return Ok(()),
                Err(Interruption::End(end)) => return Err(end),
                Err(Interruption::Doubt(period)) => {
                    let previous = self.history.served(true, self.now);
                    if previous.is_some_and(|run| period.contains(&run.period.end)) {
                        return Err(ResponseEnd::OtherRun);
                    }
                }
            }
        }
    }
}

/// The log of each run that was read, and the runs that were reported as missed.
fn read_all(history: &History, dice: &mut Dice) -> (BTreeMap<u32, RunLog>, BTreeSet<u32>) {
    let mut planner = RunPlanner::default();
    let mut logs = BTreeMap::new();
    let mut missed = BTreeSet::new();
    for &now in &history.statuses {
        for run in history.kubelet_status(now) {
            logs.entry(run.number).or_insert_with(|| {
                let plan = planner.plan(&run, Sighting::New, None);
                missed.extend(run.number - plan.missed..run.number);
                let log =
                    RunLog::new(Cursor::default(), None, plan.expectation.unwrap(), RunMode::default(), 99);
                Reader { history, dice, now, log }.read(&run.id)
            });
        }
    }
    (logs, missed)
}

#[test]
fn each_line_appears_once_or_lies_in_a_gap_that_is_certain_only_after_a_loss() {
    let mut causes = BTreeSet::new();
    let mut whole_runs = 0;
    for seed in 0..3000 {
        let mut dice = Dice(seed);
        let history = History::generate(&mut dice);
        let (logs, missed) = read_all(&history, &mut dice);

        for (number, run) in (0..).zip(&history.runs) {
            assert_ne!(logs.contains_key(&number), missed.contains(&number), "seed {seed}, run {number}");
            let Some(RunLog { frames, gaps, .. }) = logs.get(&number) else { continue };
            let text = String::from_utf8_lossy(frames);
            let read = Vec::from_iter(
                text.lines().map(|line| line.rsplit(' ').next().unwrap().parse::<Nanos>().unwrap()),
            );
            let (kept, lost): (Vec<Nanos>, Vec<Nanos>) =
                run.lines.iter().partition(|time| read.contains(time));
            let covers = |gap: &Gap, time: &Nanos| {
                gap.after <= Some(*time) && gap.before.is_none_or(|end| *time < end)
            };

            assert_eq!(read, kept, "seed {seed}, run {number}: {history:?}");
            for time in &lost {
                assert!(gaps.iter().any(|gap| covers(gap, time)), "seed {seed}: {time} {gaps:?} {history:?}");
            }
            for gap in gaps.iter().filter(|gap| gap.cause.is_confirmed()) {
                assert!(lost.iter().any(|time| covers(gap, time)), "seed {seed}: {gap:?} {history:?}");
            }
            causes.extend(gaps.iter().map(|gap| gap.cause));
            whole_runs += usize::from(gaps.is_empty());
        }
    }

    assert_eq!(
        causes,
        [GapCause::Rotation, GapCause::Removal, GapCause::SuspectedRotation, GapCause::LostPosition].into()
    );
    assert!(whole_runs > 1000, "only {whole_runs} runs have no gap");
}
