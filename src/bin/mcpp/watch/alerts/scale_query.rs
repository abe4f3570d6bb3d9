//! The PromQL in a group's `scale_trigger`. It reads the same series as the rules.

use super::known_metrics::KnownMetrics;
use super::promql::{Query, QueryError};
use mcpp::base::config::suggest;

/// Checks a trigger, and returns its text. The error has a message and its place.
pub fn check(text: &str) -> Result<String, (String, std::ops::Range<usize>)> {
    compile(text).map(|query| query.text().to_owned()).map_err(|error| (error.message, error.span))
}

/// Parses an expression over the built-in metrics.
pub fn compile(text: &str) -> Result<Query, QueryError> {
    let (mut query, metrics) = (Query::parse(text)?, KnownMetrics::new(&[], &[]));
    if let Some(unknown) = query.selectors().iter().find(|one| metrics.get(&one.metric).is_none()) {
        let near = suggest::near_miss(&unknown.metric, metrics.sampled_names());
        let near = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        return Err(QueryError {
            message: format!("unknown metric `{}`{near}", unknown.metric),
            span: unknown.span.clone(),
        });
    }
    match query
        .resolve_labels(&|name| metrics.describe(name), &|name| metrics.stored(name))
        .into_iter()
        .next()
    {
        Some(missing) => Err(missing.error),
        None => Ok(query),
    }
}
