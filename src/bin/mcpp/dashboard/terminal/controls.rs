//! The selection, the page and the prompts, and how keys and the mouse change them.
//!
//! * The selection belongs to a server, not to a row: it survives sorting, recovery and resizing.
//! * A question is bound to the container that was selected when it was asked.
//! * Pasted text is never a command.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use ratatui::crossterm::event::{
    Event, KeyCode, KeyEvent, KeyModifiers, MouseButton, MouseEvent, MouseEventKind,
};
use ratatui::layout::{Position, Rect};

use super::screen::Ending;
use crate::watch::alerts::notify::SilenceTarget;
use crate::watch::fleet::snapshot::live::{ContainerRequest, Operation};
use crate::watch::fleet::snapshot::log_excerpt::LineKey;
use crate::watch::fleet::snapshot::{EntryKey, EntryState, Fleet, FleetEntry, ServerSummary};
use mcpp::base::config::Interval;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::sorting::SharedSort as _;

const NOTICE_TIME: Duration = Duration::from_secs(5);
const MAX_INPUT_CHARS: usize = 100;
const WHEEL_LINES: isize = 3;
pub(super) const DEFAULT_SILENCE: &str = "1h";

/// The content of the screen's body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Page {
    #[default]
    List,
    Why,
    Log,
    Tools,
    Details,
    Help,
}

/// The order of the list. Figures sort from the highest, with unknown values last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum SortOrder {
    #[default]
    Worst,
    Cpu,
    Memory,
    Calls,
    Failures,
}

impl SortOrder {
    fn next(self) -> SortOrder {
        let all = SortOrder::value_variants();
        all[(self as usize + 1) % all.len()]
    }

    /// The server's figure in this order, if it is known.
    fn figure(self, server: &ServerSummary) -> Option<f64> {
        match self {
            SortOrder::Worst => None,
            SortOrder::Cpu => server.cpu(),
            SortOrder::Memory => server.memory().map(|bytes| bytes as f64),
            SortOrder::Calls => server.status.calls.calls().map(|count| count as f64),
            SortOrder::Failures => server.status.calls.failures().map(|count| count as f64),
        }
    }
}

/// Work that the input asks of the dashboard.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Quit(Ending),
    Repaint,
    Refresh,
    Container(ContainerRequest),
    /// Adds a silence of this duration, or removes it.
    Silence(SilenceTarget, Option<Nanos>),
}

/// A question in the last line, which takes all keys.
pub(super) enum Prompt {
    Filter,
    /// The question, and the effect of `y`.
    Confirm(String, Effect),
    /// The target, and the duration typed so far.
    Silence(SilenceTarget, String),
}

/// A message above the last line. An error stays until the next key.
pub(super) struct Notice {
    pub(super) text: String,
    pub(super) is_error: bool,
    created: Instant,
}

impl Notice {
    pub(super) fn info(text: impl Into<String>) -> Notice {
        Notice { text: text.into(), is_error: false, created: Instant::now() }
    }

    pub(super) fn error(text: impl Into<String>) -> Notice {
        Notice { is_error: true, ..Notice::info(text) }
    }

    pub(super) fn is_visible(&self) -> bool {
        self.is_error || self.created.elapsed() < NOTICE_TIME
    }
}

/// A row of the list: an entry, or `None` for the fold of the healthy servers.
pub(super) type ListRow<'a> = Option<&'a FleetEntry>;

/// The meaning of a click.
#[derive(Clone)]
pub(super) enum ClickTarget {
    Entry(EntryKey),
    Key(KeyCode),
    Sort(SortOrder),
}

/// Facts about the last frame that input depends on.
#[derive(Default)]
pub(super) struct FrameLayout {
    pub(super) targets: Vec<(Rect, ClickTarget)>,
    /// Rows that a page key moves.
    pub(super) page_rows: usize,
    pub(super) shows_log: bool,
}

/// The position in the log page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LogPosition {
    /// Shortly before the trouble, or at the end if there is none.
    #[default]
    Trouble,
    /// The first line on the screen.
    At(LineKey),
    Following,
}

/// The state of the user interface.
#[derive(Default)]
pub(super) struct Controls {
    pub(super) page: Page,
    pub(super) prompt: Option<Prompt>,
    pub(super) notice: Option<Notice>,
    pub(super) filter: String,
    pub(super) log_filter: String,
    /// The user's choice.
    pub(super) is_unfolded: Option<bool>,
    /// Whether the list has room for all servers. It then has no fold, until the user asks for one.
    pub(super) has_room: bool,
    pub(super) order: SortOrder,
    /// Index of the selected row.
    pub(super) cursor: usize,
    /// First visible line of the list.
    pub(super) list_offset: usize,
    /// First visible line of another page.
    pub(super) page_offset: usize,
    pub(super) log_position: LogPosition,
    /// Lines to scroll. The view applies them, because it knows the page's length.
    pub(super) pending_scroll: isize,
    pub(super) layout: FrameLayout,
    /// `None` selects the fold.
    selected: Option<EntryKey>,
    /// Until the first input in an order, the selection stays on the first row.
    has_input: bool,
    is_read_only: bool,
}

/// Whether `text` contains every word of `filter`, in any case.
pub(super) fn matches_filter(text: &str, filter: &str) -> bool {
    let text = text.to_lowercase();
    filter.to_lowercase().split_whitespace().all(|word| text.contains(word))
}

impl Controls {
    pub(super) fn new(is_read_only: bool, order: SortOrder) -> Controls {
        Controls { is_read_only, order, ..Controls::default() }
    }

    /// The rows of the list. A filter and an order by a figure also cover the folded servers.
    pub(super) fn rows<'a>(&self, fleet: &'a Fleet) -> Vec<ListRow<'a>> {
        if !self.filter.is_empty() || self.order != SortOrder::Worst {
            let matches = |entry: &&FleetEntry| {
                let name = fleet.full_name(entry);
                let mut words = vec![
                    entry.state().label(),
                    &entry.name,
                    &name,
                    &entry.service.id.name,
                    &entry.service.team,
                ];
                words.extend(entry.findings.iter().flat_map(|one| [one.why.as_str(), one.cause.as_str()]));
                words.extend(entry.alerts.iter().flat_map(|one| ["alert", one.text.as_str()]));
                matches_filter(&words.join(" "), &self.filter)
            };
            let figure = |row: &ListRow<'_>| self.order.figure((*row)?.server.as_ref()?);
            let mut rows = Vec::from_iter(fleet.entries.iter().filter(matches).map(Some));
            rows.shared_sort_by(|a, b| figure(b).unwrap_or(-1.0).total_cmp(&figure(a).unwrap_or(-1.0)));
            return rows;
        }
        if self.has_room && self.is_unfolded.is_none() {
            return fleet.entries.iter().map(Some).collect();
        }
        let (others, healthy) =
            fleet.entries.split_at(fleet.entries.partition_point(|one| one.urgency() != EntryState::Ok));
        let shown = healthy
            .iter()
            .filter(|entry| self.is_unfolded == Some(true) || self.selected == Some(entry.key()));
        others.iter().map(Some).chain((!healthy.is_empty()).then_some(None)).chain(shown.map(Some)).collect()
    }

    /// The selected entry.
    pub(super) fn entry<'a>(&self, fleet: &'a Fleet) -> Option<&'a FleetEntry> {
        fleet.entries.iter().find(|entry| self.selected == Some(entry.key()))
    }

    /// Moves the cursor to the selected server. If that has disappeared, selects its neighbour in the list.
    pub(super) fn keep_selection(&mut self, fleet: &Fleet) {
        let rows = self.rows(fleet);
        match rows.iter().position(|row| row.map(FleetEntry::key) == self.selected) {
            Some(at) if self.has_input => self.cursor = at,
            // An open page outlasts the server's match with the filter.
            None if self.page != Page::List && (self.page == Page::Help || self.entry(fleet).is_some()) => {}
            _ => {
                self.page = Page::List;
                self.select(self.cursor, &rows);
            }
        }
    }

    fn select(&mut self, index: usize, rows: &[ListRow<'_>]) {
        self.cursor = index.min(rows.len().saturating_sub(1));
        self.selected = rows.get(self.cursor).and_then(|row| row.map(FleetEntry::key));
    }

    /// Applies one input event.
    pub(super) fn handle(&mut self, event: Event, fleet: &Fleet) -> Option<Effect> {
        self.has_input |= matches!(event, Event::Key(_) | Event::Mouse(_));
        let effect = match event {
            Event::Key(key) => self.on_key(key, fleet),
            Event::Mouse(mouse) if self.prompt.is_none() => self.on_mouse(mouse, fleet),
            Event::Paste(text) => {
                text.chars().take(MAX_INPUT_CHARS).for_each(|c| self.edit(KeyCode::Char(c)));
                None
            }
            _ => None,
        };
        self.keep_selection(fleet);
        effect
    }

    fn on_key(&mut self, key: KeyEvent, fleet: &Fleet) -> Option<Effect> {
        self.notice = None;
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Char('c'), true) => Some(Effect::Quit(Ending::Interrupted)),
            (KeyCode::Char('l'), true) => Some(Effect::Repaint),
            // Some terminals send this for Backspace.
            (KeyCode::Char('h'), true) => self.on_prompt_key(KeyCode::Backspace),
            (_, true) => None,
            (code, false) if self.prompt.is_some() => self.on_prompt_key(code),
            (code, false) => self.on_command_key(code, fleet),
        }
    }

    fn on_command_key(&mut self, code: KeyCode, fleet: &Fleet) -> Option<Effect> {
        let (page, is_list) = (self.layout.page_rows.max(1) as isize, self.page == Page::List);
        match code {
            KeyCode::Char('q') => return Some(Effect::Quit(Ending::Quit)),
            KeyCode::Char('r') => {
                self.notice = Some(Notice::info("refreshing"));
                return Some(Effect::Refresh);
            }
            KeyCode::Up | KeyCode::Char('k') => self.scroll(-1, fleet),
            KeyCode::Down | KeyCode::Char('j') => self.scroll(1, fleet),
            KeyCode::PageUp => self.scroll(-page, fleet),
            KeyCode::PageDown | KeyCode::Char(' ') => self.scroll(page, fleet),
            KeyCode::Home | KeyCode::Char('g') => self.scroll(isize::MIN, fleet),
            KeyCode::End | KeyCode::Char('G') => self.scroll(isize::MAX, fleet),
            KeyCode::Esc if is_list => self.filter.clear(),
            KeyCode::Esc | KeyCode::Left => self.page = Page::List,
            KeyCode::Char('s') if is_list => self.sort(self.order.next()),
            KeyCode::Char('o') if is_list && self.order == SortOrder::Worst => self.toggle_fold(fleet),
            KeyCode::Enter if is_list && self.selected.is_none() => self.toggle_fold(fleet),
            KeyCode::Enter => self.toggle(Page::Why, fleet),
            KeyCode::Char('l') => self.toggle(Page::Log, fleet),
            KeyCode::Char('t') => self.toggle(Page::Tools, fleet),
            KeyCode::Char('d') => self.toggle(Page::Details, fleet),
            KeyCode::Char('?') => self.toggle(Page::Help, fleet),
            KeyCode::Char('/') if is_list || self.page == Page::Log => self.prompt = Some(Prompt::Filter),
            KeyCode::Char('z' | 'R' | 'S') if self.is_read_only => {
                self.notice = Some(Notice::error("disabled by --read-only"))
            }
            KeyCode::Char('z') => self.ask_silence(fleet),
            KeyCode::Char('R') => self.ask(Operation::Restart, fleet),
            KeyCode::Char('S') => self.ask(Operation::Stop, fleet),
            _ => {}
        }
        None
    }

    fn on_prompt_key(&mut self, code: KeyCode) -> Option<Effect> {
        self.edit(code);
        match (self.prompt.take()?, code) {
            (Prompt::Confirm(_, effect), KeyCode::Char('y' | 'Y')) => return Some(effect),
            (Prompt::Confirm(..), _)
            | (_, KeyCode::Esc)
            | (Prompt::Filter, KeyCode::Enter | KeyCode::Up | KeyCode::Down) => {}
            (Prompt::Silence(target, text), KeyCode::Enter) => {
                match Interval::parse(if text.is_empty() { DEFAULT_SILENCE } else { &text })
                    .map(|interval| interval.0)
                {
                    Ok(time) if !time.is_zero() => return Some(Effect::Silence(target, Some(nanos(time)))),
                    _ => {
                        self.notice =
                            Some(Notice::error(format!("'{text}' is not a duration; write 30m, 4h or 2d")))
                    }
                }
                self.prompt = Some(Prompt::Silence(target, String::new()));
            }
            (prompt, _) => self.prompt = Some(prompt),
        }
        None
    }

    /// Edits the text of the open prompt, if it has one.
    fn edit(&mut self, code: KeyCode) {
        let text = match &mut self.prompt {
            Some(Prompt::Filter) if self.page == Page::Log => &mut self.log_filter,
            Some(Prompt::Filter) => &mut self.filter,
            Some(Prompt::Silence(_, text)) => text,
            Some(Prompt::Confirm(..)) | None => return,
        };
        match code {
            KeyCode::Char(c) if !c.is_control() && text.chars().count() < MAX_INPUT_CHARS => text.push(c),
            KeyCode::Backspace => drop(text.pop()),
            KeyCode::Esc => text.clear(),
            _ => {}
        }
    }

    fn on_mouse(&mut self, mouse: MouseEvent, fleet: &Fleet) -> Option<Effect> {
        let step = if self.page == Page::List { 1 } else { WHEEL_LINES };
        match mouse.kind {
            MouseEventKind::ScrollUp => self.scroll(-step, fleet),
            MouseEventKind::ScrollDown => self.scroll(step, fleet),
            MouseEventKind::Down(MouseButton::Left) => {
                let position = Position::new(mouse.column, mouse.row);
                match self.layout.targets.iter().find(|(area, _)| area.contains(position))?.1.clone() {
                    ClickTarget::Key(code) => return self.on_key(code.into(), fleet),
                    ClickTarget::Sort(order) => self.sort(order),
                    ClickTarget::Entry(key) if self.selected.as_ref() == Some(&key) => {
                        self.toggle(Page::Why, fleet)
                    }
                    ClickTarget::Entry(key) => self.selected = Some(key),
                }
            }
            _ => {}
        }
        None
    }

    fn scroll(&mut self, lines: isize, fleet: &Fleet) {
        match self.page {
            Page::List => self.select(self.cursor.saturating_add_signed(lines), &self.rows(fleet)),
            // Only the log of this page can be longer than the screen.
            Page::Why => self.toggle(Page::Log, fleet),
            _ => self.pending_scroll = lines,
        }
    }

    fn sort(&mut self, order: SortOrder) {
        (self.order, self.cursor, self.selected, self.has_input) = (order, 0, None, false);
    }

    fn toggle_fold(&mut self, fleet: &Fleet) {
        let was_unfolded = self.is_unfolded.unwrap_or(self.has_room);
        self.is_unfolded = Some(!was_unfolded);
        if was_unfolded && self.entry(fleet).is_some_and(|entry| entry.urgency() == EntryState::Ok) {
            self.selected = None;
        }
    }

    /// Opens a page, or returns from it to the list.
    fn toggle(&mut self, page: Page, fleet: &Fleet) {
        if page != Page::Help
            && !self.entry(fleet).is_some_and(|entry| page == Page::Why || entry.server.is_some())
        {
            return self.ask_for_selection();
        }
        self.page = if self.page == page { Page::List } else { page };
        (self.page_offset, self.pending_scroll, self.log_position) = (0, 0, LogPosition::Trouble);
        self.log_filter.clear();
    }

    fn ask_for_selection(&mut self) {
        self.notice = Some(Notice::info("select a server first; o shows the healthy ones"));
    }

    fn ask(&mut self, operation: Operation, fleet: &Fleet) {
        let Some(entry) = self.entry(fleet).filter(|entry| entry.server.is_some()) else {
            return self.ask_for_selection();
        };
        let request = match ContainerRequest::new(operation, entry, fleet) {
            Ok(request) => request,
            Err(error) => return self.notice = Some(Notice::error(error.to_string())),
        };
        let question = format!("Really {operation} {}?", request.name);
        self.prompt = Some(Prompt::Confirm(question, Effect::Container(request)));
    }

    fn ask_silence(&mut self, fleet: &Fleet) {
        let Some(entry) = self.entry(fleet) else { return self.ask_for_selection() };
        self.prompt = Some(match entry.silence.as_ref().map(|silence| silence.target.clone()) {
            Some(target) => {
                Prompt::Confirm(format!("End the silence of {target}?"), Effect::Silence(target, None))
            }
            None => Prompt::Silence(entry.silence_target(), String::new()),
        });
    }
}
