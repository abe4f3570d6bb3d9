//! Reads the time of a row, in the spellings of services and spreadsheets.

use super::fields::Value;
use super::layout::Part;
use super::parts::{Parts, to_text};
use crate::base::lexer::timestamp::{self, LineTime};
use crate::pipeline::grammar::key_aliases::KeyRole;

impl Parts<'_, '_> {
    /// Takes the time, and the service's other spellings of it.
    pub fn take_time(&mut self) -> Option<LineTime> {
        if let Some(Value::String(date)) = self.fields.member("date")
            && let Some(Value::String(time)) = self.fields.member("time")
            && !date.contains(':')
            && time.find(':').is_some_and(|colon| colon <= 2)
        {
            self.fields.insert("time", Value::text(format!("{} {time}", date.trim())));
            self.fields.take_member("date");
        }

        let rank = |role| if let KeyRole::Time(rank) = role { Some(rank) } else { None };
        let time =
            self.take(Part::Time, to_time).or_else(|| self.take_alias(rank, |_, value| to_time(value)))?;
        for key in ["date", "time"] {
            let other = self.fields.member(key).and_then(to_time).and_then(LineTime::to_nanos);
            if other.zip(time.to_nanos()).is_some_and(|(other, time)| other.abs_diff(time) < 1_000_000) {
                self.fields.take_member(key);
            }
        }
        Some(time)
    }
}

fn to_time(value: &Value<'_>) -> Option<LineTime> {
    let text = match value {
        Value::Number(digits) if digits.contains(['e', 'E']) => value.as_number::<f64>()?.to_string().into(),
        // A spreadsheet's `1.77311E+12` has lost its digits.
        _ => to_text(value).filter(|text| !text.contains("E+"))?,
    };
    let kibana = || chrono::NaiveDateTime::parse_from_str(&text, "%b %d, %Y @ %H:%M:%S%.f").ok();
    timestamp::parse_time(text.as_bytes())
        .or_else(|| timestamp::parse_epoch_text(text.as_bytes()))
        .or_else(|| timestamp::parse_time(kibana()?.to_string().as_bytes()))
        .or_else(|| timestamp::parse_time(format!("{text}:00").as_bytes()))
        .filter(|found| !matches!(found, LineTime::OfDay(_)))
}
