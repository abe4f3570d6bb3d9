//! Human-readable formatting of numbers, durations and states.

use crate::event::{Nanos, SECOND};
use crate::platform::deployment::Port;
use crate::platform::health::{HealthLevel, Thresholds};
use crate::platform::resource_usage::UsageSample;

/// Formats a count with thousands separators: `12,345`.
pub(in crate::cli) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a size with four significant digits, like the Docker CLI: `176.5MiB`.
pub(in crate::cli) fn bytes(count: u64) -> String {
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
pub(in crate::cli) fn percent(value: f64) -> String {
    if value >= 9.95 || value == 0.0 { format!("{value:.0}%") } else { format!("{value:.1}%") }
}

/// Formats a duration with its two largest units: `3d 4h`.
pub(in crate::cli) fn duration(time: Nanos) -> String {
    let seconds = time.max(0) / SECOND;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

/// Returns the icon and name of a health level.
pub(in crate::cli) fn level(level: HealthLevel) -> &'static str {
    match level {
        HealthLevel::Healthy => "✅ Healthy",
        HealthLevel::Warning => "⚠️ Warning",
        HealthLevel::Critical => "❌ Critical",
        HealthLevel::Unknown => "❔ Unknown",
    }
}

/// Returns a traffic-light icon for a deployment's resource usage.
pub(in crate::cli) fn usage_icon(sample: UsageSample, limits: &Thresholds) -> &'static str {
    let over = |cpu: f64, memory: f64| {
        sample.cpu.is_some_and(|share| share > cpu) || sample.memory.is_some_and(|share| share > memory)
    };
    // Nearly exhausted.
    if over(90.0, 90.0) {
        "🔴"
    } else if over(limits.cpu, limits.memory) {
        "🟡"
    } else {
        "🟢"
    }
}

/// Formats ports as `HOST->CONTAINER`, published ports first, without duplicates.
pub(in crate::cli) fn ports(ports: &[Port]) -> String {
    let mut texts: Vec<String> = Vec::new();
    let open = ports.iter().filter_map(|port| Some((port, port.published.as_ref()?.1)));
    let open = open.map(|(port, outside)| format!("{outside}->{}{}", port.container_port, protocol(port)));
    let closed = ports.iter().filter(|port| port.published.is_none());
    for text in open.chain(closed.map(|port| format!("{}{}", port.container_port, protocol(port)))) {
        // A port is listed once for IPv4 and once for IPv6.
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts.join(", ")
}

fn protocol(port: &Port) -> String {
    if port.protocol == "tcp" { String::new() } else { format!("/{}", port.protocol) }
}

/// Replaces control characters in text from a container engine with spaces.
pub(in crate::cli) fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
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
    fn durations_have_two_units() {
        let text = [-5, 0, 59, 61, 3_600, 90_061].map(|seconds| duration(seconds * SECOND));
        assert_eq!(text, ["0s", "0s", "59s", "1m 1s", "1h 0m", "1d 1h"]);
    }

    #[test]
    fn dual_stack_port_is_listed_once() {
        let port = |inside, outside: Option<(&str, u16)>, protocol: &str| Port {
            container_port: inside,
            protocol: protocol.to_owned(),
            published: outside.map(|(address, port)| (address.to_owned(), port)),
        };
        let all = [
            port(9, None, "udp"),
            port(7071, Some(("0.0.0.0", 7071)), "tcp"),
            port(7071, Some(("::", 7071)), "tcp"),
        ];
        assert_eq!(ports(&all), "7071->7071, 9/udp");
    }
}
