//! The relay for stdio servers: copies stdin to the server, and the server's stdout back.
//!
//! * Each piece is scanned before it is passed on, so a call is known before its answer can arrive.
//! * When one side closes a stream, the relay closes it for the other side.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::process::ChildStdin;
use std::time::Instant;

use super::call_log::Transport;
use super::call_table::Channel;
use super::child::Server;
use super::descriptors::{self, READ_SIZE, ServerOutput, ServerRead};
use super::scanner::Scanner;
use super::watcher::Watcher;
use super::{LogOptions, RelayError};
use crate::base::lexer::sse::append_up_to;

/// Bytes kept of a line that is no message. More than is logged, so that a secret is masked before it is truncated.
const MAX_STRAY_TEXT: usize = 2048;

/// Runs the server until it exits, and returns its exit code.
pub fn run(command: &[OsString], options: LogOptions) -> Result<u8, RelayError> {
    let watcher = Watcher::start(options, Transport::Stdio)?;
    watcher.run(async {
        let mut server = Server::start(command, true, &watcher)?;
        let (stdin, stdout) = server.stdio.take().expect("the server was started with pipes");
        let (requests, responses) = (watcher.clone(), watcher.clone());
        std::thread::Builder::new()
            .name("stdin".to_owned())
            .spawn(move || copy_requests(stdin, &requests))?;
        server.copy_output("stdout", stdout, move |output| copy_responses(output, &responses))?;
        Ok(server.wait().await)
    })
}

fn copy_requests(server: ChildStdin, watcher: &Watcher) {
    let (mut buffer, mut scanner) = (vec![0; READ_SIZE], Scanner::new(watcher.options.arguments));
    let (client, channel) = (io::stdin(), Channel::default());
    while let Ok(length @ 1..) = descriptors::read(client.as_fd(), &mut buffer) {
        let piece = &buffer[..length];
        scanner.push_lines(piece, |message| {
            watcher.table().on_client_message(&channel, &message, Instant::now())
        });
        if descriptors::write_all(server.as_fd(), piece).is_err() {
            return close_with(rustix::stdio::dup2_stdin);
        }
    }
}

fn copy_responses(mut server: ServerOutput, watcher: &Watcher) {
    let (mut buffer, mut scanner) = (vec![0; READ_SIZE], Scanner::new(watcher.options.results));
    let (client, channel) = (io::stdout(), Channel::default());
    // The start of the current line, until it proves to be a message. Only the first other line is reported.
    let (mut line, mut is_message, mut has_reported) = (Vec::new(), false, false);
    while let ServerRead::Bytes(length) = server.read(&mut buffer, None) {
        let (piece, mut start) = (&buffer[..length], 0);
        for end in memchr::memchr_iter(b'\n', piece).map(|end| end + 1).chain([length]) {
            let part = &piece[std::mem::replace(&mut start, end)..end];
            append_up_to(&mut line, part, MAX_STRAY_TEXT);
            scanner.push_lines(part, |message| {
                is_message |= message.is_json_rpc;
                watcher.table().on_server_message(&channel, &message, Instant::now())
            });
            if part.ends_with(b"\n") {
                if !std::mem::take(&mut is_message) && !has_reported && !line.trim_ascii().is_empty() {
                    has_reported = true;
                    let mut table = watcher.table();
                    let follows_call = table.has_seen_tool_call();
                    table.reporter.report_stray_text(&line, follows_call);
                }
                line.clear();
            }
        }
        if descriptors::write_all(client.as_fd(), piece).is_err() {
            return;
        }
    }
    close_with(rustix::stdio::dup2_stdout);
}

/// Closes a standard stream by replacing it with `/dev/null`, so that no later file gets its number.
fn close_with(replace: impl FnOnce(File) -> rustix::io::Result<()>) {
    // On failure the stream closes at exit.
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        _ = replace(null);
    }
}
