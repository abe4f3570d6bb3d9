//! The standard deviation of a sample.

use serde::{Deserialize, Serialize};

/// Running moments. They merge by Chan's formula, which stays precise for values that are large and close together.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Spread {
    count: u64,
    mean: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
}

impl Spread {
    pub fn add(&mut self, number: f64) {
        self.merge(Spread { count: 1, mean: number, squares: 0.0 });
    }

    pub fn merge(&mut self, other: Spread) {
        if other.count == 0 {
            return;
        }
        let share = other.count as f64 / (self.count + other.count) as f64;
        let distance = (other.mean - self.mean).clamp(f64::MIN, f64::MAX);
        // JSON has no infinity.
        self.squares =
            (self.squares + other.squares + self.count as f64 * share * distance * distance).min(f64::MAX);
        self.mean += distance * share;
        self.count += other.count;
    }

    /// `None` for fewer than two values, or an overflow. It has ten digits, because the order of merging changes later ones.
    pub fn deviation(&self) -> Option<f64> {
        if self.count < 2 || self.squares == f64::MAX {
            return None;
        }
        format!("{:.9e}", (self.squares / (self.count - 1) as f64).sqrt()).parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_split_gives_the_deviation_of_the_textbook(
            values in proptest::collection::vec(-1000..1000i32, 2..40), cut in 0..40usize, offset in 0..2i32,
        ) {
            let mean = values.iter().map(|n| f64::from(*n)).sum::<f64>() / values.len() as f64;
            let squares: f64 = values.iter().map(|n| (f64::from(*n) - mean).powi(2)).sum();
            let expected = (squares / (values.len() - 1) as f64).sqrt();

            let mut parts = [Spread::default(); 2];
            for (at, n) in values.iter().enumerate() {
                parts[usize::from(at < cut)].add(f64::from(*n) + 1e9 * f64::from(offset));
            }
            let [mut all, rest] = parts;
            all.merge(rest);
            assert!((all.deviation().unwrap() - expected).abs() < 1e-4);
        }
    }
}
