//! Runs commands in a container.

use crate::base::lexer::percent::percent_encode;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use futures_util::{Stream, StreamExt as _};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::{Client, ClientError};

/// Size limit for the output of a script.
const MAX_OUTPUT_BYTES: usize = 32 << 20;

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Ends the output of a script that succeeds.
const SUCCESS: &str = "\nsucceeded\n";

/// Size limit for the kept output of a command that fails.
const MAX_FAILURE_BYTES: usize = 4 << 10;

/// A running command. Dropping it closes its standard input.
pub struct Exec {
    id: String,
    /// Its standard input.
    pub input: Pin<Box<dyn AsyncWrite + Send>>,
    /// Its standard output and error.
    pub output: Pin<Box<dyn Stream<Item = Result<LogOutput, Error>> + Send>>,
}

/// A shell that runs any number of scripts. Each new command would add three events to the engine's short history.
pub struct Shell(Exec);

impl Client {
    /// Starts a command in a running container.
    pub async fn exec(&self, id: &str, command: Vec<String>) -> Result<Exec, ClientError> {
        let config = ExecConfig {
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(command),
            ..ExecConfig::default()
        };
        let path = format!("/containers/{id}/exec");
        let exec = self.with_bollard(&path, async |docker| docker.create_exec(id, config).await).await?;
        // Without options, bollard makes a second request.
        let options = Some(StartExecOptions::default());
        self.stream_with_bollard(&path, async |docker| match docker.start_exec(&exec.id, options).await? {
            StartExecResults::Attached { input, output } => Ok(Exec { id: exec.id.clone(), input, output }),
            StartExecResults::Detached => Err(io::Error::other("the command is not attached").into()),
        })
        .await
    }

    /// Runs a command in a running container. Returns the start of its output if its exit code is not 0.
    pub async fn failure_of(&self, id: &str, command: Vec<String>) -> Result<Option<String>, ClientError> {
        let mut exec = self.exec(id, command).await?;
        let mut output = Vec::new();
        while let Some(Ok(piece)) = exec.output.next().await {
            output.extend(piece.into_bytes());
            output.truncate(MAX_FAILURE_BYTES);
        }

        // The engine may end the output before it has recorded the exit.
        let path = format!("/exec/{}/json", percent_encode(&exec.id));
        loop {
            let described = self.describe(&path).await?.unwrap_or_default();
            if described["Running"] != true {
                return Ok(
                    (described["ExitCode"] != 0).then(|| String::from_utf8_lossy(&output).into_owned())
                );
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// Starts a shell in a running container.
    pub async fn shell(&self, id: &str) -> Result<Shell, String> {
        let exec = self.exec(id, vec!["sh".to_owned()]).await;
        exec.map(Shell).map_err(|error| error.message().map_or(error.to_string(), str::to_owned))
    }

    /// Runs one script in a [`Shell`].
    pub async fn run_script(&self, id: &str, script: &str) -> Result<String, String> {
        self.shell(id).await?.run(script).await
    }
}

impl Shell {
    /// Returns a script's output. The error has the output of a script that fails; the shell is unusable after it.
    pub async fn run(&mut self, script: &str) -> Result<String, String> {
        let line =
            format!("({script}) </dev/null 2>&1 && printf '{}' || exit\n", SUCCESS.replace('\n', "\\n"));
        let run = async {
            // A shell that did not start has left its reason in the output.
            drop(self.0.input.write_all(line.as_bytes()).await.and(self.0.input.flush().await));
            let mut output = Vec::new();
            while let Some(piece) = self.0.output.next().await {
                output.extend(piece.map_err(|error| error.to_string())?.into_bytes());
                if let Some(output) = output.strip_suffix(SUCCESS.as_bytes()) {
                    return Ok(String::from_utf8_lossy(output).into_owned());
                }
                if output.len() > MAX_OUTPUT_BYTES {
                    return Err(format!("the output exceeds {} MiB", MAX_OUTPUT_BYTES >> 20));
                }
            }
            match String::from_utf8_lossy(&output).trim() {
                "" => Err("the command ended without a result".to_owned()),
                output => Err(output
                    .lines()
                    .rev()
                    .take(5)
                    .fold(String::new(), |rest, line| format!("{line:.200} {rest}"))),
            }
        };
        let result = tokio::time::timeout(SCRIPT_TIMEOUT, run).await;
        result.unwrap_or_else(|_| Err("the command timed out".to_owned()))
    }
}
