//! `--user`: looks up the user whom a part of a name means.

use super::{InputFlags, InputReader};
use crate::analyze::user_search::UserSearch;
use crate::cli::{CommandError, print_notice, usage};
use mcpp::base::text::human::blank_controls;
use mcpp::read::inputs::Inputs;
use mcpp::read::{Masking, Period, ReadOptions};

/// Reads the inputs once for the full name. `None` if no user fits.
pub(in crate::cli) fn full_name(
    name: &str,
    flags: &InputFlags,
    inputs: Inputs,
    period: Period,
    masking: Masking,
) -> Result<Option<String>, CommandError> {
    let search = UserSearch::new(name);
    let request = flags.to_request(inputs, "users", period).masking(masking).within(period);
    let read = request.without_warnings().reduce(search.clone()).check()?;
    // The command's own read reports what goes wrong.
    _ = read.run(ReadOptions::default(), &InputReader::new()?.stop);
    let found = search.finish().map_err(usage)?;
    if let Some(full) = found.as_ref().filter(|full| **full != name.to_lowercase() && !flags.quiet) {
        print_notice(&blank_controls(&format!("--user {name} means {full}")));
    }
    Ok(found)
}
