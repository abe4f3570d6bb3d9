//! Pipeline file parsing: document with spans, schema validation, units and diagnostics.

pub mod canonical_path;
pub mod diagnostic;
pub mod document;
pub mod expand;
pub mod flag_sources;
pub mod http_defaults;
pub mod listen_address;
pub mod pipeline_file;
pub mod renewal;
pub mod report;
pub mod secret_masking;
pub mod server_tls;
pub mod settings;
pub mod source_files;
pub mod source_map;
pub mod suggest;
pub mod test_cases;
pub mod toggle;
pub mod units;
pub mod validate;
pub mod variables;
pub mod web;

pub use diagnostic::Diags;
pub use listen_address::ListenAddress;
pub use settings::Settings;
pub use units::{Interval, Size};

/// The default of a switch that is on.
pub fn yes() -> bool {
    true
}
