use super::*;
use crate::pipeline::sources::shared::file_reader::tests::run_with;

fn read(
    input: &'static [u8],
    id: Option<&str>,
) -> crate::pipeline::sources::shared::file_reader::tests::Observed {
    let stdin = Stdin {
        id: id.map(str::to_owned),
        deployment: Some("demo".to_owned()),
        verbatim: false,
        encoding: TextEncoding::default(),
        max_line_bytes: 128 << 10,
    };
    run_with(move |emit, shutdown, handle| stdin.read(input, emit, false, &shutdown, &handle))
}

#[test]
fn input_is_read_to_its_end() {
    let seen = read(b"one\ntwo\r\nlast", None);
    let texts: Vec<_> = seen.records.iter().map(|r| (r.text.as_str(), r.seq)).collect();
    assert_eq!(texts, [("one", 1), ("two", 2), ("last", 3)]);
    assert!(seen.records.iter().all(|r| r.deployment.as_deref() == Some("demo")));
    assert_eq!(seen.ends.last().unwrap().1, FlushReason::EndOfInput);
}

#[test]
fn empty_input_is_not_an_error() {
    assert!(read(b"", None).records.is_empty());
}

#[test]
fn a_named_input_has_the_same_ids_in_every_run() {
    let ids = |id| read(b"one\none\n", id).records.iter().map(|r| r.id).collect::<Vec<_>>();
    assert_eq!(ids(Some("x")), ids(Some("x")));
    assert_ne!(ids(Some("x")), ids(Some("y")));
    assert_ne!(ids(None), ids(None));
    assert_ne!(ids(Some("x"))[0], ids(Some("x"))[1]);
}

#[test]
fn different_input_with_same_name_has_different_ids() {
    let ids = |input| read(input, Some("x")).records.iter().map(|r| r.id).collect::<Vec<_>>();
    let first = ids(b"one\ntwo\nsame\nsame\n");
    let second = ids(b"one\nTWO\nsame\nsame\n");
    assert_eq!(first[0], second[0]);
    for id in &second[1..] {
        assert!(!first.contains(id));
    }
    assert_ne!(second[2], second[3]);
    // Container logs may differ only in their timestamps.
    let log = |second: u8| {
        let line = |n| {
            format!(
                "{{\"log\":\"same\\n\",\"stream\":\"stdout\",\"time\":\"2026-01-27T16:47:0{second}.{n}Z\"}}\n"
            )
        };
        (0..3).map(line).collect::<String>().into_bytes().leak()
    };
    let (first, second) = (ids(log(1)), ids(log(2)));
    assert_eq!(first, ids(log(1)));
    assert!(first.len() == 3 && second.iter().all(|id| !first.contains(id)));
}

#[test]
fn ids_are_independent_of_read_sizes() {
    struct SlowReader(&'static [u8]);
    impl Read for SlowReader {
        fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
            std::thread::sleep(Duration::from_millis(30));
            let got = self.0.len().min(5).min(buf.len());
            buf[..got].copy_from_slice(&self.0[..got]);
            self.0 = &self.0[got..];
            Ok(got)
        }
    }
    let text = b"one\ntwo\nthree\nthree\nfour\nfive\nsix\n";
    let stdin = Stdin {
        id: Some("x".to_owned()),
        deployment: Some("demo".to_owned()),
        verbatim: false,
        encoding: TextEncoding::default(),
        max_line_bytes: 128 << 10,
    };
    let slowly =
        run_with(move |emit, shutdown, handle| stdin.read(SlowReader(text), emit, false, &shutdown, &handle));
    let ids = |seen: crate::pipeline::sources::shared::file_reader::tests::Observed| {
        seen.records.iter().map(|r| r.id).collect::<Vec<_>>()
    };
    assert_eq!(ids(slowly), ids(read(text, Some("x"))));
}

#[test]
fn oversized_line_is_truncated() {
    let mut text = vec![b'x'; 5 << 20];
    text.extend_from_slice(b"\nafter\n");
    let seen = read(text.leak(), None);
    let got: Vec<_> = seen.records.iter().map(|r| (r.text.len(), r.cut, r.seq)).collect();
    assert_eq!(got, [(128 << 10, true, 1), (5, false, 2)]);
    assert!(seen.largest < 512 << 10);
}

#[test]
fn prefixes_are_stripped() {
    let seen = read(b"web-1    | hello\nqueue-1  | you\n", None);
    let got: Vec<_> =
        seen.records.iter().map(|r| (r.deployment.as_deref().unwrap(), r.text.as_str())).collect();
    assert_eq!(got, [("web-1", "hello"), ("queue-1", "you")]);
}

#[test]
fn compressed_input_is_decompressed() {
    use std::io::Write;
    let array = b"[\n  {\"msg\": \"one\"},\n  {\"msg\": \"two\"}\n]\n";
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(array).unwrap();
    for input in [array.to_vec(), gzip.finish().unwrap(), zstd::encode_all(&array[..], 1).unwrap()] {
        let texts: Vec<_> = read(input.leak(), None).records.into_iter().map(|r| r.text).collect();
        assert_eq!(texts, [r#"{"msg": "one"}"#, r#"{"msg": "two"}"#]);
    }
    let wide: Vec<u8> = "\u{feff}one\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(wide.leak(), None).records[0].text, "one");
    for text in ["[", "[x] one", "\u{1f}", "  one", "[{one", "[{"] {
        assert_eq!(read(text.as_bytes(), None).records[0].text, text);
    }
}
