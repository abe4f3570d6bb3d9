//! Formats test results as text or JUnit XML.

use std::time::Duration;

use crate::base::config::report::{Report, ReportStyle};
use crate::base::text::human::clean;

/// The results of one file.
pub struct FileResult {
    /// Its name in messages.
    pub name: String,
    /// Its tests, as far as they have run.
    pub tests: Vec<TestResult>,
    /// The errors that kept the remaining tests from running.
    pub invalid: Option<Report>,
}

/// The result of one test.
pub struct TestResult {
    /// Its `name`.
    pub name: String,
    /// The line on which it starts.
    pub line: usize,
    /// How long it took.
    pub elapsed: Duration,
    /// Each starts with `FILE:LINE: `.
    pub failures: Vec<String>,
}

impl FileResult {
    /// The number of failed tests.
    pub fn failed(&self) -> usize {
        self.tests.iter().filter(|test| !test.failures.is_empty()).count()
    }
}

/// The report for people.
pub fn to_text(files: &[FileResult]) -> String {
    let mut out = String::new();
    for file in files {
        for test in &file.tests {
            let verdict = if test.failures.is_empty() { "ok  " } else { "FAIL" };
            out += &format!("{verdict} {}: {}\n", file.name, test.name);
            out.extend(
                test.failures.iter().map(|failure| format!("  {}\n", failure.replace('\n', "\n    "))),
            );
        }
        if file.invalid.is_some() {
            out += &format!("FAIL {}: the file is invalid\n", file.name);
        }
    }
    let passed: usize = files.iter().map(|file| file.tests.len() - file.failed()).sum();
    let failed: usize = files.iter().map(|file| file.failed() + usize::from(file.invalid.is_some())).sum();
    out += &format!("{passed} passed, {failed} failed\n");
    out
}

/// The report in JUnit's XML.
pub fn to_junit(files: &[FileResult]) -> String {
    let suites: String = files.iter().map(to_suite).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"mcpp test\">\n{suites}</testsuites>\n"
    )
}

fn to_suite(file: &FileResult) -> String {
    let (path, failures, errors) = (escape(&file.name), file.failed(), usize::from(file.invalid.is_some()));
    let tests = file.tests.len() + errors;
    let mut out = format!(
        "  <testsuite name=\"{path}\" tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\">\n"
    );
    let start = format!("    <testcase classname=\"{path}\" file=\"{path}\"");
    for test in &file.tests {
        let (name, line, time) = (escape(&test.name), test.line, test.elapsed.as_secs_f64());
        out += &format!("{start} name=\"{name}\" line=\"{line}\" time=\"{time:.3}\">");
        if !test.failures.is_empty() {
            out += &to_element("failure", &test.failures.join("\n"));
        }
        out += "</testcase>\n";
    }
    if let Some(report) = &file.invalid {
        let error = to_element("error", &report.to_text(ReportStyle::default()));
        out += &format!("{start} name=\"the file is valid\">{error}</testcase>\n");
    }
    out + "  </testsuite>\n"
}

fn to_element(tag: &str, text: &str) -> String {
    let summary = escape(text.trim_start().lines().next().unwrap_or_default());
    format!("<{tag} message=\"{summary}\">{}</{tag}>", escape(text))
}

/// Escapes text for XML, and replaces the characters that XML forbids.
fn escape(text: &str) -> String {
    let text = clean(text.as_bytes(), false).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
