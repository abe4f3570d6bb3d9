//! The name under which the records of a log count if they name no server.
//!
//! Reports count `shop.log` and `shop.2026-05-03.log` as one server, and the field `@file` tells them apart.

use std::sync::LazyLock;

use mcpp::base::event::Batch;

/// The name of a batch's log, which is the server of records without one. A file's is relative to the working directory.
pub fn log_name(batch: &Batch) -> &str {
    static WORKING_DIR: LazyLock<String> = LazyLock::new(|| {
        std::env::current_dir().map(|dir| dir.join("").display().to_string()).unwrap_or_default()
    });

    let name = batch.partition.server_name();
    name.strip_prefix(&*WORKING_DIR).unwrap_or(name)
}
