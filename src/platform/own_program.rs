//! Facts about the running program's file.

/// The entry of Linux's auxiliary vector with the dynamic linker's address.
const AT_BASE: usize = 7;

/// Whether this is a statically linked Linux program, which runs in any container image.
///
/// Only the final link decides that, so the library cannot know it at compile time.
pub fn is_static() -> bool {
    let vector = std::fs::read("/proc/self/auxv").unwrap_or_default();
    let words: Vec<usize> = vector.as_chunks().0.iter().map(|word| usize::from_ne_bytes(*word)).collect();
    words.as_chunks().0.contains(&[AT_BASE, 0])
}
