//! The parts of an envelope that are no fields of its record.

use super::{Level, Nanos, OutputStream};

/// What an envelope says about its line, besides its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct EnvelopeMarks {
    /// A hash of the fields that tell the writers of one server's lines apart.
    pub writer: u32,
    /// The stream.
    pub stream: OutputStream,
    /// The level.
    pub level: Option<Level>,
    /// How that ranks against the line's own.
    pub claim: LevelClaim,
    /// The time in a field that the user has named. It outranks the line's own.
    pub named_time: Option<Nanos>,
    /// The row's engine time is the envelope's, and serves only to join and to date its line. A known service's also orders the records.
    pub has_borrowed_time: bool,
}

/// When the level of an envelope counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum LevelClaim {
    /// If the line has none.
    #[default]
    Fallback,
    /// Also if it is worse than the line's, because nothing shows that it only stands for the stream.
    Serious,
    /// Always, because the user has named its field.
    Named,
}
