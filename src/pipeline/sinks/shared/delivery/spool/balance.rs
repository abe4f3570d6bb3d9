//! The file `balance`: the contents of a spool when it was closed, so that the next run notices removed segments.
//!
//! It is written only if events wait, and removed when the spool is opened. A kill therefore leaves none.

use std::fs;

use super::Spool;

const SIGNATURE: &str = "mcpp spool balance 1 ";

impl Spool {
    /// Counts the events of segments that were removed or zeroed since the spool was closed.
    pub(super) fn check_balance(&mut self) {
        let path = self.dir.join("balance");
        let Ok(text) = fs::read_to_string(&path) else { return };
        let Some(numbers) = text.strip_prefix(SIGNATURE) else { return };
        let _ = fs::remove_file(path);

        let numbers: Vec<u64> = numbers.split_whitespace().map_while(|word| word.parse().ok()).collect();
        // With another cursor, a version without this file has delivered since.
        if let [cursor, segments, events] = numbers[..]
            && cursor == self.saved_cursor
            && segments > self.segments.len() as u64
            && events > self.events
        {
            let lost = events - self.events;
            tracing::error!(dir = %self.dir.display(), events = lost, "files of the spool were removed or emptied; these events are lost");
            self.events += lost;
            self.lost += lost;
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if self.is_open && !self.is_empty() {
            let segments = self.segments.iter().filter(|segment| !segment.offsets.is_empty()).count();
            let text = format!("{SIGNATURE}{} {segments} {}\n", self.cursor, self.events);
            // Without the file, only a removal goes unnoticed.
            let _ = self.write_cursor().map(drop).and_then(|()| fs::write(self.dir.join("balance"), text));
        }
    }
}
