//! Failpoints: named points at which a test can abort the process, like `kill -9`.
//!
//! `MCPP_FAULT=NAME:N` aborts the N-th time that failpoint NAME is reached. With `MCPP_FAULT_HANGUP` set, the process
//! gets SIGHUP instead.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Whether this build has failpoints. A debug build has them, so that tests can use the binary of `cargo run`.
pub const ENABLED: bool = cfg!(any(debug_assertions, feature = "faults"));

/// Marks a failpoint; a no-op unless [`ENABLED`].
#[inline(always)]
pub fn point(name: &str) {
    if ENABLED {
        abort_if_selected(name);
    }
}

fn abort_if_selected(name: &str) {
    static WANTED: OnceLock<Option<(String, AtomicU64)>> = OnceLock::new();
    let wanted = WANTED.get_or_init(|| {
        let value = std::env::var("MCPP_FAULT").ok()?;
        let (name, count) = value.rsplit_once(':')?;
        Some((name.to_owned(), AtomicU64::new(count.parse().ok()?)))
    });
    if let Some((at, left)) = wanted
        && at == name
        && left.fetch_sub(1, Ordering::SeqCst) == 1
    {
        if std::env::var_os("MCPP_FAULT_HANGUP").is_some() {
            return drop(signal_hook::low_level::raise(signal_hook::consts::SIGHUP));
        }
        // As with a kill, no destructor runs, nothing is flushed and no core is dumped.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
        std::process::abort();
    }
}
