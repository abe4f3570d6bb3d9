//! A pipeline's source files in one offset space, so that an offset identifies both file and location.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::base::lexer::encoding::TextEncoding;

/// Maximum size of a pipeline file; real ones have a few hundred lines.
const MAX_FILE_SIZE: u64 = 4 << 20;

/// Reads the text of a pipeline file, without a byte order mark.
pub fn read_text(file: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other("it is larger than 4MiB, the limit for a pipeline file"));
    }
    let text = TextEncoding::default().decode_file(&bytes);
    Ok(text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8 text"))?.into_owned())
}

/// One file.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// Its name in messages, as the user wrote it.
    pub name: String,
    /// Base directory for relative paths.
    pub dir: PathBuf,
    /// The contents.
    pub text: String,
    /// Offset of its first byte.
    pub start: usize,
}

/// A 1-based location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LineColumn {
    /// Line.
    pub line: usize,
    /// Column, in characters.
    pub column: usize,
}

/// The files in the order they were added.
#[derive(Clone, Debug, Default)]
pub struct SourceFiles {
    files: Vec<SourceFile>,
}

impl SourceFiles {
    /// Adds a file; returns its index.
    pub fn add(&mut self, name: &str, dir: &Path, text: String) -> usize {
        let start = self.files.last().map_or(0, |file| file.start + file.text.len() + 1);
        self.files.push(SourceFile { name: name.to_owned(), dir: dir.to_owned(), text, start });
        self.files.len() - 1
    }

    /// All files.
    pub fn all(&self) -> &[SourceFile] {
        &self.files
    }

    /// The file that contains an offset.
    pub fn file_at(&self, offset: usize) -> Option<&SourceFile> {
        self.files.iter().rev().find(|file| file.start <= offset)
    }

    /// The source text of a range.
    pub fn source(&self, range: &std::ops::Range<usize>) -> &str {
        let Some(file) = self.file_at(range.start) else { return "" };
        file.text.get(range.start - file.start..range.end.saturating_sub(file.start)).unwrap_or("")
    }
}

impl SourceFile {
    /// Line and column of an offset.
    pub fn line_column(&self, offset: usize) -> LineColumn {
        let at = self.text.floor_char_boundary(offset.saturating_sub(self.start));
        let before = &self.text[..at];
        let line_start = before.rfind('\n').map_or(0, |n| n + 1);
        LineColumn {
            line: before.bytes().filter(|b| *b == b'\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_map_to_file_line_and_column() {
        let mut files = SourceFiles::default();
        files.add("a.yaml", Path::new("."), "é: 1\nb".into());
        files.add("b.yaml", Path::new("."), "c\nd".into());
        let second = files.all()[1].start;
        assert_eq!(files.file_at(3).unwrap().name, "a.yaml");
        assert_eq!(files.file_at(3).unwrap().line_column(3), LineColumn { line: 1, column: 3 });
        assert_eq!(files.file_at(second + 2).unwrap().name, "b.yaml");
        assert_eq!(
            files.file_at(second + 2).unwrap().line_column(second + 2),
            LineColumn { line: 2, column: 1 }
        );
        assert_eq!(files.source(&(second + 2..second + 3)), "d");
    }
}
