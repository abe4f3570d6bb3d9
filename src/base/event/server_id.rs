//! The identity of a server in counts, findings, alerts and metrics.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The container label that names a server's team, unless the settings name another.
pub const DEFAULT_TEAM_LABEL: &str = "team";

/// The labels of series and alerts that hold a server's host and namespace. An alert's `host` is the monitor's.
pub const SCOPE_LABELS: [&str; 2] = ["engine", "namespace"];

/// Separates the parts of a key.
const SEPARATOR: char = '\u{1f}';

/// A deployment or template, with the scope in which its name is unique. It is saved as its [key](ServerId::to_key).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct ServerId {
    /// The bare name, as in the field `deployment`.
    pub name: String,
    /// Its Kubernetes namespace; otherwise empty.
    pub namespace: String,
    /// The name of its container engine; empty for a pipeline's only or default engine.
    pub host: String,
}

impl ServerId {
    /// Another server in the same scope.
    pub fn with_name(&self, name: &str) -> ServerId {
        ServerId { name: name.to_owned(), namespace: self.namespace.clone(), host: self.host.clone() }
    }

    /// The server with this name in the scope that `label` looks up.
    pub fn from_labels<'a>(name: &str, label: impl Fn(&str) -> Option<&'a str>) -> ServerId {
        let [host, namespace] = SCOPE_LABELS.map(|key| label(key).unwrap_or_default().to_owned());
        ServerId { name: name.to_owned(), namespace, host }
    }

    /// The known parts of its scope, as labels.
    pub fn scope_labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        SCOPE_LABELS.into_iter().zip([&*self.host, &*self.namespace]).filter(|(_, value)| !value.is_empty())
    }

    /// `NAMESPACE/NAME`, as far as known. It is unique within a backend.
    pub fn scoped_name(&self) -> String {
        super::pod::scoped_name(Some(&self.namespace), &self.name)
    }

    /// One text for all parts, which `From<&str>` reads. Without a scope it is the name.
    pub fn to_key(&self) -> String {
        let parts = [&self.name, &self.namespace, &self.host].map(|part| part.replace(SEPARATOR, " "));
        parts.join(SEPARATOR.encode_utf8(&mut [0; 1])).trim_end_matches(SEPARATOR).to_owned()
    }
}

impl From<&str> for ServerId {
    fn from(key: &str) -> ServerId {
        let mut parts = key.splitn(3, SEPARATOR).map(str::to_owned);
        let [name, namespace, host] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        ServerId { name, namespace, host }
    }
}

impl From<String> for ServerId {
    fn from(key: String) -> ServerId {
        ServerId::from(key.as_str())
    }
}

impl From<ServerId> for String {
    fn from(id: ServerId) -> String {
        id.to_key()
    }
}

/// `NAMESPACE/NAME@HOST`, as far as known.
impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        let at = if self.host.is_empty() { "" } else { "@" };
        write!(f, "{}{slash}{}{at}{}", self.namespace, self.name, self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_keeps_the_scope_and_is_the_name_without_one() {
        for (namespace, host, shown) in
            [("", "", "github"), ("prod", "", "prod/github"), ("", "web-2", "github@web-2")]
        {
            let id = ServerId { name: "github".into(), namespace: namespace.into(), host: host.into() };
            assert_eq!((ServerId::from(id.to_key()), id.to_string()), (id.clone(), shown.to_owned()));
            assert_eq!(id.to_key() == "github", shown == "github");
        }
        let forged = ServerId { name: "github\u{1f}prod".into(), ..ServerId::default() };
        assert_eq!(ServerId::from(forged.to_key()).namespace, "");
    }
}
