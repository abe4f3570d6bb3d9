//! Normalised log levels.

use std::fmt;

/// An event's severity. Ordered: `Level::Warn < Level::Error`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[repr(u8)]
pub enum Level {
    /// Finer than debugging.
    Trace = 1,
    /// For developers.
    Debug,
    /// Normal operation (also `NOTICE`, `SUCCESS`, `CONFIG`).
    Info,
    /// A possible problem.
    Warn,
    /// Something failed.
    Error,
    /// The process or system cannot continue (also `CRITICAL`, `ALERT`, `EMERG`, `PANIC`).
    Fatal,
}

impl Level {
    /// Every level, least severe first.
    pub const ALL: [Level; 6] =
        [Level::Trace, Level::Debug, Level::Info, Level::Warn, Level::Error, Level::Fatal];

    /// The normalised name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Level::Trace => "TRACE",
            Level::Debug => "DEBUG",
            Level::Info => "INFO",
            Level::Warn => "WARN",
            Level::Error => "ERROR",
            Level::Fatal => "FATAL",
        }
    }

    /// Parses a level name in any common spelling and case: `WARNING`, `ERRO`, `inf`, `SEVERE`, `FINE`.
    ///
    /// Single letters are not accepted; log formats that use them map them themselves.
    pub fn parse(word: &[u8]) -> Option<Level> {
        match word.len() {
            ..3 | 12.. => None,
            3..=8 => level(key(word)).map(|(level, _)| level),
            _ if word.eq_ignore_ascii_case(b"information") => Some(Level::Info),
            _ => word.eq_ignore_ascii_case(b"emergency").then_some(Level::Fatal),
        }
    }

    /// Parses a name with slog's offset, which is ignored: `INFO+2`, `DEBUG-4`.
    pub fn parse_with_offset(word: &[u8]) -> Option<Level> {
        Level::parse(&word[..word.iter().position(|b| matches!(b, b'+' | b'-'))?])
    }

    /// The keywords of syslog's severities, by their numbers.
    pub const SYSLOG_NAMES: [&str; 8] =
        ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];

    /// The level of a syslog severity, 0 (emergency) to 7 (debug). RFC 5424, 6.2.1; GELF uses the same.
    pub fn from_syslog(severity: u8) -> Option<Level> {
        Some(match severity {
            0..=2 => Level::Fatal,
            3 => Level::Error,
            4 => Level::Warn,
            5 | 6 => Level::Info,
            7 => Level::Debug,
            _ => return None,
        })
    }

    /// The level of a pino or bunyan number: 10 trace, 20 debug, … 60 fatal. Numbers in between round down.
    pub fn from_pino(number: i64) -> Option<Level> {
        Some(match number {
            1..=19 => Level::Trace,
            20..=29 => Level::Debug,
            30..=39 => Level::Info,
            40..=49 => Level::Warn,
            50..=59 => Level::Error,
            60..=99 => Level::Fatal,
            _ => return None,
        })
    }
}

/// A set of levels, which may include "no level".
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Levels(u8);

impl Levels {
    /// Every level, and "no level".
    pub const ALL: Levels = Levels(0x7f);

    /// Whether the set contains `level`.
    pub fn has(self, level: Option<Level>) -> bool {
        self.0 & 1 << level.map_or(0, |level| level as u8) != 0
    }

    /// The set without `level`.
    pub fn without(self, level: Level) -> Levels {
        Levels(self.0 & !(1 << level as u8))
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The scales of the digits that a partition's logs have had for levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LevelScales {
    /// A log has shown syslog's scale.
    pub has_syslog: bool,
    /// A log has not, so the levels of its digits are guesses.
    pub has_guessed: bool,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A word that names a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LevelWord {
    pub level: Level,
    pub end: usize,
    pub case: LetterCase,
    /// Whether the word is also common in prose or as a component name. If so, it is a level only when clearly
    /// delimited.
    pub ambiguous: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LetterCase {
    Upper,
    Lower,
    Title,
}

/// Parses the whole word at `at` as a level.
pub(crate) fn level_at(b: &[u8], at: usize) -> Option<LevelWord> {
    let rest = b.get(at..)?;
    // The length and first letter rule out most words.
    if rest.len() < 3
        || !matches!(rest[0] | 0x20, b'a' | b'c'..=b'f' | b'i' | b'n' | b'p' | b's'..=b't' | b'v' | b'w')
    {
        return None;
    }
    let (mut len, mut upper, mut name) = (0, 0, 0u64);
    while let Some(letter) = rest.get(len).filter(|c| c.is_ascii_alphabetic()) {
        name = name << 8 | u64::from(letter | 0x20);
        upper += usize::from(*letter < b'a');
        len += 1;
        if len > 11 {
            return None;
        }
    }
    if rest.get(len).is_some_and(|c| c.is_ascii_digit() || matches!(c, b'_' | b'\'' | 0x80..)) {
        return None;
    }
    let (level, ambiguous) = if len > 8 { (Level::parse(&rest[..len])?, true) } else { level(name)? };
    let case = match upper {
        0 => LetterCase::Lower,
        n if n == len => LetterCase::Upper,
        1 if rest[0].is_ascii_uppercase() => LetterCase::Title,
        _ => return None,
    };
    Some(LevelWord { level, end: at + len, case, ambiguous })
}

/// Packs up to eight letters, lower-cased, into an integer.
const fn key(word: &[u8]) -> u64 {
    let (mut number, mut at) = (0, 0);
    while at < word.len() {
        number = number << 8 | (word[at] | 0x20) as u64;
        at += 1;
    }
    number
}

/// The level for a [`key`], and whether the word is ambiguous.
fn level(name: u64) -> Option<(Level, bool)> {
    macro_rules! keys {
        ($($name:ident $word:literal;)*) => { $(const $name: u64 = key($word);)* };
    }
    keys! {
        TRACE b"trace"; TRC b"trc"; TRAC b"trac"; FINER b"finer"; FINEST b"finest"; SILLY b"silly"; VERBOSE b"verbose";
        ALL b"all"; DEBUG b"debug"; DBG b"dbg"; DEBU b"debu"; FINE b"fine"; INFO b"info"; INF b"inf"; NOTICE b"notice";
        SUCCESS b"success"; CONFIG b"config"; WARN b"warn"; WARNING b"warning"; WRN b"wrn"; ERROR b"error"; ERR b"err";
        ERRO b"erro"; EROR b"eror"; SEVERE b"severe"; FATAL b"fatal"; FTL b"ftl"; FATA b"fata"; CRITICAL b"critical";
        CRIT b"crit"; CRT b"crt"; PANIC b"panic"; PNC b"pnc"; PANI b"pani"; ALERT b"alert"; EMERG b"emerg"; DPANIC b"dpanic";
        NOTI b"noti";
    }
    Some(match name {
        INFO | INF => (Level::Info, false),
        DEBUG | DBG | DEBU => (Level::Debug, false),
        ERROR | ERR | ERRO | EROR | SEVERE => (Level::Error, false),
        WARN | WARNING | WRN => (Level::Warn, false),
        TRACE | TRC => (Level::Trace, false),
        FATAL | FTL | FATA | CRITICAL | CRIT | PNC | PANI | DPANIC | EMERG => (Level::Fatal, false),
        TRAC | FINER | FINEST | SILLY | VERBOSE | ALL => (Level::Trace, true),
        FINE => (Level::Debug, true),
        NOTICE | NOTI | SUCCESS | CONFIG => (Level::Info, true),
        CRT | PANIC | ALERT => (Level::Fatal, true),
        _ => return None,
    })
}
