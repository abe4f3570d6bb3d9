//! The sink kinds, by their names in the pipeline file. Shared traits and delivery code are in [`crate::output`].

pub mod blackhole;
pub mod console;
pub mod elasticsearch;
pub mod file;
pub mod http;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod logstash;
pub mod loki;
pub mod otlp;
pub mod prometheus;
pub mod prometheus_remote_write;
pub mod s3;
pub mod summary;

use crate::output::SinkKind;

/// Registry of all sink kinds.
#[rustfmt::skip]
pub const KINDS: &[SinkKind] = &[
    blackhole::KIND,
    console::KIND,
    elasticsearch::KIND,
    file::KIND,
    http::KIND,
    #[cfg(feature = "kafka")]
    kafka::KIND,
    logstash::KIND,
    loki::KIND,
    otlp::KIND,
    prometheus::KIND,
    prometheus_remote_write::KIND,
    s3::KIND,
    summary::KIND,
];

/// Kinds that this binary was built without.
pub const ABSENT: &[&str] = if cfg!(feature = "kafka") { &[] } else { &["kafka"] };
