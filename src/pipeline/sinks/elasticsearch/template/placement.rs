//! Decides how mcpp's index template ranks among those of a cluster, so that it displaces none for another writer's index.
//!
//! * Of the composable templates that match a new index, only the one with the highest priority applies. It also replaces
//!   all legacy templates, which are otherwise merged.
//! * A server refuses a composable template whose patterns overlap those of another with the same priority.

/// The priority for an index name without fields. Its patterns match hardly any other name.
pub(super) const EXACT_PRIORITY: u64 = 200;

/// The priority for a name with fields, whose patterns match the names of other writers. Most later templates have more.
const WILDCARD_PRIORITY: u64 = 10;

/// The API and the rank of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// `_index_template`, with a priority.
    Composable(u64),
    /// `_template`. With the lowest order, it only fills the gaps of others.
    Legacy,
}

/// A template that the cluster has.
#[derive(Clone, Debug)]
pub(super) struct InstalledTemplate {
    pub(super) name: String,
    pub(super) patterns: Vec<String>,
    pub(super) placement: Placement,
    /// Whether mcpp has installed it.
    pub(super) is_marked: bool,
    /// The patterns with which it was installed. Templates before version 3 lack them.
    pub(super) original_patterns: Option<Vec<String>>,
}

/// The index names of a sink.
#[derive(Debug)]
pub(super) struct IndexNames {
    pub(super) patterns: Vec<String>,
    /// Today's index, unless the name has fields.
    pub(super) today: Option<String>,
    pub(super) is_data_stream: bool,
}

/// The names of a sink to which its template applies.
#[derive(Debug)]
pub(in crate::pipeline::sinks::elasticsearch) enum TemplateReach {
    /// All that it can.
    All,
    /// A name with fields, whose template ranks below those of other writers.
    Partial {
        /// The installed template's name and patterns.
        own: Option<(String, Vec<String>)>,
        /// The patterns of the templates that outrank it.
        outranking: Vec<String>,
    },
}

impl TemplateReach {
    /// Whether a new index of this name gets the template.
    pub(in crate::pipeline::sinks::elasticsearch) fn includes(&self, index: &str) -> bool {
        let TemplateReach::Partial { own, outranking } = self else { return true };
        let matches = |patterns: &[String]| patterns.iter().any(|pattern| covers(pattern, index));
        own.as_ref().is_some_and(|(_, patterns)| matches(patterns)) && !matches(outranking)
    }
}

/// Whether `pattern` matches every name that `other` matches.
fn covers(pattern: &str, other: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == other };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = other.strip_prefix(start).and_then(|other| other.strip_suffix(end));
    let skip = |text: &'_ str, piece: &str| text.find(piece).map(|at| at + piece.len());

    inner.is_some_and(|inner| {
        middle.split('*').try_fold(0, |at, piece| Some(at + skip(&inner[at..], piece)?)).is_some()
    })
}

/// Whether `patterns` match every name that `others` match.
pub(super) fn covers_all(patterns: &[String], others: &[String]) -> bool {
    others.iter().all(|other| patterns.iter().any(|pattern| covers(pattern, other)))
}

/// Whether some name matches both patterns.
fn overlaps(one: &str, other: &str) -> bool {
    let (Some((start, end)), Some((other_start, other_end))) = (ends(one), ends(other)) else {
        return covers(one, other) || covers(other, one);
    };
    // The wildcards of each take whatever the other needs in between.
    (start.starts_with(other_start) || other_start.starts_with(start))
        && (end.ends_with(other_end) || other_end.ends_with(end))
}

/// The text before the first wildcard and after the last.
fn ends(pattern: &str) -> Option<(&str, &str)> {
    Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
}

impl IndexNames {
    fn overlap(&self, template: &InstalledTemplate) -> bool {
        self.patterns.iter().any(|own| template.patterns.iter().any(|pattern| overlaps(own, pattern)))
    }

    /// Whether the template is that of a sink with more general names.
    fn refine(&self, template: &InstalledTemplate) -> bool {
        template.is_marked
            && covers_all(&template.patterns, &self.patterns)
            && !covers_all(&self.patterns, &template.patterns)
    }

    /// Whether the template applies to an index that is certainly the sink's.
    fn is_matched_by(&self, template: &InstalledTemplate) -> bool {
        self.today
            .as_ref()
            .is_some_and(|today| template.patterns.iter().any(|pattern| covers(pattern, today)))
    }

    /// The templates that must keep precedence, because they share names that may be another writer's.
    pub(super) fn rivals<'a>(
        &self,
        others: &'a [InstalledTemplate],
    ) -> impl Iterator<Item = &'a InstalledTemplate> {
        others.iter().filter(|other| self.overlap(other) && !self.is_matched_by(other) && !self.refine(other))
    }

    /// The templates of other writers that the sink's indices lose if its own has this priority.
    pub(super) fn replaced<'a>(
        &self,
        others: &'a [InstalledTemplate],
        priority: u64,
    ) -> impl Iterator<Item = &'a InstalledTemplate> {
        others.iter().filter(move |other| {
            !other.is_marked
                && self.is_matched_by(other)
                && other.priority().is_none_or(|other| other < priority)
        })
    }

    /// The names that the installed template `own` applies to.
    pub(super) fn reach(
        &self,
        own: Option<InstalledTemplate>,
        others: &[InstalledTemplate],
    ) -> TemplateReach {
        let rank = own.as_ref().and_then(InstalledTemplate::priority);
        let outranking = self.rivals(others).filter(|rival| !rival.is_marked && rival.priority() > rank);
        TemplateReach::Partial {
            outranking: outranking.flat_map(|rival| rival.patterns.clone()).collect(),
            own: own.map(|own| (own.name, own.patterns)),
        }
    }

    /// A legacy template cannot create a data stream. It is merged into every index that it matches, which for a name with
    /// fields would be a rival's.
    pub(super) fn may_be_legacy(&self) -> bool {
        !self.is_data_stream && self.today.is_some()
    }

    /// The highest placement that displaces no rival, and that the server accepts.
    pub(super) fn place(&self, others: &[InstalledTemplate]) -> Placement {
        let usual = if self.today.is_some() { EXACT_PRIORITY } else { WILDCARD_PRIORITY };
        let refined =
            others.iter().filter(|other| self.refine(other)).filter_map(InstalledTemplate::priority);
        let wanted = refined.map(|priority| priority.saturating_add(1)).fold(usual, u64::max);

        // The sink's indices have only legacy templates, with which a legacy one is merged.
        let matching: Vec<_> = others.iter().filter(|other| self.is_matched_by(other)).collect();
        if self.may_be_legacy()
            && !matching.is_empty()
            && matching.iter().all(|other| other.priority().is_none())
        {
            return Placement::Legacy;
        }

        // Below a template that matches the sink's indices, its own would have no effect. Exact patterns share hardly any
        // name with a rival, so they may outrank one instead.
        let floor =
            matching.iter().filter_map(|other| other.priority()).filter(|other| *other < wanted).max();
        let rivals = self.rivals(others).map(|rival| rival.priority().unwrap_or(0));
        let ceilings = rivals.filter(|rival| floor.is_none_or(|floor| *rival > floor + 1));
        let ceiling = ceilings.fold(wanted.saturating_add(1), u64::min);

        let overlapping = others.iter().filter(|other| self.overlap(other));
        let taken: Vec<u64> = overlapping.filter_map(InstalledTemplate::priority).collect();
        let free = (0..ceiling).rev().find(|priority| !taken.contains(priority));
        free.map_or(Placement::Legacy, Placement::Composable)
    }
}

impl InstalledTemplate {
    /// `None` for a legacy template.
    fn priority(&self) -> Option<u64> {
        match self.placement {
            Placement::Composable(priority) => Some(priority),
            Placement::Legacy => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn template(pattern: &str, placement: Placement, is_marked: bool) -> InstalledTemplate {
        let patterns = vec![pattern.to_owned()];
        InstalledTemplate {
            name: pattern.to_owned(),
            patterns,
            placement,
            is_marked,
            original_patterns: None,
        }
    }

    fn matcher(pattern: &str) -> glob::Pattern {
        glob::Pattern::new(pattern).unwrap()
    }

    /// Every name of up to eight letters `a` and `b`.
    fn names() -> impl Iterator<Item = String> {
        (1..512_u32).map(|number| format!("{number:b}")[1..].replace('0', "a").replace('1', "b"))
    }

    proptest! {
        #[test]
        fn patterns_are_compared_like_their_names(
            one in r"[ab]?(\*[ab]){0,2}[ab]?\*?",
            other in r"[ab]?(\*[ab]){0,2}[ab]?\*?",
        ) {
            let first = matcher(&one);
            let second = matcher(&other);
            let shared = names().any(|name| first.matches(&name) && second.matches(&name));
            prop_assert_eq!(overlaps(&one, &other), shared);

            for name in names() {
                prop_assert_eq!(covers(&one, &name), first.matches(&name), "{}", name);
            }
            prop_assert!(!covers(&one, &other) || names().all(|name| first.matches(&name) || !second.matches(&name)));
        }
    }

    #[test]
    fn a_template_ranks_below_those_of_other_writers() {
        use Placement::{Composable, Legacy};
        let daily = IndexNames {
            patterns: vec!["logs-20*.*.15".into()],
            today: Some("logs-2026.01.15".into()),
            is_data_stream: false,
        };
        let by_field = IndexNames { patterns: vec!["logs-app-*".into()], today: None, is_data_stream: false };

        for (names, other, expected) in [
            (&daily, template("logs-web-*", Composable(0), false), Composable(200)),
            (&daily, template("logs-*-*", Composable(100), false), Composable(99)),
            (&daily, template("logs-*", Composable(100), false), Composable(200)),
            (&daily, template("logs-*", Composable(200), false), Composable(199)),
            (&daily, template("logs-*", Composable(200), true), Composable(201)),
            (&daily, template("logs-*", Legacy, false), Legacy),
            (&by_field, template("*", Composable(5), false), Composable(4)),
            (&by_field, template("logs-*", Composable(10), true), Composable(11)),
            (&by_field, template("logs-app-errors-*", Composable(10), true), Composable(9)),
            (&by_field, template("logs-app-audit", Composable(0), false), Legacy),
            (&by_field, template("logs-*", Legacy, false), Legacy),
        ] {
            assert_eq!(names.place(std::slice::from_ref(&other)), expected, "{names:?} beside {other:?}");
        }

        let shadowing =
            [template("logs-*", Composable(1), false), template("logs-*-*", Composable(0), false)];
        assert_eq!(daily.place(&shadowing), Composable(200));
    }
}
