//! Counts, sizes, percentages and times as people read them.

use crate::base::event::{Nanos, SECOND};

/// Stands for a value that is not known.
pub const UNKNOWN: &str = "–";

/// The bars of a sparkline, by their height in eighths.
pub const BARS: [&str; 9] = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];

/// Formats a size with four significant digits, like the Docker CLI: `176.5MiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let decimals = match value {
        v if v >= 1000.0 => 0,
        v if v >= 100.0 => 1,
        v if v >= 10.0 => 2,
        _ => 3,
    };
    let text = format!("{value:.decimals$}");
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{}", UNITS[unit])
}

/// Formats a percentage: `15%`, with one decimal below ten.
pub fn percent(value: f64) -> String {
    if value >= 9.95 || value == 0.0 { format!("{value:.0}%") } else { format!("{value:.1}%") }
}

/// Formats a measured duration: `66 ms`, `1.2 s`, `54.9 µs`.
pub fn duration(ns: Nanos) -> String {
    let ns = ns as f64;
    let (value, unit) = match ns.abs() {
        // The server rounded the value to zero, so `0 ns` would overstate the precision.
        0.0 => (ns, "ms"),
        n if n < 1e3 => (ns, "ns"),
        n if n < 1e6 => (ns / 1e3, "µs"),
        n if n < 999.5e6 => (ns / 1e6, "ms"),
        n if n < 100e9 => (ns / 1e9, "s"),
        n if n < 6000e9 => (ns / 60e9, "min"),
        _ => (ns / 3600e9, "h"),
    };
    if value.abs() >= 9.95 {
        return format!("{value:.0} {unit}");
    }
    let text = format!("{value:.1}");
    format!("{} {unit}", text.strip_suffix(".0").unwrap_or(&text))
}

/// Formats an age or a waiting time, rounded down: `31 min`, `4 h 5 min`, `3 days`.
pub fn time_span(time: Nanos) -> String {
    let seconds = time.max(0) / SECOND;
    match (seconds / 3600, seconds / 60 % 60) {
        (0, 0) => format!("{seconds} s"),
        (0, minutes) => format!("{minutes} min"),
        (hours @ 48.., _) => format!("{} days", hours / 24),
        (hours, 0) => format!("{hours} h"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_few_digits() {
        for (count, text) in [
            (0, "0B"),
            (999, "999B"),
            (1023, "1023B"),
            (1024, "1KiB"),
            (860_160, "840KiB"),
            (185_073_664, "176.5MiB"),
            (25_275_996_078, "23.54GiB"),
            (u64::MAX, "16384PiB"),
        ] {
            assert_eq!(bytes(count), text);
        }
        assert_eq!([0.0, 0.08, 9.94, 9.96, 150.4].map(percent), ["0%", "0.1%", "9.9%", "10%", "150%"]);
    }

    #[test]
    fn time_spans_are_rounded_down() {
        let text = [-5, 59, 119, 7_200, 90_061, 260_000].map(|seconds| time_span(seconds * SECOND));
        assert_eq!(text, ["0 s", "59 s", "1 min", "2 h", "25 h 1 min", "3 days"]);
    }
}
