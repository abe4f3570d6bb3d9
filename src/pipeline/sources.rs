//! Source kinds, named as in the pipeline file. Their shared contract and code are in [`shared`].

pub mod beats;
pub mod container_files;
pub mod docker;
pub mod file;
pub mod forward;
pub mod http;
pub mod journald;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod kubernetes;
pub mod otlp;
pub mod shared;
pub mod stdin;
pub mod syslog;

use crate::pipeline::sources::shared::SourceKind;

/// All source kinds.
pub const KINDS: &[SourceKind] = &[
    file::KIND, //
    container_files::KIND,
    docker::KIND,
    kubernetes::KIND,
    #[cfg(feature = "kafka")]
    kafka::KIND,
    stdin::KIND,
    http::KIND,
    otlp::KIND,
    forward::KIND,
    syslog::KIND,
    beats::KIND,
    journald::KIND,
];

/// Kinds that this binary was built without.
pub const ABSENT: &[&str] = if cfg!(feature = "kafka") { &[] } else { &["kafka"] };
