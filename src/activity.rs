//! Counts, history and error causes of tool calls.

pub mod causes;
pub mod counts;
pub mod history;
pub mod periods;
