//! Deserialises sink settings.

use serde::de::DeserializeOwned;

use crate::config::{Diags, Settings};

/// Deserialises the settings and reports errors to `diags`.
pub fn read<T: DeserializeOwned>(given: &Settings<'_>, diags: &mut Diags) -> Option<T> {
    match given.decode() {
        Ok(settings) => Some(settings),
        Err(error) => {
            diags.error(given.range(), error, "these settings", None);
            None
        }
    }
}

/// Runs a future that needs neither I/O nor timers.
#[cfg(test)]
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(future)
}
