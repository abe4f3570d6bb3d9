//! Per-partition state that a decoder or stage keeps between batches.

use std::any::Any;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::batch::EventKey;

/// Why a stateful stage is asked to flush. It is saved as its number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum FlushReason {
    /// The source polled at `now` and found no new data.
    Idle = 0,
    /// Input paused briefly while a user follows the output, so a just-started record gets a shorter timeout. More data
    /// may already be available.
    LivePause = 4,
    /// The container exited (or the file will not grow). The next record belongs to a new run.
    ContainerExit = 1,
    /// A self-contained text, such as a request body, ended. Its last record is complete and is not joined with the
    /// next. State about the container is kept.
    EndOfText = 3,
    /// The partition's input ended permanently.
    EndOfInput = 2,
    /// The run stops at the present end of the input. Its last record counts as complete, and other state is kept.
    Stop = 5,
}

impl From<u8> for FlushReason {
    fn from(number: u8) -> FlushReason {
        use FlushReason::*;
        let all = [LivePause, ContainerExit, EndOfText, EndOfInput, Stop];
        all.into_iter().find(|reason| *reason as u8 == number).unwrap_or(Idle)
    }
}

impl From<FlushReason> for u8 {
    fn from(reason: FlushReason) -> u8 {
        reason as u8
    }
}

/// State kept between batches. Cloned before every batch for rollback after a panic, so keep it small.
pub trait StageState: Clone + Send + 'static {
    /// Keys of events that are started but not yet emitted.
    fn pending_keys(&self) -> Vec<EventKey>;

    /// Serialises the state for the checkpoint, including its own format version.
    fn save(&self) -> Value;

    /// [`save`](Self::save) as text, for every resume point. A large state writes it without building a [`Value`].
    fn save_text(&self) -> Box<RawValue> {
        state_text(&self.save())
    }

    /// Restores the state from the checkpoint. On error the stage starts with empty state, and a warning is logged.
    fn restore(saved: &Value) -> Result<Self, String>;
}

/// Type-erased [`StageState`].
pub trait DynStageState: Any + Send {
    /// Clones the state.
    fn snapshot(&self) -> Box<dyn DynStageState>;
    /// See [`StageState::pending_keys`].
    fn pending_keys(&self) -> Vec<EventKey>;
    /// See [`StageState::save`].
    fn save(&self) -> Value;
    /// See [`StageState::save_text`].
    fn save_text(&self) -> Box<RawValue> {
        state_text(&self.save())
    }
}

impl<M: StageState> DynStageState for M {
    fn snapshot(&self) -> Box<dyn DynStageState> {
        Box::new(self.clone())
    }
    fn pending_keys(&self) -> Vec<EventKey> {
        StageState::pending_keys(self)
    }
    fn save(&self) -> Value {
        StageState::save(self)
    }
    fn save_text(&self) -> Box<RawValue> {
        StageState::save_text(self)
    }
}

/// Serialises saved state.
pub fn state_text(state: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(state).expect("saved state is JSON")
}

/// Downcasts to the state type that the decoder or stage created.
pub fn downcast_state<M: DynStageState>(state: &mut dyn DynStageState) -> &mut M {
    let state: &mut dyn Any = state;
    state.downcast_mut().expect("the lane passes each stage the state it created")
}
