//! The only way from commands and views to logs. It uses all other wings of the library.
//!
//! 1. [`arguments`] sorts the words of a command line into files, archives and deployments.
//! 2. [`inputs`] holds the resolved inputs, and turns them into a [`LogRequest`].
//! 3. The caller adds a [`Period`], its stages and its sinks to the request, and checks it into a [`PlannedRead`].
//! 4. [`PlannedRead::run`] reads, and its [`ReadOutcome`] has the [`Completeness`] of the read.
//!
//! Nothing here prints.

pub mod arguments;
mod background;
mod completeness;
mod desktop;
mod gate;
pub mod inputs;
mod outcome;
mod period;
mod planned_read;
mod request;
mod resent_events;
pub mod s3;
mod seek;

pub use background::LogReader;
pub use completeness::{Completeness, Effect};
pub use inputs::backend_source;
pub use outcome::{Layouts, ReadOutcome};
pub use period::Period;
pub use planned_read::{LogReadError, PlannedRead, ReadOptions};
pub use request::{LINES, LastMetrics, LogRequest, Masking};
pub use seek::{Seek, TailSearch};
