//! Reduces an error to the one line that says what went wrong. Every view of a call, a probe, a start or an exit quotes it.
//!
//! * Headings, markup, bare codes and pointers to further help are passed over.
//! * The words of the chosen line stay as they are. A caller that lacks room cuts their end.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;

use super::level::Level;
use super::literals;
use super::traceback::{self, PYTHON_HEADER, Traceback};

/// The lines that are searched for an error's words, or for the details of an announcement.
const MAX_LINES: usize = 50;

/// An error before this many last lines has not ended its program.
const LAST_LINES: usize = 30;

/// Words that only announce an error, or stand for none.
#[rustfmt::skip]
const LABELS: [&str; 21] = [
    "error", "errors", "err", "exception", "fatal", "warning", "failed", "failure", "result", "stderr", "details", "message",
    "code", "status", "exit", "http", "npm", "null", "none", "nil", "undefined",
];

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// The lines with which programs and runtimes end any error.
static POINTER: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r"(?i-u)^(?:see|run|try|use) [ -~]*(?:--help|help')|^for (?:more|further) (?:information|details|help)|^node\.js v\d|^note: run with ",
    )
});

/// It follows a prefix, and would make the pattern search whole lines.
const NPM_POINTER: &[u8] = b" complete log of this run";

static FAILURE: LazyLock<regex::bytes::Regex> = LazyLock::new(|| {
    let words = "not|cannot|unable|no such|denied|refused|invalid|missing|required|unknown|unreachable|unavailable|down|\
                 timed out|timeout|expired|exceeded|exhausted|in use|out of|killed|aborted|fault|fatal|panic";
    regex::bytes::Regex::new(&format!(
        r"(?-u)(?i:\b(?:{words})\b|n't\b|\bfail|error\b|exception\b)|\bE(?:CONN|ADDR|NO|ACCES|TIMED|PIPE)"
    ))
    .expect("the pattern is valid")
});

/// The start of a web page, or an element that encloses the whole text.
static DOCUMENT: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?is)<!doctype html|<html|\A<[a-z_-]+>.*</[a-z_-]+>\z"));
static TAG: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?is)<style.*?(?:</style>|\z)|<script.*?(?:</script>|\z)|<[^>]*>?"));

/// The words of an error's text; `None` if it has only headings, codes and the like.
pub fn of_error(text: &str) -> Option<Cow<'_, str>> {
    let text = text.trim();
    if let Some(found) = traceback::find(text) {
        return Some(of_traceback(&found, text));
    }
    if text.starts_with(PYTHON_HEADER) {
        // It was cut before its exception.
        return text.lines().next_back().map(|line| line.trim().into());
    }
    if text.contains('<')
        && let Some(document) = DOCUMENT.find(text)
    {
        let (before, page) = text.split_at(document.start());
        let page = TAG.replace_all(page, "\n");
        let words = page.lines().map(str::trim).find(|line| says_something(line)).unwrap_or_default();
        let words = [before.trim_start().lines().next().unwrap_or_default(), words].concat();
        return (!words.is_empty()).then(|| words.trim_end().to_owned().into());
    }

    let lines = telling_lines(text);
    let first = *lines.first()?;
    let words = match lines.iter().find(|line| starts_with_exception(line)) {
        Some(&exception) if exception != first && names_failure(first.as_bytes()) => {
            format!("{}: {}", first.trim_end_matches([':', '.']), with_details(exception, text)).into()
        }
        Some(exception) => with_details(exception, text),
        None => with_details(first, text),
    };
    let words = if is_bold(&words) { words.replacen("**", "", 2).into() } else { words };
    words.contains(char::is_alphanumeric).then_some(words)
}

/// The words of a traceback that was found in `text`.
pub fn of_traceback<'t>(found: &Traceback<'t>, text: &str) -> Cow<'t, str> {
    with_details(found.exception, text)
}

/// Like [`of_error`], but a text that says nothing stands for itself.
pub fn of_any(text: &str) -> Cow<'_, str> {
    of_error(text).unwrap_or_else(|| text.trim().lines().next().unwrap_or_default().into())
}

/// The words of the error with which a program's output ends: an exception, its first error, or else its last complaint.
pub fn of_output(output: &str) -> Option<Cow<'_, str>> {
    let lines =
        Vec::from_iter(output.lines().map(str::trim).filter(|line| line.contains(char::is_alphanumeric)));
    let last = &lines[lines.len().saturating_sub(LAST_LINES)..];
    let telling = || last.iter().copied().filter(|line| says_something(line));

    let exception = traceback::find(output).map(|found| found.exception).filter(|line| last.contains(line));
    let line = exception
        .or_else(|| telling().find(|line| level_word(line) >= Some(Level::Error)))
        .or_else(|| telling().rfind(|line| names_failure(line.as_bytes()) && level_word(line).is_none()))
        .or_else(|| telling().next_back())
        .or(last.last().copied())?;
    Some(with_details(line, output))
}

/// Whether a line has more than labels, codes and a pointer to further help.
pub fn says_something(line: &str) -> bool {
    let is_label = |word: &str| {
        word.is_empty()
            || word.is_ascii() && word.contains(|sign: char| sign.is_ascii_digit())
            || LABELS.iter().any(|label| label.eq_ignore_ascii_case(word))
    };
    let is_pointer = || POINTER.is_match(line) || literals::find(line.as_bytes(), NPM_POINTER).is_some();
    !line.split(|sign: char| !sign.is_alphanumeric()).all(is_label) && !is_pointer()
}

/// Whether a value stands for no error.
pub fn is_empty_value(value: &[u8]) -> bool {
    let word = value.trim_ascii();
    ["", "null", "none", "nil", "<nil>", "undefined", "false", "\"\"", "{}", "[]", "-"]
        .iter()
        .any(|empty| word.eq_ignore_ascii_case(empty.as_bytes()))
}

/// Whether a text has one of the words with which programs complain. It ranks the lines that have no level.
pub fn names_failure(text: &[u8]) -> bool {
    FAILURE.is_match(text)
}

/// The first lines of a text that say something, without Markdown's marks. A section with the heading "Error" counts alone.
fn telling_lines(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in text.lines().take(MAX_LINES).map(str::trim) {
        if let Some(language) = line.strip_prefix("```") {
            // A block without a language usually quotes the error.
            is_code = !matches!(language, "" | "text" | "json");
            continue;
        }
        let heading = line.strip_prefix('#').and_then(|rest| rest.trim_start_matches('#').strip_prefix(' '));
        match heading {
            _ if is_code => {}
            Some(heading) if heading.eq_ignore_ascii_case("error") => lines.clear(),
            Some(heading) if says_something(heading) && names_failure(heading.as_bytes()) => {
                lines.push(heading)
            }
            Some(_) => {}
            None if says_something(line) || line.ends_with(['[', '{']) => lines.push(line),
            None => {}
        }
    }
    lines
}

/// Stars that mask a secret are no emphasis.
fn is_bold(line: &str) -> bool {
    line.strip_prefix("**").is_some_and(|rest| rest.starts_with(char::is_alphabetic))
}

fn starts_with_exception(line: &str) -> bool {
    line.split(' ').next().is_some_and(|word| word.ends_with("Error:") || word.ends_with("Exception:"))
}

/// The level that the first such word in a line stands for.
fn level_word(line: &str) -> Option<Level> {
    let line = line.to_ascii_lowercase();
    line.split(|sign: char| !sign.is_ascii_alphabetic()).find_map(|word| match word {
        "debug" | "info" => Some(Level::Info),
        "warn" | "warning" => Some(Level::Warn),
        _ => ["error", "fatal", "panic"].iter().any(|error| word.contains(error)).then_some(Level::Error),
    })
}

/// The last of the causes that an outer exception of Java or .NET only wraps.
fn root_cause(text: &str) -> Option<&str> {
    const MARKS: [&str; 2] = ["Caused by: ", "---> "];
    if !traceback::has_lines(text)
        || !MARKS.iter().any(|mark| literals::find(text.as_bytes(), mark.as_bytes()).is_some())
    {
        return None;
    }
    // Java indents the causes of a suppressed exception.
    let [java, dotnet] = MARKS;
    let mut causes =
        text.lines().filter_map(|line| line.strip_prefix(java).or(line.trim_start().strip_prefix(dotnet)));
    causes.next_back().map(str::trim_end)
}

/// Completes a line of `text` that only announces the next ones.
fn with_details<'a>(line: &'a str, text: &str) -> Cow<'a, str> {
    let line = line.trim_end();
    if let Some(root) = root_cause(text)
        && !line.contains(root)
    {
        return format!("{}: {root}", line.trim_end_matches('.')).into();
    }
    let is_pydantic = line.contains(" validation error");
    if !is_pydantic && !line.ends_with(['[', '{', ':']) {
        return line.into();
    }
    let rest = text.split_once(line).map_or("", |(_, rest)| rest);
    let lines = rest.lines().map(str::trim).filter(|line| !line.is_empty()).take(MAX_LINES);
    let lines = Vec::from_iter(lines.take_while(|line| !line.starts_with("at ")));
    let after = |key: &str| lines.iter().position(|line| line.starts_with(key));
    let (name, problem) =
        match (lines.iter().position(|line| line.contains(" [type=")), after("\"message\": \"")) {
            (Some(at), _) if is_pydantic => {
                (lines[..at].first(), lines[at].split(" [type=").next().unwrap_or_default())
            }
            // Zod's list of issues.
            (_, Some(at)) => (
                after("\"path\": [").filter(|at| lines[*at].ends_with('[')).and_then(|at| lines.get(at + 1)),
                lines[at]["\"message\": \"".len()..]
                    .trim_end_matches(',')
                    .strip_suffix('"')
                    .unwrap_or_default(),
            ),
            _ => {
                let details = lines.iter().take(if line.ends_with(['[', '{']) { usize::MAX } else { 1 });
                return details.fold(line.to_owned(), |all, next| all + " " + next).into();
            }
        };
    let head = line.trim_end_matches(['[', '{', ':', ' ']);
    let name = name.map(|name| format!(" for '{}'", name.trim_matches(['"', ','])));
    format!("{head}{}{problem}{}", if head.is_empty() { "" } else { ": " }, name.unwrap_or_default()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_markup_and_codes_are_passed_over() {
        let pydantic = "1 validation error for Search\nquery\n  Field required [type=missing, input_value={}]\n    See the docs";
        let zod =
            "Bad arguments: [\n {\n  \"path\": [\n   \"limit\"\n  ],\n  \"message\": \"Too big\"\n }\n]";
        let page = "HTTP 502: <!DOCTYPE html><title>Error</title><style>p { top: 0 }</style><pre>Cannot POST /a</pre>";
        for (text, words) in [
            ("search failed, try again", "search failed, try again"),
            ("### Error\nError: no browser\nInstall one.", "Error: no browser"),
            (
                "### Ran code\n```js\nawait go();\n```\nopened\n### Error\nthe page has closed",
                "the page has closed",
            ),
            ("## Cannot open the index\nTry later.", "Cannot open the index"),
            ("**Error:** the key ******** has expired", "Error: the key ******** has expired"),
            ("Error:\n\n```\ndisk full\n```", "disk full"),
            ("500\nupstream is gone", "upstream is gone"),
            ("<tool_error>quota used up</tool_error>", "quota used up"),
            (page, "HTTP 502: Cannot POST /a"),
            ("Command failed: git push\nError: denied", "Command failed: git push: Error: denied"),
            (pydantic, "1 validation error for Search: Field required for 'query'"),
            (zod, "Bad arguments: Too big for 'limit'"),
            ("the build failed:\n  no compiler\n  more", "the build failed: no compiler"),
            ("no module\nRequire stack:", "no module"),
            ("job 7\njava.io.IOException: reset", "java.io.IOException: reset"),
            (
                "A.BException: no cart.\n ---> C.DException: reset\n   at A.B()",
                "A.BException: no cart: C.DException: reset",
            ),
            ("连接失败500", "连接失败500"),
        ] {
            assert_eq!(of_error(text).as_deref(), Some(words), "{text}");
        }
        for text in
            ["", "### Error", "HTTP 500", "error: null", "See 'docker run --help'.", "Node.js v22.1.0", "}"]
        {
            assert_eq!(of_error(text), None, "{text}");
        }
    }

    #[test]
    fn an_exit_is_explained_by_its_complaint_and_not_by_the_lines_after_it() {
        for (output, words) in [
            (
                "docker: Cannot connect to the daemon.\nSee 'docker run --help'.",
                "docker: Cannot connect to the daemon.",
            ),
            (
                "npm error code E404\nnpm error 404 Not Found - GET a\nnpm error A complete log of this run",
                "npm error 404 Not Found - GET a",
            ),
            (
                "flag provided but not defined: -x\nUsage of shop:\n  -port int",
                "flag provided but not defined: -x",
            ),
            ("INFO no error so far\nUsage: shop <folder>", "Usage: shop <folder>"),
            ("starting\nexit status 1", "starting"),
            ("500", "500"),
        ] {
            assert_eq!(of_output(output).as_deref(), Some(words), "{output}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn the_words_are_one_line(text in r"(### Error|```|<html>|<a>|</a>|Error: |\*\*|failed|[é:\[{\n ]){0,12}") {
            for words in [of_error(&text), of_output(&text)].into_iter().flatten() {
                assert!(!words.contains('\n'), "{words}");
            }
        }
    }
}
