use super::*;

#[test]
fn truncation_never_splits_a_character() {
    for (text, max_len, end) in [
        ("abcdef", 3, 3),
        ("aéb", 2, 1),
        ("aéb", 3, 3),
        ("a€b", 2, 1),
        ("a€b", 3, 1),
        ("a€b", 4, 4),
        ("a🚀b", 4, 1),
        ("a🚀b", 5, 5),
    ] {
        assert_eq!(truncated_len(text.as_bytes(), max_len), end, "{text} {max_len}");
    }
    assert_eq!(truncated_len(&[0x80; 9], 5), 5);
}

#[test]
fn ordinals_count_equal_times_of_a_stream() {
    let mut ordinals = Ordinals::default();
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 0);
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 1);
    assert_eq!(ordinals.next(OutputStream::Stderr, 7), 0);
    let mut ordinals: Ordinals = serde_json::from_value(serde_json::json!(ordinals)).unwrap();
    assert_eq!(ordinals.next(OutputStream::Stdout, 7), 2);
    assert_eq!(ordinals.next(OutputStream::Stdout, 8), 0);
    assert_eq!(ordinals.next(OutputStream::None, NO_TIME), 0);
}
