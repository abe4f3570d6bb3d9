//! Finds a field that a later stage needs, and that unwrapping would take away or move.

use crate::base::event::Field;
use crate::base::event::key_path::PathMatch;
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::place::LinePlace;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::envelope::unwrapper::Unwrapper;
use crate::pipeline::stages::fields::field_path::FieldPath;
use crate::pipeline::stages::watch::StepPaths;

/// Returns the name of such a field. The sample's `rows` have this form.
pub(super) fn find(needed: &StepPaths, form: &SampledForm, rows: &[&[u8]]) -> Option<String> {
    let needed = needed.lock();
    if let Some(name) = &form.message
        && (needed.hides_others || needed.paths.iter().any(|path| path.in_record().covers(name.as_bytes())))
    {
        return Some(name.clone());
    }
    if form.is_own_line() {
        return None;
    }

    let is_built_in = |path: &FieldPath| {
        path.field.known().is_some()
            || matches!(path.field.alias_target(), Some(Field::TIMESTAMP | Field::LEVEL))
    };
    let is_taken = |path: &&FieldPath| {
        !is_built_in(path)
            && (is_opened(path, form)
                || rows.iter().any(|row| is_lost(path.own_name(), form, &lossy_str(row))))
    };
    needed.paths.iter().find(is_taken).map(|path| path.own_name().to_owned())
}

/// Whether a path covers the line, or leads into an object whose members move, in any row that may yet come.
fn is_opened(path: &FieldPath, form: &SampledForm) -> bool {
    let matching = |name: &str| path.in_record().match_key(name.as_bytes());
    let covers = |place: &LinePlace| matches!(place, LinePlace::Field(name) if path.in_record().covers(name.as_bytes()));
    // The `log` of the Elastic Common Schema is metadata.
    let enters =
        |name: &str| name != "log" && !path.has_wildcards() && matches!(matching(name), PathMatch::Enters(_));
    form.lines.iter().any(covers)
        || form.layout().inside.iter().any(|name| matching(name) != PathMatch::Unrelated)
        || form.listed.is_some() && form.layout().names(Part::Line).any(enters)
}

/// Whether a row has a field only before it is unwrapped.
fn is_lost(name: &str, form: &SampledForm, row: &str) -> bool {
    form.has_field(row, name)
        && form
            .open(row, &mut Unwrapper::default())
            .is_some_and(|opened| opened.parts.fields.get(name).is_none() && !opened.line_has(name))
}
