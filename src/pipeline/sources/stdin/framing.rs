//! Frames a log service's export on its way from standard input to the source.

use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use super::{POLL_INTERVAL, READ_AHEAD, READ_BYTES, StdinBuffer, StdinPiece};
use crate::base::telemetry::Progress;
use crate::pipeline::sources::shared::ExportOptions;
use crate::pipeline::sources::shared::exports::Export;

/// Returns the export's rows, which a detached thread writes.
pub(super) fn spawn(
    export: Export,
    options: ExportOptions,
    input: StdinBuffer,
    progress: Arc<Progress>,
) -> io::Result<Receiver<StdinPiece>> {
    let (sender, receiver) = sync_channel(READ_AHEAD);
    std::thread::Builder::new().name("stdin-export".to_owned()).spawn(move || {
        let out = BufWriter::with_capacity(READ_BYTES, PieceWriter(&sender));
        drop(
            sender.send(export.convert("stdin", input, out, options, &progress, &mut 0).map(|()| Vec::new())),
        );
    })?;
    Ok(receiver)
}

impl Read for StdinBuffer {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // A busy writer never pauses for long, so any wait counts.
        if self.pending.is_empty() && !self.ended && !self.wait(Duration::ZERO) {
            self.wait(POLL_INTERVAL);
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let length = self.pending.as_slice().read(buf)?;
        self.consume(length);
        self.failed.take_if(|_| length == 0).map_or(Ok(length), Err)
    }
}

struct PieceWriter<'a>(&'a SyncSender<StdinPiece>);

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(Ok(bytes.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
