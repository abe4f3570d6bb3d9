//! The per-minute container samples that `mcpp monitor` and `mcpp run` record for `mcpp metrics --duration`.

pub mod recorder;
pub mod sample;
pub mod store;
pub mod usage;
