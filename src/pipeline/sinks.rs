//! The sink kinds, by their names in the pipeline file. Shared traits and delivery code are in [`shared`].

pub mod blackhole;
pub mod console;
pub mod elasticsearch;
pub mod file;
pub mod http;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod logstash;
pub mod loki;
pub mod otlp;
pub mod prometheus;
pub mod prometheus_remote_write;
pub mod s3;
pub mod shared;
pub mod summary;

use crate::pipeline::sinks::shared::SinkKind;

/// Registry of all sink kinds.
#[rustfmt::skip]
pub const KINDS: &[SinkKind] = &[
    blackhole::KIND,
    console::KIND,
    elasticsearch::KIND,
    file::KIND,
    http::KIND,
    #[cfg(feature = "kafka")]
    kafka::KIND,
    logstash::KIND,
    loki::KIND,
    otlp::KIND,
    prometheus::KIND,
    prometheus_remote_write::KIND,
    s3::KIND,
    summary::KIND,
];

/// Kinds that this binary was built without.
pub const ABSENT: &[&str] = if cfg!(feature = "kafka") { &[] } else { &["kafka"] };

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::KINDS;
    use crate::base::config::{Diags, Settings, document};
    use crate::base::event::{Event, Level, Origin, OutputStream, RowFlags, SharedOrigin};
    use crate::pipeline::sinks::shared::network_sink::NetworkSink;
    use crate::pipeline::sinks::shared::test_batch::{VARIED_CASES, varied_batch};
    use crate::pipeline::sinks::shared::{AnySink, Chunk};

    const SINKS: [(&str, &str); 7] = [
        ("http", "{ url: 'http://a/{deployment}' }"),
        ("http", "{ url: 'http://a/{level}/{stream}', headers: { X-A: '{n}' } }"),
        ("loki", "{ url: 'http://a' }"),
        ("loki", "{ url: 'http://a', labels: { a: '{host}', b: '{container}', c: fixed } }"),
        ("loki", "{ url: 'http://a', labels: { b: '{b}', n: '{n} {deployment}' } }"),
        ("otlp", "{ url: 'http://a' }"),
        ("otlp", "{ url: 'http://a', resource: { a: '{b} {level}' } }"),
    ];

    fn build((kind, text): (&str, &str)) -> Box<dyn NetworkSink> {
        let mut diags = Diags::default();
        let node = document::parse(text, 0, &mut diags).unwrap();
        let kind = KINDS.iter().find(|known| known.name == kind).unwrap();
        match (kind.build)(&Settings { node: &node, dir: std::path::Path::new(".") }, &mut diags) {
            Some(AnySink::Network(sink)) => sink,
            _ => panic!("cannot build {text}"),
        }
    }

    proptest! {
        #![proptest_config(VARIED_CASES())]

        #[test]
        fn shared_parts_change_no_frame(mut batch in varied_batch(), variations in any::<[[bool; 4]; 12]>()) {
            thread_local!(static BUILT: [Box<dyn NetworkSink>; 7] = SINKS.map(build));
            batch.origins.push(SharedOrigin::new(Origin { deployment: Some("till".into()), ..Origin::default() }));
            for (row, [is_other, is_error, is_stderr, lacks_stream]) in batch.rows.iter_mut().zip(variations) {
                row.origin = is_other.into();
                row.level = if is_error { Some(Level::Error) } else { row.level };
                row.stream = if is_stderr { OutputStream::Stderr } else { row.stream };
                if lacks_stream {
                    row.flags.set(RowFlags::STREAM_REMOVED);
                }
            }

            for at in 0..SINKS.len() {
                let [mut plain, mut shared] = [Chunk::default(), Chunk::default()];
                shared.shared.begin();
                for event in batch.alive().map(|index| Event { batch: &batch, index }) {
                    BUILT.with(|sinks| [&mut plain, &mut shared].map(|chunk| sinks[at].encode(event, chunk)));
                }

                let groups = |chunk: &Chunk| Vec::from_iter(chunk.frames.iter().map(|frame| frame.group));
                prop_assert_eq!((&shared.groups, groups(&shared)), (&plain.groups, groups(&plain)));
                prop_assert_eq!(shared.bytes, plain.bytes, "{:?}", SINKS[at]);
            }
        }
    }
}
