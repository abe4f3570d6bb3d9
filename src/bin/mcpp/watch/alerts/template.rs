//! Annotation templates: Go templates with the variables and functions of Prometheus.
//!
//! * Unknown functions, variables and fields are errors when a template is parsed, not when its alert fires.
//! * A missing label is the empty string.
//! * The text, each intermediate value, the loops and the output are bounded.
//!
//! The output is not escaped. Each receiver does that for its own format.
//!
//! Unlike Prometheus, a template prints large values without an exponent.

mod checker;
mod functions;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use gotmpl::parse::{DefineNode, ListNode, Node, Parser};
use gotmpl::{Template, TemplateError as GoError, Value, tmap};

use super::alert::Labels;
use mcpp::base::sorting::IntoMap as _;

/// Limit on a template, on its output, and on each label value that it reads.
const MAX_BYTES: usize = 4096;
const MAX_ITERATIONS: u64 = 100;

/// A checked template.
#[derive(Clone)]
pub struct AnnotationTemplate {
    text: String,
    template: Arc<Template>,
    label_uses: Vec<(String, Range<usize>)>,
}

/// A mistake in a template.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct TemplateError {
    /// The mistake and its remedy.
    pub message: String,
    /// The byte range in the template.
    pub span: Range<usize>,
}

impl TemplateError {
    /// Whether the template may be valid for Prometheus, which has more functions and named templates.
    pub fn is_unsupported(&self) -> bool {
        self.message.starts_with("unknown function") || self.message == checker::NAMED_TEMPLATES
    }
}

impl AnnotationTemplate {
    /// Parses and checks a template.
    pub fn parse(text: &str) -> Result<AnnotationTemplate, TemplateError> {
        if text.len() > MAX_BYTES {
            return Err(TemplateError {
                message: format!("the template exceeds {MAX_BYTES} bytes; shorten it"),
                span: 0..0,
            });
        }
        let (mut body, definitions) = parse_tree(text)?;
        check_balance(text)?;
        let label_uses = checker::check(text, &mut body, &definitions)?;
        let (mut tree, _) = parse_tree(
            "{{$labels := .Labels}}{{$value := .Value}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}",
        )?;
        tree.nodes.append(&mut body.nodes);
        let template = functions::register(Template::new(""))
            .max_range_iters(MAX_ITERATIONS)
            .add_parse_tree("main", tree);
        let parsed = AnnotationTemplate { text: text.to_owned(), template: Arc::new(template), label_uses };
        parsed.trial().map_err(|message| TemplateError { message, span: 0..text.len() })?;
        Ok(parsed)
    }

    /// The template as written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The labels that the template names, each with the byte range of its name, and Prometheus' empty variables
    /// `$externalLabels` and `$externalURL`.
    pub fn label_uses(&self) -> &[(String, Range<usize>)] {
        &self.label_uses
    }

    /// Expands the template to at most 4 KiB. A failure becomes part of the text, so the alert is still sent.
    pub fn render(&self, labels: &Labels, value: f64) -> String {
        let mut out = BoundedText::default();
        if let Err(error) = self.execute(labels, value, &mut out) {
            out.0 += &format!("<error expanding template: {error}>");
        }
        if out.0.len() > MAX_BYTES {
            out.0.truncate(out.0.floor_char_boundary(MAX_BYTES - '…'.len_utf8()));
            out.0.push('…');
        }
        out.0
    }

    fn execute(&self, labels: &Labels, value: f64, out: &mut BoundedText) -> Result<(), GoError> {
        let bounded = |text: &str| Value::String(text[..text.floor_char_boundary(MAX_BYTES)].into());
        let labels = labels.iter().map(|(name, text)| (name.as_str().into(), bounded(text))).into_map();
        let data = tmap! {
            "Labels" => Value::Map(Arc::new(labels)),
            "Value" => value,
            "ExternalLabels" => Value::Map(Arc::default()),
            "ExternalURL" => ""
        };
        self.template.execute_template_fmt(out, "main", &data)
    }

    /// Expands the template once, to find type errors. Other failures may be due to the example data.
    fn trial(&self) -> Result<(), String> {
        let labels = self.label_uses.iter().map(|(name, _)| (name.clone(), "1".to_owned())).into_map();
        let mut out = BoundedText::default();
        match self.execute(&labels, 1.0, &mut out) {
            Err(error @ (GoError::ArgCount { .. } | GoError::TypeMismatch { .. })) => Err(error.to_string()),
            Err(GoError::Exec(message)) if message.contains("incompatible types") => {
                Err(format!("{message}; compare `$value` with a decimal such as `5.0`, and a label with a string"))
            }
            Err(GoError::Exec(message)) if message.starts_with(functions::INVALID_REGEX) => Err(message),
            _ if self.text.contains("printf") && out.0.contains("%!") && !self.text.contains("%!") => {
                Err("a `printf` format does not fit its arguments; use `%.0f` for `$value`, `%s` for a label and `%%` for `%`".into())
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for AnnotationTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnnotationTemplate").field(&self.text).finish()
    }
}

fn parse_tree(text: &str) -> Result<(ListNode, Vec<DefineNode>), TemplateError> {
    Parser::new(text, "{{", "}}").and_then(Parser::parse).map_err(|error| locate(error, text))
}

/// Unlike Go, `gotmpl` accepts a missing `end` and stops at a surplus one. In both cases an appended action is not the
/// last node of the top level.
fn check_balance(text: &str) -> Result<(), TemplateError> {
    let last = parse_tree(&format!("{text} {{{{0}}}}")).ok().and_then(|(mut tree, _)| tree.nodes.pop());
    if matches!(last, Some(Node::Action(action)) if action.pos.offset > text.len()) {
        return Ok(());
    }
    let message = "the blocks are unbalanced; close each `if`, `with` and `range` with one `{{ end }}`";
    Err(TemplateError { message: message.to_owned(), span: 0..text.len() })
}

/// Converts the line and column of a syntax error to a byte range.
fn locate(error: GoError, text: &str) -> TemplateError {
    let (GoError::Parse { line, col, message, .. } | GoError::Lex { line, col, message, .. }) = error else {
        return TemplateError { message: error.to_string(), span: 0..text.len() };
    };
    let line_start: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    let column: usize = text[line_start..].chars().take(col.saturating_sub(1)).map(char::len_utf8).sum();
    let start = text.floor_char_boundary((line_start + column).min(text.len().saturating_sub(1)));
    TemplateError {
        message: format!(
            "{}; write an action like `{{{{ $labels.tool }}}}`",
            message.replace(char::is_control, " ")
        ),
        span: start..text.ceil_char_boundary(start + 1),
    }
}

/// Stops the expansion once the output exceeds the limit.
#[derive(Default)]
struct BoundedText(String);

impl fmt::Write for BoundedText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        if self.0.len() > MAX_BYTES { Err(fmt::Error) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
