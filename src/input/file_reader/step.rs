//! The result that a tail returns to the file server after each step.

/// Outcome of one read step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadStep {
    /// Progress was made; there may be more to do.
    Progress,
    /// Nothing to read now.
    Idle,
    /// No buffer permit is available: see [`Tail::reserve`](super::tail::Tail::reserve).
    Blocked,
    /// The partition has ended.
    Ended,
    /// The pipeline has shut down.
    Closed,
}
