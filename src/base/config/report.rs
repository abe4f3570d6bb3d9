//! Renders findings as text or JSON. The only file in the library that uses miette.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::ops::Range;

use miette::{
    GraphicalReportHandler, GraphicalTheme, LabeledSpan, MietteDiagnostic, MietteError, MietteSpanContents,
    SourceCode, SourceSpan, SpanContents,
};
use serde_json::{Value, json};

use super::Diags;
use super::diagnostic::{Finding, Severity};
use super::expand::Secrets;
use super::secret_masking::mask_source;
use super::source_files::{SourceFile, SourceFiles};
use crate::base::lexer::controls::{escape, is_control};
use crate::base::sorting::SharedSort as _;

/// Report width if the output is not a terminal.
const WIDTH: usize = 100;

/// Maximum number of errors that a report shows, and likewise of warnings. Showing one scans its file.
pub const MAX_SHOWN_FINDINGS: usize = 100;

/// Longer lines, in bytes, are not quoted.
const MAX_QUOTED_LINE: usize = 4096;

/// Findings with their source files.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The files.
    pub files: SourceFiles,
    /// The findings in file order.
    pub findings: Vec<Finding>,
    /// Values to mask.
    pub secrets: Secrets,
}

/// How to write a report.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReportStyle {
    /// With colours.
    pub color: bool,
    /// Terminal width; 100 columns if `None`.
    pub width: Option<usize>,
}

impl Report {
    /// Sorts findings by location, removes duplicates and masks secrets.
    pub fn new(files: SourceFiles, diags: Diags, secrets: Secrets) -> Report {
        let mut findings: Vec<Finding> = Vec::with_capacity(diags.findings.len());
        let mut seen = HashSet::new();
        for mut finding in diags.findings {
            finding.message = secrets.mask(&finding.message);
            finding.label = secrets.mask(&finding.label);
            finding.help = finding.help.map(|help| secrets.mask(&help));
            if seen.insert(finding.clone()) {
                findings.push(finding);
            }
        }
        findings.shared_sort_by_key(|finding| finding.range.start);
        Report { files, findings, secrets }
    }

    /// Prepends an error that was found later.
    pub fn add_error(&mut self, range: Range<usize>, message: String, label: &str, help: Option<String>) {
        let (severity, label) = (Severity::Error, label.to_owned());
        self.findings.insert(0, Finding { severity, message, range, label, help });
    }

    /// Whether any finding is an error.
    pub fn has_errors(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error)
    }

    /// The first [`MAX_SHOWN_FINDINGS`] errors and warnings.
    fn shown(&self) -> impl Iterator<Item = &Finding> {
        let mut counts = [0; 2];
        self.findings.iter().filter(move |finding| {
            let count = &mut counts[finding.severity as usize];
            *count += 1;
            *count <= MAX_SHOWN_FINDINGS
        })
    }

    /// Each finding with its file, line and column, the text underlined, and help.
    pub fn to_text(&self, style: ReportStyle) -> String {
        let theme = if style.color { GraphicalTheme::unicode() } else { GraphicalTheme::unicode_nocolor() };
        let handler = GraphicalReportHandler::new_themed(theme)
            .with_width(style.width.unwrap_or(WIDTH))
            .with_context_lines(1)
            .with_links(false);
        let mut out = String::new();
        for finding in self.shown() {
            let file = self.files.file_at(finding.range.start);
            if let Some(file) = file.filter(|_| finding.label.is_empty()) {
                let line = file.line_column(finding.range.start).line;
                let _ = writeln!(out, "  ⚠ {}:{line}: {}", escape(&file.name), escape(&finding.message));
                continue;
            }
            let rendered = to_diagnostic(finding, file);
            // If rendering fails, still show the message. Writing to a `String` cannot fail.
            if handler.render_report(&mut out, &*rendered).is_err() {
                let _ = writeln!(out, "{rendered}");
            }
            out.push('\n');
        }
        let count = |severity| self.findings.iter().filter(|f| f.severity == severity).count();
        let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
        if errors + warnings > 0 {
            let both: Vec<String> = [(errors, "error"), (warnings, "warning")]
                .into_iter()
                .filter(|(n, _)| *n > 0)
                .map(|(n, word)| crate::base::wording::count(n as u64, word))
                .collect();
            let omitted = self.findings.len() - self.shown().count();
            let note = if omitted > 0 { format!(" ({omitted} not shown)") } else { String::new() };
            let _ = writeln!(out, "{}{note}", both.join(", "));
        }
        out
    }

    /// The findings as JSON.
    pub fn to_json(&self) -> Value {
        let findings: Vec<Value> = self
            .shown()
            .map(|finding| {
                let file = self.files.file_at(finding.range.start);
                let start = file.map(|file| (file, file.line_column(finding.range.start)));
                let end = file.map(|file| file.line_column(finding.range.end));
                let mut entry = json!({
                    "severity": match finding.severity {
                        Severity::Error => "error",
                        Severity::Warning => "warning",
                    },
                    "message": finding.message,
                    "label": finding.label,
                });
                if let (Some((file, position)), Some(end)) = (start, end) {
                    entry["file"] = json!(file.name);
                    entry["line"] = json!(position.line);
                    entry["column"] = json!(position.column);
                    entry["end_line"] = json!(end.line);
                    entry["end_column"] = json!(end.column);
                }
                if let Some(help) = &finding.help {
                    entry["help"] = json!(help);
                }
                entry
            })
            .collect();
        let mut report = json!({ "ok": !self.has_errors(), "findings": findings });
        if findings.len() < self.findings.len() {
            report["omitted"] = json!(self.findings.len() - findings.len());
        }
        report
    }
}

/// One finding as miette draws it.
fn to_diagnostic(finding: &Finding, file: Option<&SourceFile>) -> miette::Report {
    let (name, text, start) = match file {
        Some(file) => (file.name.as_str(), file.text.as_str(), file.start),
        None => ("", "", 0),
    };
    let begin = finding.range.start.saturating_sub(start).min(text.len());
    let end = finding.range.end.saturating_sub(start).clamp(begin, text.len());
    // Underline only the first line of a multi-line range.
    let first = text.get(begin..end).unwrap_or("");
    let end = begin + first.find(['\n', '\r']).unwrap_or(first.len());
    // A secret flag has a name but no source text.
    let is_secret = text.is_empty() && name.starts_with("--");
    let place = match file {
        _ if is_secret => Some(name.to_owned()),
        Some(file) if line_len(text.as_bytes(), begin) > MAX_QUOTED_LINE => {
            let at = file.line_column(finding.range.start);
            Some(format!("{name}:{}:{}", at.line, at.column))
        }
        _ => None,
    };
    let hidden = place.is_some();
    let message =
        place.map_or_else(|| finding.message.clone(), |place| format!("{place}: {}", finding.message));
    let severity = match finding.severity {
        Severity::Error => miette::Severity::Error,
        Severity::Warning => miette::Severity::Warning,
    };
    let label = LabeledSpan::new_with_span(Some(escape(&finding.label).into_owned()), begin..end);
    let mut diagnostic = MietteDiagnostic::new(escape(&message)).with_severity(severity).with_label(label);
    diagnostic.help = finding.help.as_ref().map(|help| escape(help).into_owned());

    let report = miette::Report::new(diagnostic);
    // A secret or a very long line is not quoted.
    if hidden {
        return report;
    }
    let text = without_controls(&mask_source(text));
    report.with_source_code(SingleLineFile { name: escape(name).into_owned(), text })
}

/// The length of the line that contains byte `at`.
fn line_len(text: &[u8], at: usize) -> usize {
    let start = memchr::memrchr(b'\n', &text[..at]).map_or(0, |newline| newline + 1);
    memchr::memchr(b'\n', &text[start..]).unwrap_or(text.len() - start)
}

/// A source file that shows only the offending line, in full.
#[derive(Debug)]
struct SingleLineFile {
    name: String,
    text: String,
}

impl SourceCode for SingleLineFile {
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        before: usize,
        after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        if before + after == 0 {
            // The caller needs only line and column.
            let inner = self.text.read_span(span, 0, 0)?;
            let (line, column, data) = (inner.line(), inner.column(), inner.data());
            let contents =
                MietteSpanContents::new_named(self.name.clone(), data, *inner.span(), line, column, 1);
            return Ok(Box::new(contents));
        }
        let at = span.offset().min(self.text.len());
        let (head, tail) = self.text.split_at(at);
        let start = head.rfind('\n').map_or(0, |n| n + 1);
        let end = at + tail.find('\n').unwrap_or(tail.len());
        let number = head.bytes().filter(|b| *b == b'\n').count();
        let data = &self.text.as_bytes()[start..end];
        let span = SourceSpan::from(start..end);
        Ok(Box::new(MietteSpanContents::new_named(self.name.clone(), data, span, number, 0, 1)))
    }
}

/// Replaces control characters for terminal output, preserving byte offsets.
fn without_controls(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let is_layout = matches!(c, '\n' | '\t') || text[at..].starts_with("\r\n");
        if is_control(c) && !is_layout {
            out.extend(std::iter::repeat_n('?', c.len_utf8()));
        } else {
            out.push(c);
        }
    }
    out
}
