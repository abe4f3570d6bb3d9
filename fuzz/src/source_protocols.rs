//! The parsers of the sources `syslog`, `beats` and `journald`.
//!
//! An input is the length of a read, and the bytes that each parser gets.

use mcpp::pipeline::sources::{beats, journald, syslog};

/// Events are valid JSON, and do not depend on where reads end.
pub fn check(input: &[u8]) {
    let &[length, ref bytes @ ..] = input else { return };
    for read in [beats::testing::read, journald::testing::read] {
        assert_eq!(read(bytes, usize::MAX), read(bytes, usize::from(length) + 1));
    }

    // A zero byte joins the lines that arrive with it.
    let [whole, split] =
        [usize::MAX, usize::from(length) + 1].map(|length| syslog::testing::read(bytes, length));
    assert!(whole == split || bytes.contains(&0) && bytes.contains(&b'\n'), "{whole:?}\n{split:?}");
}

/// Each protocol's messages, with each byte replaced in turn.
pub fn seeds() -> Vec<Vec<u8>> {
    let events =
        [r#"{"@timestamp":"2026-01-27T16:47:00Z","message":"x","log":{"file":{"path":"/a.log"}}}"#
            .to_owned()];
    let messages = [
        b"<27>Jan 27 16:47:00 node a/0123456789ab[9]: x\n 26 <14>1 - n a 1 m [a b=\"c\"] x\0".to_vec(),
        b"47 <14>1 2026-01-27T16:47:00Z n a 1 m [a b=\"\\\"\"] x\n".to_vec(),
        [false, true].map(|is_compressed| beats::testing::window(&events, is_compressed)).concat(),
        journald::testing::entry("CONTAINER_ID_FULL=a CONTAINER_PARTIAL_MESSAGE=true PRIORITY=3", b"a\nb")
            .repeat(2),
    ];

    let mut seeds = Vec::new();
    for message in messages {
        for (at, byte) in (0..message.len()).zip(b"\n\xff=9 ".iter().cycle()) {
            seeds.push([&[6], &message[..at], &[*byte], &message[at + 1..]].concat());
        }
    }
    seeds
}
