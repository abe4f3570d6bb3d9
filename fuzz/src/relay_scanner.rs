//! The relay's view of the protocol: the scanner, the call table and the log lines.
//!
//! An input is the length of a read, and the traffic of both directions. The scanner only borrows the bytes, so it cannot
//! change what the relay passes on.

use std::io;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use mcpp::mcp::relay::LogOptions;
use mcpp::mcp::relay::call_log::{CallLog, Transport};
use mcpp::mcp::relay::call_table::{CallTable, Channel};
use mcpp::mcp::relay::log_queue::{ATOMIC_WRITE, LogQueue};
use mcpp::mcp::relay::scanner::{Message, Scanner};
use serde_json::Value;

use super::{events, fixtures};

thread_local! {
    /// A queue and its output. The queue's thread never ends, so all inputs share it.
    static LOG: (LogQueue, Receiver<Vec<u8>>) = {
        let (sender, written) = mpsc::channel();
        (LogQueue::start(move |block| sender.send(block.to_vec()).map_err(io::Error::other)).unwrap(), written)
    };
}

/// Messages do not depend on where reads end, every JSON object is found, and log lines are short and valid.
pub fn check(input: &[u8]) {
    let &[length, ref traffic @ ..] = input else { return };
    let messages = scan(traffic, usize::MAX);
    assert_eq!(messages, scan(traffic, usize::from(length) + 1));
    for line in traffic.split(|byte| *byte == b'\n') {
        if let Ok(Value::Object(_)) = serde_json::from_slice(line) {
            let sizes: Vec<u64> = scan(line, usize::MAX).iter().map(|message| message.size).collect();
            assert_eq!(sizes, [line.trim_ascii().len() as u64]);
        }
    }
    LOG.with(|(queue, written)| {
        let options = LogOptions { arguments: true, results: true, errors: true, ..LogOptions::default() };
        let mut table = CallTable::new(CallLog::start(queue.clone(), options, Transport::Stdio));
        let (channel, mut now) = (Channel::default(), Instant::now());
        for message in &messages {
            table.on_client_message(&channel, message, now);
            table.on_server_message(&channel, message, now);
            now += Duration::from_secs(length.into());
            table.tick(now);
        }
        table.abandon_all(now);
        assert!(!table.has_waiting_client());
        queue.flush();
        for block in written.try_iter() {
            assert!(block.len() < ATOMIC_WRITE);
            String::from_utf8(block).unwrap().split_inclusive('\n').for_each(events::assert_json_line);
        }
    });
}

fn scan(traffic: &[u8], length: usize) -> Vec<Message> {
    let (mut scanner, mut found) = (Scanner::new(true), Vec::new());
    for piece in traffic.chunks(length) {
        scanner.push_lines(piece, |message| found.push(message));
    }
    found
}

/// The recorded sessions, and a call that becomes a task.
pub fn seeds() -> Vec<Vec<u8>> {
    let task = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a","arguments":{"token":"x"},"_meta":{"traceparent":"00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01"}}}
{"jsonrpc":"2.0","id":1,"result":{"resultType":"task","task":{"taskId":"t","status":"working","ttl":1000}}}
[{"jsonrpc":"2.0","id":"2","method":"tasks/get","params":{"taskId":"t"}}]
{"jsonrpc":"2.0","id":"2","result":{"taskId":"t","status":"failed","statusMessage":"x","error":{"code":1}}}
{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":1}}"#;
    let mut traffic = Vec::new();
    // A recorded line is `TIME STREAM TEXT`.
    for line in
        fixtures::read("fixtures/samples", ".wire.log").concat().split_inclusive(|byte| *byte == b'\n')
    {
        traffic.extend_from_slice(line.splitn(3, |byte| *byte == b' ').last().unwrap());
    }
    let pieces = fixtures::pieces(&traffic).into_iter().chain([task.into()]);
    pieces.map(|piece| [&[6], &piece[..]].concat()).collect()
}
