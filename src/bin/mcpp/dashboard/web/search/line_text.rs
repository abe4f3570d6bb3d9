//! The texts of a line that a search sees. Each is built when a term first needs it.

use std::borrow::Cow;
use std::cell::OnceCell;

use regex::Regex;

use crate::dashboard::web::server_name::server_name;
use crate::watch::fleet::snapshot::log_line::{field_text, text_of};
use mcpp::base::event::{Event, Field, Level, RowFlags, Span};
use mcpp::base::text::human::clean;

/// The spellings that people search for, although neither the page nor an export has them.
pub(super) const PYTHON_LEVELS: [(Level, &str); 2] = [(Level::Warn, "WARNING"), (Level::Fatal, "CRITICAL")];

pub(super) struct LineText<'a> {
    pub(super) event: Event<'a>,
    shown: OnceCell<String>,
    message: OnceCell<Cow<'a, str>>,
    raw: OnceCell<Cow<'a, str>>,
}

impl<'a> LineText<'a> {
    pub(super) fn new(event: Event<'a>) -> LineText<'a> {
        LineText { event, shown: OnceCell::new(), message: OnceCell::new(), raw: OnceCell::new() }
    }

    /// Whether the message, the text on display or the logger has a match.
    pub(super) fn has(&self, finder: &Regex) -> bool {
        finder.is_match(self.message.get_or_init(|| self.cleaned(self.event.row().message)))
            || finder.is_match(self.shown())
            || field_text(&self.event, Field::LOGGER)
                .is_some_and(|name| finder.is_match(&String::from_utf8_lossy(name)))
    }

    /// Its level, and the spelling of Python's if that differs.
    pub(super) fn level_names(&self) -> impl Iterator<Item = &'static str> {
        let level = self.event.row().level;
        let python = PYTHON_LEVELS.iter().find(|(own, _)| Some(*own) == level).map(|(_, name)| *name);
        level.map(Level::as_str).into_iter().chain(python)
    }

    /// The record as it was read, with its header.
    pub(super) fn raw(&self) -> &str {
        self.raw.get_or_init(|| self.cleaned(self.event.row().raw))
    }

    /// Whether [`LineText::raw`] is a line that mcpp has exported, instead of the server's own.
    pub(super) fn is_exported(&self) -> bool {
        self.event.row().flags.has(RowFlags::EXTRACTED)
    }

    /// Whether the row of the page has a match after its time.
    pub(super) fn row_has(&self, finder: &Regex) -> bool {
        let server = server_name(&self.event);
        let mut levels = self.level_names().chain(self.event.row().level.is_none().then_some(""));
        levels.any(|level| finder.is_match(&[&server, level, self.shown()].join(" ")))
    }

    pub(super) fn shown(&self) -> &str {
        self.shown.get_or_init(|| text_of(&self.event))
    }

    fn cleaned(&self, span: Span) -> Cow<'a, str> {
        let text = &self.event.batch.text;
        if span.is_escaped() && text.stored(span).contains(&b'\\') {
            return Cow::Owned(clean(text.plain(span, &mut Vec::new()), false).into_owned());
        }
        clean(text.stored(span), false)
    }
}
