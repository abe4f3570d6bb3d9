//! Reads the files from which seeds are made. The working directory is the repository's root.

use std::fs;
use std::path::Path;

/// The contents of the files under `directory` whose names end with `suffix`, in the order of their paths.
pub fn read(directory: impl AsRef<Path>, suffix: &str) -> Vec<Vec<u8>> {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            found.extend(read(path, suffix));
        } else if path.to_string_lossy().ends_with(suffix) {
            found.push(fs::read(path).unwrap());
        }
    }
    found
}

/// A text in pieces of whole lines and about 512 bytes. Short inputs run faster, and a mutation matters more.
pub fn pieces(text: &[u8]) -> Vec<Vec<u8>> {
    let mut pieces: Vec<Vec<u8>> = Vec::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        match pieces.last_mut() {
            Some(piece) if piece.len() + line.len() <= 512 => piece.extend_from_slice(line),
            _ => pieces.push(line.to_vec()),
        }
    }
    pieces
}
