//! Serves a tap on a Unix socket in the pipeline's directory, to the pipeline's user and root only.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Handle;

use super::points::{self, TapPoint};
use super::protocol::{CONTROL, MAX_REQUEST_BYTES, SOCKET, TapReply, TapRequest, with_socket_path};
use super::{MAX_VIEWERS, Tap, Viewer};
use crate::base::config::diagnostic::Severity;
use crate::base::net::tasks;
use crate::pipeline::expr::{Expr, ExprError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, as when file descriptors run out.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Removes the socket when dropped. Connections end with the runtime.
pub(in crate::pipeline::engine) struct TapServer(PathBuf);

impl TapServer {
    /// Listens in `dir`, which the caller has locked. The pipeline also runs if that fails.
    pub(in crate::pipeline::engine) fn start(
        tap: &Arc<Tap>,
        dir: &Path,
        runtime: &Handle,
    ) -> Option<TapServer> {
        if tap.points.is_empty() {
            return None;
        }
        let _guard = runtime.enter();
        match bind(dir) {
            Ok((listener, owner)) => drop(runtime.spawn(accept(tap.clone(), listener, owner))),
            Err(cause) => {
                tracing::warn!(dir = %dir.display(), %cause, "cannot create the socket for `mcpp tap`")
            }
        }
        Some(TapServer(dir.join(SOCKET)))
    }
}

impl Drop for TapServer {
    fn drop(&mut self) {
        // The next run replaces a leftover socket.
        drop(fs::remove_file(&self.0));
    }
}

/// Returns the listener and the id of its user.
fn bind(dir: &Path) -> io::Result<(UnixListener, u32)> {
    let path = dir.join(SOCKET);
    // If a killed run's socket cannot be removed, binding fails.
    drop(fs::remove_file(&path));
    let listener = with_socket_path(dir, |path| UnixListener::bind(path))?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok((listener, fs::metadata(&path)?.uid()))
}

async fn accept(tap: Arc<Tap>, listener: UnixListener, owner: u32) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        // In a directory that is not private, another user could connect before the mode is set.
        if stream.peer_cred().is_ok_and(|peer| [0, owner].contains(&peer.uid())) {
            tasks::spawn(serve(tap.clone(), stream));
        }
    }
}

async fn serve(tap: Arc<Tap>, mut stream: UnixStream) -> io::Result<()> {
    let mut line = Vec::new();
    let mut reader = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES as u64));
    tokio::time::timeout(REQUEST_TIMEOUT, reader.read_until(b'\n', &mut line)).await??;
    let mut replies = Vec::new();
    let viewer = match serde_json::from_slice::<TapRequest>(&line) {
        Ok(TapRequest::Watch { stage, condition }) => {
            attach(&tap, stage.as_deref(), condition.as_deref(), &mut replies)
        }
        Ok(TapRequest::List) => {
            Err(TapReply::Points(tap.points.iter().map(|point| point.name.clone()).collect()))
        }
        Err(_) => {
            Err(TapReply::Invalid("unknown request; use the same version of mcpp as the pipeline".into()))
        }
    };
    match viewer {
        Ok(viewer) => {
            let result = send_events(&viewer, &replies, &mut stream).await;
            tap.detach(&viewer);
            result
        }
        Err(last) => send_reply(&last, &mut stream).await,
    }
}

/// Adds a viewer, and the first replies for it.
fn attach(
    tap: &Tap,
    stage: Option<&str>,
    condition: Option<&str>,
    replies: &mut Vec<TapReply>,
) -> Result<Arc<Viewer>, TapReply> {
    let point = points::find(&tap.points, stage).map_err(TapReply::Invalid)?;
    let condition = condition.map(|text| parse_condition(text, point, replies)).transpose()?;
    replies.push(TapReply::Attached(point.name.clone()));
    tap.attach(point.clone(), condition).ok_or(TapReply::Busy(MAX_VIEWERS))
}

fn parse_condition(text: &str, point: &TapPoint, warnings: &mut Vec<TapReply>) -> Result<Expr, TapReply> {
    let describe = |problem: &ExprError| {
        let column = text.get(..problem.range.start).map_or(0, |before| before.chars().count()) + 1;
        let help = problem.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
        format!("--where, column {column}: {}{help}", problem.message)
    };
    let condition = Expr::parse(text)
        .map_err(|problems| TapReply::Invalid(problems.first().map(describe).unwrap_or_default()))?;
    for problem in condition.check(&point.schema) {
        match problem.severity {
            Severity::Error => return Err(TapReply::Invalid(describe(&problem))),
            Severity::Warning => warnings.push(TapReply::Warning(describe(&problem))),
        }
    }
    Ok(condition)
}

/// Sends the replies, then events until the viewer disconnects.
async fn send_events(viewer: &Viewer, replies: &[TapReply], stream: &mut UnixStream) -> io::Result<()> {
    for reply in replies {
        send_reply(reply, stream).await?;
    }
    loop {
        tokio::select! {
            () = viewer.changed.notified() => {}
            _ = stream.read_u8() => return Ok(()),
        }
        let queue = std::mem::take(&mut *viewer.queue());
        stream.write_all(&queue.lines).await?;
        if queue.dropped > 0 {
            send_reply(&TapReply::Dropped(queue.dropped), stream).await?;
        }
    }
}

async fn send_reply(reply: &TapReply, stream: &mut UnixStream) -> io::Result<()> {
    let mut line = vec![CONTROL];
    serde_json::to_writer(&mut line, reply)?;
    line.push(b'\n');
    stream.write_all(&line).await
}
