//! A webhook body from a Go template.
//!
//! The template sees the webhook format with capitalised field names, as in Alertmanager. All text is escaped for a JSON
//! string beforehand, so log text cannot change the structure of the body.

use regex::Regex;
use serde_json::Value;

use crate::watch::alerts::alert::{Alert, Labels};
use crate::watch::alerts::notify::notification::Notification;
use mcpp::base::config::{Diags, Settings, secret_masking, suggest};
use mcpp::base::sorting::IntoMap as _;

use super::webhook;

const FIELDS: &str = "Title Message Status Receiver Alerts TruncatedAlerts CommonLabels CommonAnnotations GroupLabels \
                      GroupKey Version ExternalURL Labels Annotations StartsAt EndsAt Fingerprint GeneratorURL";

/// Labels and annotations of the default rules. Other rules may have any.
const USUAL_KEYS: &str =
    "alertname severity deployment template tool team host summary update description before see resolved";

/// Limit on the iterations of one rendering.
const MAX_ITERATIONS: u64 = 100_000;

/// A checked `body` setting.
pub struct BodyTemplate {
    template: Box<gotmpl::Template>,
    /// Limit on `.Message`, in bytes.
    max_text: usize,
}

impl BodyTemplate {
    /// Parses the template and tries it on sample notifications.
    pub fn build(
        text: &str,
        max_text: usize,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<BodyTemplate> {
        check_fields(text, settings, diags);
        let help = Some(r#"write JSON with values in quotes: {"text": "{{ .Message }}"}"#.to_owned());
        BodyTemplate::parse(text, max_text)
            .map_err(|message| diags.error(settings.range_at(&["body"]), message, "here", help))
            .ok()
    }

    fn parse(text: &str, max_text: usize) -> Result<BodyTemplate, String> {
        let parsed = gotmpl::Template::new("body").max_range_iters(MAX_ITERATIONS).parse(text);
        let template =
            BodyTemplate { template: Box::new(parsed.map_err(|cause| cause.to_string())?), max_text };
        let pairs: Labels = USUAL_KEYS.split(' ').map(|key| (key.to_owned(), key.to_owned())).into_map();
        for ends_at in [None, Some(0)] {
            let alert = Alert {
                labels: pairs.clone(),
                annotations: pairs.clone(),
                starts_at: 0,
                ends_at,
                cause: None,
            };
            let mut sample = Notification::of_alert("sample", alert);
            template.render(&sample)?;
            // A second alert reveals a missing comma in a loop.
            sample.alerts.extend_from_within(..);
            template.render(&sample)?;
        }
        Ok(template)
    }

    /// The body for a notification. A missing label is empty.
    pub fn render(&self, notification: &Notification) -> Result<Value, String> {
        let mut data = webhook::body(notification);
        data["message"] = notification.text_within(self.max_text).into();
        let text = self.template.execute_to_string(&template_data(&data, true));
        let text = text.map_err(|cause| secret_masking::mask(&format!("cannot render the body: {cause}")))?;
        serde_json::from_str(&text.replace("<no value>", ""))
            .map_err(|cause| format!("the rendered body is not JSON: {cause}"))
    }
}

/// Reports unknown fields and likely typos in labels, which would otherwise render as empty text.
fn check_fields(text: &str, settings: &Settings<'_>, diags: &mut Diags) {
    let actions = Regex::new(r"(?s)\{\{.*?\}\}").expect("the pattern is valid");
    // Strings and comments are matched in order to skip them.
    let fields = Regex::new(r#"(?s)"(?:\\.|[^"\\])*"|`[^`]*`|/\*.*?\*/|\.([A-Za-z_]\w*)"#)
        .expect("the pattern is valid");
    for action in actions.find_iter(text) {
        for field in fields.captures_iter(action.as_str()).filter_map(|found| found.get(1)) {
            let (name, start) = (field.as_str(), action.start() + field.start());
            let range = settings.range_in(&["body"], start..start + name.len());
            let is_key = text[..start].ends_with("Labels.") || text[..start].ends_with("Annotations.");
            let known = if is_key { USUAL_KEYS } else { FIELDS }.split(' ');
            let (near, help) = (suggest::near_miss(name, known.clone()), suggest::help(name, known));
            if near == Some(name) {
                continue;
            }
            if !is_key && name.starts_with(char::is_uppercase) {
                diags.error(range, format!("unknown field `{name}`"), "unknown", help);
            } else if near.is_some() {
                diags.warning(range, format!("`{name}` is probably empty"), "unknown", help);
            }
        }
    }
}

/// Converts JSON. The keys of a record are capitalised; those of labels and annotations are not.
fn template_data(value: &Value, is_record: bool) -> gotmpl::Value {
    match value {
        Value::String(text) => escape(text).into(),
        Value::Array(items) => items.iter().map(|item| template_data(item, true)).collect::<Vec<_>>().into(),
        Value::Object(members) => {
            let name = |key: &str| if is_record { key[..1].to_uppercase() + &key[1..] } else { escape(key) };
            let members = members.iter().map(|(key, value)| (name(key), template_data(value, false)));
            members.into_map().into()
        }
        other => other.as_i64().map_or(gotmpl::Value::Nil, gotmpl::Value::Int),
    }
}

fn escape(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}
