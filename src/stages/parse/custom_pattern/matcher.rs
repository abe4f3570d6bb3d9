//! Finds the groups of a `pattern` or a grok pattern, by backtracking within a budget.
//!
//! * The time for a text is linear in its length.
//! * A text that exhausts the first budget goes to the regex crate. That has no look-around and no atomic groups, so for
//!   a pattern with those it only rules out a match. Otherwise a larger budget applies, and then the search is given up.
//!
//! The regex crate takes a step for each byte of a group. Here a run of one class is a single instruction.

use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::hir::{Hir, HirKind, Look, Repetition};

use super::program::{CharClass, Instruction, Program, Subpattern, first_char};
use crate::lexer::short_text::find_any;

/// Steps per byte of text. A short text counts as [`MIN_BUDGETED_BYTES`].
const FIRST_BUDGET: usize = 16;
const LAST_BUDGET: usize = 256;
const MIN_BUDGETED_BYTES: usize = 1024;

/// Limit on the alternatives that wait to be tried.
const MAX_STACK: usize = 1 << 18;

/// Size limit of the regex crate's automaton. The standard patterns for firewalls exceed its default.
const MAX_REGEX_BYTES: usize = 64 << 20;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub(super) struct Matcher {
    program: Program,
    /// Matches at least the same texts, and has the same groups unless the program has subpatterns.
    linear: Regex,
}

/// The budget ended before the search.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Exhausted;

/// The groups of the last match, and the buffer for the next search.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The start and the end of each group, then the places that loops and wildcards save.
    slots: Vec<Option<usize>>,
    stack: Vec<Backtrack>,
    /// The cells of the last CSV row that differ from their text in the record. Their places count on from the record's end.
    pub(super) cells: Vec<u8>,
}

#[derive(Debug)]
enum Backtrack {
    Resume {
        pc: usize,
        at: usize,
    },
    /// The run at `pc` ends at `at`, and may also end anywhere up to `limit`.
    Resize {
        pc: usize,
        at: usize,
        limit: usize,
    },
    Restore {
        slot: usize,
        value: Option<usize>,
    },
}

impl Groups {
    /// The place of a group that took part in the match.
    pub(super) fn get(&self, group: usize) -> Option<Range<usize>> {
        Some((*self.slots.get(2 * group)?)?..(*self.slots.get(2 * group + 1)?)?)
    }

    /// Takes the cells of a record as the groups from 1 on. A cell stays a part of the record if it can, so that masking
    /// it also masks the record.
    pub(super) fn set_cells<'c>(
        &mut self,
        record: &[u8],
        separator: u8,
        cells: impl Iterator<Item = &'c [u8]>,
    ) {
        self.cells.clear();
        self.slots.clear();
        self.slots.extend([None, None]);

        let mut at = 0;
        for cell in cells {
            let rest = &record[at..];
            let padding =
                rest.iter().take_while(|byte| **byte != separator && byte.is_ascii_whitespace()).count();
            let is_quoted = rest.get(padding) == Some(&b'"');
            let in_record = at + padding + usize::from(is_quoted);
            let doubled = if is_quoted { memchr::memchr_iter(b'"', cell).count() } else { 0 };

            let mut start = in_record;
            if doubled > 0 || !record[in_record..].starts_with(cell) {
                start = record.len() + self.cells.len();
                self.cells.extend_from_slice(cell);
            }
            self.slots.extend([Some(start), Some(start + cell.len())]);

            let end = record.len().min(in_record + cell.len() + doubled);
            at = memchr::memchr(separator, &record[end..]).map_or(record.len(), |len| end + len + 1);
        }
    }

    /// Takes the groups of a regular expression. Returns whether it matches.
    pub(super) fn read(&mut self, regex: &Regex, text: &[u8]) -> bool {
        let Some(found) = regex.captures(text) else { return false };
        self.slots.clear();
        for group in found.iter() {
            self.slots.extend([group.map(|part| part.start()), group.map(|part| part.end())]);
        }
        true
    }
}

impl Matcher {
    /// Compiles the regex crate's syntax, in which the names of groups may mark [subpatterns](Subpattern).
    pub(super) fn new(pattern: &str) -> Result<Matcher, String> {
        let parsed = regex_syntax::ParserBuilder::new().utf8(false).build().parse(pattern);
        let hir = parsed.map_err(|error| last_line(&error))?;
        let program = Program::new(&hir)?;

        let linear = if program.has_subpatterns { relaxed(&hir).to_string() } else { pattern.to_owned() };
        let linear = RegexBuilder::new(&linear).size_limit(MAX_REGEX_BYTES).build();
        Ok(Matcher { program, linear: linear.map_err(|error| last_line(&error))? })
    }

    /// Finds the leftmost match.
    pub(super) fn find(&self, text: &[u8], groups: &mut Groups) -> Result<bool, Exhausted> {
        self.search(text, 0, FIRST_BUDGET, groups).or_else(|Exhausted| {
            if !self.program.has_subpatterns {
                return Ok(groups.read(&self.linear, text));
            }
            let earliest = self.linear.find(text);
            earliest.map_or(Ok(false), |found| self.search(text, found.start(), LAST_BUDGET, groups))
        })
    }

    fn search(
        &self,
        text: &[u8],
        from: usize,
        steps_per_byte: usize,
        groups: &mut Groups,
    ) -> Result<bool, Exhausted> {
        let program = &self.program;
        groups.stack.clear();
        groups.slots.clear();
        groups.slots.resize(program.slots, None);

        let budget = steps_per_byte.saturating_mul(text.len().max(MIN_BUDGETED_BYTES));
        let mut search = Search { program, text, groups, budget };
        if from == 0
            && let Some(end) = search.run_straight()
        {
            search.groups.slots[..2].copy_from_slice(&[Some(0), Some(end)]);
            return Ok(true);
        }

        let last =
            if matches!(program.instructions[0], Instruction::Look(Look::Start)) { 0 } else { text.len() };
        for at in from..=last {
            if search.may_continue(0, at)
                && search.is_boundary(at)
                && let Some(end) = search.run(0, at, None)?
            {
                search.groups.slots[..2].copy_from_slice(&[Some(at), Some(end)]);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Literals are short, so a loop is faster than a call.
#[inline(always)]
fn has_literal(text: &[u8], at: usize, literal: &[u8]) -> bool {
    text.get(at..at + literal.len()).is_some_and(|found| found.iter().zip(literal).all(|(a, b)| a == b))
}

fn last_line(error: &dyn ToString) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

/// The pattern without look-around and groups.
fn relaxed(hir: &Hir) -> Hir {
    match hir.kind() {
        HirKind::Capture(group) => match Subpattern::of(group) {
            None | Some(Subpattern::Atomic) => relaxed(&group.sub),
            Some(_) => Hir::empty(),
        },
        HirKind::Repetition(repetition) => {
            // Printed without a group, `(?:a+)?` would become the lazy `a+?`.
            let sub = match relaxed(&repetition.sub) {
                sub if matches!(sub.kind(), HirKind::Repetition(_)) => {
                    Hir::capture(regex_syntax::hir::Capture { index: 1, name: None, sub: Box::new(sub) })
                }
                sub => sub,
            };
            Hir::repetition(Repetition { sub: Box::new(sub), ..*repetition })
        }
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(relaxed).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(relaxed).collect()),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => hir.clone(),
    }
}

struct Search<'a> {
    program: &'a Program,
    text: &'a [u8],
    groups: &'a mut Groups,
    budget: usize,
}

impl Search<'_> {
    /// Follows the first choice of each run from the start of the text, without noting the others. That suffices for most
    /// lines of a `pattern`. It ends at a branch, so any later match overwrites the groups that it has saved.
    fn run_straight(&mut self) -> Option<usize> {
        let Search { program, text, .. } = *self;
        let mut at = 0;
        for (pc, instruction) in program.instructions.iter().enumerate() {
            match instruction {
                Instruction::Save(slot) => self.groups.slots[*slot] = Some(at),
                Instruction::Literal(bytes) if has_literal(text, at, bytes) => at += bytes.len(),
                Instruction::Look(look) if self.holds(*look, at) => {}
                Instruction::Run { class, min, is_greedy, tried: Some(_), .. } => {
                    at = (0..*min).try_fold(at, |at, _| class.step(text, at))?;
                    at = match is_greedy {
                        true => text.len(),
                        false => at + find_any(&text[at..], [program.first_bytes[pc + 1].as_single()?])?,
                    };
                }
                Instruction::Run { class, min, max, is_greedy: true, .. } => {
                    (at, _) = Some(class.skip(text, at, *max)).filter(|(_, count)| count >= min)?;
                }
                Instruction::Match => break,
                _ => return None,
            }
        }
        Some(at)
    }

    /// Runs from an instruction to its `Match`, which must be at `end` if that is given. Returns the match's end.
    fn run(&mut self, mut pc: usize, mut at: usize, end: Option<usize>) -> Result<Option<usize>, Exhausted> {
        let base = self.groups.stack.len();
        let program = self.program;
        loop {
            self.spend(1)?;
            let next = match &program.instructions[pc] {
                Instruction::Match if end.is_none_or(|end| end == at) => return Ok(Some(at)),
                Instruction::Match => None,
                Instruction::Literal(bytes) => {
                    has_literal(self.text, at, bytes).then_some((pc + 1, at + bytes.len()))
                }
                Instruction::Run { class, min, max, is_greedy, tried } => {
                    self.enter_run(pc, at, class, *min..*max, *is_greedy, *tried)?
                }
                Instruction::Look(look) => self.holds(*look, at).then_some((pc + 1, at)),
                Instruction::Jump(target) => Some((*target, at)),
                Instruction::Split(first, second) if self.may_continue(*first, at) => {
                    if self.may_continue(*second, at) {
                        self.groups.stack.push(Backtrack::Resume { pc: *second, at });
                    }
                    Some((*first, at))
                }
                Instruction::Split(_, second) => Some((*second, at)),
                Instruction::Save(slot) => {
                    let value = self.groups.slots[*slot].replace(at);
                    self.groups.stack.push(Backtrack::Restore { slot: *slot, value });
                    Some((pc + 1, at))
                }
                Instruction::Repeat { slot, .. } if self.groups.slots[*slot] == Some(at) => {
                    Some((pc + 1, at))
                }
                Instruction::Repeat { start, .. } => Some((*start, at)),
                Instruction::Subpattern { kind, max_len, after } => {
                    self.run_subpattern(*kind, *max_len, pc + 1, at)?.map(|at| (*after, at))
                }
            };

            let next = if next.is_some() { next } else { self.backtrack(base)? };
            let Some(next) = next else { return Ok(None) };
            (pc, at) = next;
        }
    }

    fn backtrack(&mut self, base: usize) -> Result<Option<(usize, usize)>, Exhausted> {
        while self.groups.stack.len() > base
            && let Some(entry) = self.groups.stack.pop()
        {
            match entry {
                Backtrack::Restore { slot, value } => self.groups.slots[slot] = value,
                Backtrack::Resume { pc, at } => return Ok(Some((pc, at))),
                Backtrack::Resize { pc, at, limit } => {
                    let Instruction::Run { class, .. } = &self.program.instructions[pc] else { continue };
                    let Some(at) = self.resize(class, at, limit) else { continue };
                    if let next @ Some(_) = self.end_run(pc, class, at, limit)? {
                        return Ok(next);
                    }
                }
            }
        }
        Ok(None)
    }

    #[inline(always)]
    fn enter_run(
        &mut self,
        pc: usize,
        at: usize,
        class: &CharClass,
        counts: Range<usize>,
        is_greedy: bool,
        tried: Option<usize>,
    ) -> Result<Option<(usize, usize)>, Exhausted> {
        let (shortest, count) = class.skip(self.text, at, counts.start);
        self.spend(count)?;
        if count < counts.start {
            return Ok(None);
        }

        let longest = if let Some(slot) = tried {
            let earliest = &mut self.groups.slots[slot];
            if earliest.is_some_and(|earliest| earliest <= shortest) {
                return Ok(None);
            }
            earliest.replace(shortest).unwrap_or(self.text.len())
        } else if !is_greedy && counts.end == usize::MAX {
            self.text.len()
        } else {
            let (longest, count) = class.skip(self.text, shortest, counts.len());
            self.spend(count)?;
            longest
        };
        if is_greedy {
            self.end_run(pc, class, longest, shortest)
        } else {
            self.end_run(pc, class, shortest, longest)
        }
    }

    /// Ends a run at the first place from `first` to `limit` at which the next instruction may match.
    #[inline(always)]
    fn end_run(
        &mut self,
        pc: usize,
        class: &CharClass,
        first: usize,
        limit: usize,
    ) -> Result<Option<(usize, usize)>, Exhausted> {
        let mut at = first;
        if class.has_all
            && first < limit
            && let Some(next) = self.program.first_bytes[pc + 1].as_single()
        {
            at = find_any(&self.text[first..limit], [next]).map_or(limit, |length| first + length);
        }
        while !self.may_continue(pc + 1, at) {
            let Some(next) = self.resize(class, at, limit) else {
                return self.spend(at.abs_diff(first)).map(|()| None);
            };
            at = next;
        }

        self.spend(at.abs_diff(first))?;
        if at != limit {
            self.groups.stack.push(Backtrack::Resize { pc, at, limit });
        }
        Ok(Some((pc + 1, at)))
    }

    /// Moves the end of a run by one character towards `limit`.
    #[inline(always)]
    fn resize(&self, class: &CharClass, at: usize, limit: usize) -> Option<usize> {
        if at < limit {
            return class.step(self.text, at);
        }
        (limit..at).rfind(|at| *at == limit || !class.has_wide_chars() || self.is_boundary(*at))
    }

    /// Returns the place after the subpattern. A later failure undoes its groups, but tries none of its alternatives.
    fn run_subpattern(
        &mut self,
        kind: Subpattern,
        max_len: usize,
        pc: usize,
        at: usize,
    ) -> Result<Option<usize>, Exhausted> {
        let base = self.groups.stack.len();
        let looks_behind = matches!(kind, Subpattern::Behind | Subpattern::NotBehind);
        let earliest = if looks_behind { at.saturating_sub(max_len) } else { at };
        let mut end = None;
        for start in (earliest..=at).rev() {
            self.spend(1)?;
            if self.may_continue(pc, start) && self.is_boundary(start) {
                end = self.run(pc, start, looks_behind.then_some(at))?;
            }
            if end.is_some() {
                break;
            }
        }
        self.groups
            .stack
            .extract_if(base.., |entry| !matches!(entry, Backtrack::Restore { .. }))
            .for_each(drop);

        Ok(match kind {
            Subpattern::Atomic => end,
            Subpattern::Ahead | Subpattern::Behind => end.map(|_| at),
            Subpattern::NotAhead | Subpattern::NotBehind => end.is_none().then_some(at),
        })
    }

    fn holds(&self, look: Look, at: usize) -> bool {
        match look {
            Look::Start => at == 0,
            Look::End => at == self.text.len(),
            Look::StartLF => at == 0 || self.text[at - 1] == b'\n',
            Look::EndLF => self.text.get(at).is_none_or(|next| *next == b'\n'),
            _ => {
                let previous = (at.saturating_sub(4)..at).rfind(|at| self.is_boundary(*at));
                let is_edge = previous.is_some_and(|at| self.is_word(at)) != self.is_word(at);
                is_edge == (look == Look::WordUnicode)
            }
        }
    }

    fn is_word(&self, at: usize) -> bool {
        match self.text.get(at) {
            Some(byte @ ..0x80) => regex_syntax::is_word_byte(*byte),
            Some(_) => regex_syntax::is_word_character(first_char(&self.text[at..]).0),
            None => false,
        }
    }

    /// Whether a character starts here.
    #[inline(always)]
    fn is_boundary(&self, at: usize) -> bool {
        at == 0 || !matches!(self.text.get(at), Some(0x80..0xc0))
    }

    #[inline(always)]
    fn may_continue(&self, pc: usize, at: usize) -> bool {
        self.text.get(at).is_none_or(|next| self.program.first_bytes[pc].has(*next))
    }

    #[inline(always)]
    fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.budget = self.budget.checked_sub(steps).ok_or(Exhausted)?;
        if self.groups.stack.len() > MAX_STACK { Err(Exhausted) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Engines disagree about a loop whose turn is empty, so each turn takes a character.
    fn patterns() -> impl Strategy<Value = String> {
        let counts = r"(|[*+?]\??|\{2\}|\{1,2\}\??)";
        let atom = (r"a|b|é|\.|\(\?s:\.\)|\(\?s:\.\)|\[\^a\]|\[ab\]|\\w|\\s", counts, r"|||||\^|\$|\\b|\\B");
        let atom = atom.prop_map(|(class, count, look)| format!("{class}{count}{look}"));
        atom.prop_recursive(3, 12, 2, move |inner| {
            prop_oneof![
                (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a})({b})")),
                (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a}|{b})")),
                (inner, counts).prop_map(|(a, count)| format!("([ab]{a}){count}")),
            ]
        })
    }

    proptest! {
        #[test]
        fn groups_are_those_of_the_regex_crate(pattern in patterns(), texts in prop::collection::vec("[aabé \n]{0,10}", 20)) {
            let pattern = format!("(?m)({pattern})");
            let matcher = Matcher::new(&pattern).unwrap();
            let regex = regex::Regex::new(&pattern).unwrap();
            let wider = Regex::new(&relaxed(&regex_syntax::parse(&pattern).unwrap()).to_string()).unwrap();
            for text in texts {
                let mut groups = Groups::default();
                let is_found = matcher.search(text.as_bytes(), 0, LAST_BUDGET, &mut groups).unwrap();
                let own = is_found.then(|| Vec::from_iter((1..regex.captures_len()).map(|group| groups.get(group))));
                let expected = regex.captures(&text).map(|all| Vec::from_iter(all.iter().skip(1).map(|group| Some(group?.range()))));

                prop_assert_eq!(own, expected, "{:?}", text);
                prop_assert!(!is_found || wider.is_match(text.as_bytes()));
            }
        }
    }
}
