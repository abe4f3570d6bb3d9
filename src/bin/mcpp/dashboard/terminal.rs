//! The dashboard in the terminal.
//!
//! A [`LiveFleet`] collects in the background. Each tick takes a snapshot of its data with the health rules' findings
//! and the firing alerts. [`controls`] applies the user's input, and [`view`] draws. Input never waits for a container
//! engine.

mod controls;
mod screen;
mod view;

use std::io;

use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::watch::fleet::snapshot::live::{ChangeError, LiveFleet, TICK};
use crate::watch::fleet::snapshot::log_excerpt::ExcerptReader;
pub(crate) use controls::SortOrder;
use controls::{Controls, Effect, Notice};
pub(crate) use screen::Ending;
use screen::{Screen, ScreenEvent};

fn to_notice(result: Result<String, ChangeError>) -> Option<Notice> {
    Some(result.map_or_else(|error| Notice::error(error.to_string()), Notice::info))
}

/// A running dashboard.
pub(crate) struct Dashboard {
    live: LiveFleet,
    controls: Controls,
    /// Reads the selected server's log while it is on the screen.
    excerpt: Option<ExcerptReader>,
    /// Restarts and stops in progress.
    requests: JoinSet<Result<String, ChangeError>>,
}

impl Dashboard {
    /// Prepares a view of `live`. If it `is_read_only`, the keys that restart, stop and silence are disabled.
    pub(crate) fn new(live: LiveFleet, is_read_only: bool, order: SortOrder) -> Dashboard {
        Dashboard {
            live,
            controls: Controls::new(is_read_only, order),
            excerpt: None,
            requests: JoinSet::new(),
        }
    }

    /// Runs until the user quits.
    pub(crate) async fn show(mut self, has_colours: bool) -> io::Result<Ending> {
        let mut screen = Screen::open(has_colours)?;
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.update(),
                Some(Ok(result)) = self.requests.join_next() => self.controls.notice = to_notice(result),
                event = screen.next_event() => {
                    let effect = match event {
                        ScreenEvent::Input(input) => self.controls.handle(input, &self.live.fleet),
                        ScreenEvent::Ended(ending) => Some(Effect::Quit(ending)),
                    };
                    match effect {
                        Some(Effect::Quit(ending)) => return Ok(ending),
                        Some(Effect::Repaint) => screen.clear()?,
                        Some(Effect::Refresh) => self.live.engines.iter().for_each(|engine| engine.watch.refresh()),
                        Some(Effect::Container(request)) => {
                            let text = format!("waiting for {} to {}", request.name, request.operation);
                            self.controls.notice = Some(Notice::info(text));
                            self.requests.spawn(self.live.send(request));
                        }
                        Some(Effect::Silence(target, duration)) => {
                            self.controls.notice = to_notice(self.live.set_silence(&target, duration, None));
                            self.update();
                        }
                        None => {}
                    }
                }
            }
            self.draw(&mut screen)?;
        }
    }

    fn update(&mut self) {
        self.live.update();
        let now = self.live.fleet.now;
        self.controls.keep_selection(&self.live.fleet);
        let entry = self.controls.entry(&self.live.fleet).filter(|_| self.controls.layout.shows_log);
        let wanted = entry.and_then(|entry| Some((entry.engine, entry.excerpt_range(now)?)));
        self.excerpt = wanted.and_then(|(engine, range)| {
            let current = self.excerpt.take().filter(|reader| reader.serves(&range));
            current.or_else(|| ExcerptReader::start(&self.live.scope.engines[engine].choice, range))
        });
    }

    fn draw(&mut self, screen: &mut Screen) -> io::Result<()> {
        let entry = self.controls.entry(&self.live.fleet);
        let id = entry.and_then(|entry| entry.id());
        let tools =
            entry.zip(id).map(|(entry, id)| self.live.engines[entry.engine].report(id, self.live.fleet.now));
        screen.draw(|buffer| {
            let log = self.excerpt.as_ref().zip(id).and_then(|(reader, id)| reader.lock_for(id));
            let scene = view::Scene {
                fleet: &self.live.fleet,
                tools: tools.unwrap_or_default(),
                log: log.as_deref(),
                refresh: self.live.scope.refresh,
            };
            view::draw(&scene, &mut self.controls, buffer);
        })
    }
}

#[cfg(test)]
mod tests;
