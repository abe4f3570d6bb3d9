//! Runs `journalctl`.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::SystemTime;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::cursor::JournalPosition;
use crate::base::config::http_defaults::body_excerpt;
use crate::base::event::SECOND;
use crate::base::net::tasks;

/// The journal to read.
#[derive(Clone)]
pub(super) struct Journalctl {
    pub directory: Option<PathBuf>,
}

impl Journalctl {
    fn to_command(&self) -> Command {
        let mut command = Command::new("journalctl");
        // Without `--merge`, it follows only the current boot, and in a container only the journal of that machine id.
        command.args(["--merge", "--no-pager"]);
        if let Some(directory) = &self.directory {
            command.arg("--directory").arg(directory);
        }
        // Under systemd, its messages would go to the journal. In mcpp's process group, Ctrl-C would end it before the last read.
        command.env("SYSTEMD_LOG_TARGET", "console").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Fails unless there is a journal to read, and returns why a part of it is hidden. An export says neither.
    ///
    /// A user may lack rights, or journalctl a feature of the files. Any other note is about a single file, such as one that a crash has truncated. The export repeats it as a warning, and the
    /// numbers of the entries show whether any are missing.
    pub async fn check(&self) -> Result<Option<String>, String> {
        let output = self.to_command().arg("--lines=0").output().await.map_err(cannot_run)?;
        let said = format!("journalctl: {}", body_excerpt(output.stderr.trim_ascii()));
        let says = |words: &str| String::from_utf8_lossy(&output.stderr).contains(words);
        if !output.status.success() || says("No journal files") {
            return Err(format!("{said}; run mcpp in the group systemd-journal, and check `directory`"));
        }
        Ok((says("not seeing messages") || says("unsupported feature")).then_some(said))
    }

    /// Whether the journal has nothing at a position or after it.
    pub async fn ends_before(&self, position: &JournalPosition) -> Result<bool, String> {
        let (mut child, mut output) = self.export(position, false)?;
        Ok(output.read_u8().await.is_err() && child.wait().await.is_ok_and(|status| status.success()))
    }

    /// Identifies the directory. journalctl does not notice if it is replaced.
    pub fn directory_id(&self) -> Option<(u64, Option<SystemTime>)> {
        let metadata = self.directory.as_ref()?.metadata().ok()?;
        Some((metadata.ino(), metadata.created().ok()))
    }

    /// Starts an export with the entry at `position`. `--after-cursor` would skip another entry if that one is gone.
    pub fn export(&self, position: &JournalPosition, follows: bool) -> Result<(Child, ChildStdout), String> {
        let mut command = self.to_command();
        command.args(["--output=export", "--all", "--no-tail"]).args(follows.then_some("--follow"));
        if let Some(cursor) = &position.cursor {
            command.arg(format!("--cursor={cursor}"));
        } else if let Some(since) = position.since {
            command.arg(format!("--since=@{}.{:06}", since / SECOND, since % SECOND / 1000));
        }

        let mut child = command.spawn().map_err(cannot_run)?;
        let mut messages = BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n');
        tasks::spawn(async move {
            while let Ok(Some(line)) = messages.next_segment().await {
                tracing::warn!("journalctl: {}", body_excerpt(&line));
            }
        });
        let output = child.stdout.take().expect("it is piped");
        Ok((child, output))
    }
}

fn cannot_run(cause: io::Error) -> String {
    format!("cannot run journalctl: {cause}; install systemd, or run mcpp on the host")
}
