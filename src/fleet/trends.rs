//! The per-minute container samples that `mcpp run` records for `mcpp metrics --duration`.

pub mod recorder;
pub mod sample;
pub mod store;
pub mod usage;
