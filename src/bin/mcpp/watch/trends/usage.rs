//! Sums up the recorded samples of a template.

use std::collections::BTreeMap;
use std::path::Path;

use super::{sample, store};
use crate::deploy::limits::RecordedUsage;
use mcpp::pipeline::checkpoint::locations::pipeline_dirs;

/// Older samples are ignored.
const PERIOD_SECONDS: i64 = 30 * 24 * 3600;

/// Reads the samples that the pipelines of a data directory have recorded for a template's deployments.
pub fn of_template(data_dir: &Path, template: &str) -> RecordedUsage {
    // Two pipelines may sample one deployment.
    let (now, mut samples) = (sample::now(), BTreeMap::new());
    for (_, home) in pipeline_dirs(data_dir) {
        for row in store::read(&home, now - PERIOD_SECONDS, now).filter_map(|(_, row)| row) {
            if let Some(values) = row.get("memory_bytes").zip(row.get("cpu_percent"))
                && row.template.as_deref() == Some(template)
            {
                samples.insert((row.time, row.deployment), values);
            }
        }
    }
    let (mut usage, mut last) = (RecordedUsage::default(), None);
    for ((time, _), (memory, cpu_percent)) in samples {
        usage.minutes += usize::from(last.replace(time) != Some(time));
        usage.peak_memory = usage.peak_memory.max(memory as u64);
        usage.nano_cpus.add(u64::from((cpu_percent * 1e3).round() as u32) * 10_000);
    }
    usage
}
