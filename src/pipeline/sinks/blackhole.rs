//! `blackhole`: counts and discards events, for benchmarks and for testing a pipeline.
//!
//! * It reads each event's time, stream and message, so that a benchmark includes the cost of extracting them.
//! * No text is copied. Message length is measured as the source wrote it, without unescaping.

use std::sync::Mutex;

use crate::base::config::{Diags, Settings};
use crate::base::event::{Event, NO_TIME, OutputStream, Schema};

use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin, ChunkResult, SendError, Sink, SinkKind};

/// Registry entry for this sink.
pub const KIND: SinkKind = SinkKind {
    name: "blackhole",
    summary: "counts and discards events",
    schema: || schemars::schema_for!(BlackholeSettings),
    build: |given, diags| Some(AnySink::Sink(Box::new(Blackhole::new(given.read(diags)?)))),
};

/// Discards events after counting them, their message bytes, and how many have a time and a stream.
#[derive(Clone, Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BlackholeSettings {
    /// Print the totals to standard error on exit.
    pub print: bool,
}

/// The `blackhole` sink.
#[derive(Debug)]
pub struct Blackhole {
    settings: BlackholeSettings,
    sums: Mutex<Sums>,
}

/// Totals over the discarded events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    /// Number of events.
    pub events: u64,
    /// Message bytes, as stored.
    pub message_bytes: u64,
    /// Events with a time.
    pub with_time: u64,
    /// Events from standard output.
    pub stdout: u64,
    /// Events from standard error.
    pub stderr: u64,
}

impl Blackhole {
    /// Creates the sink with all totals at zero.
    pub fn new(settings: BlackholeSettings) -> Blackhole {
        Blackhole { settings, sums: Mutex::default() }
    }

    /// Returns the current totals.
    pub fn sums(&self) -> Sums {
        *self.sums.lock().unwrap_or_else(|e| e.into_inner())
    }
}

impl Sink for Blackhole {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        let row = event.row();
        chunk.count += 1;
        chunk.sums[0] += event.batch.text.stored(row.message).len() as u64;
        chunk.sums[1] += u64::from(row.timestamp != NO_TIME || row.engine_time != NO_TIME);
        chunk.sums[2] += u64::from(row.stream == OutputStream::Stdout);
        chunk.sums[3] += u64::from(row.stream == OutputStream::Stderr);
    }

    fn send(&self, _: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        let mut sums = self.sums.lock().unwrap_or_else(|e| e.into_inner());
        sums.events += chunk.count;
        sums.message_bytes += chunk.sums[0];
        sums.with_time += chunk.sums[1];
        sums.stdout += chunk.sums[2];
        sums.stderr += chunk.sums[3];
        Ok(ChunkResult::AllStored)
    }

    fn close(&self) -> Result<(), SendError> {
        if self.settings.print {
            let Sums { events, message_bytes, with_time, stdout, stderr } = self.sums();
            eprintln!(
                "events {events} message_bytes {message_bytes} with_time {with_time} stdout {stdout} stderr {stderr}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::sinks::shared::test_batch::TestBatch;

    #[test]
    fn discarded_events_are_counted() {
        let sink = Blackhole::new(BlackholeSettings::default());
        let mut sample = TestBatch::for_deployment("demo", "");
        sample.row(b"four");
        let row = sample.row(b"seventy");
        row.stream = OutputStream::Stderr;
        row.engine_time = NO_TIME;
        let mut chunk = Chunk::default();
        for index in 0..2 {
            sink.encode(Event { batch: &sample.batch, index }, &mut chunk);
        }
        let from = ChunkOrigin {
            partition: 0,
            watermark: 0,
            first_buffered: None,
            lease: None,
            ended: false,
            caught_up: false,
            backlog: None,
        };
        assert_eq!(sink.send(&from, &chunk).unwrap(), ChunkResult::AllStored);
        let expected = Sums { events: 2, message_bytes: 11, with_time: 1, stdout: 1, stderr: 1 };
        assert_eq!(sink.sums(), expected);
        assert!(chunk.frames.is_empty() && chunk.bytes.is_empty());
    }
}
