//! Masks the secrets in the labels of origins, which later steps read as `labels.NAME`.
//!
//! Only the default rules apply, because labels also identify a container: a user's pattern might merge two.

use std::sync::Arc;

use crate::base::event::Batch;
use crate::base::masking::mask_built_in;

fn masked(name: &str, value: &str) -> Option<String> {
    let member = serde_json::json!({ name: value }).to_string();
    let masked = Some(mask_built_in(&member)).filter(|masked| *masked != member)?;
    let members = serde_json::from_str::<serde_json::Value>(&masked).unwrap_or_default();
    Some(members[name].as_str().map_or_else(|| "*".repeat(value.len()), str::to_owned))
}

pub(super) fn mask(batch: &mut Batch) {
    for shared in &mut batch.origins {
        for at in 0..shared.origin.labels.len() {
            let (name, value) = &shared.origin.labels[at];
            if let Some(masked) = masked(name, value) {
                Arc::make_mut(shared).origin.labels[at].1 = masked;
            }
        }
    }
}
