//! Finds the exception of a traceback, and its last frame outside libraries: Python's, also in Rich's box, and the stack traces
//! of other runtimes.

mod stack;

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::literals;

/// The line with which Python starts a traceback.
pub(super) const PYTHON_HEADER: &str = "Traceback (most recent call last)";
static HEADER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(PYTHON_HEADER));

/// Parts of the paths of libraries and runtimes.
#[rustfmt::skip]
const LIBRARIES: [&str; 12] = [
    "/site-packages/", "/dist-packages/", "/lib/python", "/lib64/python", "<frozen ", "/node_modules/", "/gems/", "/lib/ruby/",
    "<internal:", "/local/go/src/", "/lib/go", "/pkg/mod/",
];

/// The parts of a traceback that identify its fault.
#[derive(Debug, PartialEq, Eq)]
pub struct Traceback<'a> {
    /// The line with the exception's type and message.
    pub exception: &'a str,
    /// The file and function, without the line number, which changes with every release.
    pub frame: Option<String>,
}

/// Finds the traceback in a text. Of chained ones it takes the first with a frame outside libraries, because frameworks
/// wrap the application's exception, and libraries their own.
pub fn find(text: &str) -> Option<Traceback<'_>> {
    let mut headers = HEADER.find_iter(text.as_bytes()).peekable();
    let mut first = None;
    while let Some(at) = headers.next() {
        match python(&text[at + PYTHON_HEADER.len()..headers.peek().copied().unwrap_or(text.len())]) {
            Some(found) if found.frame.is_some() => return Some(found),
            found => first = first.or(found),
        }
    }
    if first.is_some() || !has_lines(text) {
        return first;
    }
    stack::find(text)
}

/// Splits a text after the name with which it starts, including its namespaces: `java.io.IOException`, `Net::ReadTimeout`.
pub fn split_class(text: &str) -> (&str, &str) {
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches(|sign: char| sign.is_ascii_alphanumeric() || "_.$\\".contains(sign));
        match rest.strip_prefix("::") {
            Some(inner) => rest = inner,
            None => return text.split_at(text.len() - rest.len()),
        }
    }
}

/// Whether a word is written like a class, with or without its namespaces.
pub fn is_class(word: &str) -> bool {
    let name = word.rsplit(['.', ':', '\\']).next().unwrap_or_default();
    split_class(word).1.is_empty()
        && name.starts_with(|sign: char| sign.is_ascii_uppercase())
        && (name.contains(|sign: char| sign.is_ascii_lowercase()) || word.starts_with("Errno::"))
}

/// Whether a word is a class that calls itself an error or an exception.
pub fn is_exception_class(word: &str) -> bool {
    (word.ends_with("Error") || word.ends_with("Exception")) && is_class(word)
}

pub(super) fn has_lines(text: &str) -> bool {
    memchr::memchr(b'\n', text.as_bytes()).is_some()
}

/// Parses the text after a header.
fn python(text: &str) -> Option<Traceback<'_>> {
    if let Some(lines) = text.strip_prefix(": | ").filter(|lines| !has_lines(lines)) {
        // A formatter has joined the lines.
        let (starts, mut end) =
            (memchr::memrchr_iter(b'|', lines.as_bytes()).map(|bar| bar + 1).chain([0]), lines.len());
        let mut lines =
            starts.map(|start| lines[start..std::mem::replace(&mut end, start.saturating_sub(1))].trim());
        let exception = lines.next().filter(|line| is_exception(line))?;
        return Some(Traceback { exception, frame: lines.find_map(plain_frame) });
    }
    let (mut frames, mut boxed_frame, mut wrapped) = (Vec::new(), None, String::new());
    for line in text.lines().skip(1) {
        // The members of an exception group are indented with bars.
        let line = line.trim_ascii_start().strip_prefix("| ").unwrap_or(line);
        let trimmed = line.trim_ascii();
        if trimmed.starts_with("File \"") {
            frames.push(trimmed);
        } else if let Some(boxed) = trimmed.strip_prefix('│') {
            boxed_frame = rich_frame(boxed, &mut wrapped).or(boxed_frame);
        } else if is_exception(line) {
            let frame = frames.into_iter().rev().find_map(plain_frame).or(boxed_frame);
            return Some(Traceback { exception: trimmed, frame });
        }
    }
    None
}

/// Whether a line is `Name: message` or an exception's name alone. Rich may indent it like the frames.
fn is_exception(line: &str) -> bool {
    // Most lines are indented source code, whose first sign shows that.
    let is_sign = |byte: &u8| byte.is_ascii_punctuation() && !b"_.<>".contains(byte);
    if line.bytes().find(is_sign).is_some_and(|sign| sign != b':') {
        return false;
    }

    let name = line.trim().split(':').next().unwrap_or_default();
    let class = name.rsplit('.').next().unwrap_or_default();
    let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || "_.<>".contains(c));
    is_name && (!line.starts_with(' ') || class.ends_with("Error") || class.ends_with("Exception"))
}

/// `File "/app/server.py", line 88, in main`
fn plain_frame(line: &str) -> Option<String> {
    let (file, rest) = line.strip_prefix("File \"")?.split_once('"')?;
    own_frame(
        file,
        rest.strip_prefix(", line ")?.split_once(',').and_then(|(_, rest)| rest.strip_prefix(" in ")),
    )
}

/// `/app/server.py:41 in get_page`, which Rich wraps anywhere. `wrapped` has the earlier lines, without spaces.
fn rich_frame(line: &str, wrapped: &mut String) -> Option<String> {
    let line = line.trim_end_matches(['│', ' ']).trim_start();
    if line.is_empty() || wrapped.is_empty() && !line.starts_with(['/', '<']) {
        wrapped.clear();
        return None;
    }
    wrapped.extend(line.split(' '));
    let (file, rest) = wrapped.split_once(':')?;
    let function = rest.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("in")?;
    let frame = own_frame(file, Some(Some(function).filter(|name| !name.is_empty())?));
    wrapped.clear();
    frame
}

fn own_frame(file: &str, function: Option<&str>) -> Option<String> {
    let is_own =
        !LIBRARIES.iter().any(|library| literals::find(file.as_bytes(), library.as_bytes()).is_some());
    is_own.then(|| function.map_or_else(|| file.to_owned(), |function| [file, " in ", function].concat()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PLAIN: &str = r#"failed
Traceback (most recent call last):
  File "/usr/lib/python3.12/socket.py", line 850, in create_connection
    sock.connect(sa)
ConnectionRefusedError: [Errno 111] Connection refused

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/app/server.py", line 88, in <module>
    main
  File "/app/storage.py", line 23, in open_pool
    return connect(url)
           ^^^^^^^^^^^^
  File "/app/.venv/lib/python3.12/site-packages/pg/core.py", line 224, in connect
    raise InterfaceError(text)
pg.InterfaceError: no connection

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/main.py", line 3, in run
ToolError: Error calling tool"#;

    const RICH: &str = "Error calling tool 'get_page'
╭─ Traceback (most recent call last) ─╮
│ /app/handlers/pages_and_sections.py │
│ :41 in get_page                     │
│                                     │
│ ❱ 41 │   return PAGES[name]         │
│                                     │
│ /usr/local/lib/python3.12/site-pack │
│ ages/cache/store.py:96 in get       │
╰─────────────────────────────────────╯
KeyError: 'guide'";

    const NODE: &str = "request failed
TypeError: x is not a function
    at parse (/app/node_modules/zod/index.js:1:2)
    at JSON.parse (<anonymous>)
    at process.tick (node:internal/process/task_queues:95:5)
    at async readIssue (file:///app/dist/issues.js:10:5)
    at /app/dist/index.js:3:1";

    const JOINED: &str = r#"Traceback (most recent call last): |   File "/app/a.py", line 1, in save |     write() | OSError: full"#;

    const GROUP: &str = r#"  + Exception Group Traceback (most recent call last):
  |   File "/usr/lib/python3.12/asyncio/runners.py", line 194, in run
  | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "/app/server.py", line 9, in poll
    |     raise Busy
    | Busy
    +------------------------------------"#;

    #[test]
    fn exception_and_last_own_frame_are_found() {
        let in_library = PLAIN.split("\n\nDuring").next().unwrap();
        for (text, exception, frame) in [
            (PLAIN, "pg.InterfaceError: no connection", Some("/app/storage.py in open_pool")),
            (in_library, "ConnectionRefusedError: [Errno 111] Connection refused", None),
            (RICH, "KeyError: 'guide'", Some("/app/handlers/pages_and_sections.py in get_page")),
            (NODE, "TypeError: x is not a function", Some("/app/dist/issues.js in readIssue")),
            (JOINED, "OSError: full", Some("/app/a.py in save")),
            (GROUP, "Busy", Some("/app/server.py in poll")),
        ] {
            assert_eq!(find(text), Some(Traceback { exception, frame: frame.map(str::to_owned) }));
        }
        assert_eq!(find("no Traceback (most recent call last) here"), None);
        assert_eq!(find("two\nlines"), None);
    }

    const JAVA: &str = "payment failed
shop.PayException: declined
\tat shop.Cart.pay(Cart.java:12) ~[app.jar:1.0]
Caused by: java.io.IOException: reset
\tat java.base/java.net.Socket.read(Socket.java:9)
\tat app//shop.Bank.send(Bank.java:40)
\t... 2 more";

    const DOTNET: &str = "Unhandled exception. System.InvalidOperationException: no cart
 ---> System.IO.IOException: reset
   at System.Net.Sockets.Socket.Receive(Byte[] buffer)
   --- End of inner exception stack trace ---
   at Shop.Cart.Pay(Int32 id) in /src/Cart.cs:line 12";

    const GO: &str = "panic: assignment to entry in nil map

goroutine 7 [running]:
panic({0x1, 0x2})
\t/usr/local/go/src/runtime/panic.go:785 +0x132
main.(*Cart).Pay(0xc000012345)
\t/app/cart.go:12 +0x1d";

    const RUBY: &str = "/usr/lib/ruby/3.4.0/net/http.rb:9:in 'Net::HTTP#get': too slow (Net::ReadTimeout)
\tfrom /app/cart.rb:12:in 'Cart#pay'";

    const RAILS: &str = "[7f] Started\n[7f] KeyError (no such key):\n[7f]\n[7f] rack (3.0) lib/a.rb:1:in `x'\n[7f] app/cart.rb:3:in `pay'";

    #[test]
    fn stack_traces_of_other_runtimes_have_their_exception_and_own_frame() {
        for (text, exception, frame) in [
            (JAVA, "shop.PayException: declined", Some("Bank.java in shop.Bank.send")),
            (
                "Exception in thread \"main\" shop.Busy: later\n\tat shop.A.b(Native Method)",
                "shop.Busy: later",
                Some("shop.A.b"),
            ),
            (DOTNET, "System.InvalidOperationException: no cart", Some("/src/Cart.cs in Shop.Cart.Pay")),
            (GO, "panic: assignment to entry in nil map", Some("/app/cart.go in main.(*Cart).Pay")),
            (RUBY, "too slow (Net::ReadTimeout)", Some("/app/cart.rb in Cart#pay")),
            ("job failed\ndry (Mill::Dry)\n/a/gems/b.rb:1:in 'x'", "dry (Mill::Dry)", None),
            (
                "job failed\nErrno::ENOENT: no file\n\ta.rb:1:in 'x'",
                "Errno::ENOENT: no file",
                Some("a.rb in x"),
            ),
            (RAILS, "KeyError (no such key)", Some("app/cart.rb in pay")),
        ] {
            for text in [text.to_owned(), text.replace('\t', "    "), text.replace('\n', "\r\n")] {
                assert_eq!(
                    find(&text),
                    Some(Traceback { exception, frame: frame.map(str::to_owned) }),
                    "{text}"
                );
            }
        }
        for text in
            ["slow query\nmain.run\n\t/app/main.go:3", "/a.rb:1:in 'x'\n/a.rb:2:in 'y'", "we meet\n  at noon"]
        {
            assert_eq!(find(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_part_of_a_traceback_gives_one_of_its_lines(sample in 0..9usize, from in 0..400usize, to in 0..700usize) {
            let text: String = [PLAIN, RICH, NODE, GROUP, JAVA, DOTNET, GO, RUBY, RAILS][sample].chars().take(to).skip(from).collect();
            if let Some(found) = find(&text) {
                prop_assert!(text.contains(found.exception) && !found.exception.contains('\n'));
            }
        }
    }
}
