//! File descriptor budget shared by the readers of all sources.
//!
//! * Some descriptors are reserved for the checkpoint, the sinks and their connections.
//! * Files at EOF stay open, so that data written just before deletion is still read.
//! * Once half of the budget is used, files at EOF are closed until they change.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Bounds on the descriptors reserved for the rest of the program, normally a quarter of the limit.
const RESERVED: (usize, usize) = (32, 1024);

/// How many of the reserved descriptors a typical run has open when its readers start.
const USED_AT_START: usize = 20;

static OPEN: AtomicUsize = AtomicUsize::new(0);

/// RAII guard that counts one open file.
#[derive(Debug)]
pub(super) struct Descriptor;

impl Descriptor {
    pub(super) fn new() -> Descriptor {
        OPEN.fetch_add(1, Ordering::Relaxed);
        Descriptor
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Limits on open files.
#[derive(Clone, Copy, Debug)]
pub(super) struct DescriptorLimits {
    /// Maximum number of open files.
    pub(super) max_open: usize,
    max_idle: usize,
}

impl DescriptorLimits {
    /// Derives the limits from the current `RLIMIT_NOFILE`, less any inherited descriptors or those of many sinks.
    pub(super) fn from_rlimit() -> DescriptorLimits {
        let limit = rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(1024, |(soft, _)| soft);
        let used = std::fs::read_dir("/dev/fd").map_or(0, Iterator::count);
        let taken = used.saturating_sub(OPEN.load(Ordering::Relaxed) + USED_AT_START);
        DescriptorLimits::new(usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(taken))
    }

    fn new(limit: usize) -> DescriptorLimits {
        let free = (limit / 4).clamp(RESERVED.0, RESERVED.1);
        let max_open = limit.saturating_sub(free).max(1);
        DescriptorLimits { max_open, max_idle: max_open / 2 }
    }

    /// Whether another file must be closed before one is opened.
    pub(super) fn is_reached(&self) -> bool {
        OPEN.load(Ordering::Relaxed) >= self.max_open
    }

    /// Whether files should be closed as soon as they reach EOF.
    pub(super) fn is_near(&self) -> bool {
        OPEN.load(Ordering::Relaxed) > self.max_idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_at_any_limit() {
        for (limit, most, quiet) in
            [(16, 1, 0), (64, 32, 16), (256, 192, 96), (1 << 20, (1 << 20) - 1024, (1 << 19) - 512)]
        {
            let limits = DescriptorLimits::new(limit);
            assert_eq!((limits.max_open, limits.max_idle), (most, quiet), "{limit}");
        }
    }
}
