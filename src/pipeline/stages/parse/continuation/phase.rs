//! How far a record of several parts has come.

use serde::{Deserialize, Serialize};

use super::{ContinuationState, RecordClass};

/// The part of its record that the last line belongs to. Each phase occurs only in the classes that it names.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The first line; in a traceback, also the frames.
    #[default]
    Start,
    /// `Json`, `Node` and `Warning`: a second line has joined. In the last two it quotes the source.
    SecondLine,
    /// `Traceback`: the exception and its message.
    ExceptionMessage,
    /// `Traceback`: a chained exception follows.
    Chained,
    /// `Node`: the error, after the caret below the source line.
    AfterCaret,
    /// `Node`, `GlassFish` and `Klog`: the line that ends the record.
    Ended,
}

/// A [`ContinuationState`] as checkpoints store it, with the phase as its number within the class.
#[derive(Serialize, Deserialize)]
pub struct SavedContinuation {
    #[serde(flatten)]
    state: ContinuationState,
    phase: u8,
}

impl From<ContinuationState> for SavedContinuation {
    fn from(state: ContinuationState) -> SavedContinuation {
        let phase = match state.phase {
            Phase::Start => 0,
            Phase::Ended if state.kind == RecordClass::Node => 9,
            Phase::SecondLine | Phase::ExceptionMessage | Phase::Ended => 1,
            Phase::Chained | Phase::AfterCaret => 2,
        };
        SavedContinuation { state, phase }
    }
}

impl From<SavedContinuation> for ContinuationState {
    fn from(SavedContinuation { state, phase }: SavedContinuation) -> ContinuationState {
        let phase = match (state.kind, phase) {
            (RecordClass::Json | RecordClass::Node | RecordClass::Warning, 1) => Phase::SecondLine,
            (RecordClass::Traceback, 1) => Phase::ExceptionMessage,
            (RecordClass::Traceback, 2) => Phase::Chained,
            (RecordClass::Node, 2) => Phase::AfterCaret,
            (RecordClass::Node, 9) | (RecordClass::GlassFish | RecordClass::Klog, 1) => Phase::Ended,
            _ => Phase::Start,
        };
        ContinuationState { phase, ..state }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_keep_their_saved_numbers() {
        use {Phase::*, RecordClass::*};
        for (kind, phase, number) in [
            (Text, Start, 0),
            (Json, SecondLine, 1),
            (Warning, SecondLine, 1),
            (Traceback, ExceptionMessage, 1),
            (Traceback, Chained, 2),
            (Node, SecondLine, 1),
            (Node, AfterCaret, 2),
            (Node, Ended, 9),
            (GlassFish, Ended, 1),
            (Klog, Ended, 1),
        ] {
            let state = ContinuationState { phase, ..ContinuationState::new(kind) };
            let saved = serde_json::to_value(SavedContinuation::from(state)).unwrap();
            assert_eq!(saved["phase"], number, "{kind:?}");
            let restored: SavedContinuation = serde_json::from_value(saved).unwrap();
            assert_eq!(ContinuationState::from(restored), state);
        }
    }
}
