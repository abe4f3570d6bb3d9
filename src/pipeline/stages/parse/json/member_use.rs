//! Decides from a member's key and type which part of its record it may be.

use crate::base::event::json::JsonType;
use crate::pipeline::grammar::key_aliases::{KeyRole, LETTER_RANK};

/// From this rank on, a message must be a string: a `body` may be a request's.
const TEXT_ONLY_RANK: u8 = 3;

/// The rank of `log` as a message.
const LOG_RANK: u8 = 5;

/// The ranks of the members that have been chosen so far. The lowest wins, and of equal ones the first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ranks {
    pub time: Option<u8>,
    pub level: Option<u8>,
    pub message: Option<u8>,
    pub logger: Option<u8>,
}

/// What a member becomes if its value is valid. [`KeyRole`] describes the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberUse {
    Time(u8),
    Level(u8),
    Message(u8),
    Logger(u8),
    /// The logger, if the record has no other and its library calls it so.
    Name,
    /// Evidence of such a library.
    FamilyMark,
    LogObject,
    Properties,
    Fields,
    Record,
    /// A part of the origin or the call, if the record is an export.
    ExportKey,
    Field,
}

impl MemberUse {
    #[inline(always)]
    pub(super) fn of(role: KeyRole, kind: JsonType, chosen: &Ranks) -> MemberUse {
        let outranks = |rank: u8, other: Option<u8>| other.is_none_or(|other| rank < other);

        match (role, kind) {
            (
                KeyRole::Time(LETTER_RANK..)
                | KeyRole::Level(LETTER_RANK..)
                | KeyRole::Message(TEXT_ONLY_RANK..),
                _,
            ) if kind != JsonType::String => MemberUse::Field,
            (KeyRole::Message(_), JsonType::Null) => MemberUse::Field,
            (KeyRole::Time(rank), _) if outranks(rank, chosen.time) => MemberUse::Time(rank),
            (KeyRole::Level(rank), _) if outranks(rank, chosen.level) => MemberUse::Level(rank),
            (KeyRole::Message(rank), _) if outranks(rank, chosen.message) => MemberUse::Message(rank),
            (KeyRole::Logger(rank), JsonType::String) if outranks(rank, chosen.logger) => {
                MemberUse::Logger(rank)
            }
            (KeyRole::Log, JsonType::String) if outranks(LOG_RANK, chosen.message) => {
                MemberUse::Message(LOG_RANK)
            }
            (KeyRole::Name, JsonType::String) => MemberUse::Name,
            (KeyRole::Family, _) => MemberUse::FamilyMark,
            (KeyRole::Log, JsonType::Object) => MemberUse::LogObject,
            (KeyRole::Properties, JsonType::Object) => MemberUse::Properties,
            (KeyRole::Fields, JsonType::Object) => MemberUse::Fields,
            (KeyRole::Record, JsonType::Object) => MemberUse::Record,
            (KeyRole::Deployment | KeyRole::Template | KeyRole::Container | KeyRole::Stream, _)
            | (KeyRole::Tool | KeyRole::ToolCall | KeyRole::ToolDuration, _)
            | (KeyRole::ToolError | KeyRole::ToolFault, _) => MemberUse::ExportKey,
            _ => MemberUse::Field,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::grammar::key_aliases::role;

    #[test]
    fn a_member_is_used_by_its_key_its_type_and_its_rivals() {
        let after = |rank| Ranks { time: rank, level: rank, message: rank, logger: rank };

        for (key, kind, rival, expected) in [
            ("ts", JsonType::Number, None, MemberUse::Time(0)),
            ("ts", JsonType::Number, Some(3), MemberUse::Time(0)),
            ("ts", JsonType::Number, Some(0), MemberUse::Field),
            ("t", JsonType::Number, None, MemberUse::Field),
            ("L", JsonType::String, None, MemberUse::Level(LETTER_RANK)),
            ("msg", JsonType::Object, None, MemberUse::Message(0)),
            ("msg", JsonType::Null, None, MemberUse::Field),
            ("body", JsonType::Object, None, MemberUse::Field),
            ("log", JsonType::String, None, MemberUse::Message(LOG_RANK)),
            ("log", JsonType::String, Some(0), MemberUse::Field),
            ("log", JsonType::Object, Some(0), MemberUse::LogObject),
            ("target", JsonType::String, None, MemberUse::Logger(1)),
            ("logger", JsonType::Number, None, MemberUse::Field),
            ("fields", JsonType::Array, None, MemberUse::Field),
            ("tool_call", JsonType::Bool, None, MemberUse::ExportKey),
        ] {
            let found = MemberUse::of(role(key.as_bytes()).unwrap(), kind, &after(rival));
            assert_eq!(found, expected, "{key} as {kind:?} after {rival:?}");
        }
    }
}
