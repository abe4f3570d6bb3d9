//! Conditions on labels. For a pod, the text is a selector as in kubectl. For a container, it is one `KEY=VALUE` or `KEY`, because
//! there a value may have any character.

use super::super::deployment::Deployment;

/// The remedy for an invalid selector.
pub const SELECTOR_HELP: &str =
    "write KEY=VALUE, KEY!=VALUE, KEY, !KEY, `KEY in (A,B)` or `KEY notin (A,B)`, joined by commas";

/// A condition on labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelFilter {
    /// The text before the first `=`.
    pub key: String,
    /// The text after it; `None` = any.
    pub value: Option<String>,
    /// `None` if the text is no selector.
    selector: Option<Vec<Requirement>>,
}

/// One part of a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    /// Empty for any value.
    values: Vec<String>,
    /// A pod without the label meets a negated requirement.
    is_negated: bool,
}

impl Requirement {
    fn parse(text: &str) -> Option<Requirement> {
        let (is_absent, text) =
            text.trim().strip_prefix('!').map_or((false, text.trim()), |key| (true, key.trim()));
        let (key, rest) = text.split_at(
            text.find(|c: char| !c.is_ascii_alphanumeric() && !"-_./".contains(c)).unwrap_or(text.len()),
        );
        let rest = rest.trim();

        let (is_negated, values) = if rest.is_empty() {
            (is_absent, Vec::new())
        } else if is_absent {
            return None;
        } else if let Some(value) = ["!=", "==", "="].iter().find_map(|operator| rest.strip_prefix(operator))
        {
            (rest.starts_with('!'), vec![value])
        } else {
            let list = rest.strip_prefix("not").unwrap_or(rest).strip_prefix("in")?;
            (rest.starts_with("not"), list.trim().strip_prefix('(')?.strip_suffix(')')?.split(',').collect())
        };

        let values = Vec::from_iter(values.iter().map(|value| value.trim().to_owned()));
        let is_valid = !key.is_empty()
            && !values.iter().any(|value| value.contains([' ', '(', ')', '!', '~', '*', '"']));
        is_valid.then(|| Requirement { key: key.to_owned(), values, is_negated })
    }

    fn matches(&self, pod: &Deployment) -> bool {
        let has = pod
            .label(&self.key)
            .is_some_and(|own| self.values.is_empty() || self.values.iter().any(|value| value == own));
        has != self.is_negated
    }
}

fn parse_selector(text: &str) -> Option<Vec<Requirement>> {
    let mut is_in_list = false;
    let ends_requirement = |c: char| {
        is_in_list = c == '(' || is_in_list && c != ')';
        c == ',' && !is_in_list
    };
    text.split(ends_requirement).map(Requirement::parse).collect()
}

impl LabelFilter {
    /// Requires one label, with this value or with any.
    pub fn exact(key: &str, value: Option<&str>) -> LabelFilter {
        let value = value.map(str::to_owned);
        let requirement =
            Requirement { key: key.to_owned(), values: Vec::from_iter(value.clone()), is_negated: false };
        LabelFilter { key: key.to_owned(), value, selector: Some(vec![requirement]) }
    }

    /// Parses each filter, ignoring empty strings.
    pub fn parse_all(texts: &[String]) -> Vec<LabelFilter> {
        texts.iter().filter(|text| !text.is_empty()).map(|text| LabelFilter::parse(text)).collect()
    }

    /// Parses a text for both kinds of deployment.
    pub fn parse(text: &str) -> LabelFilter {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        LabelFilter { selector: parse_selector(text), ..LabelFilter::exact(key, value) }
    }

    /// The text that it was parsed from.
    pub fn to_text(&self) -> String {
        self.value.as_ref().map_or_else(|| self.key.clone(), |value| format!("{}={value}", self.key))
    }

    /// Whether it is valid for pods.
    pub fn is_selector(&self) -> bool {
        self.selector.is_some()
    }

    /// The labels that a pod must have.
    pub(super) fn required_keys(&self) -> impl Iterator<Item = &str> {
        self.selector.iter().flatten().filter(|one| !one.is_negated).map(|one| one.key.as_str())
    }

    /// The values that its selector accepts, but that no pod has.
    pub(super) fn unused_values(&self, pods: &[&Deployment]) -> Vec<String> {
        let mut unused = Vec::new();
        for Requirement { key, values, .. } in self.selector.iter().flatten().filter(|one| !one.is_negated) {
            let is_unused = |value: &&String| pods.iter().all(|one| one.label(key) != Some(value));
            unused.extend(values.iter().filter(is_unused).map(|value| format!("{key}={value}")));
        }
        unused
    }

    pub(super) fn matches(&self, deployment: &Deployment) -> bool {
        if let (Some(_), Some(selector)) = (&deployment.replica, &self.selector) {
            return selector.iter().all(|requirement| requirement.matches(deployment));
        }
        let found = deployment.label(&self.key);
        found.is_some_and(|found| self.value.as_deref().is_none_or(|value| value == found))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_text_that_kubectl_refuses_is_no_selector() {
        for text in
            ["a in b", "a in (b", "a not in (b)", "!a=b", "a=b,", "=b", "a=b c", "a: b", "a=~b", "a=(b,c)"]
        {
            assert!(!LabelFilter::parse(text).is_selector(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_pod_meets_all_requirements(
            labels in prop::collection::btree_map("[ab]", "[xy]?", 0..3),
            parts in prop::collection::vec(("[ab]", "[xy]?", " ?", 0..7usize), 1..4),
        ) {
            let (mut texts, mut expected) = (Vec::new(), true);
            for (key, value, gap, form) in parts {
                let is_equal = labels.get(&key) == Some(&value);
                let (text, holds) = [
                    (format!("{key}{gap}={gap}{value}"), is_equal),
                    (format!("{key}=={value}"), is_equal),
                    (format!("{gap}{key}{gap}!={value}"), !is_equal),
                    (format!("{key} in{gap}(z,{gap}{value})"), is_equal),
                    (format!("{key} notin ({value},z){gap}"), !is_equal),
                    (format!("!{gap}{key}"), !labels.contains_key(&key)),
                    (key.clone(), labels.contains_key(&key)),
                ][form].clone();
                texts.push(text);
                expected &= holds;
            }
            let pod = Deployment { labels: Vec::from_iter(labels), replica: Some(Box::default()), ..Deployment::default() };
            prop_assert_eq!(LabelFilter::parse(&texts.join(",")).matches(&pod), expected, "{:?}", texts);
        }
    }
}
