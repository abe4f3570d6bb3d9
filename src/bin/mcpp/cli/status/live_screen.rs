//! Redraws text in place.
//!
//! * On a terminal, each line overwrites the previous one and clears the remainder, which avoids flicker.
//! * The last frame stays visible after exit. Without a terminal, frames are appended.

use std::io::Write;

use terminal_size::{Height, terminal_size};

use mcpp::base::lexer::controls::escape_painted;

/// A display on standard output that is updated in place.
pub(super) struct LiveScreen {
    terminal: bool,
    begun: bool,
}

impl LiveScreen {
    pub(super) fn new(terminal: bool) -> LiveScreen {
        LiveScreen { terminal, begun: false }
    }

    /// Whether `text` plus one more line exceeds the terminal height.
    pub(super) fn overflows(&self, text: &str) -> bool {
        self.terminal && height().is_some_and(|height| text.lines().count() + 1 > usable_lines(height))
    }

    /// Draws the next frame.
    pub(super) fn show(&mut self, text: &str) -> std::io::Result<()> {
        let text = &*escape_painted(text);
        let mut out = std::io::stdout().lock();
        let first = !std::mem::replace(&mut self.begun, true);
        let text = if self.terminal { &frame(text, height(), first) } else { text };
        out.write_all(text.as_bytes())?;
        out.flush()
    }
}

impl Drop for LiveScreen {
    fn drop(&mut self) {
        if self.terminal && self.begun {
            // Restore the cursor and line wrapping. An error means that the terminal is closed.
            drop(std::io::stdout().lock().write_all(b"\x1b[?7h\x1b[?25h"));
        }
    }
}

fn height() -> Option<usize> {
    terminal_size().map(|(_, Height(height))| usize::from(height))
}

/// Returns the number of usable lines; the last is reserved for the cursor.
fn usable_lines(height: usize) -> usize {
    height.saturating_sub(1).max(2)
}

/// Builds one frame, which starts at the home position and never scrolls.
fn frame(text: &str, height: Option<usize>, first: bool) -> String {
    // Hide the cursor so that it does not flicker, and disable wrapping so that lines can be counted.
    let mut out = String::from(if first { "\x1b[?25l\x1b[?7l\x1b[2J\x1b[H" } else { "\x1b[H" });
    let lines: Vec<&str> = text.lines().collect();
    let capacity = height.map_or(lines.len(), usable_lines);
    // One line counts the omitted lines. The last lines (summary and update time) are always shown.
    let last = if capacity > 3 { 2 } else { 1 };
    let shown = if lines.len() <= capacity { lines.len() } else { capacity - 1 - last };
    for line in &lines[..shown] {
        out += &format!("{line}\x1b[K\n");
    }
    if shown < lines.len() {
        out += &format!("… {} more lines\x1b[K\n", lines.len() - shown - last);
        for line in &lines[lines.len() - last..] {
            out += &format!("{line}\x1b[K\n");
        }
    }
    out + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_overwritten_in_place() {
        assert_eq!(frame("a\nb\n", None, true), "\x1b[?25l\x1b[?7l\x1b[2J\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
        assert_eq!(frame("a\n", Some(24), false), "\x1b[Ha\x1b[K\n\x1b[J");
    }

    #[test]
    fn overflow_is_counted_and_last_lines_are_kept() {
        let text = frame("1\n2\n3\n4\nsum\nlast\n", Some(5), false);
        assert_eq!(text, "\x1b[H1\x1b[K\n… 3 more lines\x1b[K\nsum\x1b[K\nlast\x1b[K\n\x1b[J");
        assert_eq!(frame("1\n2\n3\n4\n", Some(5), false).matches('\n').count(), 4);
        assert_eq!(frame("1\n2\n3\n", Some(0), false), "\x1b[H… 2 more lines\x1b[K\n3\x1b[K\n\x1b[J");
    }
}
