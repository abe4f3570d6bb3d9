//! Request bodies made of several buffers, which are sent without being concatenated.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::body::{Bytes, Frame, SizeHint};

/// A larger scratch buffer is not kept: it has held one unusual request.
const MAX_SCRATCH_BYTES: usize = 8 << 20;

/// Lends the thread's empty buffer for a body before its compression. A new one for each request would cost more in page
/// faults than filling it does.
pub fn with_scratch<T>(work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    thread_local!(static SCRATCH: Cell<Vec<u8>> = Cell::default());
    let mut buffer = SCRATCH.take();
    let result = work(&mut buffer);
    if buffer.capacity() <= MAX_SCRATCH_BYTES {
        buffer.clear();
        SCRATCH.set(buffer);
    }
    result
}

/// A request body of known length, stored as a sequence of buffers.
#[derive(Clone, Debug, Default)]
pub struct RequestBody(VecDeque<Bytes>);

impl RequestBody {
    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    /// Whether the body is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Lends the body as one slice.
    pub fn with_bytes<T>(&self, work: impl FnOnce(&[u8]) -> T) -> T {
        if let ([one], []) = self.0.as_slices() {
            return work(one);
        }
        with_scratch(|all| {
            all.reserve_exact(self.len());
            self.0.iter().for_each(|piece| all.extend_from_slice(piece));
            work(all)
        })
    }

    /// The body as one buffer. Copies only if there are several.
    pub fn to_bytes(&self) -> Bytes {
        if let ([one], []) = self.0.as_slices() {
            return one.clone();
        }
        let mut all = Vec::with_capacity(self.len());
        self.0.iter().for_each(|piece| all.extend_from_slice(piece));
        all.into()
    }
}

impl FromIterator<Bytes> for RequestBody {
    fn from_iter<T: IntoIterator<Item = Bytes>>(pieces: T) -> RequestBody {
        RequestBody(pieces.into_iter().collect())
    }
}

impl From<Bytes> for RequestBody {
    fn from(bytes: Bytes) -> RequestBody {
        RequestBody::from_iter([bytes])
    }
}

impl From<Vec<u8>> for RequestBody {
    fn from(bytes: Vec<u8>) -> RequestBody {
        Bytes::from(bytes).into()
    }
}

impl From<RequestBody> for reqwest::Body {
    fn from(body: RequestBody) -> reqwest::Body {
        reqwest::Body::wrap(body)
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.get_mut().0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len() as u64)
    }
}
