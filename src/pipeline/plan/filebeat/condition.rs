//! Translates Filebeat's conditions to expressions.

use crate::base::config::document::NodeValue;
use crate::base::config::suggest;
use crate::base::event::Field;

use super::fields::{FieldSet, reference};
use super::patterns::regex_from_go;
use super::setting::Setting;
use super::tree::quote;

const KINDS: [&str; 9] =
    ["equals", "contains", "regexp", "range", "network", "has_fields", "and", "or", "not"];

/// Named ranges of the `network` condition.
const NETWORKS: [(&str, &[&str]); 5] = [
    ("loopback", &["127.0.0.0/8", "::1/128"]),
    ("private", &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fd00::/8"]),
    ("link_local_unicast", &["169.254.0.0/16", "fe80::/10"]),
    ("multicast", &["224.0.0.0/4", "ff00::/8"]),
    ("unspecified", &["0.0.0.0/32", "::/128"]),
];

/// A condition whose constant parts are folded.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Predicate {
    Constant(bool),
    Expression(String),
}

impl Predicate {
    /// The `when` of a processor or rule; true if there is none.
    pub fn of(owner: &Setting, fields: &FieldSet) -> Predicate {
        owner.get("when").map_or(Predicate::Constant(true), |when| Predicate::parse(when, fields))
    }

    pub fn parse(condition: &Setting, fields: &FieldSet) -> Predicate {
        if condition.is_empty() {
            return invalid(condition, "add a condition such as `equals`");
        }
        Predicate::all(condition.entries().into_iter().map(|(kind, operands)| {
            let nested = || operands.items().into_iter().map(|item| Predicate::parse(item, fields));
            match kind {
                _ if operands.is_empty() => {
                    invalid(operands, "add a field and a value, or check their indentation")
                }
                "and" => Predicate::all(nested()),
                "or" => Predicate::any(nested()),
                "not" => Predicate::all(nested()).negate(),
                "has_fields" => {
                    Predicate::all(operands.items().into_iter().map(|name| has_field(name, fields)))
                }
                _ if KINDS.contains(&kind) => Predicate::all(
                    operands.leaves().into_iter().map(|(name, value)| compare(kind, &name, value, fields)),
                ),
                _ => invalid(operands, &suggest::help(kind, KINDS).unwrap_or_default()),
            }
        }))
    }

    /// Whether the value of an expression matches a regular expression.
    pub fn matches(value: &str, pattern: &Setting) -> Predicate {
        Predicate::Expression(format!("{value} matches {}", quote(&regex_from_go(pattern.text()))))
    }

    pub fn all(parts: impl IntoIterator<Item = Predicate>) -> Predicate {
        Predicate::join(parts, " and ", true)
    }

    pub fn any(parts: impl IntoIterator<Item = Predicate>) -> Predicate {
        Predicate::join(parts, " or ", false)
    }

    fn join(parts: impl IntoIterator<Item = Predicate>, operator: &str, neutral: bool) -> Predicate {
        let mut parts: Vec<_> =
            parts.into_iter().filter(|part| *part != Predicate::Constant(neutral)).collect();
        if parts.contains(&Predicate::Constant(!neutral)) {
            return Predicate::Constant(!neutral);
        }
        if parts.len() < 2 {
            return parts.pop().unwrap_or(Predicate::Constant(neutral));
        }
        let texts: Vec<String> = parts.iter().map(Predicate::to_text).collect();
        Predicate::Expression(format!("({})", texts.join(operator)))
    }

    pub fn negate(self) -> Predicate {
        match self {
            Predicate::Constant(value) => Predicate::Constant(!value),
            Predicate::Expression(text) => Predicate::Expression(
                text.strip_prefix("not ").map_or_else(|| format!("not {text}"), str::to_owned),
            ),
        }
    }

    pub fn to_text(&self) -> String {
        match self {
            Predicate::Constant(value) => value.to_string(),
            Predicate::Expression(text) => text.clone(),
        }
    }
}

fn invalid(setting: &Setting, help: &str) -> Predicate {
    setting.refuse(help);
    Predicate::Constant(false)
}

fn has_field(name: &Setting, fields: &FieldSet) -> Predicate {
    if name.text() == "message" {
        return Predicate::Expression("message != \"\"".into());
    }
    let values: Vec<String> = match fields.subtree(name.text()) {
        nested if nested.iter().all(|only| only == name.text()) => {
            fields.read(name.text(), name).into_iter().collect()
        }
        nested => nested.iter().map(|name| reference(&fields.mcpp_name(name))).collect(),
    };
    Predicate::any(values.iter().map(|value| Predicate::Expression(format!("exists({value})"))))
}

/// Whether an event has a field in Filebeat at this point.
pub(super) fn is_taken(name: &str, fields: &FieldSet) -> Predicate {
    let exists = |name: &String| match name.as_str() {
        "@timestamp" => Predicate::Constant(true),
        "message" => Predicate::Expression("message != \"\"".into()),
        _ if fields.names.contains(name) => {
            Predicate::Expression(format!("exists({})", reference(&fields.mcpp_name(name))))
        }
        _ => Predicate::Expression(format!("exists({})", reference(&format!("record.{name}")))),
    };
    Predicate::any(fields.subtree(name).iter().map(exists))
}

fn compare(kind: &str, name: &str, value: &Setting, fields: &FieldSet) -> Predicate {
    let (name, operator) = match (kind, name.rsplit_once('.')) {
        ("range", Some((name, "gte"))) => (name, ">="),
        ("range", Some((name, "gt"))) => (name, ">"),
        ("range", Some((name, "lte"))) => (name, "<="),
        ("range", Some((name, "lt"))) => (name, "<"),
        ("range", _) => return invalid(value, "give the bound as `gte`, `gt`, `lte` or `lt`"),
        _ => (name, "=="),
    };
    let Some(field) = fields.read(name, value) else {
        value.mark_read();
        return Predicate::Constant(false);
    };
    // Anchors apply to each element of a list.
    let any_element = || {
        format!(r#"join({field}, "\n") matches {}"#, quote(&format!("(?m){}", regex_from_go(value.text()))))
    };
    Predicate::Expression(match kind {
        "regexp" if name == "tags" => any_element(),
        "regexp"
            if fields.may_be_decoded(name)
                && Field::named(&fields.mcpp_name(name)).known().is_none()
                && !field.starts_with(['"', '(']) =>
        {
            return Predicate::any([Predicate::matches(&field, value), Predicate::Expression(any_element())]);
        }
        "regexp" => return Predicate::matches(&field, value),
        "contains" => format!("{field} contains {}", quote(value.text())),
        "network" => format!("ip_in({field}, [{}])", networks(value).join(", ")),
        "equals" if matches!(value.to_node().value, NodeValue::Text { .. }) => {
            match value.text() {
                // In Filebeat, a missing field equals nothing.
                "" => format!("(exists({field}) and {field} == \"\")"),
                text => format!("{field} == {}", quote(text)),
            }
        }
        _ => format!("{field} {operator} {}", value.text()),
    })
}

fn networks(ranges: &Setting) -> Vec<String> {
    let cidrs = |range: &Setting| match range.text().contains(['/', '$']) {
        true => vec![quote(range.text())],
        false => range.choose(&NETWORKS).unwrap_or_default().iter().map(|cidr| quote(cidr)).collect(),
    };
    ranges.items().into_iter().flat_map(cidrs).collect()
}
