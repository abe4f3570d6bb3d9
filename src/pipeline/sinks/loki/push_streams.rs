//! A request as Loki sees it: streams of entries, in the order in which they are sent. The sinks `loki` and `otlp` share it.

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::base::event::{MINUTE, Nanos};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::shared::network_sink::Request;

/// How far an entry may be behind the newest of its stream: half of Loki's default `max_chunk_age`.
pub const WINDOW: Nanos = 60 * MINUTE;

/// Reads a sink's frames.
pub trait EntryFormat {
    /// The part of a frame's header that selects the stream.
    fn stream<'a>(&self, header: &'a [u8]) -> &'a [u8];

    /// What the streams have in common that Loki may store as one.
    fn family(&self, stream: &[u8]) -> u64;

    /// The stream in Loki's messages, if that is known.
    fn name(&self, stream: &[u8]) -> Option<String>;

    /// The time of a frame's body.
    fn time(&self, body: &[u8]) -> Nanos;

    /// What Loki's limits measure in a frame's body.
    fn size(&self, body: &[u8]) -> EntrySize;
}

/// The measures of an entry. Each is a lower bound.
#[derive(Clone, Copy, Debug, Default)]
pub struct EntrySize {
    /// Bytes of the line.
    pub line: usize,
    /// Pairs of structured metadata.
    pub pairs: usize,
    /// Bytes of their names and values.
    pub metadata: usize,
}

/// One frame.
#[derive(Clone, Copy)]
pub struct PushEntry<'a> {
    /// Its index in the request.
    pub index: usize,
    /// Its time in Loki.
    pub time: Nanos,
    /// Its encoded form.
    pub body: &'a [u8],
}

/// The entries of one stream.
pub struct PushStream<'a> {
    /// A hash of the tenant and the header.
    pub key: u64,
    /// See [`EntryFormat::stream`].
    pub header: &'a [u8],
    /// In the order of arrival, or in a wide push by time.
    pub entries: Vec<PushEntry<'a>>,
}

/// The frames of a request.
pub struct Push<'a> {
    /// Reads them.
    pub format: &'a (dyn EntryFormat + Sync),
    /// A hash of the tenant.
    pub tenant: u64,
    /// In the order of their first frames.
    pub streams: Vec<PushStream<'a>>,
    /// The number of frames.
    pub len: usize,
    /// Whether its times differ by more than the [`WINDOW`], so that one entry could make Loki refuse a later one.
    pub is_wide: bool,
}

impl<'a> Push<'a> {
    /// Groups a request's frames.
    pub fn new<F: EntryFormat + Sync>(request: &'a Request, format: &'a F) -> Push<'a> {
        let tenant = xxh3_64(request.group().as_bytes());
        let mut streams: Vec<PushStream<'a>> = Vec::new();
        let mut places: FxHashMap<&[u8], usize> = FxHashMap::default();
        let (mut place, mut oldest, mut newest) = (0, Nanos::MAX, Nanos::MIN);

        for (index, frame) in request.iter_frames().enumerate() {
            let header = format.stream(frame.header);
            // Neighbours are often in one stream, and a comparison is faster than a hash.
            if streams.get(place).is_none_or(|last| last.header != header) {
                place = *places.entry(header).or_insert_with(|| {
                    streams.push(PushStream {
                        key: xxh3_64_with_seed(header, tenant),
                        header,
                        entries: Vec::new(),
                    });
                    streams.len() - 1
                });
            }
            let time = format.time(frame.body);
            (oldest, newest) = (oldest.min(time), newest.max(time));
            streams[place].entries.push(PushEntry { index, time, body: frame.body });
        }

        let is_wide = newest.saturating_sub(oldest) > WINDOW;
        if is_wide {
            streams.iter_mut().for_each(|stream| stream.entries.shared_sort_by_key(|entry| entry.time));
        }
        Push { format, tenant, streams, len: request.len(), is_wide }
    }

    /// The entries of all streams.
    pub fn entries(&self) -> impl Iterator<Item = &PushEntry<'a>> {
        self.streams.iter().flat_map(|stream| &stream.entries)
    }

    /// See [`EntryFormat::family`].
    pub fn family(&self, stream: &PushStream<'_>) -> u64 {
        self.format.family(stream.header) ^ self.tenant
    }
}
