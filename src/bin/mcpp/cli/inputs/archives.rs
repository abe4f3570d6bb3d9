//! Downloads the `s3://` inputs, with a progress bar.

use indicatif::{ProgressBar, ProgressFinish};
use tokio::sync::watch;

use crate::cli::{CommandError, INTERRUPTED, fail, print_notice, progress, signals};
use mcpp::base::net::tasks;
use mcpp::read::s3::{Download, ObjectNeed, download};

/// Downloads the needed objects. Their files exist as long as the result.
pub(super) fn fetch(urls: &[String], need: ObjectNeed<'_>, is_quiet: bool) -> Result<Download, CommandError> {
    let (stop, mut stopped) = watch::channel(false);
    let caught = signals::listen(stop, INTERRUPTED)?;
    let bar = if is_quiet { ProgressBar::hidden() } else { ProgressBar::no_length() };
    let bar = bar.with_style(progress::style(1)).with_finish(ProgressFinish::AndClear);
    let show = move |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let runtime =
        mcpp::base::net::local_runtime().map_err(|cause| fail(format!("cannot start a runtime: {cause}")))?;
    let fetched = tasks::block_on(&runtime, async {
        tokio::select! {
            fetched = download(urls, need, show) => Some(fetched),
            _ = stopped.changed() => None,
        }
    });
    // Dropping the runtime would wait for a hanging name lookup.
    runtime.shutdown_background();
    let fetched = fetched.filter(|_| !caught.any()).ok_or(CommandError::reported(INTERRUPTED))?;
    let files = fetched.map_err(fail)?;
    if files.objects == 0 {
        print_notice(&format!("no object of {} is in the period", urls.join(" or ")));
    }
    Ok(files)
}
