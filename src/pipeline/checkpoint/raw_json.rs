//! Saved values in serialised form.

use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::base::event::stage_state::state_text;

/// A `T` as JSON text, which takes a tenth of the memory of a [`Value`]. Clones share the text.
#[derive(Clone, Debug)]
pub struct RawJson<T = Value>(Arc<RawValue>, PhantomData<T>);

impl<T: Serialize> RawJson<T> {
    /// Serialises a value.
    pub fn new(value: &T) -> Self {
        RawJson(state_text(value).into(), PhantomData)
    }

    /// Returns `earlier` if it is equal, so that an unchanged value is not kept twice.
    pub fn shared_with(self, earlier: Option<&Self>) -> Self {
        earlier
            .filter(|earlier| **earlier == self)
            .map_or(self, |earlier| RawJson(earlier.0.clone(), PhantomData))
    }
}

impl RawJson<Box<RawValue>> {
    /// Takes JSON text as it is. [`RawJson::new`] would write it once more, into a growing buffer.
    pub fn from_raw(text: Box<RawValue>) -> Self {
        RawJson(text.into(), PhantomData)
    }
}

impl RawJson<Vec<(String, Value)>> {
    /// Joins named values that are text already.
    pub fn from_entries(entries: &[(&str, Box<RawValue>)]) -> Self {
        RawJson(state_text(&entries).into(), PhantomData)
    }
}

impl<T: DeserializeOwned + Default> RawJson<T> {
    /// Parses the value.
    pub fn get(&self) -> T {
        serde_json::from_str(self.0.get()).unwrap_or_default()
    }
}

impl<T: Serialize + Default> Default for RawJson<T> {
    fn default() -> Self {
        RawJson::new(&T::default())
    }
}

impl<T: Into<Value>> From<T> for RawJson {
    fn from(value: T) -> Self {
        RawJson::new(&value.into())
    }
}

impl<T> PartialEq for RawJson<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}

impl<T> Serialize for RawJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Serialize + Deserialize<'de>> Deserialize<'de> for RawJson<T> {
    /// Rejects text that is not a `T`, so that [`RawJson::get`] cannot fail.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|value| RawJson::new(&value))
    }
}
