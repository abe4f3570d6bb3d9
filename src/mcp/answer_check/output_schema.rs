//! Validates a tool's structured content. No schema is fetched, and no message has a value of the content.

use std::fmt::{self, Write as _};
use std::sync::OnceLock;

use boon::{
    Compiler, ErrorKind, Format, InstanceToken, SchemaIndex, Schemas, SchemeUrlLoader, Type, ValidationError,
};
use serde_json::Value;

use super::{Unchecked, Verdict, Violation, schema_cost};

const LOCATION: &str = "file:///output_schema";
/// A longer schema is not compiled.
const MAX_SCHEMA_BYTES: usize = 64 << 10;
/// JSON Schema leaves the check of these to each validator, and the clients differ.
const FORMATS: &str = "date date-time time duration period email idn-email hostname idn-hostname ipv4 ipv6 uri uri-reference \
    iri iri-reference uri-template uuid json-pointer relative-json-pointer";

/// What a tool's definition says about its structured content. It is compiled for the first result.
pub struct OutputSchema {
    /// Empty if the tool has none.
    text: String,
    compiled: OnceLock<Option<Box<Compiled>>>,
}

struct Compiled {
    source: Value,
    schemas: Schemas,
    root: SchemaIndex,
}

impl fmt::Debug for OutputSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl OutputSchema {
    /// The text for [`OutputSchema::new`].
    pub fn text_of(tool: &Value) -> String {
        tool.get("outputSchema").filter(|schema| schema.is_object()).map(Value::to_string).unwrap_or_default()
    }

    /// `text` is the schema as JSON, or empty.
    pub fn new(text: String) -> OutputSchema {
        OutputSchema { text, compiled: OnceLock::new() }
    }

    /// About how many patterns the next check would compile. Each may take far more memory than its text.
    pub fn uncompiled_patterns(&self) -> usize {
        if self.compiled.get().is_some() { 0 } else { self.text.matches("\"pattern").count() }
    }

    /// Frees the compiled form, until the next check.
    pub fn forget_compiled(&mut self) {
        self.compiled.take();
    }

    pub(super) fn check(&self, content: Option<&Value>) -> Verdict {
        if self.text.is_empty() {
            return Verdict::Accepted;
        }
        let Some(content) = content else {
            let text = "`structuredContent` is missing, although the tool has an output schema".to_owned();
            return Verdict::Rejected(Violation { text, is_tolerated: false });
        };

        match self.compiled.get_or_init(|| compile(&self.text)) {
            Some(compiled) if schema_cost::is_affordable(&compiled.source, content) => {
                match compiled.schemas.validate(content, compiled.root) {
                    Ok(()) => Verdict::Accepted,
                    Err(error) => Verdict::Rejected(self.describe(&error)),
                }
            }
            _ => Verdict::Unchecked(Unchecked::Schema),
        }
    }

    fn describe(&self, mut error: &ValidationError<'_, '_>) -> Violation {
        while let Some(cause) = error.causes.first()
            && !matches!(error.kind, ErrorKind::AnyOf | ErrorKind::OneOf(_))
        {
            error = cause;
        }

        let mut place = "structuredContent".to_owned();
        for token in &error.instance_location.tokens {
            match token {
                InstanceToken::Item(_) => place += "[]",
                InstanceToken::Prop(key) if self.text.contains(&format!("\"{key}\":")) => {
                    _ = write!(place, ".{key}")
                }
                // A key that the schema does not name is data.
                InstanceToken::Prop(_) => place += ".*",
            }
        }

        let text = match &error.kind {
            ErrorKind::Required { want } => {
                format!("`{place}` lacks `{}`, which the output schema requires", want.first().unwrap_or(&""))
            }
            ErrorKind::AdditionalProperties { .. } => {
                format!("`{place}` violates `additionalProperties` of the output schema")
            }
            other => format!(
                "`{place}` violates `{}` of the output schema",
                other.keyword_path().map_or("false", |path| path.keyword)
            ),
        };
        Violation { text, is_tolerated: self.may_tolerate(&error.kind) }
    }

    /// The clients have other dialects of patterns, and round differently. Only one of them reads some keywords.
    fn may_tolerate(&self, kind: &ErrorKind<'_, '_>) -> bool {
        match kind {
            ErrorKind::Pattern { .. }
            | ErrorKind::Format { .. }
            | ErrorKind::MultipleOf { .. }
            | ErrorKind::Dependency { .. } => true,
            ErrorKind::Type { got: Type::Null, .. } => self.text.contains(r#""nullable":true"#),
            ErrorKind::AnyOf | ErrorKind::OneOf(_) => self.text.contains(r#""pattern":"#),
            _ => false,
        }
    }
}

fn compile(text: &str) -> Option<Box<Compiled>> {
    if text.len() > MAX_SCHEMA_BYTES {
        return None;
    }
    let source: Value = serde_json::from_str(text).ok().filter(schema_cost::is_compilable)?;

    let mut compiler = Compiler::new();
    // This loader knows no scheme, so it reads no file.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    for name in FORMATS.split(' ') {
        compiler.register_format(Format { name, func: |_| Ok(()) });
    }
    compiler.add_resource(LOCATION, source.clone()).ok()?;

    let mut schemas = Schemas::new();
    let root = compiler.compile(LOCATION, &mut schemas).ok()?;
    Some(Box::new(Compiled { source, schemas, root }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(schema: &Value, content: &Value) -> Verdict {
        OutputSchema::new(schema.to_string()).check(Some(content))
    }

    #[test]
    fn a_violation_has_its_place_and_no_data() {
        let schema = json!({ "additionalProperties": { "items": { "properties": { "total": { "type": "number" } } } } });
        let Verdict::Rejected(violation) =
            check(&schema, &json!({ "ann@example.com": [{ "total": "HUSH" }] }))
        else {
            panic!("not rejected")
        };
        assert_eq!(violation.text, "`structuredContent.*[].total` violates `type` of the output schema");
    }

    #[test]
    fn a_violation_that_one_client_accepts_is_tolerated() {
        for (schema, content, is_tolerated) in [
            (json!({ "type": "string" }), Value::Null, false),
            (json!({ "type": "string", "nullable": true }), Value::Null, true),
            (json!({ "anyOf": [{ "pattern": "^b" }, { "type": "null" }] }), json!("a"), true),
        ] {
            let Verdict::Rejected(violation) = check(&schema, &content) else { panic!("{schema}") };
            assert_eq!(violation.is_tolerated, is_tolerated, "{schema}");
        }
    }

    #[test]
    fn a_schema_that_would_fetch_or_hang_is_not_applied() {
        let refer = |level: usize| json!({ "$ref": format!("#/$defs/{level}") });
        let mut levels = Value::from_iter(
            (0..12).map(|level| (level.to_string(), json!({ "anyOf": vec![refer(level + 1); 10] }))),
        );
        levels["12"] = json!(false);
        let nested = (0..100).fold(json!(false), |inner, _| json!({ "not": inner }));

        for schema in [
            json!({ "$ref": "other.json" }),
            json!({ "$schema": "file:///other.json", "type": "number" }),
            json!({ "$ref": "#" }),
            json!({ "$defs": levels, "$ref": "#/$defs/0" }),
            json!({ "pattern": "(a{1000}){1000}" }),
            json!({ "pattern": r"(?:\d){0}".repeat(1500) }),
            nested,
        ] {
            assert_eq!(check(&schema, &json!("a")), Verdict::Unchecked(Unchecked::Schema), "{schema}");
        }
    }
}
