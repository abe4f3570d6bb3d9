//! Decides what is wrong with each deployment. It has no clock and performs no I/O.

mod engine_poll;

pub use engine_poll::EnginePoll;
