use std::fs::{self, OpenOptions};
use std::io::Write;

use proptest::prelude::*;

use super::packing::Packing;
use super::*;

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn utf16(text: &str, big: bool) -> Vec<u8> {
    text.encode_utf16().flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
}

fn append(path: &Path, bytes: &[u8]) {
    OpenOptions::new().append(true).create(true).open(path).unwrap().write_all(bytes).unwrap();
}

/// Reads like a tail: consumes complete lines and pushes back the rest.
struct Reader {
    body: TextFile,
    offset: u64,
    text: String,
}

impl Reader {
    fn open(path: &Path) -> Reader {
        Reader { body: TextFile::open(path).unwrap(), offset: 0, text: String::new() }
    }

    fn read(&mut self, limit: usize) -> &str {
        let (mut bytes, mut want) = (Vec::new(), limit);
        loop {
            let available = self.body.available(self.offset).unwrap();
            let most = want.min(usize::try_from(available).unwrap_or(usize::MAX));
            let got = self.body.read_at(self.offset, most, &mut bytes).unwrap();
            let used = memchr::memrchr(b'\n', &bytes).map_or(0, |at| at + 1);
            self.body.release(self.offset + used as u64);
            self.text += std::str::from_utf8(&bytes[..used]).unwrap();
            self.offset += used as u64;
            if used == 0 && (got < most || got as u64 == available) {
                assert!(!self.body.needs_decoding());
                return &self.text;
            }
            want = if used == 0 { want * 4 } else { limit };
        }
    }

    /// Reads on until the file has stopped growing.
    fn read_settled(&mut self, limit: usize) -> &str {
        self.read(limit);
        while self.body.is_unsettled() {
            std::thread::sleep(std::time::Duration::from_millis(50));
            self.read(limit);
        }
        self.read(limit)
    }
}

#[test]
fn encoding_is_detected_from_the_first_bytes() {
    let unmarked = utf16("one\n", false);
    let cases: [(&[u8], FileFormat); 22] = [
        (b"", FileFormat::Unknown),
        (b"\x1f", FileFormat::Unknown),
        (b"\x1f\x8b", FileFormat::Encoded(Packing::Gzip)),
        (b"\x28\xb5\x2f", FileFormat::Unknown),
        (b"\x28\xb5\x2f\xfd", FileFormat::Encoded(Packing::Zstd)),
        (b"P*M\x18\x04\0\0\0", FileFormat::Encoded(Packing::Zstd)),
        (b"\xff\xfe", FileFormat::Unknown),
        (b"\xfe\xff\0a", FileFormat::Encoded(Packing::Wide)),
        (&unmarked, FileFormat::Plain),
        (b"BZh9 is text", FileFormat::Plain),
        (b"\0\0\0\0", FileFormat::Plain),
        (b"\n\0a\0", FileFormat::Plain),
        (b"one", FileFormat::Plain),
        (b" \n", FileFormat::Unknown),
        (b"[\n", FileFormat::Unknown),
        (b"[]\n", FileFormat::Unknown),
        (b"[] one", FileFormat::Plain),
        (b"[ {", FileFormat::Unknown),
        (b"[ { \"", FileFormat::Encoded(Packing::Array)),
        (b"[1", FileFormat::Plain),
        (b"[2026-01-27] one\n", FileFormat::Plain),
        (b"{\"a\":1}\n", FileFormat::Plain),
    ];
    for (head, form) in cases {
        assert_eq!(
            FileFormat::detect(head, TextEncoding::default()),
            form,
            "{:?}",
            String::from_utf8_lossy(head)
        );
    }
}

#[test]
fn an_array_whose_last_bracket_is_replaced_is_read_on() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.json");
    for wide in [false, true] {
        let coded = |text: &str| if wide { utf16(text, false) } else { text.as_bytes().to_vec() };
        fs::write(&path, coded("\u{feff}[\n{\"n\": 1}\n]\n")).unwrap();
        let mut reader = Reader::open(&path);
        assert_eq!(reader.read(100), "{\"n\": 1}\n");
        for n in 2..200 {
            let file = OpenOptions::new().write(true).open(&path).unwrap();
            let end = file.metadata().unwrap().size() - coded("\n]\n").len() as u64;
            file.write_all_at(&coded(&format!(",\n{{\"n\": {n}}}\n]\n")), end).unwrap();
        }
        let expected: String = (1..200).map(|n| format!("{{\"n\": {n}}}\n")).collect();
        assert_eq!(reader.read_settled(100), expected);
    }
}

#[test]
fn rewritten_file_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let text = |word: &str| (0..99).map(|n| format!("{word} {n}\n")).collect::<String>();
    let wide = |text: String| utf16(&format!("\u{feff}{text}"), false);
    let compressed = |text: String| gzip(text.as_bytes());
    for pack in [wide as fn(String) -> Vec<u8>, compressed] {
        fs::write(&path, pack(text("one"))).unwrap();
        let mut reader = Reader::open(&path);
        assert_eq!(reader.read(1000), text("one"));
        fs::write(&path, pack(text("two") + &text("two"))).unwrap();
        assert_eq!(reader.read_settled(1000), text("one"));
        assert_eq!(reader.body.is_rewritten(), Some(true));
    }
}

#[test]
fn restarted_copy_resumes_at_the_same_offset() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.gz");
    let text: String = (0..50_000).map(|n| format!("line {n} {}\n", n * 7919 % 1000)).collect();
    let compressed = gzip(text.as_bytes());
    fs::write(&path, &compressed[..compressed.len() / 2]).unwrap();
    let mut reader = Reader::open(&path);
    let first = reader.read(10_000).len();
    assert!(first > 10_000 && text.starts_with(&reader.text));
    fs::write(&path, &compressed[..compressed.len() / 4]).unwrap();
    assert_eq!(reader.read_settled(10_000).len(), first);
    assert_eq!(reader.body.is_rewritten(), Some(false));
    fs::write(&path, &compressed).unwrap();
    assert_eq!(reader.read_settled(10_000), text);
    // A new reader that starts beyond the current end waits for the data.
    fs::write(&path, &compressed[..compressed.len() / 4]).unwrap();
    let mut later = Reader { offset: first as u64, ..Reader::open(&path) };
    assert_eq!(later.read(10_000), "");
    fs::write(&path, &compressed).unwrap();
    assert_eq!(later.read_settled(10_000), &text[first..]);
}

#[test]
fn decoding_stops_at_corrupt_data() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.gz");
    let mut compressed = gzip(b"one\ntwo\n");
    compressed.extend_from_slice(b"no gzip at all");
    fs::write(&path, compressed).unwrap();
    let mut reader = Reader::open(&path);
    assert_eq!(reader.read(100), "one\ntwo\n");
    assert_eq!(reader.read(100), "one\ntwo\n");
}

#[test]
fn text_before_the_offset_can_be_reread() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.gz");
    let text: String = (0..9000).map(|n| format!("line {n}\n")).collect();
    fs::write(&path, gzip(text.as_bytes())).unwrap();
    let mut reader = Reader::open(&path);
    reader.read(5000);
    let mut out = Vec::new();
    for (offset, length) in [(text.len() - 256, 256), (100, 5000), (text.len() - 5, 100), (0, 1)] {
        reader.body.read_at(offset as u64, length, &mut out).unwrap();
        assert_eq!(out, &text.as_bytes()[offset..(offset + length).min(text.len())]);
    }
    assert_eq!(reader.body.head(10).unwrap(), &text.as_bytes()[..10]);
    assert_eq!(reader.body.head(5000).unwrap(), &text.as_bytes()[..5000]);
}

fn bzip2(text: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    std::io::copy(&mut bzip2::read::BzEncoder::new(text, bzip2::Compression::fast()), &mut packed).unwrap();
    packed
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
    Utf16 { big: bool, mark: bool },
    Array,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_file_that_grows_gives_each_line_once(
        lines in proptest::collection::vec("[ -~äß語🙂]{0,40}", 1..60),
        cuts in proptest::collection::vec(0.0..1.0f64, 0..20),
        members in 1..4usize,
        limit in 1..3000usize,
        kind in prop_oneof![
            Just(Kind::Plain), Just(Kind::Gzip), Just(Kind::Zstd), Just(Kind::Xz), Just(Kind::Bzip2), Just(Kind::Array),
            (any::<bool>(), any::<bool>()).prop_map(|(big, mark)| Kind::Utf16 { big, mark }),
        ],
    ) {
        let lines: Vec<String> = match kind {
            Kind::Array => lines.iter().map(|line| serde_json::json!({ "v": line, "n": [{}] }).to_string()).collect(),
            _ => std::iter::once("first".to_owned()).chain(lines).collect(),
        };
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let parts: Vec<&[u8]> = text.as_bytes().chunks(text.len().div_ceil(members)).collect();
        let bytes = match kind {
            Kind::Plain => text.clone().into_bytes(),
            Kind::Gzip => parts.into_iter().flat_map(gzip).collect(),
            Kind::Zstd => parts.into_iter().flat_map(|part| zstd::encode_all(part, 1).unwrap()).collect(),
            Kind::Xz => parts.into_iter().flat_map(|part| liblzma::encode_all(part, 0).unwrap()).collect(),
            Kind::Bzip2 => parts.into_iter().flat_map(bzip2).collect(),
            Kind::Utf16 { big, mark } => utf16(&format!("{}{text}", if mark { "\u{feff}" } else { "" }), big),
            Kind::Array => format!("[{}]", lines.join(",\n ")).into_bytes(),
        };
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| (cut * bytes.len() as f64) as usize).collect();
        cuts.sort_unstable();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        append(&path, b"");
        let encoding = match kind {
            Kind::Utf16 { big, mark: false } => TextEncoding::parse(if big { "utf-16be" } else { "utf-16le" }).unwrap(),
            _ => TextEncoding::default(),
        };
        let open_at = |offset| Reader { body: TextFile::open_as(&path, encoding).unwrap(), offset, text: String::new() };
        let is_followed = matches!(kind, Kind::Plain | Kind::Utf16 { .. });
        let mut reader = open_at(0);
        let mut output = 0;
        for cut in cuts.into_iter().chain([bytes.len()]) {
            append(&path, &bytes[output..cut]);
            output = cut;
            if !is_followed {
                // The next run resumes at the position.
                reader = Reader { text: reader.text, ..open_at(reader.offset) };
            }
            prop_assert!(text.starts_with(reader.read(limit)));
        }
        prop_assert_eq!(&reader.text, &text);
        prop_assert_eq!(reader.read(limit), &text);
        // A complete file can be read from any line.
        let start = text.find('\n').unwrap() + 1;
        let mut later = open_at(start as u64);
        prop_assert_eq!(later.read(limit), &text[start..]);
    }
}
