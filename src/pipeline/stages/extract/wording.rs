//! How a record is worded. Within a format, different wordings describe the same call, and a repeated one a new call.

use serde::{Deserialize, Serialize};

/// The component that wrote a line of [`CallFormat::Error`](super::observation::CallFormat::Error). Each component logs a
/// failure once, so two lines describe the same failure only if their reporters differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorReporter {
    /// The Python SDK's tool lookup.
    Lookup,
    /// The Python SDK's dispatcher.
    Sdk,
    /// A framework on top of an SDK, such as FastMCP.
    Framework,
    /// The server's own code.
    Server,
    /// A gateway in front of the server.
    Gateway,
    /// An author's sentence.
    Sentence,
    /// FastMCP's time limit of a tool.
    TimeLimit,
}

/// The direction of a JSON-RPC message. It matters because servers also send requests, with their own ids.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// The record does not show it.
    Unknown,
    /// To the server.
    Inbound,
    /// From the server.
    Outbound,
}

/// The feature that tells a record from other records of its format about the same call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wording {
    /// The hash of its words.
    Text(u32),
    /// The hash of the words before a JSON-RPC message, and its direction.
    Message(u32, Direction),
    /// The component that logged a failure.
    Reporter(ErrorReporter),
    /// The hash of the service that a span belongs to.
    Service(u32),
    /// An end without a name that follows the line with the tool's result or exception.
    AfterResult,
}

/// A [`Wording`] as calls and checkpoints keep it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WordingKey(pub u32);

impl Wording {
    /// The compact form, which is comparable within a format.
    #[inline]
    pub fn key(self) -> WordingKey {
        WordingKey(match self {
            Wording::Text(hash) | Wording::Service(hash) => hash,
            Wording::Message(hash, direction) => hash << 2 | direction as u32,
            Wording::Reporter(_) => self.reporter_bit().into(),
            Wording::AfterResult => u32::MAX,
        })
    }

    /// The reporter's bit in a set; 0 without a reporter.
    pub fn reporter_bit(self) -> u8 {
        if let Wording::Reporter(reporter) = self { 1 << reporter as u8 } else { 0 }
    }

    /// The direction, if it is a message.
    pub fn direction(self) -> Direction {
        if let Wording::Message(_, direction) = self { direction } else { Direction::Unknown }
    }

    /// The wording of a message in the other direction.
    pub fn reversed(self) -> Wording {
        match self {
            Wording::Message(hash, Direction::Inbound) => Wording::Message(hash, Direction::Outbound),
            Wording::Message(hash, Direction::Outbound) => Wording::Message(hash, Direction::Inbound),
            other => other,
        }
    }

    /// Whether the directions allow this message to answer a request.
    pub fn may_answer(self, request: WordingKey) -> bool {
        self.direction() == Direction::Unknown || request.0 & 3 != self.direction() as u32
    }
}
