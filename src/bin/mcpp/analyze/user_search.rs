//! Finds the user whom a part of a name means.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, FieldDemand, Value};
use mcpp::base::text::human::blank_controls;
use mcpp::pipeline::expr::{EvalScratch, Expr, ValueExpr, quoted};
use mcpp::pipeline::sinks::shared::SummarySink;

/// The fields that may name a record's user. The first that it has counts.
pub const USER_FIELDS: [&str; 6] = ["user.id", "user.name", "enduser.id", "user_id", "userId", "user"];

/// The number of names that a message lists.
const MAX_LISTED: usize = 10;

/// How a user's name fits the asked one, from the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Exact,
    BeforeDomain,
    Part,
}

fn user_expression() -> String {
    format!("lower({})", USER_FIELDS.join(" ?? "))
}

/// The condition for the records of a user, in any case.
pub fn condition(name: &str) -> String {
    format!("{} == {}", user_expression(), quoted(&name.to_lowercase()))
}

/// The same for a name that could not be looked up, and so may lack its domain.
pub fn condition_for_any_domain(name: &str) -> String {
    format!(
        "{} matches {}",
        user_expression(),
        quoted(&format!("^{}(@|$)", regex::escape(&name.to_lowercase())))
    )
}

/// The sink of a read that collects the users who fit best.
#[derive(Clone)]
pub struct UserSearch {
    asked: String,
    user: ValueExpr,
    found: Arc<Mutex<BTreeSet<(Fit, String)>>>,
}

impl UserSearch {
    /// Looks for the users whose names have this text.
    pub fn new(asked: &str) -> UserSearch {
        let user = Expr::parse(&*user_expression()).expect("the expression is valid").into();
        UserSearch { asked: asked.to_lowercase(), user, found: Arc::default() }
    }

    fn offer(&self, name: &str) {
        let fit = match name.strip_prefix(&self.asked) {
            Some("") => Fit::Exact,
            Some(rest) if rest.starts_with('@') => Fit::BeforeDomain,
            _ if name.contains(&self.asked) => Fit::Part,
            _ => return,
        };
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        found.insert((fit, name.to_owned()));
        if found.len() > MAX_LISTED + 1 {
            found.pop_last();
        }
    }

    /// The only user who fits best, if any fits. The error lists several.
    pub fn finish(&self) -> Result<Option<String>, String> {
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let best = found.first().map(|(fit, _)| *fit);
        let mut names =
            Vec::from_iter(found.iter().filter(|(fit, _)| Some(*fit) == best).map(|(_, name)| name.as_str()));
        if names.len() <= 1 {
            return Ok(names.pop().map(str::to_owned));
        }
        if let Some(last) = names.get_mut(MAX_LISTED) {
            *last = "…";
        }
        Err(blank_controls(&format!(
            "--user {} fits several users; name one: {}",
            self.asked,
            names.join(", ")
        )))
    }
}

impl Reducer for UserSearch {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let mut scratch = EvalScratch::default();
        for row in batch.alive() {
            if let Some(Value::Text(name)) = self.user.eval(batch, row, &mut scratch) {
                self.offer(&String::from_utf8_lossy(name));
            }
        }
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl SummarySink for UserSearch {
    fn demand(&self) -> FieldDemand {
        let mut demand = FieldDemand::default();
        self.user.add_demand(&mut demand);
        demand
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_fit_wins_if_it_is_the_only_one() {
        let find = |asked: &str| {
            let search = UserSearch::new(asked);
            ["ann@a.example", "joanna", "bob", "bob@a.example", "eve@a.example", "eve@b.example"]
                .iter()
                .for_each(|name| search.offer(name));
            search.finish()
        };
        for (asked, meant) in
            [("Ann", "ann@a.example"), ("jo", "joanna"), ("bob", "bob"), ("eve@b", "eve@b.example")]
        {
            assert_eq!(find(asked), Ok(Some(meant.to_owned())));
        }
        assert_eq!(find("carol"), Ok(None));
        assert!(find("eve").unwrap_err().ends_with("eve@a.example, eve@b.example"));
    }
}
