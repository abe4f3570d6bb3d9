//! A setting that is a switch or a map.

use schemars::JsonSchema;
use serde::Deserialize;

/// `false`, `true` for the default settings, or the settings.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Toggle<T> {
    /// On or off.
    Enabled(bool),
    /// On, with these settings.
    Settings(T),
}

impl<T> Default for Toggle<T> {
    fn default() -> Self {
        Toggle::Enabled(true)
    }
}

impl<T: Default> Toggle<T> {
    /// Returns the settings, or `None` if disabled.
    pub fn get(self) -> Option<T> {
        match self {
            Toggle::Enabled(enabled) => enabled.then(T::default),
            Toggle::Settings(settings) => Some(settings),
        }
    }
}
