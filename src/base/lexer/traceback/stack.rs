//! Reads the stack traces that have their exception first and their innermost frame next: those of Node, Java, .NET, Ruby
//! and Go.

use super::super::literals;
use super::{Traceback, is_class, is_exception_class, own_frame, split_class};

/// The namespaces of the runtimes of Java and .NET, and of their usual libraries.
#[rustfmt::skip]
const LIBRARY_NAMESPACES: [&str; 24] = [
    "java.", "javax.", "jakarta.", "jdk.", "sun.", "com.sun.", "kotlin.", "kotlinx.", "scala.", "org.springframework.", "org.apache.",
    "org.eclipse.", "org.hibernate.", "org.postgresql.", "com.zaxxer.", "com.fasterxml.", "io.netty.", "io.modelcontextprotocol.",
    "reactor.", "okhttp3.", "System.", "Microsoft.", "Npgsql.", "ModelContextProtocol.",
];

/// The form of a trace's frames.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Runtime {
    /// `at FUNCTION (PLACE)` and its variants in Node, Java and .NET.
    At,
    /// `app.rb:4:in 'turn'`
    Ruby,
    /// A function, and `/app/main.go:12 +0x1d` on the next line.
    Go,
}

impl Runtime {
    fn of_frame(line: &str) -> Option<Runtime> {
        let text = line.trim_ascii_start();
        let is_indented = text.len() < line.len();
        if is_indented && text.starts_with("at ") && text.contains(['(', ':']) {
            Some(Runtime::At)
        } else if is_indented && go_file(text).is_some() {
            Some(Runtime::Go)
        } else {
            RubyFrame::parse(line).map(|_| Runtime::Ruby)
        }
    }
}

/// Finds the first stack trace in a text of several lines. Frames without an exception are none.
pub(super) fn find(text: &str) -> Option<Traceback<'_>> {
    let mut start = 0;
    let runtime = text.split_inclusive('\n').find_map(|line| {
        let runtime = Runtime::of_frame(line.trim_ascii_end());
        if runtime.is_none() {
            start += line.len();
        }
        runtime
    })?;

    let (head, frames) = text.split_at(start);
    match runtime {
        Runtime::At => {
            // Java prints the root cause last.
            let mut causes = frames.rsplit("\nCaused by: ");
            Some(Traceback {
                exception: exception_in(head)?,
                frame: causes.find_map(|cause| cause.lines().find_map(at_frame)),
            })
        }
        Runtime::Ruby => {
            let mut frames = frames.lines().filter_map(RubyFrame::parse).peekable();
            let exception = frames.peek()?.exception.or_else(|| exception_in(head))?;
            Some(Traceback { exception, frame: frames.find_map(RubyFrame::into_own) })
        }
        Runtime::Go => {
            // Loggers such as zap add a stack to any error, which only shows where it was logged.
            let is_panic = |line: &&str| {
                line.contains("panic") && line.contains(": ") || line.starts_with("fatal error: ")
            };
            let exception = head.lines().find(is_panic)?.trim();
            let mut frames = text.lines().zip(text.lines().skip(1));
            Some(Traceback { exception, frame: frames.find_map(|(function, file)| go_frame(function, file)) })
        }
    }
}

/// The last line before the frames that names an exception, or else the first line.
fn exception_in(head: &str) -> Option<&str> {
    let mut lines = head.lines().map(without_lead).filter(|line| !line.is_empty());
    let exception = lines.clone().rfind(|line| names_exception(line)).or_else(|| lines.next())?;
    // Rails ends the line with a colon.
    Some(if exception.ends_with("):") { &exception[..exception.len() - 1] } else { exception })
}

/// Removes what a runtime prints before an uncaught exception, and the tags of Rails before an exception.
fn without_lead(line: &str) -> &str {
    let line = line.trim();
    if let Some((_thread, exception)) =
        line.strip_prefix("Exception in thread \"").and_then(|rest| rest.split_once("\" "))
    {
        return exception;
    }
    let mut untagged = line.strip_prefix("Unhandled exception. ").unwrap_or(line);
    while let Some((_tag, rest)) = untagged.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        untagged = rest.trim_start();
    }
    if untagged.is_empty() || names_exception(untagged) { untagged } else { line }
}

/// Whether a line starts with a class, or ends with one in brackets as in Ruby.
fn names_exception(line: &str) -> bool {
    let is_known = |class: &str| is_exception_class(class) || is_class(class) && class.contains(['.', ':']);
    let (class, rest) = split_class(line);
    let in_brackets = line.strip_suffix(')').and_then(|line| line.rsplit_once(" ("));
    is_known(class) && (rest.is_empty() || rest.starts_with([':', ' ']))
        || in_brackets.is_some_and(|(_, class)| is_known(class))
}

/// The place of a frame that starts with `at`, unless it is in a library.
fn at_frame(line: &str) -> Option<String> {
    let frame = line.trim_ascii_start().strip_prefix("at ")?.trim_end_matches([' ', '{', '\r']);
    match frame.split_once('(') {
        Some((function, rest)) if !function.contains([' ', ':']) && function.contains('.') => {
            method_frame(function, rest)
        }
        _ => node_frame(frame.trim_start_matches("async ")),
    }
}

/// `function (/app/index.js:10:5)` or `/app/index.js:10:5`
fn node_frame(frame: &str) -> Option<String> {
    let (function, place) =
        literals::split_once(frame, " (").map_or((None, frame), |(name, place)| (Some(name), place));
    let (file, _line) = place.rsplit_once(':')?.0.rsplit_once(':')?;
    own_frame(Some(file.trim_start_matches("file://")).filter(|file| !file.starts_with("node:"))?, function)
}

/// Java's `app//shop.Cart.pay(Cart.java:12)`, or .NET's `Shop.Cart.Pay(Int32 id) in /src/Cart.cs:line 12`. `rest` follows the
/// opening bracket.
fn method_frame(function: &str, rest: &str) -> Option<String> {
    let function = function.rsplit('/').next()?;
    if LIBRARY_NAMESPACES.iter().any(|namespace| function.starts_with(namespace)) {
        return None;
    }
    let (inside, after) = rest.split_once(')')?;
    let place = after.strip_prefix(" in ").unwrap_or(inside);
    match place.rsplit_once(':') {
        Some((file, _line)) => own_frame(file, Some(function)),
        None => Some(function.to_owned()),
    }
}

/// `from /app/mill.rb:4:in 'turn'`. The first frame of an uncaught exception continues with `: dry (IOError)`.
struct RubyFrame<'a> {
    file: &'a str,
    function: &'a str,
    exception: Option<&'a str>,
}

impl<'a> RubyFrame<'a> {
    fn parse(line: &'a str) -> Option<RubyFrame<'a>> {
        let (place, rest) = literals::split_once(line, ":in ")?;
        let (file, _line) = place.rsplit_once(':').filter(|(_, line)| line.parse::<u32>().is_ok())?;
        let (function, after) = rest.strip_prefix(['\'', '`'])?.split_once('\'')?;
        Some(RubyFrame { file, function, exception: after.strip_prefix(": ").map(str::trim) })
    }

    fn into_own(self) -> Option<String> {
        // Rails shortens the path of a gem to `rack (3.0) lib/rack.rb`.
        if self.file.contains(") ") {
            return None;
        }
        own_frame(self.file.split_ascii_whitespace().next_back()?, Some(self.function))
    }
}

/// The file in `/app/main.go:12 +0x1d`.
fn go_file(line: &str) -> Option<&str> {
    let (file, number) = line.trim_ascii_start().split(' ').next()?.rsplit_once(':')?;
    (file.ends_with(".go") && number.parse::<u32>().is_ok()).then_some(file)
}

fn go_frame(function: &str, file: &str) -> Option<String> {
    let function = function.trim();
    let file = go_file(file)?;
    let without_arguments = function.rsplit_once('(').filter(|_| function.ends_with(')'));
    let function = without_arguments.map_or(function, |(name, _)| name);
    // A build with `-trimpath` gives the standard library short paths, and other modules their versions.
    let is_library = file.starts_with("runtime/") || file.starts_with("net/") || file.contains("@v");
    if is_library { None } else { own_frame(file, Some(function)) }
}
