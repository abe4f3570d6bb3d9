//! `--assert`: a condition that every tool must meet.
//!
//! A comparison with an unknown value is neither true nor false, as in SQL. `error_rate <= 1% and p95 < 2s` therefore
//! still checks the error rate of a tool without durations.

use std::path::Path;

use serde_json::json;

use super::report::ToolRow;
use mcpp::base::config::expand::Secrets;
use mcpp::base::config::flag_sources::FlagSources;
use mcpp::base::config::report::Report as Findings;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Batch, Field, FieldType, Identity, PartitionId, Presence, Row, Schema, Text, Value};
use mcpp::pipeline::expr::{self, EvalScratch, Expr};

/// The flag, for messages.
const FLAG: &str = "--assert";

/// A row's value for each field of a condition.
fn fields(row: &ToolRow) -> Vec<(&'static str, FieldType, Option<Value<'_>>)> {
    let count = |count: Option<u64>| count.map(|count| Value::Int(count.cast_signed()));
    let mut fields = vec![
        ("server", FieldType::Text, Some(Value::Text(row.server.as_bytes()))),
        ("tool", FieldType::Text, Some(Value::Text(row.tool.as_deref().unwrap_or_default().as_bytes()))),
        ("calls", FieldType::Int, count(row.calls)),
        ("errors", FieldType::Int, count(row.errors)),
        ("error_rate", FieldType::Float, row.error_rate.map(Value::Float)),
    ];
    let durations = [
        ("p50", "p50_ms", row.p50_ms),
        ("p95", "p95_ms", row.p95_ms),
        ("p99", "p99_ms", row.p99_ms),
        ("max", "max_ms", row.max_ms),
    ];
    for (name, json_key, ms) in durations {
        fields.push((name, FieldType::Duration, ms.map(|ms| Value::Duration((ms * 1e6).round() as i64))));
        fields.push((json_key, FieldType::Float, ms.map(Value::Float)));
    }
    fields
}

/// A valid condition on the rows of the tools table.
pub struct Assertion(Expr);

/// The result of an [`Assertion`].
#[derive(Debug, Default)]
pub struct Verdict<'a> {
    /// The tools that break it.
    pub broken: Vec<&'a ToolRow>,
    /// The tools whose logs lack a value that would decide it.
    pub unknown: Vec<&'a ToolRow>,
}

impl Assertion {
    /// Parses and type-checks a condition. The error shows each mistake at its place.
    pub fn parse(text: &str) -> Result<Assertion, Box<Findings>> {
        let mut schema = Schema::default();
        for (name, ty, _) in fields(&ToolRow::default()) {
            schema.set(Field::named(name), ty, Presence::Always, "analyze");
        }
        let (mut flags, mut diags) = (FlagSources::default(), Diags::default());
        flags.add(FLAG, text);
        let settings = Settings { node: &flags.to_tree(&json!(text)), dir: Path::new("") };
        let condition = Expr::from_setting(text, &settings, &[], &mut diags);
        if let Some(condition) = &condition {
            expr::report(condition.check(&schema), &settings, &[], &mut diags);
        }
        match condition.filter(|_| !diags.has_errors()) {
            Some(condition) => Ok(Assertion(condition)),
            None => Err(Box::new(Findings::new(flags.into_files(), diags, Secrets::default()))),
        }
    }

    /// The condition as it was written.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// A condition on records that reads the fields on which the assertion depends.
    pub fn to_record_condition(&self) -> Expr {
        let is_duration =
            |name: &str| ["p50", "p95", "p99", "max"].iter().any(|figure| name.starts_with(figure));
        let reads_durations = self.0.field_names().iter().any(|(name, _)| is_duration(name));
        let text =
            if reads_durations { "exists(tool.call) or exists(tool.duration)" } else { "exists(tool.call)" };
        Expr::parse(text).expect("both conditions are valid")
    }

    /// Whether it holds for any tool of a server, whatever its figures are.
    pub fn exempts(&self, server: &str) -> bool {
        let names = self.0.field_names();
        let rows = [ToolRow { server: server.to_owned(), ..ToolRow::default() }];
        let verdict = self.check(&rows);
        names.iter().any(|(name, _)| *name == "server")
            && verdict.broken.is_empty()
            && verdict.unknown.is_empty()
    }

    /// Tests each row.
    pub fn check<'a>(&self, rows: &'a [ToolRow]) -> Verdict<'a> {
        let partition = PartitionId::unnamed(Identity::Stream);
        let (mut verdict, mut scratch) = (Verdict::default(), EvalScratch::default());
        for row in rows {
            let mut batch = Batch::new(partition.clone(), Text::default());
            batch.rows.push(Row::default());
            for (name, _, value) in fields(row) {
                let cell = value.unwrap_or(Value::Missing).to_cell(&mut batch.text.side);
                batch.set(0, Field::named(name), cell);
            }
            match self.0.decide(&batch, 0, &mut scratch) {
                Some(true) => {}
                Some(false) => verdict.broken.push(row),
                None => verdict.unknown.push(row),
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_value_neither_meets_nor_breaks_a_condition() {
        let row = |server: &str, error_rate, p95_ms| ToolRow {
            server: server.into(),
            error_rate,
            p95_ms,
            ..ToolRow::default()
        };
        let rows = [
            row("good", Some(0.01), Some(1999.0)),
            row("slow", Some(0.0), Some(2000.0)),
            row("failing, untimed", Some(0.5), None),
            row("untimed", Some(0.0), None),
        ];
        for (condition, met, broken, unknown) in [
            ("error_rate <= 1% and p95 < 2s", 1, &["slow", "failing, untimed"][..], 1),
            ("not (p95_ms >= 2000)", 1, &["slow"], 2),
            ("p95 * 2 < 4s or server == \"untimed\"", 2, &["slow"], 1),
            ("exists(p95)", 2, &["failing, untimed", "untimed"], 0),
        ] {
            let verdict = Assertion::parse(condition).ok().unwrap().check(&rows);
            let names: Vec<&str> = verdict.broken.iter().map(|row| &*row.server).collect();
            let undecided = verdict.unknown.len();
            assert_eq!(
                (rows.len() - names.len() - undecided, &names[..], undecided),
                (met, broken, unknown),
                "{condition}"
            );
        }
    }

    #[test]
    fn unknown_field_and_wrong_type_are_refused() {
        for condition in ["eror_rate < 1%", "p95 < \"slow\"", "calls >"] {
            assert!(Assertion::parse(condition).is_err(), "{condition}");
        }
    }
}
