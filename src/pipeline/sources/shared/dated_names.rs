//! Finds the files that one server has written on several days, such as `shop.log` and `shop.2026-05-03.log.gz`.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::Regex;

/// A stem, a date with any hour or counter, an extension, and any further counter and compression.
static DATED: LazyLock<Regex> = LazyLock::new(|| {
    let date =
        "20[0-9]{2}[-_.]?(?:0[1-9]|1[0-2])[-_.]?[0-3][0-9][0-9]{0,6}(?:[-_.T:](?:[0-9]{1,3}|[0-9]{6}))*Z?";
    Regex::new(&format!(
        r"^(.*?[^/0-9])(?:([0-9]*)[-_.])?{date}(\.[a-z]+)(?:\.[0-9]+)?(?:\.(?:gz|zst|xz|bz2))?$"
    ))
    .expect("the pattern is valid")
});

fn without_date(name: &str) -> Option<String> {
    let parts = name.contains("20").then(|| DATED.captures(name))??;
    Some(parts.iter().skip(1).flatten().map(|part| part.as_str()).collect())
}

/// Maps each dated name to the one without its date, if another of the names has the same.
pub(crate) fn group(names: impl Iterator<Item = String>) -> HashMap<String, String> {
    let mut families: HashMap<String, Vec<String>> = HashMap::new();
    for name in names {
        families.entry(without_date(&name).unwrap_or_else(|| name.clone())).or_default().push(name);
    }

    let mut undated = HashMap::new();
    for (family, members) in families.into_iter().filter(|(_, members)| members.len() > 1) {
        undated.extend(members.into_iter().map(|name| (name, family.clone())));
    }
    undated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_date_is_removed() {
        for (name, expected) in [
            ("a/shop.2026-05-03.log", Some("a/shop.log")),
            ("a/shop-2026-05-03.0.log.gz", Some("a/shop.log")),
            ("shop-2026-05-03T10-00-00.000.log", Some("shop.log")),
            ("shop-2_20260503.json", Some("shop-2.json")),
            ("log20260503.txt", Some("log.txt")),
            ("a/2026-05-03.log", None),
            ("run-2026-05-03/shop.log", None),
            ("shop-20260503-8080.log", None),
            ("shop-1.log", None),
            ("shop-20269999.log", None),
        ] {
            assert_eq!(without_date(name).as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn a_file_without_siblings_keeps_its_name() {
        let undated = group(["a.log", "a.2026-05-03.log", "b.2026-05-03.log"].map(String::from).into_iter());

        assert_eq!(undated["a.2026-05-03.log"], "a.log");
        assert!(!undated.contains_key("b.2026-05-03.log"));
    }
}
