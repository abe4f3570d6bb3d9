//! Tests of delivery against in-memory destinations with scripted failures.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::base::config::{Diags, Settings, Size};
use crate::base::event::{BoxFuture, Event, EventId, EventKey, Schema};
use crate::pipeline::checkpoint::AckTracker;
use crate::pipeline::sinks::shared::http_client::RequestBody;
use crate::pipeline::sinks::shared::network_sink::{RequestFrame, SinkResponse};
use crate::pipeline::sinks::shared::{Frame, FrameResult, Rejection, SendError};

mod refusals;
mod schedules;

type Script = dyn Fn(usize, &[String]) -> Result<SinkResponse, RequestError> + Send + Sync;

/// A mock destination that computes its response from the attempt number and the bodies.
struct ScriptedSink {
    script: Box<Script>,
    attempts: AtomicUsize,
    /// Stored bodies with their counts.
    stored: Mutex<BTreeMap<String, usize>>,
    /// Response delay.
    latency: Duration,
    /// Whether the text before an event's first colon is its request group or its retry group.
    groups: Grouping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grouping {
    None,
    Requests,
    Events,
}

impl ScriptedSink {
    fn new(
        script: impl Fn(usize, &[String]) -> Result<SinkResponse, RequestError> + Send + Sync + 'static,
    ) -> ScriptedSink {
        let attempts = AtomicUsize::new(0);
        let (stored, slow, groups) = (Mutex::default(), Duration::ZERO, Grouping::None);
        ScriptedSink { script: Box::new(script), attempts, stored, latency: slow, groups }
    }

    fn stored(&self) -> Vec<(String, usize)> {
        self.stored.lock().unwrap().iter().map(|(body, count)| (body.clone(), *count)).collect()
    }
}

impl NetworkSink for ScriptedSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}
    fn encode(&self, _: Event<'_>, _: &mut Chunk) {}
    fn delivery(&self) -> DeliveryOptions {
        DeliveryOptions { has_groups: self.groups != Grouping::None, ..DeliveryOptions::default() }
    }
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }
    fn build_body(&self, _: &Request) -> Result<RequestBody, String> {
        Ok(b"-".to_vec().into())
    }
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<SinkResponse, RequestError>> {
        Box::pin(async move {
            let bodies: Vec<String> =
                request.iter_frames().map(|piece| String::from_utf8_lossy(piece.body).into_owned()).collect();
            let attempt = self.attempts.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(self.latency).await;
            let result = (self.script)(attempt, &bodies);
            let mut stored = self.stored.lock().unwrap();
            let mut store = |body: &String| *stored.entry(body.clone()).or_default() += 1;
            match &result {
                Ok(SinkResponse::Stopped { .. }) => unreachable!("no script has this response"),
                Ok(SinkResponse::AllStored) => bodies.iter().for_each(&mut store),
                Ok(SinkResponse::Each { results: verdicts, .. }) => {
                    for (body, verdict) in bodies.iter().zip(verdicts) {
                        if *verdict == FrameResult::Stored {
                            store(body);
                        }
                    }
                }
                Err(_) => {}
            }
            result
        })
    }
    fn probe(&self) -> BoxFuture<'_, Result<String, RequestError>> {
        Box::pin(std::future::ready(Ok("scripted".to_owned())))
    }
    fn retry_group<'a>(&self, frame: &RequestFrame<'a>) -> &'a [u8] {
        match self.groups {
            Grouping::Events => frame.body.split(|byte| *byte == b':').next().unwrap_or_default(),
            _ => b"",
        }
    }
}

/// Result of one delivery run.
struct Outcome {
    ended: Delivered,
    letters: Vec<(String, Option<u16>, String)>,
    counters: Arc<BranchCounters>,
    /// Per submitted batch, whether it was acknowledged.
    acked: Vec<bool>,
}

/// Mock dead letter writer. The argument is the number of earlier calls.
type DeadLetterHook = fn(usize) -> std::io::Result<()>;

impl Outcome {
    fn assert_accounted(&self, events: u64) {
        let counters = &self.counters;
        assert_eq!(counters.unaccounted(), 0, "{counters:?}");
        assert_eq!(counters.read.get(), events);
    }
}

fn fast_options() -> DeliveryOptions {
    DeliveryOptions {
        initial_backoff: Duration::from_millis(1),
        max_backoff: Duration::from_millis(4),
        timeout: Duration::from_millis(500),
        linger: Duration::from_millis(1),
        ..DeliveryOptions::default()
    }
}

fn chunk(bodies: &[String], groups: Grouping) -> Chunk {
    let mut chunk = Chunk { groups: vec![String::new()], ..Chunk::default() };
    for body in bodies {
        let group = match (groups, body.split_once(':')) {
            (Grouping::Requests, Some((group, _))) => chunk.group(group),
            _ => 0,
        };
        chunk.bytes.extend_from_slice(body.as_bytes());
        let id = Some(EventId(xxhash_rust::xxh3::xxh3_128(body.as_bytes())));
        let end = chunk.bytes.len() as u32;
        chunk.frames.push(Frame {
            end,
            header_len: 0,
            group,
            time: 7,
            order: 7,
            key: EventKey { seq: 1, index: 0 },
            id,
        });
    }
    chunk
}

/// Delivers batches, giving up after `stop`.
fn deliver(
    remote: &ScriptedSink,
    delivery: &DeliveryOptions,
    spool: Option<&Path>,
    batches: &[Vec<String>],
    stop: Option<Duration>,
) -> Outcome {
    let settings = SpoolSettings { max_size: Size(4 << 20), when_full: WhenFull::Block };
    let spool = spool.map(|directory| Spool::open(directory, settings).unwrap());
    deliver_with(remote, delivery, spool, batches, stop)
}

fn deliver_with(
    remote: &ScriptedSink,
    delivery: &DeliveryOptions,
    spool: Option<Spool>,
    batches: &[Vec<String>],
    stop: Option<Duration>,
) -> Outcome {
    deliver_to(remote, delivery, spool, batches, stop, |_| Ok(()))
}

fn deliver_to(
    remote: &ScriptedSink,
    delivery: &DeliveryOptions,
    spool: Option<Spool>,
    batches: &[Vec<String>],
    stop: Option<Duration>,
    takes: DeadLetterHook,
) -> Outcome {
    deliver_with_sync(remote, delivery, storage_with(spool), batches, stop, takes, || Ok(()))
}

fn storage_with(spool: Option<Spool>) -> DeliveryStorage {
    DeliveryStorage { spool, memory: 16 << 20 }
}

fn deliver_with_sync(
    remote: &ScriptedSink,
    delivery: &DeliveryOptions,
    disk: DeliveryStorage,
    batches: &[Vec<String>],
    stop: Option<Duration>,
    takes: DeadLetterHook,
    keeps: fn() -> std::io::Result<()>,
) -> Outcome {
    deliver_timed(remote, delivery, disk, batches, Timing { stop, ..Timing::default() }, takes, keeps)
}

/// Timing of input and shutdown in a test run.
#[derive(Clone, Copy, Debug, Default)]
struct Timing {
    /// Pause after each batch.
    pause: Duration,
    /// Give up after this time.
    stop: Option<Duration>,
    /// Drop the delivery future after this time, to simulate a kill.
    kill: Option<Duration>,
    /// The input ends without a shutdown request.
    import: bool,
    /// The input stays open until this many events are stored. A failure after its end may leave them in the spool.
    open_until: usize,
}

fn deliver_timed(
    remote: &ScriptedSink,
    delivery: &DeliveryOptions,
    disk: DeliveryStorage,
    batches: &[Vec<String>],
    Timing { pause, stop, kill, import, open_until }: Timing,
    takes: DeadLetterHook,
    keeps: fn() -> std::io::Result<()>,
) -> Outcome {
    let counters = Arc::<BranchCounters>::default();
    let health = SinkHealth::default();
    let letters = Mutex::new(Vec::new());
    let (giving_up, stopping) = (AtomicBool::new(false), AtomicBool::new(!import));
    let requested = std::cell::Cell::new(0);
    let dead_letter = |letter: &DeadLetter<'_>| {
        takes(requested.replace(requested.get() + 1))?;
        let body = String::from_utf8_lossy(letter.body).into_owned();
        letters.lock().unwrap().push((body, letter.status, letter.reason.to_owned()));
        Ok(())
    };
    let ledgers: Vec<_> = batches.iter().map(|_| AckTracker::new(1)).collect();
    let ended = paused_runtime().block_on(async {
        let (sender, inbox) = unbounded_channel();
        let feed = async {
            for (bodies, tracker) in batches.iter().zip(&ledgers) {
                counters.read.add(bodies.len() as u64);
                counters.in_flight.add(bodies.len() as u64);
                let receipt = tracker.open().remove(0);
                sender
                    .send(EncodedBatch { chunk: chunk(bodies, remote.groups), receipt, lease: None })
                    .unwrap();
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            }
            while remote.stored().len() < open_until {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            drop(sender);
            std::future::pending::<()>().await;
        };
        let place = DeliveryContext {
            name: "test",
            counters: &counters,
            health: &health,
            dead_letter: &dead_letter,
            sync_dead_letters: &keeps,
            dead_letter_bytes: &|| 0,
            giving_up: &giving_up,
            stopping: &stopping,
            last_retries: &|| None,
            pool: Arc::default(),
            fail_fast: false,
            has_retry_limit: false,
        };
        let run = run(remote, delivery, place, disk, inbox);
        let late = async {
            tokio::time::sleep(stop.unwrap_or(Duration::from_secs(60))).await;
            giving_up.store(true, Ordering::SeqCst);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = feed => unreachable!("never ends"),
            ended = run => ended,
            () = late => unreachable!("never ends"),
            () = tokio::time::sleep(kill.unwrap_or(Duration::from_secs(30))) => match kill {
                Some(_) => Delivered::Left("killed".to_owned()),
                None => panic!("delivery hangs"),
            },
        }
    });
    let settled = ledgers.iter().map(|tracker| tracker.in_flight() == 0 && !tracker.is_lost(0)).collect();
    Outcome { ended, letters: letters.into_inner().unwrap(), counters, acked: settled }
}

/// A runtime whose clock advances only while every task waits, so no result depends on the machine's speed.
fn paused_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

fn batches(count: usize, each: usize) -> Vec<Vec<String>> {
    (0..count).map(|batch| (0..each).map(|n| format!("{{\"n\":{}}}", batch * each + n)).collect()).collect()
}

fn retryable(reason: &str) -> RequestError {
    RequestError::Retryable { reason: reason.to_owned(), after: None }
}

fn rejected(why: &str) -> FrameResult {
    FrameResult::Rejected(Rejection { status: Some(400), reason: why.to_owned() })
}

#[test]
fn all_events_are_delivered_once_and_acked() {
    let remote = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    let all = batches(20, 100);
    let outcome = deliver(&remote, &DeliveryOptions { events: 64, ..fast_options() }, None, &all, None);
    assert_eq!(outcome.ended, Delivered::All);
    assert!(outcome.acked.iter().all(|settled| *settled));
    assert_eq!(remote.stored().len(), 2000);
    assert!(remote.stored().iter().all(|(_, count)| *count == 1));
    assert_eq!((outcome.counters.delivered.get(), outcome.counters.in_flight.get()), (2000, 0));
    outcome.assert_accounted(2000);
}

#[test]
fn only_busy_events_are_retried_and_only_rejected_ones_dead_lettered() {
    // The second of five events is rejected permanently; the fourth is throttled twice.
    let remote = ScriptedSink::new(|attempt, bodies| {
        let verdicts = bodies.iter().map(|body| match body.as_str() {
            "{\"n\":1}" => rejected("mapping"),
            "{\"n\":3}" if attempt < 2 => FrameResult::Busy,
            _ => FrameResult::Stored,
        });
        Ok(SinkResponse::Each { results: verdicts.collect(), after: None })
    });
    let outcome = deliver(&remote, &fast_options(), None, &batches(1, 5), None);
    assert_eq!(outcome.ended, Delivered::All);
    assert_eq!(outcome.letters, [("{\"n\":1}".to_owned(), Some(400), "mapping".to_owned())]);
    let stored = remote.stored();
    assert_eq!(stored.len(), 4);
    assert!(stored.iter().all(|(_, count)| *count == 1), "{stored:?}");
    assert_eq!(remote.attempts.load(Ordering::SeqCst), 3);
    assert_eq!((outcome.counters.delivered.get(), outcome.counters.dead_lettered.get()), (4, 1));
    outcome.assert_accounted(5);
}

#[test]
fn rejected_event_is_acked_only_after_its_dead_letter_is_written() {
    let refuses = || {
        ScriptedSink::new(|_, bodies| {
            Ok(SinkResponse::Each { results: vec![rejected("no"); bodies.len()], after: None })
        })
    };
    fn full() -> std::io::Result<()> {
        Err(std::io::ErrorKind::StorageFull.into())
    }
    let remote = refuses();
    let outcome = deliver_to(&remote, &fast_options(), None, &batches(1, 3), None, |requested| {
        if requested == 1 { full() } else { Ok(()) }
    });
    assert_eq!((outcome.ended, outcome.letters.len(), outcome.acked), (Delivered::All, 3, vec![true]));
    assert_eq!(remote.attempts.load(Ordering::SeqCst), 1);
    // If the disk stays full, nothing is acknowledged and the next run re-reads the input.
    let outcome = deliver_to(
        &refuses(),
        &fast_options(),
        None,
        &batches(1, 3),
        Some(Duration::from_millis(100)),
        |_| full(),
    );
    assert!(
        matches!(&outcome.ended, Delivered::Left(why) if why.contains("dead letters")),
        "{:?}",
        outcome.ended
    );
    assert_eq!((&outcome.acked, outcome.counters.in_flight.get()), (&vec![false], 3));
    outcome.assert_accounted(3);
}

#[test]
fn event_leaves_the_spool_only_after_its_dead_letter_is_synced() {
    let away = ScriptedSink::new(|_, _| Err(retryable("away")));
    let refuses = || {
        ScriptedSink::new(|_, bodies| {
            Ok(SinkResponse::Each { results: vec![rejected("no"); bodies.len()], after: None })
        })
    };
    let dir = tempfile::tempdir().unwrap();
    let open = || Spool::open(dir.path(), SpoolSettings::default()).unwrap();
    let soon = Some(Duration::from_millis(300));
    deliver(&away, &fast_options(), Some(dir.path()), &batches(1, 3), soon);
    assert_eq!(open().events(), 3);
    let broken = || Err(std::io::ErrorKind::Other.into());
    let outcome = deliver_with_sync(
        &refuses(),
        &fast_options(),
        storage_with(Some(open())),
        &[],
        soon,
        |_| Ok(()),
        broken,
    );
    assert!(!outcome.letters.is_empty());
    assert_eq!((outcome.counters.dead_lettered.get(), open().events()), (0, 3));
    let outcome = deliver(&refuses(), &fast_options(), Some(dir.path()), &[], None);
    assert_eq!((outcome.letters.len(), open().events()), (3, 0));
}

#[test]
fn frame_without_a_result_is_retried() {
    let remote = ScriptedSink::new(|attempt, bodies| {
        let known = if attempt == 0 { 2 } else { bodies.len() };
        Ok(SinkResponse::Each { results: vec![FrameResult::Stored; known], after: None })
    });
    let outcome = deliver(&remote, &fast_options(), None, &batches(1, 5), None);
    assert_eq!(remote.stored().len(), 5);
    outcome.assert_accounted(5);
}

#[test]
fn transient_errors_are_retried_without_loss() {
    let remote = ScriptedSink::new(|attempt, _| match attempt {
        0..3 => Err(retryable("connection refused")),
        3 => Err(RequestError::Denied { reason: "401".to_owned() }),
        _ => Ok(SinkResponse::AllStored),
    });
    let outcome = deliver(&remote, &fast_options(), None, &batches(3, 10), None);
    assert_eq!((outcome.ended, outcome.letters.len()), (Delivered::All, 0));
    assert_eq!(remote.stored().len(), 30);
}

#[test]
fn response_that_acks_nothing_is_a_failure() {
    let remote = ScriptedSink::new(|_, bodies| {
        Ok(SinkResponse::Each { results: vec![FrameResult::Busy; bodies.len()], after: None })
    });
    let outcome = deliver(&remote, &fast_options(), None, &batches(1, 2), Some(Duration::from_millis(50)));
    assert!(
        matches!(&outcome.ended, Delivered::Left(why) if why.contains("too busy")),
        "{:?}",
        outcome.ended
    );
}

#[test]
fn request_is_retried_after_a_timeout() {
    let mut remote = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    remote.latency = Duration::from_secs(3600);
    let delivery = DeliveryOptions { timeout: Duration::from_millis(20), ..fast_options() };
    let outcome = deliver(&remote, &delivery, None, &batches(1, 2), Some(Duration::from_millis(300)));
    assert!(
        matches!(&outcome.ended, Delivered::Left(why) if why.contains("no response within 20ms")),
        "{:?}",
        outcome.ended
    );
    assert!(remote.attempts.load(Ordering::SeqCst) > 2);
    assert_eq!((outcome.acked, outcome.counters.in_flight.get()), (vec![false], 2));
}

#[test]
fn oversized_or_rejected_request_is_bisected_to_the_bad_event() {
    let bad = ["{\"n\":37}".to_owned(), "{\"n\":80}".to_owned()];
    let remote = ScriptedSink::new({
        let bad = bad.clone();
        move |_, bodies| match bodies {
            _ if bodies.len() > 50 => Err(RequestError::TooLarge { reason: "413".to_owned() }),
            _ if bodies.iter().any(|body| bad.contains(body)) => {
                Err(RequestError::Rejected { status: Some(400), reason: "bad".to_owned() })
            }
            _ => Ok(SinkResponse::AllStored),
        }
    });
    let outcome = deliver(&remote, &fast_options(), None, &batches(1, 100), None);
    let mut letters: Vec<_> = outcome.letters.iter().map(|(body, ..)| body.clone()).collect();
    letters.sort();
    assert_eq!(letters, bad);
    assert_eq!(remote.stored().len(), 98);
    outcome.assert_accounted(100);
}

#[test]
fn single_in_flight_request_preserves_order_across_rejections_and_retries() {
    let arrived = Arc::new(Mutex::new(Vec::new()));
    let order = arrived.clone();
    // Reject the whole request, then throttle its first half.
    let remote = ScriptedSink::new(move |attempt, bodies| match (attempt, bodies.len()) {
        (0, _) => Err(RequestError::Rejected { status: Some(400), reason: "one is bad".into() }),
        (1, _) => Err(retryable("busy")),
        _ => {
            order.lock().unwrap().extend_from_slice(bodies);
            Ok(SinkResponse::AllStored)
        }
    });
    let batches = batches(1, 4);
    deliver(&remote, &DeliveryOptions { in_flight: 1, ..fast_options() }, None, &batches, None)
        .assert_accounted(4);
    assert_eq!(*arrived.lock().unwrap(), batches[0]);
}

#[test]
fn spool_unblocks_sources_during_an_outage_and_the_next_run_delivers() {
    let dir = tempfile::tempdir().unwrap();
    let gone = ScriptedSink::new(|_, _| Err(retryable("connection refused")));
    let all = batches(200, 10);
    let outcome = deliver(&gone, &fast_options(), Some(dir.path()), &all, None);
    assert_eq!(outcome.ended, Delivered::Spooled(2000));
    assert!(outcome.acked.iter().all(|settled| *settled));
    assert_eq!((outcome.counters.spooled.get(), outcome.counters.in_flight.get()), (2000, 0));
    outcome.assert_accounted(2000);
    let back = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    let more = vec![vec!["{\"n\":\"new\"}".to_owned()]];
    let outcome = deliver(&back, &fast_options(), Some(dir.path()), &more, None);
    assert_eq!(outcome.ended, Delivered::All);
    let stored = back.stored();
    assert_eq!(stored.len(), 2001);
    assert!(stored.iter().all(|(_, count)| *count == 1));
    assert_eq!((outcome.counters.recovered.get(), outcome.counters.spooled.get()), (2000, 0));
    outcome.assert_accounted(1);
    let left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left, ["cursor"]);
}

#[test]
fn brief_failure_at_the_end_of_an_import_is_retried_in_the_same_run() {
    let dir = tempfile::tempdir().unwrap();
    let tries = AtomicUsize::new(0);
    let remote = ScriptedSink::new(move |_, bodies| {
        let is_last = bodies.iter().any(|body| body == "{\"n\":99}");
        match is_last && tries.fetch_add(1, Ordering::SeqCst) < 8 {
            true => Err(retryable("503")),
            false => Ok(SinkResponse::AllStored),
        }
    });
    let disk = storage_with(Some(Spool::open(dir.path(), SpoolSettings::default()).unwrap()));
    let timing = Timing { import: true, ..Timing::default() };
    let all = batches(10, 10);
    let outcome = deliver_timed(
        &remote,
        &DeliveryOptions { events: 10, ..fast_options() },
        disk,
        &all,
        timing,
        |_| Ok(()),
        || Ok(()),
    );
    assert_eq!((outcome.ended, remote.stored().len()), (Delivered::All, 100));
}

#[test]
fn events_stored_after_a_failing_request_are_not_resent_by_the_next_run() {
    let dir = tempfile::tempdir().unwrap();
    let all = batches(40, 50);
    // One event always fails; the others in its batch succeed.
    let stuck = "{\"n\":75}";
    let fails = move |bodies: &[String]| bodies.iter().any(|body| body == stuck);
    let remote =
        ScriptedSink::new(
            move |_, bodies| if fails(bodies) { Err(retryable("503")) } else { Ok(SinkResponse::AllStored) },
        );
    let delivery = DeliveryOptions { in_flight: 4, events: 7, ..fast_options() };
    let outcome = deliver(&remote, &delivery, Some(dir.path()), &all, Some(Duration::from_millis(700)));
    outcome.assert_accounted(2000);
    let Delivered::Spooled(left) = outcome.ended else { panic!("{:?}", outcome.ended) };
    assert!(remote.stored().iter().all(|(_, count)| *count == 1));
    assert_eq!(remote.stored().len() as u64 + left, 2000);
    let back = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    let outcome = deliver(&back, &delivery, Some(dir.path()), &[], None);
    outcome.assert_accounted(0);
    assert_eq!((outcome.ended, outcome.counters.recovered.get()), (Delivered::All, left));
    let (first, second) = (remote.stored(), back.stored());
    assert!(second.iter().all(|(body, count)| *count == 1 && !first.iter().any(|(other, _)| other == body)));
    assert_eq!(second.len() as u64, left);
}

#[test]
fn disabled_spool_is_drained() {
    let dir = tempfile::tempdir().unwrap();
    let down = ScriptedSink::new(|_, _| Err(retryable("503")));
    let outcome = deliver(&down, &fast_options(), Some(dir.path()), &batches(4, 10), None);
    assert_eq!(outcome.ended, Delivered::Spooled(40));

    let settings = SpoolSettings { max_size: Size(0), ..SpoolSettings::default() };
    let disabled = Spool::open(dir.path(), settings).unwrap();
    let back = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    let outcome = deliver_with(&back, &fast_options(), Some(disabled), &[], None);
    assert_eq!((outcome.ended, back.stored().len()), (Delivered::All, 40));
}

#[test]
fn disabled_spool_is_drained_first_and_accepts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let gone = ScriptedSink::new(|_, _| Err(retryable("gone")));
    let all = batches(20, 10);
    assert_eq!(
        deliver(&gone, &fast_options(), Some(dir.path()), &all[..10], None).ended,
        Delivered::Spooled(100)
    );
    let closed = || Spool::open(dir.path(), SpoolSettings { max_size: Size(0), ..SpoolSettings::default() });
    // While the destination fails, new events wait at their source.
    let stop = Some(Duration::from_millis(100));
    let outcome = deliver_with(&gone, &fast_options(), Some(closed().unwrap()), &all[10..], stop);
    assert!(matches!(outcome.ended, Delivered::Left(_)) && !outcome.acked.contains(&true));
    outcome.assert_accounted(100);
    let order = Arc::new(Mutex::new(Vec::new()));
    let seen = order.clone();
    let back = ScriptedSink::new(move |_, bodies| {
        seen.lock().unwrap().extend(bodies.iter().cloned());
        Ok(SinkResponse::AllStored)
    });
    let delivery = DeliveryOptions { in_flight: 1, ..fast_options() };
    let outcome = deliver_with(&back, &delivery, Some(closed().unwrap()), &all[10..], None);
    assert_eq!((outcome.ended, order.lock().unwrap().clone()), (Delivered::All, all.concat()));
    assert!(closed().unwrap().is_empty());
}

#[test]
fn spooled_events_are_sent_in_order_after_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let remote = ScriptedSink::new({
        let order = order.clone();
        move |attempt, bodies| {
            if attempt < 5 {
                return Err(retryable("503"));
            }
            order.lock().unwrap().extend(bodies.iter().cloned());
            Ok(SinkResponse::AllStored)
        }
    });
    let all = batches(50, 7);
    let delivery = DeliveryOptions { in_flight: 1, events: 30, ..fast_options() };
    let outcome = deliver(&remote, &delivery, Some(dir.path()), &all, None);
    let wanted: Vec<String> = all.concat();
    // If delivery gave up during the outage, the rest is in the spool.
    let sent = order.lock().unwrap().clone();
    assert_eq!(sent, wanted[..sent.len()]);
    outcome.assert_accounted(350);
    assert_eq!(outcome.counters.delivered.get() + outcome.counters.spooled.get(), 350);
}

#[test]
fn full_spool_blocks_or_drops_oldest_as_configured() {
    let line = "x".repeat(1000);
    let all: Vec<Vec<String>> =
        (0..400).map(|n| (0..10).map(|m| format!("{{\"n\":\"{n}-{m}-{line}\"}}")).collect()).collect();
    for when_full in [WhenFull::Block, WhenFull::DropOldest] {
        let dir = tempfile::tempdir().unwrap();
        let settings = SpoolSettings { max_size: Size(1 << 20), when_full };
        let gone = ScriptedSink::new(|_, _| Err(retryable("gone")));
        let spool = Spool::open(dir.path(), settings.clone()).unwrap();
        let outcome =
            deliver_with(&gone, &fast_options(), Some(spool), &all, Some(Duration::from_millis(500)));
        let counters = &outcome.counters;
        outcome.assert_accounted(4000);
        let settled = outcome.acked.iter().filter(|settled| **settled).count();
        match when_full {
            WhenFull::Block => {
                assert!(matches!(outcome.ended, Delivered::Left(_)), "{:?}", outcome.ended);
                assert_eq!(counters.dropped.get(), 0);
                assert_eq!(counters.spooled.get(), settled as u64 * 10);
                assert!((80..110).contains(&settled), "{settled}");
                assert_eq!(counters.in_flight.get(), 4000 - settled as u64 * 10);
            }
            WhenFull::DropOldest => {
                assert_eq!((settled, counters.in_flight.get()), (400, 0));
                assert_eq!(outcome.ended, Delivered::Spooled(counters.spooled.get()));
                assert!(counters.dropped.get() > 2500, "{}", counters.dropped.get());
            }
        }
        // The next run delivers the rest, including the newest event.
        let back = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
        let spool = Spool::open(dir.path(), settings).unwrap();
        let again = deliver_with(&back, &fast_options(), Some(spool), &[], None);
        assert_eq!(again.ended, Delivered::All);
        // Events dropped from the middle of a segment may still be recovered.
        let (found, left) = (back.stored().len() as u64, counters.spooled.get());
        let more = if when_full == WhenFull::Block { 0 } else { 70 };
        assert!((left..=left + more).contains(&found), "{found} of {left}");
        if when_full == WhenFull::DropOldest {
            assert!(back.stored().iter().any(|(body, _)| body.contains("\"399-9-")));
        }
    }
}

#[test]
fn slow_destination_does_not_block_its_sources() {
    // One response exceeds the spill timeout, so the spool acknowledges the batches that arrive meanwhile.
    let dir = tempfile::tempdir().unwrap();
    let mut remote = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    remote.latency = Duration::from_millis(2500);
    let delivery = DeliveryOptions { timeout: Duration::from_secs(10), in_flight: 1, ..fast_options() };
    let outcome = deliver(&remote, &delivery, Some(dir.path()), &batches(5, 2), None);
    assert_eq!(outcome.ended, Delivered::All);
    let stored = remote.stored();
    assert_eq!(stored.len(), 10);
    assert!(stored.iter().all(|(_, count)| *count == 1), "{stored:?}");
    outcome.assert_accounted(10);
}

#[test]
fn backlog_above_the_memory_limit_is_spooled_only_if_the_destination_fails_or_is_late() {
    let (never, at_once) = (Duration::from_secs(3600), Duration::ZERO);
    for (fails_once, spill_after, spills) in
        [(false, never, false), (true, never, true), (false, at_once, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let (path, most_files) = (dir.path().to_owned(), Arc::new(AtomicUsize::new(0)));
        let (seen, options) = (most_files.clone(), DeliveryOptions { spill_after, ..fast_options() });
        let remote = ScriptedSink::new(move |attempt, _| {
            let has_events = |file: &std::fs::DirEntry| {
                std::fs::read(file.path()).unwrap().windows(4).any(|text| text == b"\"n\":")
            };
            seen.fetch_max(
                std::fs::read_dir(&path).unwrap().flatten().filter(has_events).count(),
                Ordering::Relaxed,
            );
            if fails_once && attempt == 3 { Err(retryable("down")) } else { Ok(SinkResponse::AllStored) }
        });
        let spool = Spool::open(dir.path(), SpoolSettings::default()).unwrap();
        let disk = DeliveryStorage { memory: 3_000, ..storage_with(Some(spool)) };
        let timing = Timing { open_until: 600, ..Timing::default() };
        let outcome = deliver_timed(&remote, &options, disk, &batches(30, 20), timing, |_| Ok(()), || Ok(()));
        assert_eq!((&outcome.ended, remote.stored().len()), (&Delivered::All, 600));
        outcome.assert_accounted(600);
        assert_eq!(most_files.load(Ordering::Relaxed) > 0, spills, "{fails_once} {spill_after:?}");
    }
}

/// Batches that interleave the events of two groups.
fn mixed(count: usize, each: usize) -> Vec<Vec<String>> {
    let of = |n: usize| [format!("red:{n}"), format!("blue:{n}")];
    (0..count).map(|batch| (batch * each..(batch + 1) * each).flat_map(of).collect()).collect()
}

fn count_in_group(stored: &[(String, usize)], group: &str) -> usize {
    assert!(stored.iter().all(|(_, count)| *count == 1), "{stored:?}");
    stored.iter().filter(|(body, _)| body.starts_with(group)).count()
}

/// A destination that accepts no events of the group `red`.
fn without_red(groups: Grouping) -> ScriptedSink {
    let mut remote = ScriptedSink::new(move |_, bodies| {
        let is_red = |body: &String| body.starts_with("red");
        match groups {
            Grouping::Events => {
                let closed = Rejection { status: Some(403), reason: "index red is read-only".into() };
                let judge = |body| {
                    if is_red(body) { FrameResult::Retry(closed.clone()) } else { FrameResult::Stored }
                };
                Ok(SinkResponse::Each { results: bodies.iter().map(judge).collect(), after: None })
            }
            _ if bodies.iter().any(is_red) => {
                let after = Some(Duration::from_millis(20));
                Err(RequestError::Retryable { reason: "429 red is over its limit".into(), after })
            }
            _ => Ok(SinkResponse::AllStored),
        }
    });
    remote.groups = groups;
    remote
}

#[test]
fn failing_group_blocks_no_other_and_keeps_its_order() {
    for (groups, first_in_flight) in
        [(Grouping::Requests, 1), (Grouping::Requests, 4), (Grouping::Events, 1), (Grouping::Events, 2)]
    {
        let dir = tempfile::tempdir().unwrap();
        let delivery = DeliveryOptions { in_flight: first_in_flight, events: 7, ..fast_options() };
        let remote = without_red(groups);
        let outcome = deliver(&remote, &delivery, Some(dir.path()), &mixed(40, 10), None);
        let stored = remote.stored();
        assert_eq!((count_in_group(&stored, "blue"), count_in_group(&stored, "red")), (400, 0), "{groups:?}");
        assert_eq!((outcome.ended, outcome.letters.len()), (Delivered::Spooled(400), 0));
        assert!(outcome.acked.iter().all(|settled| *settled));
        let counters = &outcome.counters;
        assert_eq!((counters.unaccounted(), counters.spooled.get(), counters.in_flight.get()), (0, 400, 0));
        assert_eq!(Spool::inspect(dir.path()).unwrap().events, 400);
        // The next run recovers them and sends them before the group's new events.
        let order = Arc::new(Mutex::new(Vec::new()));
        let seen = order.clone();
        let mut back = ScriptedSink::new(move |_, bodies| {
            seen.lock().unwrap().extend(bodies.iter().cloned());
            Ok(SinkResponse::AllStored)
        });
        back.groups = groups;
        let more = vec![vec!["red:400".to_owned(), "blue:400".to_owned()]];
        let delivery = DeliveryOptions { in_flight: 1, ..delivery };
        let outcome = deliver(&back, &delivery, Some(dir.path()), &more, None);
        assert_eq!((outcome.ended, outcome.counters.recovered.get()), (Delivered::All, 400));
        let order = order.lock().unwrap();
        let reds = order.iter().filter_map(|body| body.strip_prefix("red:")?.parse::<usize>().ok());
        let mut reds: Vec<usize> = reds.collect();
        assert_eq!(reds.last(), Some(&400));
        if first_in_flight > 1 {
            reds.sort_unstable();
        }
        assert!(reds.iter().copied().eq(0..=400), "{groups:?} {first_in_flight}: {reds:?}");
        assert!(!dir.path().join("groups").exists());
    }
}

#[test]
fn recovered_group_resumes_normal_delivery() {
    let mut remote =
        ScriptedSink::new(|attempt, bodies| match bodies[0].starts_with("red") && attempt < 30 {
            true => Err(retryable("429")),
            false => Ok(SinkResponse::AllStored),
        });
    remote.groups = Grouping::Requests;
    let delivery = DeliveryOptions { events: 5, ..fast_options() };
    for spool in [None, Some(tempfile::tempdir().unwrap())] {
        let spool = spool.as_ref().map(|dir| dir.path());
        let outcome = deliver(&remote, &delivery, spool, &mixed(20, 10), None);
        outcome.assert_accounted(400);
        assert!(outcome.acked.iter().all(|settled| *settled));
        if outcome.ended == Delivered::All {
            assert_eq!(outcome.counters.delivered.get(), 400);
        }
    }
}

#[test]
fn a_group_may_fill_half_of_the_spool_and_its_oldest_events_become_dead_letters() {
    let dir = tempfile::tempdir().unwrap();
    let settings = SpoolSettings { max_size: Size(2 << 20), when_full: WhenFull::Block };
    let line = "x".repeat(1000);
    let all: Vec<Vec<String>> =
        (0..400).map(|n| vec![format!("red:{n}:{line}:"), format!("blue:{n}:{line}:")]).collect();
    let all: Vec<Vec<String>> = all.chunks(10).map(|ten| ten.concat()).collect();
    // Three times the capacity of half the spool.
    let all: Vec<Vec<String>> = (0..8)
        .flat_map(|turn| {
            all.iter().map(move |batch| batch.iter().map(|body| format!("{body}{turn}")).collect())
        })
        .collect();
    let remote = without_red(Grouping::Requests);
    let spool = Spool::open(dir.path(), settings).unwrap();
    let outcome = deliver_with(&remote, &fast_options(), Some(spool), &all, None);
    assert_eq!(count_in_group(&remote.stored(), "blue"), 3200);
    let Delivered::Spooled(left) = outcome.ended else { panic!("{:?}", outcome.ended) };
    assert_eq!(left + outcome.letters.len() as u64, 3200);
    assert!((500..1100).contains(&left), "{left}");
    // Except for events that were in flight when the spool filled up.
    let first = outcome.letters[0].0.split(':').nth(1).unwrap().parse::<usize>().unwrap();
    assert!(first < 300 && outcome.letters[0].0.ends_with(":0"), "{first}");
    assert!(outcome.letters[0].2.contains("429 red is over its limit"), "{}", outcome.letters[0].2);
    assert_eq!(outcome.counters.unaccounted(), 0);
}

#[test]
fn poison_event_is_dead_lettered_and_blocks_nothing() {
    for in_flight in [1, 4] {
        let remote = ScriptedSink::new(|_, bodies| match bodies.iter().any(|body| body == "{\"n\":123}") {
            true => Err(RequestError::ServerError { status: 500, reason: "500: cannot digest this".into() }),
            false => Ok(SinkResponse::AllStored),
        });
        let delivery = DeliveryOptions {
            in_flight,
            events: 50,
            give_up_after: Duration::from_millis(200),
            ..fast_options()
        };
        // Only the success of other events shows that this one is at fault, so they keep arriving.
        let timing = Timing { pause: Duration::from_millis(5), ..Timing::default() };
        let all = batches(100, 10);
        let outcome =
            deliver_timed(&remote, &delivery, storage_with(None), &all, timing, |_| Ok(()), || Ok(()));
        assert_eq!(outcome.ended, Delivered::All);
        let letter = ("{\"n\":123}".to_owned(), Some(500), "500: cannot digest this".to_owned());
        assert_eq!(outcome.letters, [letter], "{in_flight}");
        assert_eq!(remote.stored().len(), 999);
        outcome.assert_accounted(1000);
    }
}

#[test]
fn sole_request_is_also_bisected() {
    for bad in [vec![7], vec![3, 17], (0..20).collect()] {
        let is_bad = {
            let bad = bad.clone();
            move |body: &String| bad.iter().any(|n| *body == format!("{{\"n\":{n}}}"))
        };
        let remote = ScriptedSink::new(move |_, bodies| match bodies.iter().any(&is_bad) {
            true => Err(RequestError::ServerError { status: 500, reason: "500".into() }),
            false => Ok(SinkResponse::AllStored),
        });
        let stop = Some(Duration::from_millis(600));
        let outcome = deliver(&remote, &fast_options(), None, &batches(1, 20), stop);
        assert_eq!((remote.stored().len(), outcome.letters.len()), (20 - bad.len(), 0), "{bad:?}");
        outcome.assert_accounted(20);
    }
}

#[test]
fn full_outage_produces_no_dead_letters() {
    let fails = || RequestError::ServerError { status: 500, reason: "500".into() };
    let delivery = |in_flight| DeliveryOptions {
        in_flight,
        events: 50,
        give_up_after: Duration::from_millis(5),
        ..fast_options()
    };
    for in_flight in [1, 4] {
        let remote = ScriptedSink::new(move |_, _| Err(fails()));
        let stop = Some(Duration::from_millis(700));
        let outcome = deliver(&remote, &delivery(in_flight), None, &batches(5, 10), stop);
        assert!(remote.attempts.load(Ordering::SeqCst) > 60);
        assert!(matches!(outcome.ended, Delivered::Left(_)) && outcome.letters.is_empty());
        // After a long outage, all events arrive in order.
        let order = Arc::new(Mutex::new(Vec::new()));
        let seen = order.clone();
        let remote = ScriptedSink::new(move |attempt, bodies| {
            if attempt < 100 {
                return Err(fails());
            }
            seen.lock().unwrap().extend(bodies.iter().cloned());
            Ok(SinkResponse::AllStored)
        });
        let outcome = deliver(&remote, &delivery(in_flight), None, &batches(5, 10), None);
        assert_eq!((outcome.ended, outcome.letters.len()), (Delivered::All, 0));
        assert_eq!(order.lock().unwrap().len(), 50);
    }
}

#[test]
fn poison_event_does_not_keep_others_in_the_spool_at_shutdown() {
    for in_flight in [1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let delivery = DeliveryOptions { in_flight, events: 20, ..fast_options() };
        let away = ScriptedSink::new(|_, _| Err(retryable("503")));
        deliver(&away, &delivery, Some(dir.path()), &batches(30, 10), None);
        let remote = ScriptedSink::new(|_, bodies| match bodies.iter().any(|body| body == "{\"n\":5}") {
            true => Err(RequestError::ServerError { status: 500, reason: "500".into() }),
            false => Ok(SinkResponse::AllStored),
        });
        let outcome = deliver(&remote, &delivery, Some(dir.path()), &[], None);
        assert_eq!((outcome.ended, remote.stored().len()), (Delivered::Spooled(1), 299), "{in_flight}");
        assert!(remote.stored().iter().all(|(_, count)| *count == 1));
    }
}

#[test]
fn spilling_resumes_after_a_disk_error_without_new_input() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("sink");
    let spool = Spool::open(&directory, SpoolSettings::default()).unwrap();
    std::fs::remove_dir_all(&directory).unwrap();
    let back = directory.clone();
    let remote = ScriptedSink::new(move |attempt, _| {
        if attempt == 5 {
            std::fs::create_dir(&back).unwrap();
        }
        Err(retryable("503"))
    });
    let outcome =
        deliver_with(&remote, &fast_options(), Some(spool), &batches(3, 10), Some(Duration::from_secs(4)));
    assert_eq!((&outcome.ended, &outcome.acked), (&Delivered::Spooled(30), &vec![true; 3]));
    outcome.assert_accounted(30);
}

#[test]
fn a_group_whose_spool_cannot_be_opened_at_first_is_delivered_later() {
    let dir = tempfile::tempdir().unwrap();
    let delivery = DeliveryOptions { in_flight: 1, ..fast_options() };
    let outcome = deliver(&without_red(Grouping::Events), &delivery, Some(dir.path()), &mixed(4, 5), None);
    assert_eq!(outcome.ended, Delivered::Spooled(20));
    let groups = dir.path().join("groups");
    let group = std::fs::read_dir(&groups).unwrap().next().unwrap().unwrap().path();
    let (cursor, saved) = (group.join("cursor"), dir.path().join("saved"));
    let had_cursor = std::fs::rename(&cursor, &saved).is_ok();
    std::fs::create_dir(&cursor).unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let seen = order.clone();
    let mut back = ScriptedSink::new(move |attempt, bodies| {
        if attempt == 0 {
            std::fs::remove_dir(&cursor).unwrap();
            assert!(!had_cursor || std::fs::rename(&saved, &cursor).is_ok());
        }
        seen.lock().unwrap().extend(bodies.iter().filter(|body| body.starts_with("red")).cloned());
        Ok(SinkResponse::AllStored)
    });
    back.groups = Grouping::Events;
    let spool = Spool::open(dir.path(), SpoolSettings::default()).unwrap();
    let more = [vec!["blue:20".to_owned(), "red:20".to_owned()], vec!["red:21".to_owned()]];
    let timing = Timing { pause: Duration::from_millis(700), ..Timing::default() };
    let outcome =
        deliver_timed(&back, &delivery, storage_with(Some(spool)), &more, timing, |_| Ok(()), || Ok(()));
    let reds: Vec<String> = (0..22).map(|n| format!("red:{n}")).collect();
    outcome.assert_accounted(3);
    assert_eq!((outcome.ended, order.lock().unwrap().clone()), (Delivered::All, reds));
}

#[test]
fn poison_events_do_not_block_spool_reads() {
    let dir = tempfile::tempdir().unwrap();
    let line = "x".repeat(10_000);
    let name = |batch: usize, n: usize| match n {
        3 => format!("bad {batch} {line}"),
        _ => format!("good {batch} {n} {line}"),
    };
    let all: Vec<Vec<String>> = (0..30).map(|batch| (0..10).map(|n| name(batch, n)).collect()).collect();
    let remote = ScriptedSink::new(|_, bodies| match bodies.iter().any(|body| body.starts_with("bad")) {
        true => Err(RequestError::ServerError { status: 500, reason: "500".into() }),
        false => Ok(SinkResponse::AllStored),
    });
    let delivery = DeliveryOptions { events: 5, ..fast_options() };
    let settings = SpoolSettings { max_size: Size(4 << 20), when_full: WhenFull::Block };
    let spool = storage_with(Some(Spool::open(dir.path(), settings).unwrap()));
    let timing = Timing { pause: Duration::from_millis(50), ..Timing::default() };
    let outcome = deliver_timed(&remote, &delivery, spool, &all, timing, |_| Ok(()), || Ok(()));
    outcome.assert_accounted(300);
    // The last few may stay in the spool: no later success identifies the poison events among them.
    assert!(remote.stored().len() >= 200, "{}", remote.stored().len());
}

#[test]
fn suspect_is_not_dead_lettered_while_its_whole_group_fails() {
    let closed = Rejection { status: Some(503), reason: "shard".into() };
    let mut remote = ScriptedSink::new(move |attempt, bodies| {
        let judge = |body: &String| match body == "red:0" || (attempt > 10 && body.starts_with("red")) {
            true => FrameResult::Retry(closed.clone()),
            false => FrameResult::Stored,
        };
        Ok(SinkResponse::Each { results: bodies.iter().map(judge).collect(), after: None })
    });
    remote.groups = Grouping::Events;
    let dir = tempfile::tempdir().unwrap();
    let spool = Spool::open(dir.path(), SpoolSettings::default()).unwrap();
    let delivery = DeliveryOptions { give_up_after: Duration::from_millis(150), ..fast_options() };
    let timing = Timing { pause: Duration::from_millis(5), ..Timing::default() };
    let disk = storage_with(Some(spool));
    let outcome = deliver_timed(&remote, &delivery, disk, &mixed(120, 2), timing, |_| Ok(()), || Ok(()));
    assert_eq!(outcome.letters, []);
    assert_eq!(count_in_group(&remote.stored(), "blue"), 240);
    outcome.assert_accounted(480);
}

#[test]
fn group_events_leave_the_main_spool_only_after_dead_letters_are_synced() {
    let dir = tempfile::tempdir().unwrap();
    let away = ScriptedSink::new(|_, _| Err(retryable("away")));
    deliver(&away, &fast_options(), Some(dir.path()), &mixed(1, 5), None);
    let tries = AtomicUsize::new(0);
    let mut remote = ScriptedSink::new(move |_, bodies| match bodies[0].starts_with("red") {
        true if tries.fetch_add(1, Ordering::SeqCst) < 3 => Err(retryable("429")),
        true => Ok(SinkResponse::Each { results: vec![rejected("no"); bodies.len()], after: None }),
        false => Ok(SinkResponse::AllStored),
    });
    remote.groups = Grouping::Events;
    let spool = Spool::open(dir.path(), SpoolSettings::default()).unwrap();
    let timing = Timing {
        pause: Duration::from_millis(500),
        stop: Some(Duration::from_millis(300)),
        ..Timing::default()
    };
    let broken = || Err(std::io::ErrorKind::Other.into());
    let more = [vec!["blue:5".to_owned()]];
    let outcome =
        deliver_timed(&remote, &fast_options(), storage_with(Some(spool)), &more, timing, |_| Ok(()), broken);
    assert!(!outcome.letters.is_empty());
    let left = Spool::inspect(dir.path()).unwrap().events;
    assert_eq!((outcome.counters.dead_lettered.get(), left), (0, 5));
}

#[test]
fn suspect_backoff_grows_while_nothing_else_is_sent() {
    let remote = ScriptedSink::new(|_, bodies| match bodies.iter().any(|body| body == "{\"n\":3}") {
        true => Err(RequestError::ServerError { status: 500, reason: "500".into() }),
        false => Ok(SinkResponse::AllStored),
    });
    let delivery = DeliveryOptions { events: 5, max_backoff: Duration::from_secs(10), ..fast_options() };
    let outcome = deliver(&remote, &delivery, None, &batches(20, 5), Some(Duration::from_secs(1)));
    assert!(matches!(outcome.ended, Delivered::Left(_)));
    assert_eq!(remote.stored().len(), 99);
    let attempts = remote.attempts.load(Ordering::SeqCst);
    assert!(attempts < 50, "{attempts}");
}

/// A deterministic pseudorandom number derived from `inputs`.
fn pseudorandom(inputs: &[u64], below: u64) -> u64 {
    let bytes: Vec<u8> = inputs.iter().flat_map(|number| number.to_le_bytes()).collect();
    xxhash_rust::xxh3::xxh3_64(&bytes) % below
}

/// A destination with flapping groups and pseudorandom responses.
fn flaky_sink(seed: u64, groups: Grouping) -> ScriptedSink {
    let mut remote = ScriptedSink::new(move |attempt, bodies| {
        let (attempt, turn) = (attempt as u64, attempt as u64 / 12);
        let group = |body: &String| u64::from(body.as_bytes()[0]);
        let why = || Rejection { status: Some(503), reason: "unavailable".to_owned() };
        let judge = |at: u64, body: &String| match pseudorandom(&[seed, turn, group(body)], 3) {
            0 => FrameResult::Retry(why()),
            _ => match pseudorandom(&[seed, attempt, at], 12) {
                0 => FrameResult::Busy,
                1 => FrameResult::Retry(why()),
                2 => rejected("bad"),
                _ => FrameResult::Stored,
            },
        };
        let after = (pseudorandom(&[seed, attempt], 2) == 0).then_some(Duration::from_millis(3));
        let reason = "drawn".to_owned();
        match pseudorandom(&[seed, turn, group(&bodies[0]), 1], 12) {
            0 => Err(RequestError::Retryable { reason, after }),
            1 => Err(RequestError::ServerError { status: 500, reason }),
            2 => Err(RequestError::Denied { reason }),
            3 if bodies.len() > 3 => Err(RequestError::TooLarge { reason }),
            4 if bodies.len() > 1 => Err(RequestError::Rejected { status: Some(400), reason }),
            5 if bodies.iter().any(|body| body.ends_with('7')) => {
                Err(RequestError::ServerError { status: 500, reason })
            }
            6..=8 => Ok(SinkResponse::AllStored),
            _ => {
                let known = bodies.len() - usize::from(pseudorandom(&[seed, attempt, 2], 9) == 0);
                let verdicts = bodies.iter().zip(0..).take(known).map(|(body, at)| judge(at, body));
                Ok(SinkResponse::Each { results: verdicts.collect(), after })
            }
        }
    });
    remote.groups = groups;
    remote
}

/// The pending bodies in a spool and its group spools.
fn bodies_in(dir: &Path) -> Vec<String> {
    let mut bodies = Vec::new();
    let groups = std::fs::read_dir(dir.join("groups")).into_iter().flatten().flatten();
    for directory in groups.map(|group| group.path()).chain([dir.to_owned()]) {
        let mut spool = Spool::open(&directory, SpoolSettings::default()).unwrap();
        while let Some((entry, chunk)) = spool.read().unwrap() {
            let settled: Vec<_> = spool.acked_events(entry).collect();
            let waits = |at: &usize| !settled.iter().any(|(from, to)| (*from..*to).contains(&(*at as u32)));
            let waiting = (0..chunk.frames.len()).filter(waits);
            bodies.extend(waiting.map(|at| String::from_utf8_lossy(chunk.body(at)).into_owned()));
        }
    }
    bodies
}

/// Runs one sink four times, the last time against a healthy destination, and accounts for every event.
fn run_scenario(seed: u64) {
    let groups = [Grouping::None, Grouping::Requests, Grouping::Events][pseudorandom(&[seed, 1], 3) as usize];
    let has_spool = pseudorandom(&[seed, 2], 4) > 0;
    let delivery = DeliveryOptions {
        in_flight: [1, 2, 4][pseudorandom(&[seed, 3], 3) as usize],
        events: 1 + pseudorandom(&[seed, 4], 20) as usize,
        give_up_after: Duration::from_millis(30),
        ..fast_options()
    };
    let dir = tempfile::tempdir().unwrap();
    let mut ends: BTreeMap<String, usize> = BTreeMap::new();
    let mut unsettled: Vec<Vec<String>> = Vec::new();
    let (mut events, mut kills) = (0, 0);
    let mut before: Vec<String> = Vec::new();
    for turn in 0..4 {
        let is_last = turn == 3;
        let mut all = std::mem::take(&mut unsettled);
        for batch in 0..pseudorandom(&[seed, 5, turn], 40) {
            let of = |n| {
                format!(
                    "{}:{}",
                    b"abcdef"[pseudorandom(&[seed, turn, batch, n], 6) as usize] as char,
                    events + n
                )
            };
            let len = pseudorandom(&[seed, 6, turn, batch], 20);
            all.push((0..len).map(of).collect());
            events += len;
        }
        let remote = if is_last {
            ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored))
        } else {
            flaky_sink(seed + turn, groups)
        };
        let remote = ScriptedSink { groups, ..remote };
        let millis = |of: u64, most| Duration::from_millis(pseudorandom(&[seed, of, turn], most));
        let is_killed = !is_last && pseudorandom(&[seed, 7, turn], 3) == 0;
        let timing = Timing {
            open_until: 0,
            pause: millis(8, 12),
            stop: (!is_last).then(|| Duration::from_millis(100) + millis(9, 300)),
            kill: is_killed.then(|| millis(10, 300)),
            import: is_last,
        };
        let spool = has_spool.then(|| Spool::open(dir.path(), SpoolSettings::default()).unwrap());
        let outcome =
            deliver_timed(&remote, &delivery, storage_with(spool), &all, timing, |_| Ok(()), || Ok(()));
        let at = format!("seed {seed}, run {turn}: {:?} {:?}", outcome.ended, outcome.counters);
        for (body, count) in remote.stored() {
            *ends.entry(body).or_default() += count;
        }
        for (body, ..) in &outcome.letters {
            *ends.entry(body.clone()).or_default() += 1;
        }
        kills += usize::from(is_killed);
        assert_eq!(outcome.counters.unaccounted(), 0, "{at}");
        if has_spool && !is_killed {
            let spooled = Spool::inspect(dir.path()).unwrap().events;
            assert_eq!(
                (spooled, outcome.counters.in_flight.get()),
                (outcome.counters.spooled.get(), 0),
                "{at}"
            );
        }
        if has_spool {
            assert_eq!(outcome.counters.dropped.get(), 0, "{at}");
            let mut waiting = ends.clone();
            bodies_in(dir.path()).into_iter().for_each(|body| *waiting.entry(body).or_default() += 1);
            assert!(kills > 0 || waiting.values().all(|count| *count == 1), "{at}");
            for body in &before {
                assert!(waiting.contains_key(body), "{body} lost: {at}");
            }
            before = waiting.into_keys().collect();
        }
        if is_last {
            assert_eq!(outcome.ended, Delivered::All, "{at}");
        }
        let fed = outcome.counters.read.get();
        let mut read = 0;
        for (batch, settled) in all.into_iter().zip(&outcome.acked) {
            // A batch that was never submitted has no receipt.
            let is_fed = read + batch.len() as u64 <= fed;
            read += batch.len() as u64;
            assert!(*settled || !is_fed || is_killed || !has_spool, "{at}");
            if !*settled || !is_fed {
                unsettled.push(batch);
            }
        }
    }
    assert_eq!(ends.len() as u64, events, "seed {seed}");
    if has_spool && kills == 0 {
        assert!(ends.values().all(|count| *count == 1), "seed {seed}: {ends:?}");
    }
}

#[test]
fn every_event_is_stored_or_dead_lettered_under_random_faults() {
    std::thread::scope(|scope| {
        for seed in 0..16 {
            let name = format!("seed {seed}");
            std::thread::Builder::new().name(name).spawn_scoped(scope, move || run_scenario(seed)).unwrap();
        }
    });
}

#[test]
fn groups_waiting_for_a_request_slot_do_not_spin() {
    let dir = tempfile::tempdir().unwrap();
    let of = |n: usize| "abcdefghx".chars().map(move |group| format!("{group}:{n}"));
    let closed = Rejection { status: Some(403), reason: "read-only".into() };
    let judge = move |body: &String| match body.starts_with('x') {
        true => FrameResult::Stored,
        false => FrameResult::Retry(closed.clone()),
    };
    let mut remote = ScriptedSink::new(move |_, bodies| {
        Ok(SinkResponse::Each { results: bodies.iter().map(&judge).collect(), after: None })
    });
    remote.groups = Grouping::Events;
    let all = [(0..10).flat_map(of).collect()];
    assert_eq!(deliver(&remote, &fast_options(), Some(dir.path()), &all, None).ended, Delivered::Spooled(80));
    // Eight groups share four request slots.
    let mut remote = ScriptedSink::new(|_, _| Err(retryable("503")));
    (remote.groups, remote.latency) = (Grouping::Events, Duration::from_millis(100));
    let delivery = DeliveryOptions { events: 3, ..fast_options() };
    let (counters, health, giving_up) =
        (BranchCounters::default(), SinkHealth::default(), AtomicBool::new(false));
    let place = DeliveryContext {
        name: "test",
        counters: &counters,
        health: &health,
        dead_letter: &|_| Ok(()),
        sync_dead_letters: &|| Ok(()),
        dead_letter_bytes: &|| 0,
        giving_up: &giving_up,
        stopping: &giving_up,
        last_retries: &|| None,
        pool: Arc::default(),
        fail_fast: false,
        has_retry_limit: false,
    };
    let spool = Spool::open(dir.path(), SpoolSettings::default()).unwrap();
    let mut queues =
        DeliveryQueues::open(DeliveryQueue::new(&remote, &delivery, place, storage_with(Some(spool))));
    let runtime = crate::base::net::local_runtime().unwrap();
    let turns = runtime.block_on(async {
        let mut attempts = FuturesUnordered::new();
        let (start, mut turns) = (Instant::now(), 0);
        while start.elapsed() < Duration::from_millis(600) {
            let now = Instant::now();
            queues.maintain(now);
            queues.start_requests(&mut attempts, now);
            tokio::select! {
                Some((queue, request, result)) = attempts.next() => queues.handle_result(queue, request, result),
                () = tokio::time::sleep_until(queues.next_wakeup(now)) => {}
            }
            turns += 1;
        }
        turns
    });
    assert!(turns < 150, "{turns}");
}

#[test]
fn full_group_frees_space_for_others_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let line = "x".repeat(30_000);
    let mut remote = ScriptedSink::new(|_, bodies| match bodies[0].starts_with("blue") {
        true => Ok(SinkResponse::AllStored),
        false => Err(retryable("429")),
    });
    remote.groups = Grouping::Requests;
    // The first group fills half of the spool; at shutdown the second has been failing for less than a second.
    let all: Vec<Vec<String>> = (0..100)
        .map(|n| vec![format!("blue:{n}"), format!("{}:{n}:{line}", if n < 25 { "green" } else { "red" })])
        .collect();
    let settings = SpoolSettings { max_size: Size(1 << 20), when_full: WhenFull::Block };
    let spool = Spool::open(dir.path(), settings).unwrap();
    let timing = Timing {
        pause: Duration::from_millis(20),
        stop: Some(Duration::from_millis(580)),
        ..Timing::default()
    };
    let outcome = deliver_timed(
        &remote,
        &fast_options(),
        storage_with(Some(spool)),
        &all,
        timing,
        |_| Ok(()),
        || Ok(()),
    );
    assert!(matches!(outcome.ended, Delivered::Spooled(_)), "{:?} {:?}", outcome.ended, outcome.counters);
    assert_eq!((outcome.counters.in_flight.get(), outcome.counters.unaccounted()), (0, 0));
}

fn throttled() -> RequestError {
    RequestError::Retryable { reason: "429".into(), after: Some(Duration::ZERO) }
}

/// Batches of 30 KB for the group `red`, then one event of `blue`.
fn red_backlog(batches: usize) -> Vec<Vec<String>> {
    let red = (0..batches).map(|n| vec![format!("red:{n}:{}", "x".repeat(30_000))]);
    red.chain([vec!["blue:0".to_owned()]]).collect()
}

/// Imports batches with a spool of 4 MiB, and throttles the events that start with `refused`.
fn import_refusing(refused: &'static str, dir: &Path, all: &[Vec<String>], seconds: u64) -> (usize, Outcome) {
    let mut remote = ScriptedSink::new(move |_, bodies| match bodies[0].starts_with(refused) {
        true => Err(throttled()),
        false => Ok(SinkResponse::AllStored),
    });
    remote.groups = Grouping::Requests;
    let spool =
        Spool::open(dir, SpoolSettings { max_size: Size(4 << 20), when_full: WhenFull::Block }).unwrap();
    let timing = Timing { import: true, stop: Some(Duration::from_secs(seconds)), ..Timing::default() };
    let options = DeliveryOptions {
        in_flight: 1,
        events: 2,
        max_backoff: Duration::from_secs(1),
        initial_backoff: Duration::from_millis(200),
        ..fast_options()
    };
    let outcome =
        deliver_timed(&remote, &options, storage_with(Some(spool)), all, timing, |_| Ok(()), || Ok(()));
    (remote.stored().iter().map(|(_, count)| count).sum(), outcome)
}

#[test]
fn backlog_of_a_refused_group_does_not_hide_other_groups() {
    let dir = tempfile::tempdir().unwrap();
    let (stored, outcome) = import_refusing("red", dir.path(), &red_backlog(55), 10);
    outcome.assert_accounted(56);
    assert_eq!((stored, outcome.ended), (1, Delivered::Spooled(55)));
}

#[test]
fn no_group_is_evicted_while_all_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for all in [red_backlog(110), Vec::new()] {
        assert_eq!(import_refusing("", dir.path(), &all, 2).1.letters.len(), 0);
    }
    let (stored, outcome) = import_refusing("none", dir.path(), &[], 25);
    assert_eq!((stored, outcome.ended, outcome.letters.len()), (111, Delivered::All, 0));
}

#[test]
fn a_run_of_poison_events_does_not_block_ordered_delivery() {
    for error in
        [retryable("connection closed"), RequestError::ServerError { status: 500, reason: "500".into() }]
    {
        let remote =
            ScriptedSink::new(move |_, bodies| match bodies.iter().any(|body| body.starts_with("bad")) {
                true => Err(error.clone()),
                false => Ok(SinkResponse::AllStored),
            });
        let mut all = batches(40, 5);
        all.insert(0, (0..7).map(|n| format!("bad {n}")).collect());
        let options = DeliveryOptions {
            in_flight: 1,
            events: 5,
            give_up_after: Duration::from_millis(100),
            ..fast_options()
        };
        let outcome = deliver(&remote, &options, None, &all, Some(Duration::from_secs(8)));
        assert_eq!(remote.stored().iter().map(|(_, count)| count).sum::<usize>(), 200);
        outcome.assert_accounted(207);
    }
}

#[test]
fn throttling_does_not_count_against_a_suspect() {
    let tries = AtomicUsize::new(0);
    let remote = ScriptedSink::new(move |_, bodies| {
        match (bodies[0] == "{\"n\":0}").then(|| tries.fetch_add(1, Ordering::SeqCst)) {
            Some(0..6) => Err(RequestError::ServerError { status: 500, reason: "500".into() }),
            Some(6..30) => Err(throttled()),
            _ => Ok(SinkResponse::AllStored),
        }
    });
    let options = DeliveryOptions { events: 1, give_up_after: Duration::ZERO, ..fast_options() };
    assert_eq!(deliver(&remote, &options, None, &batches(200, 5), None).letters, []);
}

#[test]
fn either_group_is_delivered_when_an_outage_ends_only_for_it() {
    for working in ["red", "blue"] {
        let mut remote =
            ScriptedSink::new(move |attempt, bodies| match attempt > 10 && bodies[0].starts_with(working) {
                true => Ok(SinkResponse::AllStored),
                false => Err(throttled()),
            });
        remote.groups = Grouping::Requests;
        let options = DeliveryOptions { in_flight: 1, ..fast_options() };
        deliver(&remote, &options, None, &mixed(1, 5), Some(Duration::from_secs(3)));
        assert_eq!(count_in_group(&remote.stored(), working), 5);
    }
}

#[test]
fn a_job_without_a_spool_gives_up_on_an_outage_after_half_a_minute() {
    for (seconds, has_given_up) in [(29, false), (32, true)] {
        let remote = ScriptedSink::new(|_, _| Err(retryable("503")));
        let timing = Timing { import: true, kill: Some(Duration::from_secs(seconds)), ..Timing::default() };
        let (options, storage) = (fast_options(), storage_with(None));

        let outcome =
            deliver_timed(&remote, &options, storage, &batches(2, 10), timing, |_| Ok(()), || Ok(()));
        assert_eq!(outcome.ended != Delivered::Left("killed".to_owned()), has_given_up);
        assert!(!outcome.acked.contains(&true));
    }
}

#[test]
fn a_spool_does_not_cut_the_linger_time_short() {
    let dir = tempfile::tempdir().unwrap();
    let storage = storage_with(Some(Spool::open(dir.path(), SpoolSettings::default()).unwrap()));
    let options =
        DeliveryOptions::default().with_settings(&serde_json::from_str(r#"{ "linger": "2s" }"#).unwrap());
    let remote = ScriptedSink::new(|_, _| Ok(SinkResponse::AllStored));
    let batches = Vec::from_iter((0..100).map(|number| vec![number.to_string()]));

    let timing = Timing { pause: Duration::from_millis(100), import: true, ..Timing::default() };
    deliver_timed(&remote, &options, storage, &batches, timing, |_| Ok(()), || Ok(())).assert_accounted(100);
    assert_eq!(remote.attempts.load(Ordering::SeqCst), 5);
}
