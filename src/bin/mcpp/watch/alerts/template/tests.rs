//! Diagnostics and limits. The integration tests compare the output with that of Prometheus.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn render(text: &str, tool: &str) -> String {
    AnnotationTemplate::parse(text).unwrap().render(&[("tool".into(), tool.into())].into(), 1_500_000.0)
}

#[test]
fn label_values_stay_text() {
    assert_eq!(render("{{ $labels.tool }} {{ $value }}", "{{ $value }}%d"), "{{ $value }}%d 1500000");
}

#[test]
fn failure_keeps_the_text_before_it() {
    let text = render("slow: {{ humanize $labels.tool }}", "x");
    assert!(text.starts_with("slow: <error expanding template: ") && text.contains("not a number"), "{text}");
}

#[test]
fn finds_the_named_labels() {
    let text = r#"é {{ $labels.a }}{{ if .Labels.b }}{{ index $labels "c" }}{{ else }}{{ print (title $.Labels.d) }}{{ end }}"#;
    let template = AnnotationTemplate::parse(text).unwrap();
    let uses: Vec<_> =
        template.label_uses().iter().map(|(name, span)| (&**name, &text[span.start - 1..span.end])).collect();
    assert_eq!(uses, [("a", ".a"), ("b", ".b"), ("c", "\"c"), ("d", ".d")]);
}

#[test]
fn mistakes_have_a_place_and_a_remedy() {
    for (text, place, message) in [
        ("é {{ $lables.tool }}", Some("$lables"), "did you mean `$labels`?"),
        ("{{ $value | humanise }}", Some("humanise"), "did you mean `humanize`?"),
        ("{{ .labels.tool }}", Some("labels"), "did you mean `Labels`?"),
        ("{{ $labels.tool.name }}", Some("name"), "has no field"),
        ("{{ if false }}{{ query \"up\" }}{{ end }}", Some("query"), "unknown function"),
        ("{{ if $x := 1 }}{{ end }}{{ $x }}", Some("$x"), "unknown variable"),
        ("{{ define \"x\" }}{{ end }}", Some("x"), "named templates"),
        ("{{ template \"main\" . }}", Some("main"), "named templates"),
        ("{{ $value humanize }}", Some(""), "expected a function"),
        ("é\né {{ $value * 2 }}", Some("*"), "write an action"),
        ("{{ if gt $value 5 }}{{ end }}", None, "`5.0`"),
        ("{{ printf \"%.0f of %s\" $value }}", None, "`%.0f`"),
        ("{{ humanize }}", None, "expects 1, got 0"),
        ("{{ match \"(\" \"\" }}", None, "regular expression"),
        (&"x".repeat(MAX_BYTES + 1), Some(""), "exceeds 4096 bytes"),
    ] {
        let error = AnnotationTemplate::parse(text).unwrap_err();
        assert!(error.message.contains(message), "{text}: {error}");
        assert_eq!(&text[error.span], place.unwrap_or(text), "{text}");
    }
}

#[test]
fn unbalanced_or_deep_actions_are_refused() {
    let deep = format!("{{{{ {}1{} }}}}", "(".repeat(2000), ")".repeat(2000));
    let chain = format!("{{{{if 0}}}}{}{{{{end}}}}", "{{else if 0}}".repeat(300));
    for text in ["{{ $value", "{{ if 1 }}a", "a{{ end }}b", "a{{ else }}b", "{{ }}", &deep, &chain] {
        assert!(AnnotationTemplate::parse(text).is_err(), "{text}");
    }
}

#[test]
fn expansion_is_bounded() {
    let long = render("a{{ $labels.tool }}", &"é".repeat(100_000));
    assert!(long.len() <= MAX_BYTES && long.ends_with("é…"));
    for (text, message) in [
        ("{{ $x := `ab` }}{{ range 60 }}{{ $x = print $x $x }}{{ end }}", "a value exceeds"),
        (&format!("{{{{ `\\` {} }}}}", "| js ".repeat(60)), "a value exceeds"),
        ("{{ range 99 }}{{ range 99 }}{{ end }}{{ end }}", "iteration"),
        ("{{ range 999999999999 }}{{ end }}", "iteration"),
    ] {
        assert!(render(text, "x").contains(message), "{text}");
    }
}

const PIECES: &[&str] = &[
    "}}",
    "{{",
    "}}{{",
    " ",
    " ",
    "$labels",
    "$value",
    ".",
    ".é",
    "é",
    "\n",
    "|",
    "(",
    ")",
    "\"",
    "'",
    "`a`",
    "1",
    "-",
    "if ",
    "range ",
    "}}{{end",
    "}}{{else",
    "printf ",
    "slice ",
    "index ",
    "humanize ",
    "$x",
    ":=",
    "/*",
    "*/",
    "\\",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn any_text_renders_or_has_an_error_within_it(pieces in prop::collection::vec(prop::sample::select(PIECES), 0..8)) {
        let text = format!("{{{{{}}}}}", pieces.concat());
        match AnnotationTemplate::parse(&text) {
            Ok(template) => prop_assert!(!template.render(&Labels::new(), f64::NAN).contains("<no value>")),
            Err(error) => prop_assert!(text.get(error.span).is_some()),
        }
    }
}
