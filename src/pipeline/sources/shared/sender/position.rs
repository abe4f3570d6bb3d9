//! The position to resume from after a batch.

use std::sync::{Arc, LazyLock};

use serde_json::Value;

use crate::pipeline::checkpoint::RawJson;

/// A source position. Serialized lazily, because few positions are ever saved.
#[derive(Clone)]
pub struct Position(Arc<dyn Fn() -> Value + Send + Sync>);

impl Position {
    /// Creates a position from a function that serializes it.
    pub fn new(to_json: impl Fn() -> Value + Send + Sync + 'static) -> Position {
        Position(Arc::new(to_json))
    }

    /// The `null` position, which all partitions without one share.
    pub fn none() -> Position {
        static NONE: LazyLock<Position> = LazyLock::new(|| Value::Null.into());
        NONE.clone()
    }

    /// Serializes the position for the checkpoint.
    pub fn to_json(&self) -> Value {
        (self.0)()
    }
}

impl From<Value> for Position {
    fn from(value: Value) -> Position {
        Position::new(move || value.clone())
    }
}

impl From<RawJson> for Position {
    fn from(saved: RawJson) -> Position {
        Position::new(move || saved.get())
    }
}
