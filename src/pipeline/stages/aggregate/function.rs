//! Aggregate functions: `count`, `sum(bytes)`, `p95(tool.duration)`.

use crate::base::config::suggest::help;
use crate::base::config::units;
use crate::base::event::{Field, FieldType, Nanos, Schema};
use crate::pipeline::stages::aggregator::OwnedValue;

use super::accumulator::{Accumulator, AccumulatorKind, ValueUnit, in_unit, top_values};

/// Each function's name, its accumulator and whether it needs a field. A trailing `#` is a placeholder for a number.
const FUNCTIONS: [(&str, AccumulatorKind, bool); 14] = [
    ("count", AccumulatorKind::Count, false),
    ("rate", AccumulatorKind::Count, false),
    ("sum", AccumulatorKind::Sum, true),
    ("avg", AccumulatorKind::Sum, true),
    ("stddev", AccumulatorKind::Spread, true),
    ("min", AccumulatorKind::Least, true),
    ("max", AccumulatorKind::Greatest, true),
    ("first", AccumulatorKind::First, true),
    ("last", AccumulatorKind::Last, true),
    ("list", AccumulatorKind::List, true),
    ("distinct", AccumulatorKind::Different, true),
    ("median", AccumulatorKind::Percentiles, true),
    ("p#", AccumulatorKind::Percentiles, true),
    ("top#", AccumulatorKind::Often, true),
];

/// One computed field.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateFunction {
    /// Name of the output field.
    pub name: String,
    /// The function as it was written.
    pub text: String,
    function: &'static str,
    /// Input field; `None` counts events.
    pub field: Option<String>,
    /// The N of `topN`, or the percentile.
    number: f64,
    /// The accumulator that the function needs.
    pub accumulator: AccumulatorKind,
}

impl AggregateFunction {
    /// Parses `FUNCTION` or `FUNCTION(FIELD)`. The error is a message and an optional hint.
    pub fn parse(name: &str, text: &str) -> Result<AggregateFunction, (String, Option<String>)> {
        let text = text.trim();
        let (called, field) = match text.split_once('(') {
            None => (text, None),
            Some((called, rest)) => match rest.split_once(')') {
                Some((field, "")) => (called.trim_end(), Some(field.trim())),
                Some((field, trailing)) => {
                    let message = format!("unexpected `{trailing}` after the function");
                    let help = format!("write `{called}({field})` and do the arithmetic in the destination");
                    return Err((message, Some(help)));
                }
                None => {
                    let message = format!("`{text}` has no closing bracket");
                    return Err((message, Some(format!("write `{text})`"))));
                }
            },
        };
        let letters = called.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        let digits = &called[letters.len()..];
        let is_called = |name: &str| match name.strip_suffix('#') {
            Some(name) => name == letters && !digits.is_empty(),
            None => name == called,
        };
        let Some((function, accumulator, needs_field)) = FUNCTIONS.iter().find(|(name, ..)| is_called(name))
        else {
            let message = format!("unknown aggregate function `{called}`");
            let names = FUNCTIONS.iter().map(|(name, ..)| match *name {
                "p#" => "p95",
                "top#" => "top5",
                name => name,
            });
            return Err((message, help(called, names)));
        };
        if field.is_some_and(str::is_empty) || (field.is_none() && *needs_field) {
            return Err((
                format!("`{text}` names no field"),
                Some(format!("write `{called}(tool.duration)`")),
            ));
        }
        if let Some(field) =
            field.filter(|field| *field == "*" || units::parse_duration_nanos(field).is_some())
        {
            let help = match *needs_field {
                false => format!("write `{called}` alone: it covers all events in the window"),
                true => format!("write `{called}(tool.duration)`"),
            };
            return Err((format!("`{field}` is not a field"), Some(help)));
        }
        let (number, max) = match *function {
            "p#" => (digits.parse().unwrap_or(f64::NAN), 100.0),
            "top#" => (digits.parse::<u16>().map_or(f64::NAN, f64::from), 1000.0),
            _ => (50.0, 100.0),
        };
        if !(0.0..=max).contains(&number) {
            let message = format!("`{called}` needs a number up to {max}");
            return Err((message, Some(format!("write `{letters}5`, for example"))));
        }
        let field = field.map(str::to_owned);
        Ok(AggregateFunction {
            name: name.to_owned(),
            text: text.to_owned(),
            function,
            field,
            number,
            accumulator: *accumulator,
        })
    }

    /// Checks the type of the input field and returns the output type.
    pub fn check(&self, input: &Schema) -> Result<FieldType, String> {
        self.result_type(
            self.field.as_ref().and_then(|field| input.get(Field::named(field))).map(|found| found.ty),
        )
    }

    /// The output type for an input of the type `ty`, if that is known.
    pub fn result_type(&self, ty: Option<FieldType>) -> Result<FieldType, String> {
        let is_number =
            !matches!(ty, Some(FieldType::Text | FieldType::Bool | FieldType::Level | FieldType::Time));
        let is_time = ty == Some(FieldType::Time)
            && matches!(self.accumulator, AccumulatorKind::Least | AccumulatorKind::Greatest);
        if self.accumulator.wants_numbers() && !is_number && !is_time {
            let ty = ty.map(|ty| ty.to_string()).unwrap_or_default();
            return Err(format!(
                "`{}` is of type {ty}, and `{}` needs numbers",
                self.field.as_deref().unwrap_or(""),
                self.function
            ));
        }
        let number_type = match ty {
            Some(ty @ (FieldType::Int | FieldType::Duration | FieldType::Bytes | FieldType::Time)) => ty,
            _ => FieldType::Float,
        };
        Ok(match (self.function, self.accumulator) {
            ("rate", _) => FieldType::Float,
            (_, AccumulatorKind::Count | AccumulatorKind::Different) => FieldType::Int,
            ("avg" | "median" | "stddev", _) if number_type == FieldType::Int => FieldType::Float,
            (_, AccumulatorKind::First | AccumulatorKind::Last) => ty.unwrap_or(FieldType::Json),
            (_, AccumulatorKind::Often | AccumulatorKind::List) => FieldType::Json,
            _ => number_type,
        })
    }

    /// Computes the value for a window of the given length; `None` if there is no input.
    pub fn compute(&self, cell: &Accumulator, length: Nanos) -> Option<OwnedValue> {
        match (cell, self.function) {
            // A zero-length session has no rate.
            (Accumulator::Count(_), "rate") if length <= 0 => None,
            (Accumulator::Count(count), "rate") => {
                Some(OwnedValue::Float(*count as f64 * 1e9 / length as f64))
            }
            (Accumulator::Count(count), _) => {
                Some(OwnedValue::Int(i64::try_from(*count).unwrap_or(i64::MAX)))
            }
            (Accumulator::Sum { count: 0, .. }, _) => None,
            (Accumulator::Sum { sum, count, unit }, function) => {
                let sum = sum.get() * if *unit == ValueUnit::Duration { 1e9 } else { 1.0 };
                Some(match (function, unit) {
                    // Always a float, because data stores infer a field's type from its first value.
                    ("avg", ValueUnit::Int) => OwnedValue::Float(sum / *count as f64),
                    ("avg", _) => in_unit(sum / *count as f64, *unit),
                    _ => in_unit(sum, *unit),
                })
            }
            (Accumulator::Spread { spread, unit: ValueUnit::Int }, _) => {
                spread.deviation().map(OwnedValue::Float)
            }
            (Accumulator::Spread { spread, unit }, _) => spread.deviation().map(|n| in_unit(n, *unit)),
            (Accumulator::List(list), _) => list.to_value(),
            (Accumulator::Least(value) | Accumulator::Greatest(value), _) => value.clone(),
            (Accumulator::First(value) | Accumulator::Last(value), _) => {
                value.as_ref().map(|(_, value)| value.clone())
            }
            (Accumulator::Different(different), _) => Some(OwnedValue::Int(different.count())),
            (Accumulator::Often(counts), _) => {
                (!counts.is_empty()).then(|| top_values(counts, self.number as usize))
            }
            // The median may fall between two integers.
            (Accumulator::Percentiles { values, unit: ValueUnit::Int }, "median") => {
                values.median().map(OwnedValue::Float)
            }
            (Accumulator::Percentiles { values, unit }, "median") => {
                values.median().map(|n| in_unit(n, *unit))
            }
            (Accumulator::Percentiles { values, unit }, _) => {
                values.percentile(self.number).map(|n| in_unit(n, *unit))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_are_parsed_or_rejected_with_a_hint() {
        let good = |text| AggregateFunction::parse("x", text).unwrap();
        assert_eq!((good("count").field, good("count( tool.call )").field), (None, Some("tool.call".into())));
        assert_eq!(
            (good("p99.9(a)").number, good("top3(a)").number, good("median(a)").number),
            (99.9, 3.0, 50.0)
        );
        for (text, message, help) in [
            ("cuont", "unknown aggregate function `cuont`", "did you mean `count`?"),
            ("sum", "`sum` names no field", "write `sum(tool.duration)`"),
            ("count()", "`count()` names no field", "write `count(tool.duration)`"),
            ("sum(a", "`sum(a` has no closing bracket", "write `sum(a)`"),
            ("count(*)", "`*` is not a field", "write `count` alone: it covers all events in the window"),
            ("rate(5m)", "`5m` is not a field", "write `rate` alone: it covers all events in the window"),
            (
                "sum(a)/1000",
                "unexpected `/1000` after the function",
                "write `sum(a)` and do the arithmetic in the destination",
            ),
            ("p101(a)", "`p101` needs a number up to 100", "write `p5`, for example"),
            ("p9.9.9(a)", "`p9.9.9` needs a number up to 100", "write `p5`, for example"),
            ("top1.5(a)", "`top1.5` needs a number up to 1000", "write `top5`, for example"),
        ] {
            let wrong = AggregateFunction::parse("x", text).unwrap_err();
            assert_eq!(wrong, (message.to_owned(), Some(help.to_owned())), "{text}");
        }
    }
}
