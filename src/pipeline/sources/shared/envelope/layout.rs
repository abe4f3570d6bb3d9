//! The description of an envelope: which fields of a row have which meaning.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use serde::Deserialize;

use super::fields::Initials;

/// The meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    Line,
    Time,
    /// A number that orders the lines of one time.
    Sequence,
    Level,
    /// OpenTelemetry's number for the level.
    Severity,
    Stream,
    Server,
    Pod,
    Container,
    /// Any text that tells the writers of one server apart.
    Writer,
    Template,
    Id,
    Tool,
    Call,
    Error,
    Fault,
    Milliseconds,
    Nanoseconds,
    Kind,
    Logger,
    Image,
}

/// The names that each part may have, best first.
pub(crate) type NamesByPart = BTreeMap<Part, Vec<String>>;

/// Where a row has its parts.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct EnvelopeLayout {
    /// The catalog's names, which follow the layout's own, because a service may store any shipper's record.
    #[serde(skip)]
    pub usual: Arc<NamesByPart>,
    /// The objects whose members become fields, in this order.
    pub inside: Vec<String>,
    /// Values are OTLP's `AnyValue`.
    pub typed_values: bool,
    /// The service's own fields, which are dropped.
    pub omit: Vec<String>,
    /// The service omits an empty line. A row without a line therefore has a blank one, unless it has one of these members.
    pub blank_without: Vec<String>,
    /// The texts that stand for no value.
    missing: Vec<String>,
    /// It is of no known service. A document's other lists may then have records too.
    #[serde(skip)]
    pub is_inferred: bool,
    parts: BTreeMap<Part, Vec<String>>,
    /// Its own and the catalog's names, by the number of their part.
    #[serde(skip)]
    all_names: OnceLock<Vec<PartNames>>,
}

/// The names of one part, each with its initials.
#[derive(Clone, Debug, Default)]
struct PartNames {
    names: Vec<(String, Initials)>,
    initials: Initials,
}

impl EnvelopeLayout {
    /// The names that it has for any part, without the usual ones.
    pub fn own_names(&self) -> impl Iterator<Item = &str> {
        self.parts.values().flatten().map(String::as_str)
    }

    /// Puts these names before the others of a part.
    pub fn prefer(&mut self, part: Part, names: impl IntoIterator<Item = String>) {
        self.parts.entry(part).or_default().splice(..0, names);
        self.all_names.take();
    }

    /// Puts these names after the others of a part.
    pub fn fall_back(&mut self, part: Part, names: impl IntoIterator<Item = String>) {
        Arc::make_mut(&mut self.usual).entry(part).or_default().extend(names);
        self.all_names.take();
    }

    /// The names that a part may have.
    pub fn names(&self, part: Part) -> impl Iterator<Item = &str> {
        self.part_names(part).into_iter().flat_map(|all| &all.names).map(|(name, _)| name.as_str())
    }

    /// Those of a part's names that a record with such keys may have.
    #[inline]
    pub fn names_among(&self, part: Part, keys: Initials) -> impl Iterator<Item = &str> {
        let names =
            self.part_names(part).filter(|all| all.initials.meets(keys)).map_or(&[][..], |all| &all.names);
        names.iter().filter(move |(_, initials)| initials.meets(keys)).map(|(name, _)| name.as_str())
    }

    #[inline]
    fn part_names(&self, part: Part) -> Option<&PartNames> {
        self.all_names.get_or_init(|| self.collect_names()).get(part as usize)
    }

    fn collect_names(&self) -> Vec<PartNames> {
        let mut all: Vec<PartNames> = Vec::new();
        for (&part, names) in self.parts.iter().chain(&*self.usual) {
            all.resize_with(all.len().max(part as usize + 1), PartNames::default);
            for name in names {
                all[part as usize].initials.add(Initials::of(name));
                all[part as usize].names.push((name.clone(), Initials::of(name)));
            }
        }
        all
    }

    /// Whether a text stands for no value.
    pub fn is_missing(&self, text: &str) -> bool {
        self.missing.iter().any(|missing| missing == text)
    }
}
