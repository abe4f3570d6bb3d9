//! The sessions that have ended before their expiry, which is also their id.
//!
//! Each is an empty file in the data directory, so that it stays ended after a restart, and for every page with that token.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tokio::sync::watch;

use mcpp::base::event::Nanos;
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;

#[derive(Default)]
pub(super) struct SignOuts {
    dir: Option<PathBuf>,
    /// Those of this process, which may have no directory to write in.
    own: watch::Sender<BTreeSet<Nanos>>,
}

impl SignOuts {
    pub(super) fn new(data_dir: Option<&Path>) -> SignOuts {
        SignOuts { dir: data_dir.map(|dir| dir.join("web-sign-outs")), own: watch::Sender::default() }
    }

    pub(super) fn has(&self, expiry: Nanos) -> bool {
        self.own.borrow().contains(&expiry)
            || self.dir.as_ref().is_some_and(|dir| dir.join(expiry.to_string()).exists())
    }

    /// Completes when this process ends one of these sessions.
    pub(super) fn wait_for(&self, expiries: Vec<Nanos>) -> impl Future<Output = ()> + Send + use<> {
        let mut ended = self.own.subscribe();
        async move { drop(ended.wait_for(|ended| expiries.iter().any(|expiry| ended.contains(expiry))).await) }
    }

    /// Ends a session, and forgets the expired ones.
    pub(super) fn add(&self, expiry: Nanos, now: Nanos) {
        self.own.send_modify(|own| {
            own.retain(|other| *other > now);
            own.insert(expiry);
        });

        if let Some(dir) = &self.dir
            && let Err(cause) = store(dir, expiry, now)
        {
            tracing::warn!(
                "cannot write in {}: {cause}; a restart makes the ended session valid again",
                dir.display()
            );
        }
    }
}

fn store(dir: &Path, expiry: Nanos, now: Nanos) -> io::Result<()> {
    create_private_dir(dir)?;
    fs::write(dir.join(expiry.to_string()), "")?;

    for entry in fs::read_dir(dir)?.flatten() {
        if entry.file_name().to_string_lossy().parse().is_ok_and(|other: Nanos| other <= now) {
            drop(fs::remove_file(entry.path()));
        }
    }
    Ok(())
}
