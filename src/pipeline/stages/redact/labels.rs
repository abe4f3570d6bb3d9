//! Masks the secrets in the labels of origins, which later steps read as `labels.NAME`.
//!
//! Only the default rules apply to a container's labels, because they also identify it: a user's pattern might merge two. The
//! attributes of a received resource are sent on, so all rules apply to them.

use std::sync::Arc;

use crate::base::event::Batch;
use crate::base::masking::secret_patterns::SecretPatterns;
use crate::base::masking::{mask_built_in, mask_with};

/// The label's masked value, if it has a secret. `is_json` tells that its text is a list, an object or a number.
fn masked(name: &str, value: &str, is_json: bool, mask: &dyn Fn(&str) -> String) -> Option<String> {
    let typed = is_json.then(|| serde_json::from_str(value).ok()).flatten();
    let member =
        serde_json::json!({ name: typed.unwrap_or_else(|| serde_json::Value::from(value)) }).to_string();
    let masked = Some(mask(&member)).filter(|masked| *masked != member)?;
    let members = serde_json::from_str::<serde_json::Value>(&masked).unwrap_or_default();
    Some(match &members[name] {
        serde_json::Value::Null => "*".repeat(value.len()),
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    })
}

pub(super) fn mask(batch: &mut Batch, rules: &SecretPatterns) {
    for shared in &mut batch.origins {
        for at in 0..shared.origin.labels.len() {
            let (name, value) = &shared.origin.labels[at];
            let resource = shared.origin.resource.as_ref().filter(|own| !own.container_labels.contains(name));
            let masked = match resource {
                Some(resource) => {
                    let is_json = resource.typed_labels.contains(name);
                    let in_member = masked(name, value, is_json, &|text| mask_with(rules, text));
                    // An anchored pattern matches only the value by itself.
                    let alone =
                        rules.has_patterns().then(|| mask_with(rules, in_member.as_ref().unwrap_or(value)));
                    alone.filter(|alone| alone != value).or(in_member)
                }
                None => masked(name, value, false, &mask_built_in),
            };
            if let Some(masked) = masked {
                Arc::make_mut(shared).origin.labels[at].1 = masked;
            }
        }
    }
}
