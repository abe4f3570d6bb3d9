use super::*;

fn read(text: &str) -> SearchReading {
    Search::parse(text, None).describe()
}

#[test]
fn typed_text_has_the_meaning_that_it_has_elsewhere() {
    for (text, expected) in [
        ("can't stop", r#""can't" AND "stop""#),
        (r#""a b" 'c d' "say \"x\"""#, r#""a b" AND "c d" AND "say \"x\"""#),
        ("connect() failed", r#""connect()" AND "failed""#),
        ("a b OR c", r#"("a" AND "b") OR "c""#),
        ("(a OR b) AND NOT c", r#"("a" OR "b") AND NOT "c""#),
        ("OR a OR", r#""OR" AND "a" AND "OR""#),
        (r#"-ping !"a b""#, r#"NOT "ping" AND NOT "a b""#),
        ("-32602 --force /mcp/ /a/b/", r#""-32602" AND "--force" AND "/mcp/" AND "/a/b/""#),
        ("ERROR|WARN", "/ERROR|WARN/"),
        ("was refused|timed out", "/was refused|timed out/"),
        ("ERROR|WARN -ping", r#"/ERROR|WARN/ AND NOT "ping""#),
        (r"/took \d+ ms/", r"/took \d+ ms/"),
        ("conn*ed", "/conn.*?ed/"),
        ("user=Bob", r#"lower(user) == "bob""#),
        ("-service:api", r#"NOT lower(service) == "api""#),
        (r#"project == "shop""#, r#"project == "shop""#),
        ("github/create_issue", r#""github/create_issue""#),
        ("level:error|warning", "level == ERROR OR level == WARN"),
        ("disk status >= 500", r#""disk" AND status >= 500"#),
        ("http://host/a", r#""http://host/a""#),
        ("where tool.call", "tool.call"),
        ("message matches 'a|b'", "message matches 'a|b'"),
    ] {
        assert_eq!(read(text).expression.unwrap(), expected, "{text}");
    }
}

#[test]
fn only_valid_steps_make_a_table() {
    for text in
        ["didn't work | stats count() by level", "| top 3 pattern", "stats count() | head 1", "A|B | head 1"]
    {
        assert_eq!(read(text).kind, SearchKind::Table, "{text}");
    }
    for text in ["", r#""a|b" stats"#, "12:00 | INFO | app", "| stat count() | head 1"] {
        assert_eq!(read(text).kind, SearchKind::Words, "{text}");
    }
}

#[test]
fn a_mistake_is_a_hint_with_its_place_in_the_units_of_a_browser() {
    for (text, marked) in [
        (r#"message == "😀" and tool.duration > "slow""#, r#""slow""#),
        (r#" where tool.duration > "slow" | head 1"#, r#""slow""#),
        ("😀 é | stat count()", "stat"),
    ] {
        let [start, end] = read(text).warnings[0].span.unwrap();
        assert_eq!(String::from_utf16_lossy(&Vec::from_iter(text.encode_utf16())[start..end]), marked);
    }
    for text in ["a or b", "/a(/", "/word/", "-200", "levle:error", &"a ".repeat(MAX_BYTES)] {
        assert!(!read(text).warnings.is_empty(), "{text}");
    }
}

proptest::proptest! {
    #[test]
    fn any_text_has_a_meaning(
        text in r#"(where |stats |count\(\)|level|head 1|OR|NOT|[ \t"'`|=<:/*.!()\[\]\\é😀a1-]){0,12}"#,
    ) {
        let search = Search::parse(&text, None);
        for [start, end] in search.warnings.iter().filter_map(|warning| warning.span) {
            assert!(start <= end && end <= text.encode_utf16().count());
        }
        assert!(search.steps.is_some() || text.trim().is_empty() || search.selector.is_some());
    }
}
