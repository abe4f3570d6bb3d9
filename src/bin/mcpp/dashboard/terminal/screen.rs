//! The terminal in full-screen mode.
//!
//! * The terminal is restored on return, on a termination signal and on a panic.
//! * Only changed cells are written, so nothing flickers and a slow link suffices.

use std::io::{self, BufWriter, Stdout, Write};
use std::mem::ManuallyDrop;

use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use ratatui::buffer::Buffer;
use ratatui::crossterm::{event, style, terminal};
use ratatui::style::Color;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use mcpp::base::net::tasks;

/// Enables the alternate screen, mouse buttons and bracketed paste, and disables line wrapping. crossterm's mouse mode
/// would also report every movement.
const ENTER: &str = "\x1b[?1049h\x1b[?1000h\x1b[?1006h\x1b[?2004h\x1b[?7l";

/// Reverts [`ENTER`], and shows the cursor.
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?2004l\x1b[?1006l\x1b[?1000l\x1b[?1049l\x1b[?25h";

/// Holds a whole frame, so that the terminal receives it in one write.
const OUTPUT_BUFFER_BYTES: usize = 64 << 10;

/// Why the dashboard ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The user's key, or a termination signal.
    Quit,
    /// Ctrl-C.
    Interrupted,
    TerminalClosed,
}

/// Input or the end of the terminal.
pub(super) enum ScreenEvent {
    Input(event::Event),
    Ended(Ending),
}

/// Owns the terminal until dropped.
pub(super) struct Screen {
    /// Never dropped, because ratatui's destructor panics if the terminal has been closed.
    terminal: ManuallyDrop<Terminal<CrosstermBackend<BufWriter<Stdout>>>>,
    events: mpsc::Receiver<ScreenEvent>,
    has_colours: bool,
}

impl Screen {
    /// Switches to full-screen mode. Needs a tokio runtime.
    pub(super) fn open(has_colours: bool) -> io::Result<Screen> {
        let (sender, events) = mpsc::channel(1);
        forward_signals(&sender)?;
        restore_on_panic();
        // `--color` decides, not crossterm's own reading of NO_COLOR.
        style::force_color_output(true);
        let backend = CrosstermBackend::new(BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, io::stdout()));
        let mut screen = Screen { terminal: ManuallyDrop::new(Terminal::new(backend)?), events, has_colours };
        terminal::enable_raw_mode()?;
        io::stdout().write_all(ENTER.as_bytes())?;
        screen.clear()?;
        std::thread::Builder::new().spawn(move || {
            let read =
                || event::read().map_or(ScreenEvent::Ended(Ending::TerminalClosed), ScreenEvent::Input);
            while sender.blocking_send(read()).is_ok() {}
        })?;
        Ok(screen)
    }

    /// Waits for input or a signal. Cancel safe.
    pub(super) async fn next_event(&mut self) -> ScreenEvent {
        self.events.recv().await.unwrap_or(ScreenEvent::Ended(Ending::TerminalClosed))
    }

    /// Shows the frame that `draw` produces.
    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        let drawn = self.terminal.draw(|frame| {
            draw(frame.buffer_mut());
            if !self.has_colours {
                frame.buffer_mut().content.iter_mut().for_each(|cell| cell.fg = Color::Reset);
            }
        });
        drawn.map(drop)
    }

    /// Makes the next frame write every cell.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        // `Terminal::clear` would wait for a cursor report, which the input thread consumes.
        let size = self.terminal.size()?;
        self.terminal.resize(size.into())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    // Both fail only if the terminal has been closed.
    drop(io::stdout().write_all(LEAVE.as_bytes()).and_then(|()| io::stdout().flush()));
    drop(terminal::disable_raw_mode());
}

fn forward_signals(sender: &mpsc::Sender<ScreenEvent>) -> io::Result<()> {
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()] {
        let (mut signals, sender) = (signal(kind)?, sender.clone());
        let ending = if kind == SignalKind::interrupt() { Ending::Interrupted } else { Ending::Quit };
        tasks::spawn(async move {
            signals.recv().await;
            drop(sender.send(ScreenEvent::Ended(ending)).await);
        });
    }
    Ok(())
}

/// Makes a panic on this thread restore the terminal and exit. Lanes recover from their own panics.
fn restore_on_panic() {
    let (report, own) = (std::panic::take_hook(), std::thread::current().id());
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().id() == own {
            restore();
            report(panic);
            std::process::exit(1);
        }
    }));
}
