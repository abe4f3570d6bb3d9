//! Maps the JSON keys of common logging libraries to their roles.

use crate::base::event::Field;

/// The role of a key. Within a role, the lowest rank wins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyRole {
    Time(u8),
    Level(u8),
    Message(u8),
    Logger(u8),
    /// `name`: the logger in the records of bunyan, pino and Python.
    Name,
    /// `pid` and `hostname`, which identify bunyan and pino.
    Family,
    /// ECS: `log: {level, logger}`.
    Log,
    /// `tracing`: `fields: {message, …}`.
    Fields,
    /// Serilog: `Properties: {SourceContext}`.
    Properties,
    /// loguru: `record: {level: {name}, message, time}`.
    Record,
    Deployment,
    Template,
    Container,
    Stream,
    Tool,
    ToolCall,
    ToolError,
    ToolFault,
    ToolDuration,
}

/// First rank of single-letter time and level keys (zap's development format). Their values must be strings.
pub const LETTER_RANK: u8 = 5;

/// First rank of ambiguous message keys, which count only if the record also has a time or level.
pub const AMBIGUOUS_RANK: u8 = 6;

/// Returns the built-in field that `key` is an alias of, if any.
pub fn field_for_key(key: &[u8]) -> Option<Field> {
    Some(match role(key)? {
        KeyRole::Time(_) => Field::TIMESTAMP,
        KeyRole::Level(_) => Field::LEVEL,
        KeyRole::Message(_) => Field::MESSAGE,
        KeyRole::Logger(_) => Field::LOGGER,
        _ => return None,
    })
}

const SLOTS: usize = 2048;

/// Hashes the length and both ends of a key.
#[inline(always)]
const fn slot(key: &[u8]) -> usize {
    let (Some(first), Some(last)) = (key.first(), key.last()) else { return 0 };
    (*first as usize * 27 + *last as usize + key.len() * 729) % SLOTS
}

macro_rules! roles {
    ($($length:literal { $($($key:literal)|+ => $role:expr,)+ })+) => {
        /// Returns the role of `key`.
        #[inline(always)]
        pub fn role(key: &[u8]) -> Option<KeyRole> {
            // Most keys have none, and a table shows that without branching on their length.
            static MAY_HAVE_ROLE: [bool; SLOTS] = {
                let mut table = [false; SLOTS];
                $($($(table[slot($key)] = true;)+)+)+
                table
            };
            if MAY_HAVE_ROLE[slot(key)] { find_role(key) } else { None }
        }

        fn find_role(key: &[u8]) -> Option<KeyRole> {
            use KeyRole::*;
            Some(match key.len() {
                $($length => match key {
                    $($($key)|+ => $role,)+
                    _ => return None,
                },)+
                _ => return None,
            })
        }

        /// Every name that has a role.
        #[cfg(test)]
        const NAMES: &[&[u8]] = &[$($($($key),+),+),+];
    };
}

// Grouped by key length.
roles! {
    1 {
        b"T" | b"t" => Time(LETTER_RANK),
        b"L" => Level(LETTER_RANK),
        b"M" => Message(AMBIGUOUS_RANK),
    }
    2 {
        b"ts" | b"@t" => Time(0),
        b"@l" => Level(0),
        b"@m" => Message(0),
    }
    3 {
        b"msg" => Message(0),
        b"@mt" => Message(2),
        b"lvl" | b"sev" => Level(0),
        b"pid" => Family,
        b"log" => Log,
    }
    4 {
        b"time" | b"Time" => Time(0),
        b"date" => Time(3),
        b"name" => Name,
        b"tool" => Tool,
        b"body" | b"Body" => Message(3),
        b"text" => Message(AMBIGUOUS_RANK + 1),
    }
    5 {
        b"level" | b"Level" | b"LEVEL" => Level(0),
        b"event" => Message(AMBIGUOUS_RANK),
        b"_time" => Time(1),
    }
    6 {
        b"@level" => Level(0),
        b"logger" | b"Logger" => Logger(0),
        b"target" => Logger(1),
        b"fields" => Fields,
        b"record" => Record,
        b"stream" => Stream,
    }
    7 {
        b"message" | b"Message" | b"MESSAGE" => Message(0),
        b"asctime" => Time(0),
        b"created" => Time(4),
        b"instant" => Time(1),
        b"@logger" | b"@module" => Logger(0),
    }
    8 {
        b"severity" | b"loglevel" | b"logLevel" | b"LogLevel" | b"Severity" => Level(0),
        b"priority" | b"PRIORITY" => Level(3),
        b"@message" => Message(0),
        b"template" => Template,
        b"hostname" => Family,
        b"datetime" | b"dateTime" => Time(1),
        b"Category" => Logger(1),
    }
    9 {
        b"timestamp" | b"Timestamp" | b"TIMESTAMP" => Time(0),
        b"levelname" | b"log.level" | b"log_level" | b"levelName" => Level(0),
        b"container" => Container,
        b"tool_call" => ToolCall,
        b"eventTime" | b"logged_at" => Time(2),
    }
    10 {
        b"@timestamp" => Time(0),
        b"level_name" => Level(0),
        b"log.logger" | b"loggerName" => Logger(0),
        b"tool_error" => ToolError,
        b"tool_fault" => ToolFault,
        b"timeMillis" => Time(1),
        b"deployment" => Deployment,
        b"Properties" => Properties,
    }
    11 {
        b"logger_name" | b"logger.name" => Logger(0),
        b"textPayload" => Message(1),
    }
    12 {
        b"severityText" | b"SeverityText" => Level(1),
    }
    13 {
        b"short_message" => Message(0),
        b"severity_text" => Level(1),
        b"SourceContext" => Logger(1),
    }
    14 {
        b"fields.message" => Message(1),
    }
    15 {
        b"RenderedMessage" => Message(0),
        b"MessageTemplate" => Message(2),
    }
    16 {
        b"tool_duration_ms" => ToolDuration,
    }
    17 {
        b"SYSLOG_IDENTIFIER" => Logger(1),
    }
    20 {
        b"__REALTIME_TIMESTAMP" => Time(2),
    }
    26 {
        b"_SOURCE_REALTIME_TIMESTAMP" => Time(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::field::ALIASES;

    #[test]
    fn alias_list_contains_every_mapped_key() {
        let text = |name: &[u8]| String::from_utf8(name.to_vec()).unwrap();
        let mut read: Vec<_> =
            NAMES.iter().filter_map(|name| Some((field_for_key(name)?, text(name)))).collect();
        let mut listed: Vec<_> = ALIASES
            .iter()
            .flat_map(|(field, names)| names.iter().map(|name| (*field, (*name).to_owned())))
            .collect();
        read.sort();
        listed.sort();
        assert_eq!(read, listed);
    }
}
