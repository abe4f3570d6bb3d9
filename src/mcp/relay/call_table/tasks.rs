//! Calls that have become tasks. Such a call has the outcome of its task, and fails if the client cancels the task or the server
//! forgets it.

use std::time::{Duration, Instant};

use super::{CallEnd, CallTable, Channel, Link, MAX_AGE, Reporter, Scope, outcome};
use crate::base::event::ErrorClass;
use crate::base::event::error_class::INVALID_PARAMS;
use crate::mcp::relay::scanner::{Answer, Message};

/// How long a completed task waits for its client to fetch the result.
const RESULT_TIMEOUT: Duration = Duration::from_secs(10);

impl<R: Reporter> CallTable<R> {
    /// Applies the state in a handle, the answer to a poll, or a notification.
    pub(super) fn on_task_state(&mut self, channel: &Channel, message: &Message, now: Instant) {
        let Some(serial) = self.find_task(channel, message) else { return };
        let task = &message.task;
        let mut end = task.answer.as_ref().map(outcome).unwrap_or_default();
        match &task.status[..] {
            b"completed" if task.answer.is_some() => {}
            // The result may still have `isError`.
            b"completed" => {
                return self.relink(serial, |call| {
                    let completed_at = *call.completed_at.get_or_insert(now);
                    if call.is_unattended() {
                        call.deadline = completed_at + RESULT_TIMEOUT;
                    }
                });
            }
            b"failed" if end.error.is_some() => {}
            b"failed" => {
                (end.error, end.text) =
                    (Some(ErrorClass::from_text(&task.status_message)), &task.status_message)
            }
            b"cancelled" => end.error = Some(ErrorClass::Cancelled),
            // The server may extend a task's life while it works.
            _ => {
                let ttl = task.ttl_ms.map_or(MAX_AGE, Duration::from_millis).min(MAX_AGE);
                return self.relink(serial, |call| {
                    call.deadline = if call.is_unattended() { now + ttl } else { call.deadline };
                    call.progress.is_new = true;
                });
            }
        }
        self.end(serial, CallEnd { status: channel.status, response: Some(message), ..end }, Some(now));
    }

    /// Applies the answer to a request about a task, if it has no state of the task but still shows its end.
    pub(super) fn on_task_answer(&mut self, request: u64, message: &Message, answer: &Answer, now: Instant) {
        let request = &self.calls[&request];
        let Some(task) = request.subject.and_then(|link| self.find(link, link).next()) else { return };
        let text = String::from_utf8_lossy(&answer.text).to_ascii_lowercase();
        let is_unknown = answer.is_rpc_error
            && text.contains("task")
            && ["not found", "unknown", "expired", "no such"].iter().any(|words| text.contains(words));

        // The error of `tasks/result` may be the tool's own.
        let class = match &*request.method {
            "tasks/get" if answer.code == Some(INVALID_PARAMS) => ErrorClass::Lost,
            _ if is_unknown => ErrorClass::Lost,
            "tasks/cancel"
                if !answer.is_rpc_error && !matches!(&message.task.status[..], b"completed" | b"failed") =>
            {
                ErrorClass::Cancelled
            }
            _ => return,
        };
        self.end(task, CallEnd { error: Some(class), text: &answer.text, ..CallEnd::default() }, Some(now));
    }

    /// Fails the tasks of a session that the server has forgotten.
    pub(super) fn lose_tasks(&mut self, scope: Scope, now: Instant) {
        for serial in self.find_all(Link::Task(scope, 0), Link::Task(scope, u64::MAX)) {
            self.fail(serial, ErrorClass::Lost, None, now);
        }
    }
}
