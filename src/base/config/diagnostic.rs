//! Collects all errors and warnings for a pipeline file, each with its location.

use std::ops::Range;

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Severity {
    /// The pipeline cannot run.
    Error,
    /// The pipeline can run, but not as intended.
    Warning,
}

/// One finding.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Finding {
    /// Error or warning.
    pub severity: Severity,
    /// The problem, in lower case and without a full stop.
    pub message: String,
    /// Bytes of the file to underline.
    pub range: Range<usize>,
    /// Text shown at the underline. Without one, the finding is a single line.
    pub label: String,
    /// Suggested fix.
    pub help: Option<String>,
}

/// The findings so far. Checks report here and continue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Diags {
    /// In the order they were found.
    pub findings: Vec<Finding>,
}

impl Diags {
    /// Reports an error.
    pub fn error(
        &mut self,
        range: Range<usize>,
        message: impl Into<String>,
        label: impl Into<String>,
        help: Option<String>,
    ) {
        self.findings.push(Finding {
            severity: Severity::Error,
            message: message.into(),
            range,
            label: label.into(),
            help,
        });
    }

    /// Reports a warning.
    pub fn warning(
        &mut self,
        range: Range<usize>,
        message: impl Into<String>,
        label: impl Into<String>,
        help: Option<String>,
    ) {
        self.findings.push(Finding {
            severity: Severity::Warning,
            message: message.into(),
            range,
            label: label.into(),
            help,
        });
    }

    /// Reports a warning that needs no action, and therefore takes a single line.
    pub fn note(&mut self, range: Range<usize>, message: impl Into<String>) {
        self.warning(range, message, "", None);
    }

    /// Whether any finding is an error.
    pub fn has_errors(&self) -> bool {
        self.has_errors_after(0)
    }

    /// Whether any finding after the first `count` is an error.
    pub fn has_errors_after(&self, count: usize) -> bool {
        self.findings[count..].iter().any(|f| f.severity == Severity::Error)
    }
}

/// A one-line message and optional help for a regex compile error.
pub fn regex_error(error: &regex::Error) -> (String, Option<String>) {
    match error {
        regex::Error::CompiledTooBig(_) => {
            ("the pattern is too large".into(), Some("use smaller repetitions".into()))
        }
        other => {
            let text = other.to_string();
            let last = text.lines().last().unwrap_or("").trim_start_matches("error: ").to_owned();
            let help =
                text.contains("look-around").then(|| "remove the look-around, or use exclude:".to_owned());
            (format!("not a regular expression: {last}"), help)
        }
    }
}
