//! Draws a frame: header, page and footer.
//!
//! * Every state has a word or a symbol; colour only repeats it. The colours are the terminal's own palette.
//! * All text reaches the screen through [`Pane`], which sanitises and clips it.

mod chart;
mod footer;
mod header;
mod list;
mod log;
mod pane;
mod server;

use std::time::Duration;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Stylize as _;
use ratatui::widgets::{Block, Borders, Widget as _};

use super::controls::{Controls, FrameLayout, Page};
use crate::watch::fleet::snapshot::Fleet;
use crate::watch::fleet::snapshot::calls::ToolReport;
use crate::watch::fleet::snapshot::log_excerpt::LogExcerpt;
use pane::Pane;

/// From this width on, the selected server opens beside the list.
const WIDE_COLUMNS: u16 = 130;

/// The width that the list needs for its figures.
const MIN_LIST_COLUMNS: u16 = 70;

/// The data of one frame.
pub(super) struct Scene<'a> {
    pub(super) fleet: &'a Fleet,
    /// The selected server's tools.
    pub(super) tools: ToolReport,
    /// The selected server's log, once its reader has started.
    pub(super) log: Option<&'a LogExcerpt>,
    pub(super) refresh: Duration,
}

/// Draws the frame, and records its layout in `controls`.
pub(super) fn draw(scene: &Scene<'_>, controls: &mut Controls, buffer: &mut Buffer) {
    controls.layout = FrameLayout::default();
    let screen = buffer.area;
    let mut pane = Pane::new(buffer, Rect { height: screen.height.saturating_sub(2), ..screen });
    header::draw(scene, controls.order, &mut pane);
    controls.layout.page_rows = pane.height().saturating_sub(2);
    match (controls.page, controls.entry(scene.fleet)) {
        (Page::Help, _) => {
            pane.title("Keys".bold(), "");
            pane.scrolled(footer::help(), controls);
        }
        (Page::List, _) | (_, None) if screen.width >= WIDE_COLUMNS => {
            draw_split(scene, controls, pane.rest(), buffer)
        }
        (Page::List, _) | (_, None) => list::draw(scene.fleet, false, controls, &mut pane),
        (Page::Why, Some(entry)) => server::draw_why(scene, entry, controls, &mut pane),
        (Page::Log, Some(entry)) => log::draw_page(scene, entry, controls, &mut pane),
        (Page::Tools, Some(entry)) => server::draw_tools(scene, entry, controls, &mut pane),
        (Page::Details, Some(entry)) => server::draw_details(scene, entry, controls, &mut pane),
    }
    footer::draw(controls, buffer);
}

/// Draws the list, and the selection beside it.
fn draw_split(scene: &Scene<'_>, controls: &mut Controls, body: Rect, buffer: &mut Buffer) {
    let width = (body.width / 2).max(MIN_LIST_COLUMNS);
    list::draw(scene.fleet, true, controls, &mut Pane::new(buffer, Rect { width, ..body }));
    Block::new().borders(Borders::LEFT).dim().render(Rect { x: width, width: 1, ..body }, buffer);
    let mut pane = Pane::new(buffer, Rect { x: width + 1, width: body.width - width - 1, ..body });
    match controls.entry(scene.fleet) {
        Some(entry) => server::draw_why(scene, entry, controls, &mut pane),
        None => server::draw_all(scene.fleet, &mut pane),
    }
}
