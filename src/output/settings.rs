//! Deserialises sink settings.

use serde::de::DeserializeOwned;

use crate::config::{Diags, Settings};

/// Deserialises the settings and reports errors to `diags`.
pub fn read<T: DeserializeOwned>(raw: &Settings<'_>, diags: &mut Diags) -> Option<T> {
    match raw.decode() {
        Ok(settings) => Some(settings),
        Err(error) => {
            diags.error(raw.range(), error, "these settings", None);
            None
        }
    }
}

/// Runs a future that needs neither I/O nor timers.
#[cfg(test)]
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(future)
}
