//! Decodes one gzip member, with the decoder that the thread has used last.
//!
//! A decoder is one aligned block of about 45 KiB, and glibc cannot serve such a request from a freed block of the same size.
//! With a new decoder for each, 5,000 small files would leave 300 MiB of holes in the heap.

use std::any::Any;
use std::cell::RefCell;
use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;

/// One for each type of reader is enough.
const MAX_IDLE: usize = 4;

thread_local! {
    static IDLE: RefCell<Vec<Box<dyn Any>>> = RefCell::default();
}

type Decoder<R> = Box<GzDecoder<Input<R>>>;

/// The decoder is `None` only during a drop.
pub(super) struct GzipMember<R: Read + 'static>(Option<Decoder<R>>);

/// An idle decoder has no input.
struct Input<R>(Option<BufReader<R>>);

impl<R: Read + 'static> GzipMember<R> {
    pub(super) fn new(raw: BufReader<R>) -> Self {
        let input = Input(Some(raw));
        let Some(mut decoder) = take_idle() else {
            return GzipMember(Some(Box::new(GzDecoder::new(input))));
        };

        decoder.reset(input);
        GzipMember(Some(decoder))
    }

    pub(super) fn get_ref(&self) -> &R {
        let input = self.0.as_ref().and_then(|decoder| decoder.get_ref().0.as_ref());
        input.expect("a member has its input").get_ref()
    }

    pub(super) fn into_inner(mut self) -> BufReader<R> {
        self.0.as_mut().and_then(|decoder| decoder.get_mut().0.take()).expect("a member has its input")
    }
}

fn take_idle<R: Read + 'static>() -> Option<Decoder<R>> {
    IDLE.with_borrow_mut(|idle| {
        let at = idle.iter().position(|decoder| decoder.is::<GzDecoder<Input<R>>>())?;
        idle.remove(at).downcast().ok()
    })
}

impl<R: Read + 'static> Drop for GzipMember<R> {
    fn drop(&mut self) {
        let Some(mut decoder) = self.0.take() else { return };
        decoder.get_mut().0 = None;

        // A thread that is ending has no list any more.
        _ = IDLE.try_with(|idle| {
            let mut idle = idle.borrow_mut();
            if idle.len() == MAX_IDLE {
                idle.remove(0);
            }
            idle.push(decoder);
        });
    }
}

impl<R: Read + 'static> Read for GzipMember<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.as_mut().map_or(Ok(0), |decoder| decoder.read(buf))
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.as_mut().map_or(Ok(0), |raw| raw.read(buf))
    }
}

impl<R: Read> BufRead for Input<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.as_mut().map_or(Ok(&[]), BufRead::fill_buf)
    }

    fn consume(&mut self, amount: usize) {
        if let Some(raw) = &mut self.0 {
            raw.consume(amount);
        }
    }
}
