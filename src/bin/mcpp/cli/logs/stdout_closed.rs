//! Detects a closed standard output while nothing is being written: `mcpp logs --follow … | head -1`.

use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::sync::watch;

use mcpp::base::net::tasks;

/// Stops the run once the reader of standard output closes it.
pub(in crate::cli) fn stop_when_closed(stop: watch::Sender<bool>) {
    let wait = async move {
        // The descriptor is only polled, never written, so blocking mode does not matter. This fails for a regular
        // file, which has no reader.
        let out = Sender::from_owned_fd_unchecked(std::io::stdout().as_fd().try_clone_to_owned()?)?;
        out.ready(Interest::ERROR).await?;
        stop.send_replace(true);
        Ok::<(), std::io::Error>(())
    };
    crate::cli::in_background(move || {
        let runtime = mcpp::base::net::local_runtime();
        // If polling fails, the next write detects the closed pipe.
        drop(runtime.and_then(|runtime| tasks::block_on(&runtime, wait)));
    });
}
