//! Derives memory and CPU limits from recorded usage.

use super::spec::Limits;
use mcpp::base::metrics::percentiles::Percentiles;
use mcpp::base::text::human;

/// Fewer minutes of samples say too little.
const MIN_MINUTES: usize = 60;

/// Samples are a minute apart and miss the start, which needs this much even if the server idles afterwards.
const MIN_MEMORY: u64 = 32 << 20;
const MIN_NANO_CPUS: u64 = 100_000_000;

/// CPU limits are multiples of this, the smallest that Docker accepts.
pub const NANO_CPU_STEP: u64 = 10_000_000;

/// What the deployments of a template have used.
#[derive(Clone, Default)]
pub struct RecordedUsage {
    /// The number of minutes with a sample.
    pub minutes: usize,
    /// The largest memory usage, in bytes.
    pub peak_memory: u64,
    /// CPU usage, in billionths of a CPU.
    pub nano_cpus: Percentiles,
}

/// A CPU limit as `--cpu` takes it.
pub fn format_cpus(nano_cpus: u64) -> String {
    ((nano_cpus as f64 / 1e6).round() / 1e3).to_string()
}

impl RecordedUsage {
    /// Fills the limits that are not given, and returns a note with the figures for each. `cpus` is the machine's count.
    pub(super) fn fill(&self, limits: &mut Limits, template: &str, cpus: Option<u64>) -> Vec<String> {
        let Some(p99) = self.nano_cpus.percentile(99.0).filter(|_| self.minutes >= MIN_MINUTES) else {
            let count = self.minutes;
            return vec![format!(
                "--optimize sets no limit: it needs an hour of samples of {template}, and has {count} minutes; `mcpp monitor` and `mcpp run` record them"
            )];
        };
        let memory = (self.peak_memory / 2).saturating_mul(3).max(MIN_MEMORY).next_multiple_of(1 << 20);
        let most = cpus.map_or(u64::MAX, |count| count.saturating_mul(1_000_000_000));
        let nano_cpus =
            p99.saturating_mul(2).max(MIN_NANO_CPUS).min(most).div_ceil(NANO_CPU_STEP) * NANO_CPU_STEP;
        let verdict = |is_given: bool| if is_given { "; the given limit applies" } else { "" };
        let notes = vec![
            format!(
                "--optimize: in {} minutes, the peak of memory was {}, which suggests {}{}",
                self.minutes,
                human::bytes(self.peak_memory),
                human::bytes(memory),
                verdict(limits.memory.is_some())
            ),
            format!(
                "--optimize: the 99th percentile was {} CPUs, which suggests {}{}",
                format_cpus(p99),
                format_cpus(nano_cpus),
                verdict(limits.nano_cpus.is_some())
            ),
        ];
        *limits = Limits {
            memory: limits.memory.or(Some(memory)),
            nano_cpus: limits.nano_cpus.or(Some(nano_cpus)),
        };
        notes
    }
}
