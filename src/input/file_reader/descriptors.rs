//! File descriptor budget shared by the readers of all sources.
//!
//! * Some descriptors are reserved for the checkpoint, the sinks and their connections.
//! * While few files are open, files at EOF stay open, so that data written just before deletion is still read.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of idle files kept open.
const QUIET: usize = 1024;

/// Bounds on the descriptors reserved for the rest of the program, normally a quarter of the limit.
const FREE: (usize, usize) = (32, 1024);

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
    pub(super) most: usize,
    quiet: usize,
}

impl DescriptorLimits {
    /// Derives the limits from the current `RLIMIT_NOFILE`.
    pub(super) fn of_process() -> DescriptorLimits {
        let limit = rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(1024, |(soft, _)| soft);
        DescriptorLimits::of(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    fn of(limit: usize) -> DescriptorLimits {
        let free = (limit / 4).clamp(FREE.0, FREE.1);
        let most = limit.saturating_sub(free).max(1);
        DescriptorLimits { most, quiet: (most / 2).min(QUIET) }
    }

    /// Whether another file must be closed before one is opened.
    pub(super) fn is_reached(&self) -> bool {
        OPEN.load(Ordering::Relaxed) >= self.most
    }

    /// Whether files should be closed as soon as they reach EOF.
    pub(super) fn is_near(&self) -> bool {
        OPEN.load(Ordering::Relaxed) > self.quiet
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_at_any_limit() {
        for (limit, most, quiet) in
            [(16, 1, 0), (64, 32, 16), (256, 192, 96), (1 << 20, (1 << 20) - 1024, 1024)]
        {
            let limits = DescriptorLimits::of(limit);
            assert_eq!((limits.most, limits.quiet), (most, quiet), "{limit}");
        }
    }
}
