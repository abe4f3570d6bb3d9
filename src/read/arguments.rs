//! Sorts the arguments of a reading command by their kind.
//!
//! * `-` is standard input, and `s3://…` an archive.
//! * A word with a directory is a path. In a cluster, one slash follows a namespace.
//! * A word with the extension of a log is a path if it exists, and a word with neither mark is a deployment unless it
//!   exists.
//! * The other words are doubtful: the command's [`Subject`] decides.

use std::path::Path;

use super::s3::SCHEME;
use crate::base::config::canonical_path::Inode;
use crate::pipeline::sinks::console::ConsoleStream;

const LOG_EXTENSIONS: [&str; 13] = [
    ".log", ".json", ".ndjson", ".jsonl", ".txt", ".csv", ".gz", ".zst", ".xz", ".bz2", ".zip", ".tar",
    ".tgz",
];

/// The kind of input that a command mostly reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Recorded logs.
    Files,
    /// Running servers. A folder with a server's name, such as its source code, must not replace its log.
    Deployments,
}

/// The arguments by their kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// Whether standard input is read.
    pub has_stdin: bool,
    /// Patterns of the `file` source.
    pub patterns: Vec<String>,
    /// Addresses in S3.
    pub archives: Vec<String>,
    /// The names of deployments, as they were written.
    pub targets: Vec<String>,
}

/// The meaning of one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WordKind {
    Path,
    Deployment,
    Doubtful,
}

impl Arguments {
    /// Sorts a command's `words`, and the `paths` that a flag has named as files.
    pub fn classify(words: &[String], paths: &[String], subject: Subject, is_cluster: bool) -> Arguments {
        // The shell expands `mcp-*` in `mcpp logs mcp-* > mcp-all.log` to the output of an earlier run.
        let output = ConsoleStream::Stdout.redirected_file();
        let is_output = |word: &str| output.is_some() && Inode::from_path(Path::new(word)) == output;
        let has_path = words.iter().any(|word| {
            word.starts_with("./") || kind_of(word, is_cluster) == WordKind::Path && !is_output(word)
        });

        let mut arguments = Arguments::default();
        paths.iter().for_each(|path| arguments.add_path(path));
        for word in words {
            let is_path = match kind_of(word, is_cluster) {
                WordKind::Path if has_path => true,
                // Among files, a missing one is no deployment.
                WordKind::Doubtful if has_path && !Path::new(word).exists() => true,
                WordKind::Path | WordKind::Doubtful => subject == Subject::Files,
                WordKind::Deployment => false,
            };
            if is_path {
                arguments.add_path(word);
            } else {
                arguments.targets.push(word.clone());
            }
        }
        arguments
    }

    /// Whether a file, an archive or standard input is named.
    pub fn has_recordings(&self) -> bool {
        self.has_stdin || !self.patterns.is_empty() || !self.archives.is_empty()
    }

    fn add_path(&mut self, path: &str) {
        if path == "-" {
            self.has_stdin = true;
        } else if path.starts_with(SCHEME) {
            self.archives.push(path.to_owned());
        } else if Path::new(path).is_dir() {
            self.patterns.push(format!("{}/**/*", glob::Pattern::escape(path.trim_end_matches('/'))));
        } else {
            self.patterns.push(path.to_owned());
        }
    }
}

fn kind_of(word: &str, is_cluster: bool) -> WordKind {
    let is_relative = matches!(word, "." | "..") || word.starts_with("./") || word.starts_with("../");
    if word == "-" || is_relative || word.matches('/').count() > usize::from(is_cluster) {
        return WordKind::Path;
    }

    let unrotated = word.trim_end_matches(|c: char| c.is_ascii_digit() || ".-*".contains(c));
    let has_extension =
        LOG_EXTENSIONS.iter().any(|extension| unrotated.ends_with(extension) || word.ends_with(extension));
    let exists = Path::new(word).exists() || crate::pipeline::sources::shared::path_patterns::has_match(word);
    match (has_extension, exists) {
        (true, true) => WordKind::Path,
        (true, false) if LOG_EXTENSIONS.iter().any(|extension| word.ends_with(extension)) => {
            WordKind::Doubtful
        }
        (false, true) => WordKind::Doubtful,
        (_, false) => WordKind::Deployment,
    }
}

/// Whether a word that no deployment has may be meant as a file.
pub fn may_be_path(word: &str) -> bool {
    kind_of(word, true) != WordKind::Deployment
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doubtful_words_depend_on_the_command() {
        // Tests run in the package's directory.
        for (word, is_cluster, among_files, among_deployments) in [
            ("github", false, false, false),
            ("mcp-*", false, false, false),
            ("prod/shop", true, false, false),
            ("prod/shop", false, true, true),
            ("/no/such.log", true, true, true),
            ("./Cargo.toml", true, true, true),
            ("s3://bucket/prefix", true, true, true),
            ("-", false, true, true),
            ("Cargo.toml", false, true, false),
            ("src", false, true, false),
            ("no-such.log", false, true, false),
        ] {
            let is_path =
                |subject| Arguments::classify(&[word.to_owned()], &[], subject, is_cluster).has_recordings();
            assert_eq!(is_path(Subject::Files), among_files, "{word}");
            assert_eq!(is_path(Subject::Deployments), among_deployments, "{word}");
        }
    }

    #[test]
    fn a_named_path_is_never_a_deployment() {
        let paths = ["src", "github", "-"].map(str::to_owned);
        let arguments = Arguments::classify(&[], &paths, Subject::Deployments, false);
        assert_eq!(arguments.patterns, ["src/**/*", "github"]);
        assert!(arguments.has_stdin && arguments.targets.is_empty());
    }
}
