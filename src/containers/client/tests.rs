use super::*;

#[test]
fn negotiates_newest_common_version() {
    let api = |text: &str| ApiVersion::parse(text).unwrap();
    for (theirs, least, agreed) in [
        ("1.41", "1.12", Some("1.41")),
        ("1.52", "1.44", Some("1.51")),
        ("1.60", "1.55", Some("1.55")),
        ("1.24", "1.12", Some("1.24")),
        ("1.22", "1.12", None),
        ("2.0", "1.24", Some("1.51")),
    ] {
        assert_eq!(negotiate_version(api(theirs), api(least)), agreed.map(api), "{theirs}");
    }
}

#[test]
fn versions_are_numbers_not_text() {
    assert!(ApiVersion::parse("1.9") < ApiVersion::parse("1.24"));
    for odd in ["", "1", "x.y", "1.-1"] {
        assert_eq!(ApiVersion::parse(odd), None, "{odd}");
    }
}
