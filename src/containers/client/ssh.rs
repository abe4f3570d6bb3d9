//! A connection through the user's `ssh`, which runs `docker system dial-stdio` on the engine's machine.
//!
//! The standard input and output of `ssh` are one end of a socket pair, so the connection is an ordinary Unix socket. `ssh`
//! exits when that is closed, also after a kill of mcpp.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;

use crate::base::net::tasks;
use crate::base::wording::shell_word;
use crate::containers::address::SshAddress;

/// The time for a login, which Docker's client allows too.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// By default, an SSH server drops connections while ten others have not logged in.
static LOGINS: Semaphore = Semaphore::const_new(6);

/// Limits the engine's first answer, and the retained messages of `ssh`.
const MAX_BYTES: usize = 8 << 10;

fn arguments(address: &SshAddress) -> Vec<String> {
    // A terminal would change the bytes, and only one of several connections could have the user's forwarded ports.
    let mut words = Vec::from(["-T", "-o", "ClearAllForwardings=yes"].map(str::to_owned));
    words.extend(address.user.iter().flat_map(|user| ["-l".to_owned(), user.clone()]));
    words.extend(address.port.iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
    words.extend(["--", &address.host, "docker"].map(str::to_owned));
    words.extend(address.socket.iter().map(|path| shell_word(format!("--host=unix://{path}"))));
    words.extend(["system", "dial-stdio"].map(str::to_owned));
    words
}

/// Logs in, and returns once the engine has answered. The error has the words of `ssh`.
pub(super) async fn connect(address: &SshAddress) -> io::Result<UnixStream> {
    let _login = LOGINS.acquire().await;
    let (mut socket, child) =
        start(address).map_err(|cause| io::Error::other(format!("cannot start ssh: {cause}")))?;

    let mut exit = Box::pin(describe_exit(child));
    let answered = tokio::select! {
        answered = ping(&mut socket) => answered,
        complaint = &mut exit => return Err(complaint),
    };
    match answered {
        Ok(()) => {
            tasks::spawn(async { drop(exit.await) });
            Ok(socket)
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
        Err(_) => Err(exit.await),
    }
}

fn start(address: &SshAddress) -> io::Result<(UnixStream, Child)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;

    let theirs = OwnedFd::from(theirs);
    let mut ssh = Command::new("ssh");
    ssh.args(arguments(address)).stdin(theirs.try_clone()?).stdout(theirs).stderr(Stdio::piped());
    Ok((UnixStream::from_std(ours)?, ssh.kill_on_drop(true).spawn()?))
}

/// Makes a request whose answer has no body, so that the connection stays usable.
async fn ping(socket: &mut UnixStream) -> io::Result<()> {
    socket.write_all(b"HEAD /_ping HTTP/1.1\r\nHost: engine\r\n\r\n").await?;

    // A login script may print a greeting first.
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") || memchr::memmem::find(&answer, b"HTTP/1.").is_none() {
        if socket.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if answer.len() > MAX_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the login prints something else than an engine's answer",
            ));
        }
    }
    Ok(())
}

/// Waits for the end of `ssh`, and returns its last message.
async fn describe_exit(mut child: Child) -> io::Error {
    let mut stderr = child.stderr.take().expect("its stderr is piped");
    let mut said = Vec::new();
    while stderr.read_buf(&mut said).await.is_ok_and(|length| length > 0) {
        said.drain(..said.len().saturating_sub(MAX_BYTES));
    }
    drop(child.wait().await);

    let said = String::from_utf8_lossy(&said);
    let last = said.trim().lines().next_back().unwrap_or("ssh has ended without an answer");
    io::Error::other(last.replace(char::is_control, " "))
}
