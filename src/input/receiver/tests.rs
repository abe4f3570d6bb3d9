use super::*;

#[test]
fn pieces_are_whole_lines() {
    for (text, most, piece) in [
        ("a\nbb\ncc\n", 100, "a\nbb\ncc\n"),
        ("a\nbb\ncc\n", 5, "a\nbb\n"),
        ("a\nbb\ncc\n", 4, "a\n"),
        ("aaaaaa\nb\n", 3, "aaaaaa\n"),
        ("aaaaaa", 3, "aaaaaa"),
    ] {
        assert_eq!(&text[..next_piece_len(text.as_bytes(), most)], piece, "{text:?} {most}");
    }
}
