//! The parameters that select lines by their content:
//!
//! | Parameter | Selects |
//! |---|---|
//! | `q` | See [`Search`] |
//! | `where` | An expression; it repeats, and all must hold |
//! | `level` | A level or `none`; it repeats |
//! | `error`, `tool`, `frame` | The records of a report's error group |

use super::params::Params;
use super::problem::Problem;
use super::search::{Search, compile_condition};
use crate::analyze::group_selector::GroupSelector;
use mcpp::base::event::{Event, Level};
use mcpp::pipeline::expr::{EvalScratch, Expr};
use mcpp::pipeline::skipping::SearchTerms;

const MAX_CONDITIONS: usize = 50;

/// The default selects all lines.
#[derive(Clone, Default)]
pub(super) struct Criteria {
    pub(super) search: Search,
    conditions: Vec<Expr>,
    levels: Vec<Option<Level>>,
    group: Option<GroupSelector>,
}

impl Criteria {
    pub(super) fn new(params: &Params, search: Search) -> Result<Criteria, Problem> {
        if params.all("where").count() > MAX_CONDITIONS {
            return Err(
                Problem::invalid(format!("more than {MAX_CONDITIONS} filters")).with_help("remove some")
            );
        }

        let owned = |name| params.get(name).map(str::to_owned);
        Ok(Criteria {
            search,
            conditions: params.all("where").map(parse_condition).collect::<Result<_, _>>()?,
            levels: params.all("level").map(parse_level).collect::<Result<_, _>>()?,
            group: owned("error").map(|pattern| GroupSelector {
                pattern,
                tool: owned("tool"),
                frame: owned("frame"),
            }),
        })
    }

    /// The criteria of a request for lines, whose search has no steps.
    pub(super) fn for_lines(params: &Params) -> Result<Criteria, Problem> {
        Criteria::new(params, Search::from_params(params).for_lines()?)
    }

    pub(super) fn matches(&self, event: Event<'_>, scratch: &mut EvalScratch) -> bool {
        (self.levels.is_empty() || self.levels.contains(&event.row().level))
            && self.conditions.iter().all(|condition| condition.eval(event.batch, event.index, scratch))
            && self.group.as_ref().is_none_or(|group| group.matches(&event))
            && self.search.matches(event, scratch)
    }

    /// The fields that the user has named in a condition.
    pub(super) fn field_names(&self) -> Vec<String> {
        self.search
            .condition()
            .into_iter()
            .flat_map(Expr::field_names)
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    /// The terms of the exported lines that meet the criteria.
    pub(super) fn index_terms(&self) -> SearchTerms {
        SearchTerms::all(self.conditions.iter().map(Expr::search_terms).chain([self.search.index_terms()]))
    }
}

fn parse_condition(text: &str) -> Result<Expr, Problem> {
    let invalid = |problem: Problem| {
        Problem::invalid(format!("where: {}", problem.error)).with_help("remove this filter")
    };
    compile_condition(text).map(|(condition, _)| condition).map_err(invalid)
}

fn parse_level(text: &str) -> Result<Option<Level>, Problem> {
    match Level::parse(text.as_bytes()) {
        _ if text == "none" => Ok(None),
        None => Err(Problem::invalid("level: write TRACE, DEBUG, INFO, WARN, ERROR, FATAL or none")),
        level => Ok(level),
    }
}
