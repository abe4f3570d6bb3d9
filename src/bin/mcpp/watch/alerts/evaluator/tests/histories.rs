//! Generated histories of one HTTP server, through the relay's call table, its log and the rules.
//!
//! The truth is what the clients have recorded.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::stage_testing as testing;
use mcpp::base::event::{HOUR, Origin, SharedOrigin};
use mcpp::mcp::calls::counter::ActivityCounter;
use mcpp::mcp::relay::LogOptions;
use mcpp::mcp::relay::call_log::{CallLog, Transport};
use mcpp::mcp::relay::call_table::{AccessRequest, CallTable, Channel, ExchangeEnd, Scope};
use mcpp::mcp::relay::log_queue::LogQueue;
use mcpp::mcp::relay::scanner::Scanner;
use mcpp::pipeline::stages::Stage;

/// The clients begin after the host's first minute.
const BEGIN: Nanos = START + MINUTE;

/// The time after which the official TypeScript client gives up a request.
const CLIENT_TIMEOUT: Nanos = MINUTE;

/// An outage is this long at least, and fails this many attempts.
const OUTAGE: (Nanos, Nanos) = (2 * MINUTE, 10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum ProtocolStep {
    SignIn,
    Request(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Failure {
    Status(u16),
    /// A page with status 200.
    Page,
    Cut,
    RpcError,
    /// A result that lacks its members.
    InvalidResult,
    ToolError,
    ChangedSchema,
    HangUntilTimeout,
    HangForever,
    /// Like `HangForever`, while another call of the tool reports progress.
    HangBesideProgress,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harmless {
    /// It gets this status for its request without a session.
    HealthChecker(u16),
    Strangers,
    Pings,
    Probes,
    Mistakes,
    RareFailures,
    Progress,
    /// One call waits for a person from the start, and for ever.
    ForgottenQuestion,
    WaitingForPerson,
}

struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        (self.0 % sides as u64) as usize
    }

    fn is_one_in(&mut self, sides: usize) -> bool {
        self.roll(sides) == 0
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.roll(all.len())]
    }
}

#[derive(Debug)]
struct Scenario {
    fault: Option<(ProtocolStep, Failure)>,
    work: &'static str,
    tools: usize,
    /// The time between two attempts.
    interval: Nanos,
    /// Whether each attempt begins with the sign-in.
    reconnects: bool,
    harmless: Vec<Harmless>,
}

impl Scenario {
    fn generate(seed: u64) -> Scenario {
        use {Failure::*, Harmless::*, ProtocolStep::*};
        let mut dice = Dice(seed);

        let work = dice.pick(&["tools/call", "tools/call", "resources/read", "prompts/get"]);
        let steps = [SignIn, Request("initialize"), Request("tools/list"), Request(work), Request(work)];
        let step = dice.pick(&steps);
        let mut failures = vec![Status(500), Status(502), Status(429), Status(401), Cut, HangUntilTimeout];
        if step != SignIn {
            failures.extend([Status(403), Status(404), Page, RpcError, InvalidResult, HangForever]);
        }
        if step == Request("resources/read") {
            failures.push(ChangedSchema);
        }
        if step == Request("tools/call") {
            failures.extend([ToolError, ChangedSchema, HangBesideProgress]);
        }
        let fault = (!dice.is_one_in(3)).then(|| (step, dice.pick(&failures)));

        let per_minute = match seed {
            _ if seed % 500 == 207 => 6_000,
            _ if seed % 100 == 7 => 300,
            _ => dice.pick(&[1, 1, 4, 12]),
        };
        let kinds = [
            HealthChecker(dice.pick(&[400, 404, 422, 500])),
            Strangers,
            Pings,
            Probes,
            Mistakes,
            RareFailures,
            Progress,
            ForgottenQuestion,
            WaitingForPerson,
        ];
        // Six minutes for each call would leave no success before the fault, or exceed the table.
        let is_possible = |kind: &Harmless| {
            fault.is_none() && per_minute < 1_000 || !matches!(kind, Progress | WaitingForPerson)
        };
        let is_partial = fault.is_some_and(|(_, failure)| failure == HangBesideProgress);
        Scenario {
            fault,
            work,
            tools: if is_partial { 1 } else { dice.pick(&[1, 3, 20]) },
            interval: MINUTE / per_minute,
            reconnects: fault.is_some() && step != Request(work) || per_minute < 100 && dice.is_one_in(2),
            harmless: kinds.into_iter().filter(|kind| dice.is_one_in(3) && is_possible(kind)).collect(),
        }
    }

    /// The start and the end of the fault. Each tool is called before it.
    fn period(&self) -> (Nanos, Nanos) {
        let start = BEGIN + (self.interval * self.tools.max(3) as Nanos).max(10 * SECOND);
        (start, start + OUTAGE.0.max(OUTAGE.1 * self.interval) + CLIENT_TIMEOUT)
    }

    fn has(&self, kind: Harmless) -> bool {
        self.harmless.contains(&kind)
    }
}

/// A valid result of any of the methods.
fn success() -> Value {
    json!({
        "protocolVersion": "2025-11-25", "capabilities": {}, "serverInfo": { "name": "shop", "version": "1" },
        "tools": [{ "name": "tool0", "inputSchema": { "type": "object" } }], "content": [], "contents": [], "messages": [],
    })
}

type Action = Box<dyn FnOnce(&mut Simulation)>;

/// A server behind a relay, and its clients.
struct Simulation {
    table: CallTable<CallLog>,
    origin: Instant,
    now: Nanos,
    exchanges: u64,
    session: Option<u64>,
    agenda: BTreeMap<Nanos, Vec<Action>>,
    /// The clients' record: the start of each attempt, and whether the server has failed it.
    record: Vec<(Nanos, bool)>,
}

impl Simulation {
    fn instant(&self) -> Instant {
        self.origin + Duration::from_nanos((self.now - BEGIN) as u64)
    }

    fn after(&mut self, delay: Nanos, action: impl FnOnce(&mut Simulation) + 'static) {
        self.agenda.entry(self.now + delay).or_default().push(Box::new(action));
    }

    fn advance(&mut self, until: Nanos) {
        while let Some(due) = self.agenda.first_entry().filter(|due| *due.key() <= until) {
            let (time, actions) = due.remove_entry();
            (self.now, self.table.reporter.simulated_time) = (time, Some(time));
            actions.into_iter().for_each(|action| action(self));
        }
        (self.now, self.table.reporter.simulated_time) = (until, Some(until));
    }

    fn repeat(&mut self, interval: Nanos, action: impl Fn(&mut Simulation) + 'static) {
        self.after(interval, move |simulation| {
            action(simulation);
            simulation.repeat(interval, action);
        });
    }

    fn connect(&mut self, session: Option<u64>) -> Channel {
        self.exchanges += 1;
        let scope = session.map_or(Scope::Exchange(self.exchanges), Scope::Session);
        Channel { scope, exchange: self.exchanges, credentials: 1, ..Channel::default() }
    }

    fn client_says(&mut self, channel: &Channel, message: Value) {
        let now = self.instant();
        Scanner::new(false)
            .push(message.to_string().as_bytes(), |one| self.table.on_client_message(channel, &one, now));
    }

    fn server_says(&mut self, channel: &Channel, mut message: Value) {
        message["jsonrpc"] = json!("2.0");
        let now = self.instant();
        Scanner::new(false)
            .push(message.to_string().as_bytes(), |one| self.table.on_server_message(channel, &one, now));
    }

    /// Sends a request, whose id and progress token are the number of its exchange.
    fn request(&mut self, channel: &Channel, method: &str, name: &str) {
        let id = channel.exchange;
        let params = json!({ "name": name, "_meta": { "progressToken": id } });
        self.client_says(channel, json!({ "id": id, "method": method, "params": params }));
    }

    fn answer(&mut self, mut channel: Channel, key: &str, value: Value) {
        channel.status = Some(StatusCode::OK);
        self.server_says(&channel, json!({ "id": channel.exchange, key: value }));
        self.end(channel, Some(200), ExchangeEnd::Complete);
    }

    fn end(&mut self, mut channel: Channel, status: Option<u16>, end: ExchangeEnd) {
        channel.status = status.map(|status| StatusCode::from_u16(status).unwrap());
        self.table.on_exchange_end(&channel, end, None, self.instant());
    }

    fn fail(&mut self, channel: Channel, failure: Failure) {
        let error = |code, text| json!({ "code": code, "message": text });
        match failure {
            Failure::Status(status) => self.end(channel, Some(status), ExchangeEnd::Complete),
            Failure::Page => self.end(channel, Some(200), ExchangeEnd::Complete),
            Failure::Cut => self.end(channel, Some(200), ExchangeEnd::Broken),
            Failure::RpcError => self.answer(channel, "error", error(-32603, "the database is gone")),
            Failure::ChangedSchema => self.answer(channel, "error", error(-32602, "Invalid arguments")),
            Failure::InvalidResult => self.answer(channel, "result", json!({})),
            Failure::ToolError => self.answer(channel, "result", json!({ "isError": true })),
            Failure::HangForever => {}
            Failure::HangBesideProgress => {
                let other = self.connect(self.session);
                self.request(&other, "tools/call", "tool0");
                self.serve_slowly(other, Harmless::Progress);
            }
            Failure::HangUntilTimeout => self.after(CLIENT_TIMEOUT, move |simulation| {
                let params = json!({ "requestId": channel.exchange, "reason": "Request timed out" });
                simulation
                    .client_says(&channel, json!({ "method": "notifications/cancelled", "params": params }));
                simulation.end(channel, None, ExchangeEnd::ClientLeft);
            }),
        }
    }

    fn sign_in(&mut self, failure: Option<Failure>) {
        let (delay, status) = match failure {
            None => (0, Some(200)),
            Some(Failure::Status(status)) => (0, Some(status)),
            Some(Failure::Cut) => (0, None),
            Some(_) => (CLIENT_TIMEOUT, None),
        };
        let status = status.map(|status| StatusCode::from_u16(status).unwrap());
        let channel = Channel { status, ..self.connect(None) };
        self.after(delay, move |simulation| {
            simulation.table.on_access_end(AccessRequest::Token, &channel, ExchangeEnd::Complete)
        });
    }

    /// Opens a session, unless one of its steps fails.
    fn handshake(&mut self, failure_of: impl Fn(ProtocolStep) -> Option<Failure>) -> Option<u64> {
        let failure = failure_of(ProtocolStep::SignIn);
        self.sign_in(failure);
        let mut session = None;
        for method in ["initialize", "tools/list"].into_iter().filter(|_| failure.is_none()) {
            let channel = self.connect(session);
            self.request(&channel, method, "");
            if let Some(failure) = failure_of(ProtocolStep::Request(method)) {
                self.fail(channel, failure);
                return None;
            }

            if session.is_none() {
                session = Some(channel.exchange);
                self.table.on_session_start(channel.scope, Scope::Session(channel.exchange));
            }
            self.answer(channel, "result", success());
        }
        session
    }

    fn attempt(&mut self, scenario: &Scenario, number: usize) {
        let (start, end) = scenario.period();
        let fault = scenario.fault.filter(|_| (start..end).contains(&self.now));
        let failure_of = |step| fault.filter(|(own, _)| *own == step).map(|(_, failure)| failure);
        self.record.push((self.now, fault.is_some()));

        let session = self.session.filter(|_| !scenario.reconnects).or_else(|| self.handshake(failure_of));
        if session.is_none() {
            return;
        }
        self.session = session;

        let (channel, name) = (self.connect(session), format!("tool{}", number % scenario.tools));
        self.request(&channel, scenario.work, &name);
        match failure_of(ProtocolStep::Request(scenario.work)) {
            Some(failure) => return self.fail(channel, failure),
            None if scenario.has(Harmless::RareFailures) && number % 47 == 23 => {
                self.fail(channel, Failure::RpcError)
            }
            None if scenario.has(Harmless::Progress) => self.serve_slowly(channel, Harmless::Progress),
            None if scenario.has(Harmless::WaitingForPerson) => {
                self.serve_slowly(channel, Harmless::WaitingForPerson)
            }
            None => self.answer(channel, "result", success()),
        }

        if scenario.has(Harmless::Mistakes) {
            let channel = self.connect(session);
            self.request(&channel, scenario.work, &name);
            self.fail(channel, Failure::ChangedSchema);
        }
    }

    /// Answers after six minutes.
    fn serve_slowly(&mut self, channel: Channel, kind: Harmless) {
        let id = channel.exchange;
        if kind == Harmless::WaitingForPerson {
            self.server_says(&channel, json!({ "id": id, "method": "elicitation/create" }));
        }
        for step in (1..9).filter(|_| kind == Harmless::Progress) {
            let message = json!({ "method": "notifications/progress", "params": { "progressToken": id } });
            let channel = channel.clone();
            self.after(step * 40 * SECOND, move |simulation| simulation.server_says(&channel, message));
        }

        self.after(6 * MINUTE, move |simulation| {
            simulation.client_says(&channel, json!({ "id": id, "result": { "action": "accept" } }));
            simulation.answer(channel, "result", success());
        });
    }

    fn start_bystander(&mut self, kind: Harmless) {
        match kind {
            Harmless::HealthChecker(status) => self.repeat(10 * SECOND, move |simulation| {
                let channel = simulation.connect(None);
                simulation.request(&channel, "tools/list", "");
                simulation.fail(channel, Failure::Status(status));
            }),
            Harmless::Strangers => self.repeat(12 * SECOND, |simulation| {
                let channel = Channel { credentials: 0, ..simulation.connect(None) };
                simulation.request(&channel, "initialize", "");
                simulation.fail(channel, Failure::Status(401));
            }),
            Harmless::Pings => self.repeat(30 * SECOND, |simulation| {
                let channel = simulation.connect(simulation.session);
                simulation.request(&channel, "ping", "");
                simulation.answer(channel, "result", success());
            }),
            Harmless::Probes => self.repeat(15 * SECOND, |simulation| {
                let channel = Channel { is_probe: true, ..simulation.connect(Some(0)) };
                simulation.request(&channel, "tools/list", "");
                simulation.fail(channel, Failure::Status(404));
            }),
            Harmless::ForgottenQuestion => self.after(SECOND, |simulation| {
                let channel = simulation.connect(simulation.session);
                simulation.request(&channel, "tools/call", "ask");
                simulation.server_says(&channel, json!({ "id": "question", "method": "elicitation/create" }));
            }),
            _ => {}
        }
    }
}

/// Returns the relay's lines and the clients' record, up to `end`.
fn simulate(scenario: &Scenario, end: Nanos) -> (String, Vec<(Nanos, bool)>) {
    let (sender, blocks) = mpsc::channel();
    let queue =
        LogQueue::start(move |block| sender.send(block.to_vec()).map_err(std::io::Error::other)).unwrap();
    queue.lift_limits();
    let mut simulation = Simulation {
        table: CallTable::new(CallLog::start(queue.clone(), LogOptions::default(), Transport::Http)),
        origin: Instant::now(),
        now: BEGIN,
        exchanges: 0,
        session: None,
        agenda: BTreeMap::new(),
        record: Vec::new(),
    };

    simulation.repeat(SECOND, |simulation| simulation.table.tick(simulation.instant()));
    scenario.harmless.iter().for_each(|kind| simulation.start_bystander(*kind));
    for (number, time) in (BEGIN + 1..end).step_by(scenario.interval as usize).enumerate() {
        simulation.advance(time);
        simulation.attempt(scenario, number);
    }
    simulation.advance(end);

    queue.push(Box::from(*b"\0"), true);
    let mut log = Vec::new();
    while log.pop_if(|last| *last == 0).is_none() {
        log.extend(blocks.recv().unwrap());
    }
    (String::from_utf8(log).unwrap(), simulation.record)
}

fn time_of(line: &str) -> Nanos {
    let time = chrono::DateTime::parse_from_rfc3339(line.split('"').nth(3).unwrap()).unwrap();
    time.timestamp_nanos_opt().unwrap()
}

/// Returns what the rules have got wrong.
fn check(scenario: &Scenario, stages: &[Stage; 2]) -> Result<(), String> {
    let (start, end) = scenario.period();
    let last = end + (2 * scenario.interval).max(2 * STEP) + LATENESS + STEP;
    let (log, record) = simulate(scenario, last);
    let first_failure = record.iter().find(|(_, has_failed)| *has_failed).map(|(time, _)| *time);

    let mut host = Host::new("{}");
    let mut states = stages.each_ref().map(testing::start);
    let counter = ActivityCounter::new(STEP, Some(HOUR), "team");
    let origin =
        Origin { deployment: Some("web".into()), template: Some("github".into()), ..Origin::default() };
    // The first line has the system's time.
    let mut lines = log.lines().skip(1).peekable();

    let mut has_paged = false;
    while host.seen.now < last {
        let now = host.seen.now + STEP;
        let mut batch = testing::batch(&Vec::from_iter(std::iter::from_fn(|| {
            lines.next_if(|line| time_of(line) <= now)
        })));
        batch.origins[0] = SharedOrigin::new(origin.clone());
        (batch.read_at, batch.processed_at) = (now, now);
        stages
            .iter()
            .zip(&mut states)
            .for_each(|(stage, state)| testing::apply_with(stage, state, &mut batch));
        counter.count(&mut host.counts, &batch);
        host.step();

        let page = host.evaluator.alerts(true).find(|alert| alert.label("severity") == Some("critical"));
        match page {
            Some(page) if first_failure.is_none_or(|first| now < first) => {
                return Err(format!("false page: {}", page.annotations["summary"]));
            }
            Some(_) => has_paged |= now <= end + LATENESS,
            None => {}
        }
    }

    if first_failure.is_some() && !has_paged {
        return Err(format!("missed an outage of {} s", (end - start) / SECOND));
    }
    match host.evaluator.alerts(true).find(|alert| alert.name() == "requests_refused") {
        Some(alert) => Err(format!("still firing: {}", alert.annotations["summary"])),
        None => Ok(()),
    }
}

fn reading_stages() -> [Stage; 2] {
    [("parse", "auto"), ("extract", "tools")].map(|(kind, how)| testing::stage(kind, how.into()).unwrap())
}

fn check_histories(count: u64) {
    let stages = reading_stages();
    let fault_of = |seed| {
        let scenario = Scenario::generate(seed);
        check(&scenario, &stages).err().map(|fault| format!("{seed}: {fault}; {scenario:?}"))
    };
    let faults = Vec::from_iter((0..count).filter_map(fault_of));
    assert!(faults.is_empty(), "{} wrong:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn each_outage_of_a_hundred_histories_pages_and_nothing_else_does() {
    check_histories(100);
}

#[test]
fn an_outage_pages_if_its_first_refusals_share_a_window_with_successes() {
    for step in [ProtocolStep::SignIn, ProtocolStep::Request("initialize")] {
        for work in ["tools/call", "resources/read"] {
            let fault = Some((step, Failure::Status(401)));
            let scenario = Scenario {
                fault,
                work,
                tools: 1,
                interval: 2 * SECOND,
                reconnects: true,
                harmless: Vec::new(),
            };
            assert_eq!(check(&scenario, &reading_stages()), Ok(()), "{scenario:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_outage_of_a_thousand_histories_pages_and_nothing_else_does() {
    check_histories(1000);
}
