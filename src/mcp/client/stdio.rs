//! A server that the client starts itself, and talks to over its stdin and stdout. Its stderr is mcpp's.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::{LARGEST, METHOD_NOT_FOUND, McpError, RpcResponse};
use crate::mcp::answer_check::Delivery;

/// How long a server may take to exit after the end of its input or output. It is then killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A running server. It is killed on drop.
pub(super) struct ServerProcess {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// The members that tell whom a message is for.
#[derive(Deserialize)]
struct Address {
    id: Value,
    method: Option<String>,
}

impl ServerProcess {
    /// Starts a program with its arguments, without a shell.
    pub fn start(command: &[OsString]) -> Result<ServerProcess, McpError> {
        let (program, arguments) = command.split_first().expect("a command has a program");
        let mut process = Command::new(program);
        process.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child =
            process.spawn().map_err(|cause| McpError::Process(format!("cannot be run: {cause}")))?;
        let (stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
        Ok(ServerProcess { child, stdin, stdout: BufReader::new(stdout) })
    }

    /// Writes a message.
    pub async fn send(&mut self, message: &Value) -> Result<(), McpError> {
        match self.stdin.write_all(format!("{message}\n").as_bytes()).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.describe_end().await),
        }
    }

    /// Reads up to the response with this id, and answers the server's own requests meanwhile. Like the official clients,
    /// it skips lines that are no messages.
    pub async fn receive(&mut self, id: u64, remaining_bytes: &mut usize) -> Result<RpcResponse, McpError> {
        loop {
            let mut line = Vec::new();
            let read = (&mut self.stdout).take(LARGEST as u64 + 1).read_until(b'\n', &mut line).await;
            let Ok(length @ 1..) = read else { return Err(self.describe_end().await) };
            *remaining_bytes = remaining_bytes.checked_sub(length).ok_or(McpError::TooLarge)?;
            let Ok(address) = serde_json::from_slice::<Address>(&line) else { continue };
            let answer = match address.method.as_deref() {
                None if address.id == id => return RpcResponse::parse(line, Delivery::Usual),
                None => continue,
                Some("ping") => json!({ "jsonrpc": "2.0", "id": address.id, "result": {} }),
                Some(_) => {
                    let error = json!({ "code": METHOD_NOT_FOUND, "message": "Method not found" });
                    json!({ "jsonrpc": "2.0", "id": address.id, "error": error })
                }
            };
            self.send(&answer).await?;
        }
    }

    async fn describe_end(&mut self) -> McpError {
        McpError::Process(match timeout(EXIT_TIMEOUT, self.child.wait()).await {
            Ok(Ok(status)) => format!("ended before its answer, with {status}"),
            _ => "closed its stdin or stdout before its answer".to_owned(),
        })
    }

    /// Ends the server's input, and lets it exit.
    pub async fn close(self) {
        let ServerProcess { mut child, stdin, .. } = self;
        drop(stdin);
        drop(timeout(EXIT_TIMEOUT, child.wait()).await);
    }
}
