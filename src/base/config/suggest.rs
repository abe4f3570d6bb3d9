//! "Did you mean" suggestions.

/// The candidate that `word` is most likely a typo of, if any is close enough.
///
/// Ignores case, `_`, `-` and `.`. Up to a third of the remaining letters may differ.
pub fn near_miss<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    nearest(word, &mut candidates.into_iter())
}

fn nearest<'a>(word: &str, candidates: &mut dyn Iterator<Item = &'a str>) -> Option<&'a str> {
    let normalise = |s: &str| -> String {
        s.chars().filter(|c| !matches!(c, '_' | '-' | '.')).flat_map(char::to_lowercase).collect()
    };
    let word = normalise(word);
    let allowed = (word.chars().count() / 3).max(1);
    let mut best: Option<((usize, bool), &str)> = None;
    for candidate in candidates {
        let letters = normalise(candidate);
        let distance = strsim::osa_distance(&word, &letters);
        // In a word of one or two letters, any change makes a different word.
        let near = distance == 0 || (distance <= allowed && distance * 2 < word.chars().count());
        // On a tie, prefer a candidate that starts with the word.
        let rank = (distance, !letters.starts_with(&word));
        if near && best.is_none_or(|(best_rank, _)| rank < best_rank) {
            best = Some((rank, candidate));
        }
    }
    best.map(|(_, candidate)| candidate)
}

/// Help for an unknown word: the closest candidate, else the list of all candidates.
pub fn help<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<String> {
    help_among(word, &mut candidates.into_iter())
}

fn help_among(word: &str, candidates: &mut dyn Iterator<Item = &str>) -> Option<String> {
    let all: Vec<&str> = candidates.collect();
    if let Some(near) = near_miss(word, all.iter().copied()) {
        return Some(format!("did you mean `{near}`?"));
    }
    (!all.is_empty()).then(|| format!("expected one of: {}", all.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_for_typos() {
        let all = ["level", "message", "tool.name", "tool.duration", "stream"];
        for (word, near) in [
            ("levle", Some("level")),
            ("Level", Some("level")),
            ("tool_name", Some("tool.name")),
            ("tool.nmae", Some("tool.name")),
            ("mesage", Some("message")),
            ("status", None),
            ("x", None),
        ] {
            assert_eq!(near_miss(word, all), near, "{word}");
        }
        assert_eq!(near_miss("ip", ["id"]), None);
        assert_eq!(near_miss("u1-f", ["u1-w", "u1-f2"]), Some("u1-f2"));
    }
}
