//! Finds the order of the rows that have one time.

use memchr::memmem;

use crate::base::lexer::short_text::{lossy_str, split_lines};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::to_number;
use crate::pipeline::sources::shared::envelope::sampled_form::{OpenedRow, SampledForm};
use crate::pipeline::sources::shared::envelope::unwrapper::Unwrapper;

/// The starts of stack frames.
const FRAMES: [&str; 2] = ["File \"", "at "];

/// Reads a value from the first row of each piece.
fn read_rows<T>(pieces: &[&[u8]], roles: &SampledForm, read: impl Fn(&OpenedRow<'_>) -> T) -> Vec<Option<T>> {
    let mut unwrapper = Unwrapper::default();
    let mut values = Vec::new();
    for piece in pieces {
        let row = lossy_str(split_lines(piece).next().unwrap_or_default());
        values.push(roles.open(row.trim_end(), &mut unwrapper).as_ref().map(&read));
    }
    values
}

/// Sorts the rows if all have a number, and returns whether they have.
pub(super) fn sort_by_sequence(pieces: &mut Vec<&[u8]>, roles: &SampledForm) -> bool {
    let has_key =
        |name: &str| memmem::find(pieces[0], name.rsplit('.').next().unwrap_or(name).as_bytes()).is_some();
    if !roles.layout().names(Part::Sequence).any(has_key) {
        return false;
    }

    let numbers = read_rows(pieces, roles, |row| Some(row.parts.find(Part::Sequence, to_number)?.1 as u64));
    let Some(numbers) = numbers.into_iter().map(Option::flatten).collect::<Option<Vec<u64>>>() else {
        return false;
    };
    let mut numbered = Vec::from_iter(numbers.into_iter().zip(pieces.drain(..)));
    numbered.shared_sort_by_key(|(number, _)| *number);
    pieces.extend(numbered.into_iter().map(|(_, piece)| piece));
    true
}

/// Whether a stack trace or a key among the lines runs upwards; `None` if there is none.
pub(super) fn is_upside_down(pieces: &[&[u8]], roles: &SampledForm) -> Option<bool> {
    let is_anywhere = |mark: &str| pieces.iter().any(|piece| memmem::find(piece, mark.as_bytes()).is_some());
    if !["File ", "at ", "-----END "].into_iter().any(is_anywhere) {
        return None;
    }

    let lines =
        read_rows(pieces, roles, |row| (row.found.origin.clone().into_owned(), row.line().to_owned()));
    let lines = Vec::from_iter(lines.into_iter().flatten());
    let place = |mark| lines.iter().position(|(_, line)| line.contains(mark));
    if let Some((begin, end)) =
        place("-----BEGIN ").zip(place("-----END ")).filter(|(begin, end)| begin != end)
    {
        return Some(begin > end);
    }

    let is_frame = |line: &&str| FRAMES.iter().any(|start| line.trim_start().starts_with(start));
    let (origin, _) = lines.iter().find(|(_, line)| is_frame(&line.as_str()))?;
    let own =
        Vec::from_iter(lines.iter().filter(|(other, _)| other == origin).map(|(_, line)| line.as_str()));
    let (first, last) = (own.iter().position(is_frame)?, own.iter().rposition(is_frame)?);
    match own.iter().position(|line| line.starts_with("Traceback (")) {
        Some(header) => Some(header > first),
        // Python's trace ends in its exception, and the others start with it.
        None if own[first].trim_start().starts_with("File") => None,
        None => ((first == 0) != (last + 1 == own.len())).then_some(first == 0),
    }
}
