use super::*;

fn read(text: &str) -> (Option<Node>, Vec<String>) {
    let mut diags = Diags::default();
    let node = parse(text, 0, &mut diags);
    let found = diags.findings.iter().map(|f| format!("{}: {}", &text[f.range.clone()], f.message)).collect();
    (node, found)
}

#[test]
fn parses_a_tree_with_locations() {
    let text = "é: 1\nlist:\n  - x y # c\n  - {d: 1.5, e: true}\nnone:\nq: \"a\\tb\"\n";
    let (node, found) = read(text);
    assert_eq!(found, Vec::<String>::new());
    let node = node.unwrap();
    assert_eq!(
        node.to_json(),
        serde_json::json!({"é": 1, "list": ["x y", {"d": 1.5, "e": true}], "none": null, "q": "a\tb"})
    );
    assert_eq!(&text[node.range.clone()], text.trim_end());
    let list = node.get("list").unwrap();
    assert_eq!(&text[list.range.clone()], "- x y # c\n  - {d: 1.5, e: true}".trim_start_matches("- "));
    let NodeValue::List(items) = &list.value else { panic!() };
    assert_eq!(&text[items[0].range.clone()], "x y");
    assert_eq!(&text[items[1].range.clone()], "{d: 1.5, e: true}");
    assert_eq!(&text[node.get("q").unwrap().range.clone()], "\"a\\tb\"");
}

#[test]
fn json_is_read_too() {
    let (node, found) = read("{\"a\": [1, -2, 1e3, null, \"x\\u00e9\"], \"b\": {}}");
    assert!(found.is_empty());
    assert_eq!(node.unwrap().to_json(), serde_json::json!({"a": [1, -2, 1e3, null, "xé"], "b": {}}));
}

#[test]
fn unsupported_yaml_is_reported_with_its_location() {
    for (text, finding) in [
        ("a: 1\nb: 2\na: 3", "a: duplicate key `a`"),
        ("a: *x", "*: no anchor of this name precedes the alias"),
        ("a: &x [*x]", "*x: an alias cannot be inside its own anchor"),
        ("a: &x [1]\n*x : 2", "*x: a key must be text"),
        ("a:\u{a0}1\n\n# c\nb: 2", "\u{a0}: a no-break space (U+00A0) is not a space in YAML"),
        ("a: 1\nb:\u{202f}2\n", "\u{202f}: a no-break space (U+202F) is not a space in YAML"),
        ("a:\n\u{a0} b: 1", "\u{a0}: a no-break space (U+00A0) is not a space in YAML"),
        ("a: {b:\u{a0}[1]}", "\u{a0}: a no-break space (U+00A0) is not a space in YAML"),
        ("a: json\u{200b}", "\u{200b}: a zero-width space (U+200B) is not a space in YAML"),
        ("// first\na: 1", "//: `//` does not start a comment"),
        ("a: out.log // why", "//: `//` does not start a comment"),
        ("{\n\"a\": \"b\" // why\n}", "//: `//` does not start a comment"),
        ("a: !!str 1", "!!str 1: tags are not supported"),
        ("a: 1\n---\nb: 1", "---: a pipeline file must contain only one document"),
        ("a:\n\t- b", "-: a tab in the indentation"),
        ("a: {f: x in [1]}", "[: `,` `[` `]` `{` `}` end an unquoted value here"),
        ("a: format(\"{b}: {c}\")", ":: `: ` ends an unquoted value, even between its inner quotes"),
        ("a: \"v\" + b", "+: the value continues after its closing quote"),
        ("a: b: c", ":: unexpected `:`"),
        ("a: \"x", "\": a quote is not closed"),
        ("a: \"\\q\"", "\": invalid YAML escape"),
        ("a: @x", "@: a value cannot begin with this character"),
        ("a: [1, 2", "[: a `[` or `{` is not closed"),
        ("é: {b: [1]\n\n", "{: a `[` or `{` is not closed"),
        ("[a]: 1", "[: a key must be text"),
        ("", ": the file is empty"),
        ("# only a comment\n", ": the file is empty"),
        ("<<: 1", "1: cannot merge a whole number"),
    ] {
        let (_, found) = read(text);
        assert_eq!(found, [finding.to_owned()], "{text:?}");
    }
}

#[test]
fn spaces_and_slashes_that_may_be_meant_are_not_reported() {
    let text = "a: 5\u{a0}km\nb: m contains \" // \u{a0}\"\nc: 'x // y'\nd: http://h//p # \u{a0}";
    assert_eq!(read(text).1, [""; 0]);
}

#[test]
fn aliases_copy_and_own_keys_override_merged_ones() {
    let text = "a: &a {x: 1, y: &one 1}\nb: &b\n  y: 2\n  z: 2\nc: {x: 3, <<: [*a, *b]}\nd: [*one, *b]";
    let (node, found) = read(text);
    assert_eq!(found, [""; 0]);
    let json = node.unwrap().to_json();
    assert_eq!(json["c"], serde_json::json!({"x": 3, "y": 1, "z": 2}));
    assert_eq!(json["d"], serde_json::json!([1, {"y": 2, "z": 2}]));
}

#[test]
fn aliases_cannot_multiply_size_or_depth() {
    for (aliases, message) in [(9, "expand to more than 4MiB"), (1, "too deeply nested")] {
        let level = |n: usize| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(aliases));
        let (node, found) = read(&format!("l0: &l0 x\n{}", (1..100).map(level).collect::<String>()));
        assert!(node.is_none() && found[0].ends_with(message), "{found:?}");
    }
}

#[test]
fn deep_nesting_is_rejected_without_overflow() {
    for depth in [65, 1_000, 100_000] {
        let (_, found) = read(&"[".repeat(depth));
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("too deeply nested"), "{found:?}");
    }
}

proptest::proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(text in "[a-c:\\-{}\\[\\],'\"|>#&*!</ \n\t\\\\é\u{a0}]{0,40}") {
        let mut diags = Diags::default();
        let node = parse(&text, 7, &mut diags);
        proptest::prop_assert!(node.is_some() || diags.has_errors());
        for finding in &diags.findings {
            proptest::prop_assert!(finding.range.start >= 7 && finding.range.end <= 7 + text.len());
            proptest::prop_assert!(text.get(finding.range.start - 7..finding.range.end - 7).is_some());
        }
        if let Some(node) = node {
            check_locations(&node, &text);
        }
    }
}

fn check_locations(node: &Node, text: &str) {
    assert!(text.get(node.range.start - 7..node.range.end - 7).is_some(), "{node:?} in {text:?}");
    match &node.value {
        NodeValue::Text { text: decoded, offsets, .. } => {
            assert_eq!(offsets.len(), decoded.len() + 1);
            assert!(offsets.is_sorted());
            for offset in offsets {
                assert!(text.is_char_boundary(offset - 7), "{node:?} in {text:?}");
            }
        }
        NodeValue::List(items) => items.iter().for_each(|item| check_locations(item, text)),
        NodeValue::Map(entries) => entries.iter().for_each(|(_, _, value)| check_locations(value, text)),
        _ => {}
    }
}

#[test]
fn surrogate_pairs_are_decoded_only_in_double_quotes() {
    let pair = r"\ud83d\uDE00";
    let text = format!(r#"{{"{pair}": ["é{pair}{pair}!", '{pair}', {pair}, "\\{pair}"]}} # {pair}"#);
    let node = parse(&text, 7, &mut Diags::default()).unwrap();
    assert_eq!(node.to_json(), serde_json::json!({"😀": ["é😀😀!", pair, pair, "\\😀"]}));
    check_locations(&node, &text);
    let NodeValue::List(items) = &node.get("😀").unwrap().value else { panic!() };
    let NodeValue::Text { offsets, .. } = &items[0].value else { panic!() };
    assert_eq!(offsets["é😀😀".len()], 7 + text.find('!').unwrap());
    for half in [r#"a: "\ud83d""#, r#"a: "\\ud83d\ude00""#] {
        assert_eq!(read(half).1, ["\": invalid YAML escape"]);
    }
}

#[test]
fn lines_inside_brackets_need_no_indentation() {
    let text = "a:\n  b: [\"x\", # c\n  \"y\",\n  z\n]\n  c: end\n";
    let node = read(text).0.unwrap();
    assert_eq!(node.to_json(), serde_json::json!({"a": {"b": ["x", "y", "z"], "c": "end"}}));
    assert_eq!(&text[node.get("a").unwrap().get("c").unwrap().range.clone()], "end");
    assert_eq!(read("a: [\"x\",\nb: 1\nc: 2").1, ["b: a `[` or `{` is not closed"]);
}
