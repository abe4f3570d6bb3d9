//! The words in which servers state the outcome of a call: `ok`, `tool_error`, `DEADLINE_EXCEEDED`.

/// The outcome that a field reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FieldOutcome {
    /// The call has ended without a failure.
    Success,
    /// The call has failed.
    Failure,
    /// The call has not ended.
    InProgress,
}

/// Whether a word says that a call succeeded. `completed` only says that it ended.
pub fn states_success(word: &[u8]) -> bool {
    ["ok", "success", "succeeded", "successful", "no_error"]
        .iter()
        .any(|known| word.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the outcome that a value names, whatever its case and separators. More than two words are prose.
pub fn outcome_word(word: &[u8]) -> Option<FieldOutcome> {
    let mut buf = [0u8; 32];
    let code = buf.get_mut(..word.len())?;
    for (to, from) in code.iter_mut().zip(word) {
        *to = if matches!(from, b' ' | b'.' | b'-') { b'_' } else { from.to_ascii_lowercase() };
    }
    Some(match &*code {
        b"completed" | b"complete" | b"done" | b"finished" => FieldOutcome::Success,
        b"err" | b"fail" | b"timed_out" | b"cancelled" | b"canceled" | b"aborted" | b"rejected"
        | b"invalid" | b"blocked" | b"panic" | b"bad_request" => FieldOutcome::Failure,
        b"started" | b"start" | b"starting" | b"running" | b"pending" | b"begin" | b"in_progress"
        | b"called" => FieldOutcome::InProgress,
        code if states_success(code) => FieldOutcome::Success,
        code if is_failure_code(code) && word.split(|b| *b == b' ').count() <= 2 => FieldOutcome::Failure,
        _ => return None,
    })
}

/// Whether a lower-case word names a kind of failure: `tool_error`, `validationerror`, `invalid_params`.
fn is_failure_code(word: &[u8]) -> bool {
    const ENDINGS: [&str; 14] = [
        "error",
        "errored",
        "failed",
        "failure",
        "exception",
        "timeout",
        "denied",
        "exceeded",
        "unavailable",
        "not_found",
        "unknown_tool",
        "unauthorized",
        "forbidden",
        "rate_limited",
    ];
    let is_code = word.first().is_some_and(u8::is_ascii_alphabetic)
        && word.iter().all(|b| b.is_ascii_alphanumeric() || *b == b'_');
    let is_negated =
        ["no_", "noerror", "not_fail", "without"].iter().any(|no| word.starts_with(no.as_bytes()));
    let is_failure = word.starts_with(b"invalid_")
        || word.starts_with(b"error_")
        || ENDINGS.iter().any(|end| word.ends_with(end.as_bytes()));
    is_code && is_failure && !is_negated
}
