//! Fixed-point sums that are independent of the order of addition.

use serde_json::{Value, json};

/// Fixed-point units per 1.
const SCALE: i128 = 1_000_000_000;

/// A sum with a precision of 1e-9. Integers and nanosecond durations are exact, and the order in which lanes add values
/// does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExactSum(i128);

impl ExactSum {
    /// Adds one.
    pub fn add_one(&mut self) {
        self.0 = self.0.saturating_add(SCALE);
    }

    /// Adds a number. NaN is ignored.
    pub fn add_number(&mut self, number: f64) {
        // Convert the integer and fractional parts separately to keep large integers exact.
        let whole = (number.trunc() as i128).saturating_mul(SCALE);
        self.0 = self.0.saturating_add(whole).saturating_add((number.fract() * SCALE as f64).round() as i128);
    }

    /// Adds nanoseconds, as seconds.
    pub fn add_nanos(&mut self, ns: i64) {
        self.0 = self.0.saturating_add(i128::from(ns));
    }

    /// Adds another sum.
    pub fn add(&mut self, other: ExactSum) {
        self.0 = self.0.saturating_add(other.0);
    }

    /// Whether the sum is 0.
    pub fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Returns the sum as a float.
    pub fn get(self) -> f64 {
        (self.0 / SCALE) as f64 + (self.0 % SCALE) as f64 / SCALE as f64
    }

    /// Serialises the sum for the checkpoint.
    pub fn to_json(self) -> Value {
        let (whole, rest) = (self.0 / SCALE, self.0 % SCALE);
        match i64::try_from(whole) {
            Ok(whole) if rest == 0 => whole.into(),
            Ok(whole) => json!([whole, rest as i64]),
            Err(_) => self.0.to_string().into(),
        }
    }

    /// Restores a saved sum.
    pub fn from_json(saved: &Value) -> Option<ExactSum> {
        if let Some(text) = saved.as_str() {
            return text.parse().ok().map(ExactSum);
        }
        let whole = saved.as_i64().or_else(|| saved[0].as_i64())?;
        Some(ExactSum(i128::from(whole) * SCALE + i128::from(saved[1].as_i64().unwrap_or(0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_does_not_depend_on_the_order() {
        let numbers = [0.1, 0.2, 0.3, 1e9, 7.0, 0.000_000_001];
        let (mut there, mut back) = (ExactSum::default(), ExactSum::default());
        numbers.iter().for_each(|n| there.add_number(*n));
        numbers.iter().rev().for_each(|n| back.add_number(*n));
        assert_eq!(there, back);
        assert_eq!(there.get(), 1_000_000_007.6);
        assert_eq!(ExactSum::from_json(&there.to_json()), Some(there));
    }

    #[test]
    fn integers_stay_exact_without_overflow() {
        let mut sum = ExactSum::default();
        sum.add_number(9_007_199_254_740_991.0);
        assert_eq!(sum.get(), 9_007_199_254_740_991.0);
        assert_eq!(sum.to_json(), 9_007_199_254_740_991_i64);
        sum.add_number(f64::NAN);
        assert_eq!(sum.get(), 9_007_199_254_740_991.0);
        sum.add_number(f64::INFINITY);
        sum.add_one();
        assert!(sum.get() > 1e29);
        assert_eq!(ExactSum::from_json(&sum.to_json()), Some(sum));
        assert_eq!(ExactSum::from_json(&"x".into()), None);
    }
}
