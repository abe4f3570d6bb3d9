use serde_json::{Value, json};

use super::*;
use crate::mcp::relay::scanner::Scanner;

/// Each change of a tool call as `tool outcome [seconds]`.
impl Reporter for Vec<String> {
    fn notify(&mut self, _: Notice<'_>) {}

    fn report(&mut self, call: &Call, event: CallEvent<'_>) -> bool {
        self.push(match event {
            _ if !call.is_tool_call() => return true,
            CallEvent::Running(age) => format!("{} running {}", call.tool, age.as_secs()),
            CallEvent::Progress => format!("{} progress", call.tool),
            CallEvent::Refused(..) => return true,
            CallEvent::Withdrawn => format!("{} withdrawn", call.tool),
            CallEvent::Ended(end) => {
                let seconds = end.duration.map(|took| format!(" {}", took.as_secs())).unwrap_or_default();
                format!("{} {}{seconds}", call.tool, end.error.map_or("ok", ErrorClass::as_str))
            }
        });
        true
    }
}

struct Traffic {
    table: CallTable<Vec<String>>,
    now: Instant,
    channel: Channel,
}

impl Traffic {
    fn new() -> Traffic {
        Traffic { table: CallTable::new(Vec::new()), now: Instant::now(), channel: Channel::default() }
    }

    /// Continues on an HTTP exchange.
    fn on(&mut self, exchange: u64, session: Option<u64>) -> &mut Traffic {
        let scope = session.map_or(Scope::Exchange(exchange), Scope::Session);
        self.channel = Channel { scope, exchange, ..Channel::default() };
        self
    }

    fn client(&mut self, message: Value) -> &mut Traffic {
        let Traffic { table, now, channel } = self;
        Scanner::new(false)
            .push(message.to_string().as_bytes(), |one| table.on_client_message(channel, &one, *now));
        self
    }

    fn server(&mut self, mut message: Value) -> &mut Traffic {
        message["jsonrpc"] = json!("2.0");
        let Traffic { table, now, channel } = self;
        Scanner::new(false)
            .push(message.to_string().as_bytes(), |one| table.on_server_message(channel, &one, *now));
        self
    }

    fn call(&mut self, id: impl Into<Value>, tool: &str) -> &mut Traffic {
        self.client(json!({ "id": id.into(), "method": "tools/call", "params": { "name": tool } }))
    }

    fn answer(&mut self, id: impl Into<Value>, result: Value) -> &mut Traffic {
        self.server(json!({ "id": id.into(), "result": result }))
    }

    fn cancel(&mut self, id: u64) -> &mut Traffic {
        self.client(json!({ "method": "notifications/cancelled", "params": { "requestId": id } }))
    }

    fn end(&mut self, status: Option<u16>, end: ExchangeEnd, last_event: Option<u64>) -> &mut Traffic {
        self.channel.status = status.map(|status| StatusCode::from_u16(status).unwrap());
        self.table.on_exchange_end(&self.channel, end, last_event, self.now);
        self
    }

    fn wait(&mut self, seconds: u64) -> &mut Traffic {
        self.now += Duration::from_secs(seconds);
        self.table.tick(self.now);
        self
    }

    /// Checks the changes since the last check.
    #[track_caller]
    fn expect(&mut self, changes: &[&str]) -> &mut Traffic {
        assert_eq!(std::mem::take(&mut self.table.reporter), changes);
        self
    }

    #[track_caller]
    fn expect_empty(&self) {
        assert!(self.table.calls.is_empty() && self.table.links.is_empty(), "{:?}", self.table);
    }
}

#[test]
fn only_the_servers_response_with_the_same_id_ends_a_call() {
    let mut t = Traffic::new();
    t.call(3, "slow").call("3", "ship").wait(2);
    t.server(json!({ "id": 3, "method": "roots/list" })).client(json!({ "id": 3, "result": {} }));
    t.server(json!({ "method": "notifications/cancelled", "params": { "requestId": 3 } })).expect(&[]);
    t.answer("3", json!({ "isError": true })).expect(&["ship tool 2"]);
    t.server(json!({ "id": 3, "error": { "code": -32602, "message": "Tool 'slow' not found" } }));
    t.answer(3, json!({ "content": [] })).expect(&["slow unknown_tool 2"]).expect_empty();
}

#[test]
fn a_number_that_returns_as_text_and_an_error_without_an_id_end_their_calls() {
    let mut t = Traffic::new();
    t.call(2, "echoed").answer("2", json!({ "content": [] })).expect(&["echoed ok 0"]);

    t.on(1, None).call(3, "broken").channel.status = Some(StatusCode::OK);
    t.server(json!({ "id": null, "error": { "code": -32602, "message": "no such city" } }));
    t.expect(&["broken invalid_params 0"]).expect_empty();
}

#[test]
fn equal_ids_of_different_sessions_and_exchanges_stay_apart() {
    let mut t = Traffic::new();
    t.on(1, Some(7))
        .call(1, "a")
        .on(2, Some(8))
        .call(1, "b")
        .on(3, None)
        .call(1, "c")
        .on(4, Some(7))
        .call(1, "d");
    t.on(5, Some(9)).cancel(1).expect(&[]);
    t.on(4, Some(7))
        .answer(1, json!({ "content": [] }))
        .on(6, Some(8))
        .cancel(1)
        .on(3, None)
        .answer(1, json!({ "content": [] }));
    t.table.on_session_end(Scope::Session(7), false, t.now);
    t.expect(&["d ok 0", "b cancelled 0", "c ok 0", "a lost 0"]).expect_empty();
}

#[test]
fn hung_call_is_announced_once_and_a_repeated_round_is_withdrawn() {
    let (mut t, again) = (Traffic::new(), json!({ "resultType": "input_required" }));
    t.call(1, "ask").answer(1, again.clone()).call(2, "ask").wait(9).expect(&[]);
    t.wait(1).wait(5).expect(&["ask running 10"]).answer(2, again).expect(&["ask withdrawn"]);
    t.call(3, "ask")
        .wait(1)
        .answer(3, json!({ "resultType": "complete", "content": [] }))
        .expect(&["ask ok 1"])
        .expect_empty();
}

#[test]
fn task_ends_with_its_first_final_state() {
    let mut t = Traffic::new();
    for (id, tool) in [(1, "result"), (2, "polled"), (3, "notified"), (4, "forgotten")] {
        t.call(id, tool)
            .answer(id, json!({ "task": { "taskId": tool, "status": "working", "ttl": 60_000 } }));
    }
    t.call(5, "extension")
        .answer(5, json!({ "resultType": "task", "taskId": "e", "status": "working", "ttlMs": null }));
    t.wait(20).answer(6, json!({ "taskId": "polled", "status": "input_required" })).expect(&[]);

    let ask = |id: u64| json!({ "id": id, "method": "tasks/result", "params": { "taskId": "result" } });
    t.client(ask(7))
        .cancel(7)
        .client(ask(8))
        .answer(8, json!({ "isError": true }))
        .expect(&["result tool 20"]);
    t.answer(9, json!({ "taskId": "polled", "status": "completed" }));
    t.answer(10, json!({ "taskId": "polled", "status": "completed" })).expect(&[]);
    t.server(json!({ "method": "notifications/tasks/status", "params": { "taskId": "notified", "status": "cancelled" } }));
    t.answer(11, json!({ "taskId": "e", "status": "completed", "result": { "isError": true } }));
    t.expect(&["notified cancelled 20", "extension tool 20"])
        .wait(40)
        .expect(&["polled ok 20", "forgotten ok"])
        .expect_empty();
}

#[test]
fn task_fails_if_it_is_cancelled_or_forgotten() {
    let mut t = Traffic::new();
    for (id, tool) in [(1, "stopped"), (2, "late"), (3, "forgotten"), (4, "unreachable")] {
        t.call(id, tool).answer(id, json!({ "resultType": "task", "taskId": tool, "status": "working" }));
    }
    let ask = |id: u64, method: &str, task: &str| json!({ "id": id, "method": method, "params": { "taskId": task } });
    let error =
        |id: u64, code: i64, text: &str| json!({ "id": id, "error": { "code": code, "message": text } });

    t.client(ask(5, "tasks/cancel", "stopped")).answer(5, json!({})).expect(&["stopped cancelled 0"]);
    t.client(ask(6, "tasks/cancel", "late")).answer(6, json!({ "taskId": "late", "status": "completed" }));
    t.client(ask(7, "tasks/get", "forgotten")).server(error(7, -32602, "Task not found"));
    t.client(ask(8, "tasks/get", "unreachable")).server(error(8, -32603, "the store is busy"));
    t.expect(&["forgotten lost 0"]);
    t.client(ask(9, "tasks/result", "late")).answer(9, json!({ "isError": true })).expect(&["late tool 0"]);
}

#[test]
fn task_does_not_expire_while_its_client_asks() {
    let mut t = Traffic::new();
    for (id, tool) in [(1, "polled"), (2, "awaited")] {
        t.call(id, tool).answer(id, json!({ "task": { "taskId": tool, "status": "working", "ttl": 5000 } }));
    }
    t.client(json!({ "id": 3, "method": "tasks/result", "params": { "taskId": "awaited" } }));
    t.answer(4, json!({ "taskId": "polled", "status": "working", "ttl": 60_000 })).wait(30);
    t.answer(5, json!({ "taskId": "polled", "status": "failed" }));
    t.table.abandon_all(t.now);
    t.expect(&["awaited running 30", "awaited progress", "polled tool 30", "awaited lost 30"]).expect_empty();
}

#[test]
fn task_without_a_session_is_found_from_another_exchange() {
    let mut t = Traffic::new();
    t.on(1, None).call(1, "a").answer(1, json!({ "resultType": "task", "taskId": "t", "status": "working" }));
    t.end(Some(200), ExchangeEnd::Complete, None).expect(&[]);
    t.on(2, None).answer(1, json!({ "taskId": "t", "status": "failed", "error": { "code": -32603 } }));
    t.expect(&["a protocol 0"]).expect_empty();
}

#[test]
fn unanswered_call_is_settled_by_the_end_of_its_exchange() {
    use ExchangeEnd::*;
    for (version, session, status, end, expected) in [
        ("2025-11-25", None, Some(429), Complete, &["a protocol 0"][..]),
        ("2025-11-25", None, Some(500), Broken, &["a protocol 0"]),
        ("2025-11-25", None, Some(200), Complete, &["a protocol 0"]),
        ("2025-11-25", None, Some(200), Opaque, &["a ok 0"]),
        ("2025-11-25", None, Some(202), Complete, &["a ok"]),
        ("2025-11-25", Some(1), Some(200), StreamClosed, &["a lost 0"]),
        ("2025-11-25", Some(1), None, Broken, &["a lost 0"]),
        ("2025-11-25", None, None, ClientLeft, &["a cancelled 0"]),
        ("2025-11-25", Some(1), Some(200), ClientLeft, &["a cancelled 0"]),
        ("2026-07-28", None, None, ClientLeft, &["a cancelled 0"]),
    ] {
        let mut t = Traffic::new();
        t.on(1, session).channel.version = Some(version.into());
        t.call(1, "a").end(status, end, None).wait(2).expect(expected).expect_empty();
    }
}

#[test]
fn resumed_stream_keeps_its_calls_and_a_replayed_answer_counts_once() {
    for session in [Some(7), None] {
        let mut t = Traffic::new();
        t.on(1, session).call(1, "a").end(Some(200), ExchangeEnd::StreamClosed, Some(41)).wait(5).expect(&[]);
        t.on(2, session);
        t.channel.scope = t.table.on_resume(&t.channel, 41);
        t.wait(600)
            .answer(1, json!({ "content": [] }))
            .answer(1, json!({ "content": [] }))
            .expect(&["a running 605", "a ok 605"]);

        t.on(3, session).call(2, "b").end(Some(200), ExchangeEnd::Broken, Some(42));
        t.wait(RESUME_TIMEOUT.as_secs()).expect(&["b lost"]).expect_empty();
    }
}

#[test]
fn open_calls_and_remembered_clients_are_bounded() {
    let mut t = Traffic::new();
    for id in 0..MAX_OPEN_CALLS as u64 / 2 + 2 {
        t.on(id + 1, Some(xxh3_64(&id.to_le_bytes())))
            .client(json!({ "id": 0, "method": "initialize" }))
            .call(1, &format!("t{id}"));
    }
    t.expect(&["t0 lost 0", "t1 lost 0"]);
    assert_eq!((t.table.calls.len(), t.table.sessions.len()), (MAX_OPEN_CALLS, sessions::MAX_SESSIONS));
    assert_eq!(t.table.sessions.values().map(|session| session.exchange).min(), Some(4_099));
    t.wait(MAX_AGE.as_secs()).expect_empty();
    assert_eq!(t.table.reporter.len(), MAX_OPEN_CALLS / 2);
}

#[test]
fn cancellation_without_a_session_ends_the_oldest_call_of_its_address() {
    let mut t = Traffic::new();
    for (exchange, address, tool) in [(1, 1, "other"), (2, 2, "old"), (3, 2, "new")] {
        t.on(exchange, None).channel.address = Some([10, 0, 0, address].into());
        t.call(1, tool);
    }
    t.on(4, None).channel.address = Some([10, 0, 0, 2].into());
    t.wait(5)
        .cancel(2)
        .cancel(1)
        .on(2, None)
        .answer(1, json!({ "content": [] }))
        .expect(&["old cancelled 5"]);
}

#[test]
fn refused_call_is_a_failure_unless_it_is_repeated_or_a_strangers() {
    let mut t = Traffic::new();
    let refuse = |t: &mut Traffic, exchange, session, id: u64, tool, status| {
        t.on(exchange, session).call(id, tool).end(Some(status), ExchangeEnd::Complete, None);
    };
    t.on(1, Some(7)).call(1, "known").answer(1, json!({ "content": [] })).expect(&["known ok 0"]);

    refuse(&mut t, 2, Some(7), 2, "known", 307);
    refuse(&mut t, 3, Some(7), 2, "known", 401);
    t.on(4, Some(7)).call(2, "known").answer(2, json!({ "content": [] })).wait(10).expect(&["known ok 0"]);

    refuse(&mut t, 5, Some(7), 3, "known", 404);
    t.on(6, None).client(json!({ "id": 0, "method": "initialize" }));
    t.table.on_session_start(Scope::Exchange(6), Scope::Session(8));
    t.on(7, Some(8)).call(1, "known").answer(1, json!({ "content": [] })).wait(10).expect(&["known ok 0"]);

    // The call of an older session is another client's.
    refuse(&mut t, 8, Some(7), 4, "known", 400);
    t.on(9, Some(8)).call(2, "known").answer(2, json!({ "content": [] })).wait(9).expect(&["known ok 0"]);
    t.wait(1).expect(&["known protocol 0"]);

    refuse(&mut t, 10, None, 1, "invented", 401);
    refuse(&mut t, 11, Some(9), 1, "invented", 403);
    refuse(&mut t, 12, Some(7), 5, "since_restart", 400);
    assert!(!t.table.has_waiting_client());
    t.table.abandon_all(t.now);
    t.expect(&[" protocol 0"]).expect_empty();
}

#[test]
fn codes_that_ask_for_a_repetition_count_only_without_one() {
    let error = |id: u64, code: i64| json!({ "id": id, "error": { "code": code, "message": "again" } });
    let mut t = Traffic::new();
    t.call(1, "a").server(error(1, -32042)).wait(60).expect(&[]);
    t.call(2, "a")
        .server(error(2, -32022))
        .call(3, "a")
        .answer(3, json!({ "content": [] }))
        .wait(60)
        .expect(&["a ok 0"]);
    t.call(4, "b").server(error(4, -32020)).wait(10).expect(&["b protocol 0"]);
    t.channel.version = Some("2026-07-28".into());
    t.call(5, "a").server(error(5, -32042)).expect(&["a protocol 0"]).expect_empty();
}

#[test]
fn call_that_stays_open_is_reported_again() {
    let mut t = Traffic::new();
    t.call(1, "a").wait(10).wait(599).expect(&["a running 10"]).wait(1).expect(&["a running 610"]);
}

#[test]
fn progress_and_an_open_question_are_reported_for_their_own_call() {
    let mut t = Traffic::new();
    let export = json!({ "name": "export", "_meta": { "progressToken": "a" } });
    let progress =
        |token| json!({ "method": "notifications/progress", "params": { "progressToken": token } });
    t.on(1, Some(7)).client(json!({ "id": 1, "method": "tools/call", "params": export }));
    t.on(2, Some(7)).call(2, "ask").on(3, Some(7)).call(3, "hung");
    t.wait(10).expect(&["export running 10", "ask running 10", "hung running 10"]);

    t.on(1, Some(7)).server(progress("b")).on(4, Some(8)).server(progress("a")).wait(15).expect(&[]);
    t.on(1, Some(7)).server(progress("a"));
    t.on(2, Some(7)).server(json!({ "id": 0, "method": "elicitation/create" }));
    t.wait(1)
        .expect(&["export progress", "ask progress"])
        .wait(1)
        .expect(&[])
        .wait(14)
        .expect(&["ask progress"]);

    t.on(5, Some(7))
        .client(json!({ "id": 0, "result": {} }))
        .wait(15)
        .expect(&["ask progress"])
        .wait(15)
        .expect(&[]);
    t.cancel(2).expect(&["ask cancelled 71"]);
}

#[test]
fn a_call_that_times_out_while_a_person_is_asked_is_no_failure() {
    let mut t = Traffic::new();
    t.call(1, "ask")
        .server(json!({ "id": 0, "method": "elicitation/create" }))
        .cancel(1)
        .expect(&[])
        .expect_empty();

    t.call(2, "ask").server(json!({ "id": 1, "method": "elicitation/create" }));
    t.answer(2, json!({ "isError": true })).expect(&["ask tool 0"]);
}
