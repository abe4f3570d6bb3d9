//! The lane-side contract of everything that aggregates events: aggregating stages and summary sinks.

use std::any::Any;

use super::batch::Batch;

/// Reduces batches to deltas, which give the same result in any merge order.
pub trait Reducer: Send + Sync {
    /// The contribution of some events. Bounded in size.
    type Delta: Send + Default + 'static;

    /// Adds a batch to a delta. Must change nothing else, so that a panic cannot leave a batch half counted. Called
    /// after every read or state change, even if no events remain.
    fn absorb(&self, delta: &mut Self::Delta, batch: &Batch);

    /// Merges `from` into `into` and empties it. `from` may keep data that it needs for the next batch.
    fn merge(&self, into: &mut Self::Delta, from: &mut Self::Delta);
}

/// A type-erased delta or total.
pub type AnyAggregate = Box<dyn Any + Send>;

/// The invariant of every downcast of an [`AnyAggregate`].
pub const OWN_STATE: &str = "the engine passes each reducer its own state";

/// A type-erased [`Reducer`], as a lane runs it.
pub trait DynReducer: Send + Sync {
    /// Creates an empty delta.
    fn new_delta(&self) -> AnyAggregate;
    /// See [`Reducer::absorb`].
    fn absorb(&self, delta: &mut AnyAggregate, batch: &Batch);
    /// See [`Reducer::merge`].
    fn merge(&self, into: &mut AnyAggregate, from: &mut AnyAggregate);
}

impl<R: Reducer> DynReducer for R {
    fn new_delta(&self) -> AnyAggregate {
        Box::new(R::Delta::default())
    }
    fn absorb(&self, delta: &mut AnyAggregate, batch: &Batch) {
        Reducer::absorb(self, delta.downcast_mut().expect(OWN_STATE), batch);
    }
    fn merge(&self, into: &mut AnyAggregate, from: &mut AnyAggregate) {
        Reducer::merge(self, into.downcast_mut().expect(OWN_STATE), from.downcast_mut().expect(OWN_STATE));
    }
}
