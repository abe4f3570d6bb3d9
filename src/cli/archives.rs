//! Downloads the `s3://` inputs of `logs`, `analyze` and `query`, with a progress bar.

use indicatif::{ProgressBar, ProgressFinish};
use tokio::sync::watch;

use super::{CommandError, INTERRUPTED, fail, print_notice, progress, signals};
use crate::event::Nanos;
use crate::reading::request::Period;
use crate::reading::s3::{Download, SCHEME, download};

/// Whether an input is the address of an archive.
pub(super) fn is_archive(input: &str) -> bool {
    input.starts_with(SCHEME)
}

/// Replaces the archives among `paths` by a pattern for their files, which exist as long as the result.
pub(super) fn fetch(
    paths: &mut Vec<String>,
    period: Period,
    is_quiet: bool,
) -> Result<Option<Download>, CommandError> {
    let urls: Vec<String> = paths.extract_if(.., |path| is_archive(path)).collect();
    if urls.is_empty() {
        return Ok(None);
    }
    let (stop, mut stopped) = watch::channel(false);
    let caught = signals::listen(stop, INTERRUPTED)?;
    let bar = if is_quiet { ProgressBar::hidden() } else { ProgressBar::no_length() };
    let bar = bar.with_style(progress::style(1)).with_finish(ProgressFinish::AndClear);
    let show = move |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let times = period.since.unwrap_or(Nanos::MIN)..=period.until.unwrap_or(Nanos::MAX);
    let runtime =
        crate::net::local_runtime().map_err(|cause| fail(&format!("cannot start a runtime: {cause}")))?;
    let fetched = runtime.block_on(async {
        tokio::select! {
            fetched = download(&urls, &times, show) => Some(fetched),
            _ = stopped.changed() => None,
        }
    });
    // Dropping the runtime would wait for a hanging name lookup.
    runtime.shutdown_background();
    let fetched = fetched.filter(|_| !caught.any()).ok_or(CommandError::reported(INTERRUPTED))?;
    let files = fetched.map_err(|error| fail(&error.to_string()))?;
    if files.objects == 0 {
        print_notice(&format!("no object of {} is in the period", urls.join(" or ")));
    }
    paths.push(files.pattern());
    Ok(Some(files))
}
