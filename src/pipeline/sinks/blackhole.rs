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
struct Blackhole {
    settings: BlackholeSettings,
    /// The totals of [`Chunk::count`] and [`Chunk::sums`].
    totals: Mutex<(u64, [u64; 4])>,
}

impl Blackhole {
    fn new(settings: BlackholeSettings) -> Blackhole {
        Blackhole { settings, totals: Mutex::default() }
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
        let mut totals = self.totals.lock().unwrap_or_else(|e| e.into_inner());
        totals.0 += chunk.count;
        totals.1.iter_mut().zip(chunk.sums).for_each(|(total, sum)| *total += sum);
        Ok(ChunkResult::AllStored)
    }

    fn close(&self) -> Result<(), SendError> {
        if self.settings.print {
            let (events, [message_bytes, with_time, stdout, stderr]) =
                *self.totals.lock().unwrap_or_else(|e| e.into_inner());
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
        assert_eq!(*sink.totals.lock().unwrap(), (2, [11, 1, 1, 1]));
        assert!(chunk.frames.is_empty() && chunk.bytes.is_empty());
    }
}
