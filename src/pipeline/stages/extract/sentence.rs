//! Reads the sentences in which server authors log calls: `✅ Tool ship done (12ms)`, `Error in tool ship: …`.
//!
//! * A sentence consists of words from a small vocabulary around one other word, the tool name. It starts the message
//!   or follows a header, and ends at the next unknown word.
//! * A sentence that calls the word a tool counts at once. Any other counts only for a tool that the log has named before.

use crate::base::event::{ErrorClass, Level};

use super::observation::{
    CallFormat, CallPhase, NameEvidence, Observation, Observations, Wording, is_name, wording,
};
use super::outcome_words::{FieldOutcome, outcome_word};
use super::phrases::is_level;
use super::quotation::{is_data_key, is_quoted};
use super::record::{RecordView, first_line};
use super::structured::{NON_CALL_WORDS, SentenceFields};
use super::{duration, js_object};

/// Maximum number of bytes read from a message.
const MAX_LENGTH: usize = 1024;

/// Maximum number of words read from a message.
const MAX_WORDS: usize = 24;

/// Labels whose value is the tool's name, wherever they stand in a list.
const TOOL_LABELS: &[&str] = &["toolname", "tool_name"];

/// Labels whose value may be the tool's name.
const NAME_LABELS: &[&str] = &["name", "toolname", "tool_name"];

/// Labels of a call's other details.
const DETAIL_LABELS: &[&str] = &["id", "call_id", "request_id", "session", "session_id", "user", "user_id"];

/// Nouns that form a compound with "tool": `Starting tool manager`, `Received tool definitions`.
#[rustfmt::skip]
const COMPOUNDS: [&str; 44] = [
    "bridge", "cache", "catalog", "chain", "check", "cleanup", "client", "config", "dispatcher", "engine", "executor", "factory",
    "gateway", "handlers", "host", "import", "lookup", "loop", "manager", "metadata", "module", "monitor", "pipeline", "plugin",
    "pool", "process", "provider", "proxy", "queue", "requests", "results", "router", "runner", "runtime", "scheduler", "service",
    "subsystem", "suite", "system", "test", "update", "upgrade", "watcher", "worker",
];

/// The endings of further such nouns: `Tool indexing completed`.
const COMPOUND_ENDINGS: [&str; 3] = ["ing", "tion", "ment"];

/// The meaning of a word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Meaning {
    Tool,
    Start,
    Success,
    Failure,
    /// The sentence is about a result, so it is no start.
    Result,
    Duration(i64),
    Filler,
    /// The key of `key=value`, or a noun that is no tool name.
    Stop,
    Unknown,
}

impl Meaning {
    fn is_verb(self) -> bool {
        matches!(self, Meaning::Start | Meaning::Success | Meaning::Failure)
    }
}

fn meaning_of(word: &[u8]) -> Meaning {
    let mut buf = [0; 16];
    let Some(lower) = buf.get_mut(..word.len()) else { return Meaning::Unknown };
    lower.copy_from_slice(word);
    lower.make_ascii_lowercase();
    match std::str::from_utf8(lower).unwrap_or_default() {
        "tool" | "tools/call" | "call_tool" | "calltool" | "tool_call" => Meaning::Tool,
        "call" | "calling" | "called" | "executing" | "execution" | "invoking" | "invoked" | "invocation"
        | "running" | "start" | "starting" | "started" | "received" | "handling" => Meaning::Start,
        "ok" | "done" | "complete" | "completed" | "finished" | "end" | "ended" | "executed" | "handled"
        | "success" | "successful" | "successfully" | "succeeded" | "✅" | "✔" | "✓" => Meaning::Success,
        "error" | "err" | "errored" | "fail" | "failed" | "failure" | "exception" | "threw" | "raised"
        | "crashed" | "timed" | "❌" | "✖" | "✗" | "✘" | "💥" => Meaning::Failure,
        "result" | "response" | "returned" => Meaning::Result,
        "mcp" | "in" | "after" | "for" | "of" | "from" | "while" | "during" | "with" | "an" | "the"
        | "was" | "out" | "took" | "duration" | "elapsed" | "request" | "handler" | "unexpected" => {
            Meaning::Filler
        }
        "args" | "arguments" | "params" | "parameters" | "headers" | "input" | "output" | "server"
        | "list" | "tools" | "calls" | "setup" | "sync" | "refresh" | "initialization" | "validation"
        | "schema" | "logic" | "function" | "to" | "not" | "no" | "is" | "has" | "on" | "at" | "by"
        | "and" | "but" => Meaning::Stop,
        _ => Meaning::Unknown,
    }
}

/// A word with the punctuation before it.
struct Word<'a> {
    gap: &'a [u8],
    text: &'a [u8],
    meaning: Meaning,
    /// Offset of the word's end in the line.
    end: usize,
}

impl Word<'_> {
    fn follows_separator(&self) -> bool {
        self.gap.iter().any(|b| matches!(b, b':' | b']' | b'|' | b'-' | b'>' | b'\t'))
    }

    /// Whether the word is quoted or spelled like an identifier, and so is not prose.
    fn is_identifier(&self) -> bool {
        matches!(self.gap.last(), Some(b'\'' | b'"' | b'`'))
            || self.text.iter().any(|b| matches!(b, b'_' | b'-'))
            || self.text[0].is_ascii_lowercase() && self.text.iter().any(u8::is_ascii_uppercase)
    }

    /// Whether the word is written like `ListIndexTool`, and is not an exception's class.
    fn is_pascal_case(&self) -> bool {
        let has_hump =
            self.text.windows(2).any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase());
        self.text[0].is_ascii_uppercase() && has_hump && !self.is_exception()
    }

    fn is_exception(&self) -> bool {
        self.text.ends_with(b"Error") || self.text.ends_with(b"Exception")
    }

    /// Whether the word may form a compound with "tool", in the singular or plural.
    fn is_compound(&self) -> bool {
        let singular = self.text.strip_suffix(b"s").unwrap_or(self.text);
        let is_listed = |form: &[u8]| COMPOUNDS.iter().any(|noun| form.eq_ignore_ascii_case(noun.as_bytes()));
        // `ping` has no such ending.
        let has_ending =
            COMPOUND_ENDINGS.iter().any(|end| singular.len() > 6 && singular.ends_with(end.as_bytes()));
        is_listed(self.text)
            || is_listed(singular)
            || has_ending && !self.is_identifier() && !self.is_pascal_case()
    }

    /// Whether the word refers to an operation other than a call.
    fn is_other_operation(&self) -> bool {
        let mut stems = NON_CALL_WORDS.iter().chain(&["load", "initiali", "retry", "install"]);
        !self.is_identifier()
            && !self.is_pascal_case()
            && stems.any(|stem| {
                self.text.get(..stem.len()).is_some_and(|start| start.eq_ignore_ascii_case(stem.as_bytes()))
            })
    }
}

/// Splits a line into words, skipping printed arguments and symbols without a meaning.
fn split(line: &[u8]) -> Vec<Word<'_>> {
    let mut words = Vec::with_capacity(MAX_WORDS);
    let (mut at, mut gap) = (0, 0);
    while at < line.len() && words.len() < MAX_WORDS {
        let rest = &line[at..];
        let (length, meaning) = if rest[0] == b'{' || rest[0] == b'(' && at == gap && at > 0 {
            at += js_object::members(rest, |_, _| {});
            gap = at - 1;
            continue;
        } else if let Some((ns, length)) = duration::parse_prefix(rest, None) {
            // `debug` appends `+3ms`, the time since its previous line.
            (length, if line[..at].ends_with(b"+") { Meaning::Filler } else { Meaning::Duration(ns) })
        } else if rest[0].is_ascii_alphanumeric() {
            leading_word(rest)
        } else {
            let length = (rest[0].leading_ones() as usize).clamp(1, rest.len());
            if length == 1 || meaning_of(&rest[..length]) == Meaning::Unknown {
                at += length;
                continue;
            }
            (length, meaning_of(&rest[..length]))
        };
        words.push(Word { gap: &line[gap..at], text: &rest[..length], meaning, end: at + length });
        at += length;
        gap = at;
    }
    mark_failure_codes(&mut words);
    words
}

/// Marks a code such as `tool_error` as a failure where it is an outcome: `with status CODE`, `NAME CODE in 12ms`, or
/// `12ms: CODE` at the end.
fn mark_failure_codes(words: &mut [Word<'_>]) {
    for at in 2..words.len() {
        let (previous, word) = (&words[at - 1], &words[at]);
        let is_labelled = matches!(previous.text, b"status" | b"outcome")
            && (words[at - 2].text == b"with" || previous.gap.contains(&b','));
        let is_last = at + 1 == words.len()
            && matches!(previous.meaning, Meaning::Duration(_))
            && word.follows_separator();
        let is_timed = previous.meaning == Meaning::Unknown
            && word.text.contains(&b'_')
            && matches!(&words[at + 1..], [lead, took, ..] if matches!(lead.text, b"in" | b"after") && matches!(took.meaning, Meaning::Duration(_)));
        if (is_labelled || is_last || is_timed)
            && word.meaning != Meaning::Stop
            && outcome_word(word.text) == Some(FieldOutcome::Failure)
        {
            words[at].meaning = Meaning::Failure;
            if is_labelled {
                words[at - 1].meaning = Meaning::Filler;
            }
        }
    }
}

/// Returns the length and meaning of the word that starts with the text's first byte.
fn leading_word(text: &[u8]) -> (usize, Meaning) {
    let run = text.iter().take_while(|b| b.is_ascii_alphanumeric() || b"_-./".contains(b)).count();
    let length = text[..run].iter().rposition(u8::is_ascii_alphanumeric).map_or(1, |last| last + 1);
    let meaning = match text.get(length) {
        Some(b'=') => Meaning::Stop,
        Some(b'\'' | b'"' | b'`') => Meaning::Unknown,
        Some(b']') if text[..length].eq_ignore_ascii_case(b"tools") => Meaning::Tool,
        _ => meaning_of(&text[..length]),
    };
    (length, meaning)
}

/// Whether the first word is alone in parentheses, and a verb follows: `Tool 'ship' (write) called`.
fn is_remark(words: &[Word<'_>]) -> bool {
    let [word, next, ..] = words else { return false };
    word.gap.ends_with(b" (") && next.gap == b") " && next.meaning.is_verb()
}

/// Whether the first word is one of these labels, with a colon and a value.
fn starts_with_label(words: &[Word<'_>], labels: &[&str]) -> bool {
    let [word, value, ..] = words else { return false };
    value.gap.starts_with(b":") && labels.iter().any(|label| word.text.eq_ignore_ascii_case(label.as_bytes()))
}

/// Finds the tool's name in a list of labelled values.
fn labelled_name<'a>(list: &'a [Word<'a>]) -> Option<&'a Word<'a>> {
    let find = |labels: &[&str]| (0..list.len()).find(|at| starts_with_label(&list[*at..], labels));
    if let Some(at) = find(TOOL_LABELS) {
        return list.get(at + 1);
    }

    // After the tool itself or its input, `name` is an argument: `Calling tool: greet, name: Ann`.
    let at = find(NAME_LABELS)?;
    let follows_details =
        starts_with_label(list, DETAIL_LABELS) && !list[..at].iter().any(|word| is_data_key(word.text));
    if at == 0 || follows_details { list.get(at + 1) } else { None }
}

/// What a sequence of words states.
#[derive(Default)]
struct Sentence<'a> {
    name: Option<&'a Word<'a>>,
    mentions_tool: bool,
    starts: bool,
    succeeds: bool,
    fails: bool,
    has_result: bool,
    /// Whether the name may be the first word of a reason: `Tool failed: disk (full)`.
    may_be_reason: bool,
    /// Whether the name may just continue the sentence: `Tool finished early`, `tool call permitted`.
    may_be_prose: bool,
    /// Whether "tool" and the name may be the title of a component: `Tool Gauge started`, `Starting tool manager`.
    may_be_title: bool,
    /// Whether a verb is one that only applies to calls, unlike "start".
    calls: bool,
    duration: Option<i64>,
    /// Hash of the vocabulary words.
    shape: u32,
    /// Offset of the sentence's end in the line.
    end: usize,
}

impl<'a> Sentence<'a> {
    /// Reads the sentence that starts at the first word. Returns `None` if it cannot be about a call.
    fn read(words: &'a [Word<'a>]) -> Option<Sentence<'a>> {
        let mut sentence = Sentence::default();
        for (at, word) in words.iter().enumerate() {
            if sentence.ends_before(word) {
                break;
            }
            let follows_name = sentence
                .name
                .filter(|name| name.end == sentence.end && word.gap.ends_with(b" ") && word.gap.len() == 1);
            sentence.may_be_prose &= !(word.meaning.is_verb() && follows_name.is_some());
            match word.meaning {
                Meaning::Tool if sentence.name.is_none() || follows_name.is_some_and(Word::is_identifier) => {
                    sentence.mentions_tool = true
                }
                Meaning::Tool if !sentence.mentions_tool => return None,
                Meaning::Unknown
                    if sentence.name.is_none() && starts_with_label(&words[at..], NAME_LABELS) => {}
                Meaning::Unknown
                    if sentence.name.is_none()
                        && word.gap != b" "
                        && starts_with_label(&words[at..], DETAIL_LABELS) =>
                {
                    break;
                }
                Meaning::Unknown if sentence.name.is_none() => sentence.set_name(word, words[..at].last())?,
                Meaning::Unknown if follows_name.is_some_and(|name| !name.is_identifier()) => return None,
                Meaning::Unknown
                    if sentence.name.is_some_and(Word::is_identifier) && is_remark(&words[at..]) => {}
                Meaning::Stop if sentence.starts && word.text == b"by" => {
                    // An audit line puts the caller between the call and its outcome.
                    let outcome =
                        words[at..].iter().find(|word| word.gap.ends_with(b": ")).map(|word| word.meaning);
                    sentence.succeeds |= outcome == Some(Meaning::Success);
                    sentence.fails |= outcome == Some(Meaning::Failure);
                    break;
                }
                Meaning::Tool | Meaning::Unknown | Meaning::Stop => {
                    if words[at..].iter().take(2).any(Word::is_other_operation) {
                        return None;
                    }
                    // Only prose starts with an article and runs on: `the tool x completed as planned`.
                    sentence.may_be_prose |= words[0].text == b"the" && word.gap == b" " && !sentence.fails;
                    break;
                }
                Meaning::Start => {
                    sentence.starts = true;
                    sentence.calls |= [b"call", b"exec", b"invo"].iter().any(|stem| {
                        word.text.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(*stem))
                    });
                }
                // A check mark before the name also decorates lists of tools.
                Meaning::Success => sentence.succeeds |= word.text.is_ascii() || sentence.name.is_some(),
                Meaning::Failure => sentence.fails = true,
                Meaning::Result => sentence.has_result = true,
                Meaning::Duration(ns) => sentence.duration = sentence.duration.or(Some(ns)),
                Meaning::Filler => {}
            }
            if !matches!(word.meaning, Meaning::Unknown | Meaning::Duration(_) | Meaning::Filler) {
                sentence.shape = sentence.shape.rotate_left(5) ^ wording(CallFormat::Handler, word.text);
            }
            sentence.end = word.end;
        }
        Some(sentence)
    }

    /// Reads a heading and a list of labelled values: `Tool call - User: ann, ToolName: ship, Duration: 3ms`.
    fn read_labelled(words: &'a [Word<'a>]) -> Option<Sentence<'a>> {
        let value = |label: &[u8]| {
            let pair = words
                .windows(2)
                .find(|pair| pair[1].gap == b": " && pair[0].text.eq_ignore_ascii_case(label))?;
            Some(&pair[1])
        };
        let starts_list =
            |at: &usize| words[*at].follows_separator() || starts_with_label(&words[*at..], NAME_LABELS);
        let (heading, list) = words.split_at((1..words.len()).find(starts_list)?);
        let name = labelled_name(list)?;
        let mut sentence = Sentence::read(heading)?;
        if !sentence.mentions_tool || sentence.name.is_some() || sentence.end != heading.last()?.end {
            return None;
        }
        sentence.name = Some(name);
        if let Some(Meaning::Duration(ns)) = value(b"duration").map(|word| word.meaning) {
            sentence.duration = Some(ns);
        }
        Some(sentence)
    }

    /// Whether a failure's reason or a start's arguments begin at this word.
    fn ends_before(&self, word: &Word<'_>) -> bool {
        let is_reason =
            self.fails && word.follows_separator() && !matches!(word.meaning, Meaning::Duration(_));
        let is_argument = self.starts && !self.succeeds && word.text == b"with";
        self.name.is_some() && (is_reason || is_argument)
    }

    fn set_name(&mut self, word: &'a Word<'a>, previous: Option<&Word<'_>>) -> Option<()> {
        let is_plain = !word.is_identifier();
        // Any sentence may begin with a capital, so `Search` is a name only after the word "tool".
        let is_capitalised = is_plain && word.text[0].is_ascii_uppercase() && !word.is_pascal_case();
        let fits = word.text[0].is_ascii_alphabetic()
            && (!is_capitalised || self.mentions_tool && !word.is_exception());
        self.name = Some(word);
        let takes_name = |word: &Word<'_>| {
            word.meaning == Meaning::Tool || word.text == b"for" || word.text.ends_with(b"ing")
        };
        let follows_tool = word.gap == b" " && previous.is_some_and(|word| word.meaning == Meaning::Tool);
        let is_heading = is_capitalised && previous.is_some_and(|word| word.text == b"Tool");
        self.may_be_title = follows_tool && (is_heading || word.is_compound());
        self.may_be_reason = is_plain && self.fails && word.gap.contains(&b':');
        let may_continue =
            is_plain && self.mentions_tool && word.gap == b" " && !previous.is_some_and(takes_name);
        self.may_be_prose = may_continue && !word.is_pascal_case() || self.may_be_reason && is_capitalised;
        (fits && !word.text.contains(&b'/') && !word.is_other_operation()).then_some(())
    }

    /// Adds the observation, and returns whether the sentence and the record's fields make one.
    fn add(&self, record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
        let logger =
            record.logger.strip_prefix(b"mcp").and_then(|rest| rest.get(1..)).unwrap_or(record.logger);
        let mentions_tool = self.mentions_tool
            || logger.eq_ignore_ascii_case(b"tool")
            || logger.eq_ignore_ascii_case(b"tools");
        // The object after a start is the call's arguments, whose `status` or `duration` is not the call's.
        let has_arguments = self.name.is_some()
            && self.starts
            && !self.succeeds
            && !self.fails
            && record.text.contains(&b'{');
        let fields = if mentions_tool && !has_arguments {
            SentenceFields::from_record(record)
        } else {
            SentenceFields::default()
        };
        let name = self.name.map_or(&fields.name[..], |word| word.text);
        if fields.has_tool || !is_name(name) || self.end == 0 {
            return false;
        }
        let rest = &record.text[self.end..];
        let took = self.duration.or(fields.duration);
        let mut seen = Observation::new(CallFormat::Handler, CallPhase::End).with_duration(took);
        let level_fails = took.is_some() && record.row.level.is_some_and(|level| level >= Level::Error);
        if self.fails || level_fails || fields.error.is_some() {
            let class = fields.error.filter(|class| *class != ErrorClass::Tool);
            seen = seen.with_outcome(class.or_else(|| Some(ErrorClass::from_text(first_line(record.text)))));
        } else if self.succeeds || took.is_some() || fields.succeeded {
            seen.has_outcome = fields.succeeded;
            seen.duration = took.or_else(|| duration::find_in_sentence(first_line(rest)));
        } else if self.starts && !self.has_result {
            seen.phase = CallPhase::Start;
        } else {
            return false;
        }
        let is_title = self.may_be_title && !self.calls && (self.starts || took.is_none());
        let is_stated =
            mentions_tool && !is_title && !self.may_be_prose && (!self.may_be_reason || took.is_some());
        seen.evidence = if is_stated { NameEvidence::Stated } else { NameEvidence::Guessed };
        seen.wording = Wording::Text(self.shape);
        found.add(seen, name);
        true
    }
}

/// Adds the first sentence about a call in the record's first line.
pub fn recognise(record: &RecordView<'_>, found: &mut Observations<'_>) {
    let line = first_line(&record.text[..record.text.len().min(MAX_LENGTH)]);
    let words = split(line);
    // A name in quotes may start a sentence, so the position after a possible closing quote decides.
    let is_own = |word: &Word<'_>| !is_quoted(line, word.end + 1) || !is_quoted(line, word.end - 1);
    for (at, word) in words.iter().enumerate() {
        let may_start = at == 0 || word.follows_separator() || is_level(words[at - 1].text);
        let mut add = |sentence: Option<Sentence<'_>>| {
            sentence.is_some_and(|sentence| is_own(word) && sentence.add(record, found))
        };
        if may_start && (add(Sentence::read_labelled(&words[at..])) || add(Sentence::read(&words[at..]))) {
            return;
        }
        // The rest is a quoted error, or the text of a result.
        if word.is_exception() || word.meaning == Meaning::Result {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_line_splits_into_ordered_words(line in "(tool|failed|a_b|3ms|✅|é|[ :=.'{}()1]){0,30}", cut in 0usize..90) {
            let line = &line.as_bytes()[..cut.min(line.len())];
            let words = split(line);
            proptest::prop_assert!(words.windows(2).all(|pair| pair[0].end < pair[1].end));
            proptest::prop_assert!(Sentence::read(&words).is_none_or(|sentence| sentence.end <= line.len()));
        }
    }
}
