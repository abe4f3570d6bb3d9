//! The words and servers without which no record is selected, so that a reader can skip the blocks that lack them.
//!
//! Unlike the literals of the prefilter, they describe decoded text, and no stage adds to them.

use crate::base::requirement::{Requirement, fold};

/// Shorter words occur in nearly every block.
const MIN_WORD_BYTES: usize = 3;

/// Longer words are cut. The places in a word then fit the bits of a `u64`.
const MAX_WORD_BYTES: usize = 63;

/// Limit on the alternatives of one clause.
const MAX_ALTERNATIVES: usize = 256;

/// Something that a record may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchTerm {
    /// A part of its text.
    Word(Word),
    /// The name of its deployment.
    Server(String),
}

/// A part of a record's text that has no quote, backslash or run of spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The text.
    pub text: String,
    /// Whether its ASCII letters may have any case.
    pub ignores_case: bool,
}

/// A selected record has a term of every clause. Without clauses, any record may be selected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchTerms {
    clauses: Vec<Vec<SearchTerm>>,
}

impl SearchTerms {
    /// The terms of the records that contain a text.
    pub fn of_text(text: &str, ignores_case: bool) -> SearchTerms {
        let pieces =
            text.split(|letter| !is_searchable(letter, ignores_case)).flat_map(|piece| piece.split("  "));
        let pieces = pieces.map(|piece| piece[..piece.floor_char_boundary(MAX_WORD_BYTES)].trim_ascii());
        // `redact` turns numbers into zeros.
        let is_word = |piece: &&str| {
            piece.len() >= MIN_WORD_BYTES
                && piece.contains(|letter: char| !letter.is_ascii_punctuation() && !"0e ".contains(letter))
        };
        let to_clause = |piece: &str| vec![SearchTerm::Word(Word { text: piece.to_owned(), ignores_case })];
        SearchTerms { clauses: pieces.filter(is_word).map(to_clause).collect() }
    }

    /// The terms of one deployment's records.
    pub fn of_server(name: &str) -> SearchTerms {
        SearchTerms { clauses: vec![vec![SearchTerm::Server(name.to_owned())]] }
    }

    /// The terms of the records that meet all of several conditions.
    pub fn all(parts: impl IntoIterator<Item = SearchTerms>) -> SearchTerms {
        SearchTerms { clauses: parts.into_iter().flat_map(|part| part.clauses).collect() }
    }

    /// The terms of the records that meet any of several conditions.
    pub fn any(parts: impl IntoIterator<Item = SearchTerms>) -> SearchTerms {
        let best = parts.into_iter().map(|part| part.clauses.into_iter().max_by_key(|clause| rarity(clause)));
        let clause = best.collect::<Option<Vec<_>>>().map(|clauses| clauses.concat());
        SearchTerms {
            clauses: Vec::from_iter(clause.filter(|terms| (1..=MAX_ALTERNATIVES).contains(&terms.len()))),
        }
    }

    /// Replaces each word by the terms that `of_word` gives for it.
    pub fn map_words(self, of_word: fn(&str) -> SearchTerms) -> SearchTerms {
        let of_term = |term| match term {
            SearchTerm::Word(word) => of_word(&word.text),
            SearchTerm::Server(name) => SearchTerms::of_server(&name),
        };
        SearchTerms::all(
            self.clauses.into_iter().map(|clause| SearchTerms::any(clause.into_iter().map(of_term))),
        )
    }

    /// Like [`SearchTerms::any`] for two conditions, but keeps the clauses that they share.
    pub fn or(self, other: SearchTerms) -> SearchTerms {
        let mut clauses =
            Vec::from_iter(self.clauses.iter().filter(|clause| other.clauses.contains(clause)).cloned());
        if clauses.len() < self.clauses.len().min(other.clauses.len()) {
            clauses.extend(SearchTerms::any([self, other]).clauses);
        }
        SearchTerms { clauses }
    }

    /// Also allows the records that have a word. Unlike [`SearchTerms::or`], it keeps every clause.
    pub fn allow_word(&mut self, text: &str) {
        for clause in &mut self.clauses {
            clause.push(SearchTerm::Word(Word { text: text.to_owned(), ignores_case: false }));
        }
    }

    /// Whether they rule out nothing.
    pub fn is_empty(&self) -> bool {
        self.clauses.is_empty()
    }

    /// Whether a text may have a selected record, given a test whether it may have a term.
    pub fn allow(&self, may_have: impl Fn(&SearchTerm) -> bool) -> bool {
        self.clauses.iter().all(|clause| clause.iter().any(&may_have))
    }

    /// The clause of words that is likely to be rarest.
    pub fn rarest_words(&self) -> Option<Vec<Word>> {
        let clause = self.clauses.iter().max_by_key(|clause| rarity(clause))?;
        clause
            .iter()
            .map(|term| if let SearchTerm::Word(word) = term { Some(word.clone()) } else { None })
            .collect()
    }
}

impl Requirement {
    /// The terms that every selected record has.
    pub fn to_terms(&self) -> SearchTerms {
        match self {
            Requirement::All(parts) => SearchTerms::all(parts.iter().map(Requirement::to_terms)),
            Requirement::Any(parts) => SearchTerms::any(parts.iter().map(Requirement::to_terms)),
            Requirement::Text(spelling) => SearchTerms::of_text(&spelling.to_text(), spelling.ignores_case()),
            Requirement::Pattern { parts, .. } => parts.to_terms(),
            Requirement::Server(name) => SearchTerms::of_server(name),
            // A level has too many spellings for a search.
            Requirement::Level(_) | Requirement::Stage(_) | Requirement::Unknown(_) => SearchTerms::default(),
        }
    }
}

/// Whether a log has a character of a record as UTF-8 or as a Unicode escape, and mcpp never adds it.
fn is_searchable(letter: char, ignores_case: bool) -> bool {
    match letter {
        '"' | '\\' | '*' | char::REPLACEMENT_CHARACTER => false,
        ' '..='~' => true,
        // mcpp writes signs such as `…` and `µ` itself.
        _ if !letter.is_alphabetic() || letter == 'µ' || fold(letter) != letter => false,
        _ => !ignores_case || letter.to_lowercase().eq(letter.to_uppercase()),
    }
}

/// Estimates how rare the terms of a clause are. Only an index knows servers, so any word is better.
fn rarity(clause: &[SearchTerm]) -> usize {
    let length = |term: &SearchTerm| if let SearchTerm::Word(word) = term { word.text.len() } else { 0 };
    clause.iter().map(length).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_needs_the_words_that_are_in_every_match() {
        for (pattern, expected) in [
            ("disk is full", "disk is full"),
            ("(?i)Disks", "~disks"),
            (r"order \d+ was (lost|refused)", "order"),
            ("[Tt]imeout|refused", "~timeout,refused"),
            ("timeout|.", ""),
            ("(timeout)?", ""),
            (r"größere|\*\*\*\*", ""),
            ("连接失败", "连接失败"),
        ] {
            let words = Requirement::of_pattern(pattern).to_terms().rarest_words().unwrap_or_default();
            let show = |word: &Word| format!("{}{}", if word.ignores_case { "~" } else { "" }, word.text);
            assert_eq!(Vec::from_iter(words.iter().map(show)).join(","), expected, "{pattern}");
        }
    }
}
