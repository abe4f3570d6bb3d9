use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::base::event::{Batch, Cell, FieldType, PartitionId, Presence, Row, Schema, Span, Text, Value};
use crate::pipeline::expr::json_builder::JsonBuilder;

fn schema(open: bool) -> Schema {
    let mut schema = Schema::default();
    schema.open = open;
    for field in [Field::MESSAGE, Field::TIMESTAMP] {
        schema.set_known(field, Presence::Always, "source");
    }
    for field in [Field::LEVEL, Field::LEVEL_TEXT, Field::LOGGER] {
        schema.set_known(field, Presence::Maybe, "parse");
    }
    for field in [Field::TOOL_NAME, Field::TOOL_CALL, Field::TOOL_DURATION] {
        schema.set_known(field, Presence::Maybe, "extract");
    }
    schema.set(Field::named("status"), FieldType::Int, Presence::Maybe, "parse");
    schema.set(Field::named("size"), FieldType::Bytes, Presence::Maybe, "parse");
    schema
}

fn problems(text: &str, open: bool) -> Vec<String> {
    let found = match Expr::parse(text) {
        Ok(expr) => expr.check(&schema(open)),
        Err(problems) => problems,
    };
    let help = |p: &ExprError| p.help.clone().map(|help| format!(" ({help})")).unwrap_or_default();
    found.iter().map(|p| format!("{}: {}{}", &text[p.range.clone()], p.message, help(p))).collect()
}

/// A batch of one row, with escapes in the message and JSON record fields.
fn batch() -> Batch {
    let partition = PartitionId {
        key: "a/b".into(),
        name: "b".into(),
        path: None,
        identity: crate::base::event::Identity::Stream,
        origin: crate::base::event::SharedOrigin::new(crate::base::event::Origin {
            deployment: Some("mcp-demo".into()),
            ..Default::default()
        }),
    };
    let mut batch = Batch::new(Arc::new(partition), Text::default());
    let message = batch.text.push(br#"quota \"exceeded\" for read_file"#).escaped(true);
    let row = Row {
        raw: message,
        message,
        level: Some(Level::Warn),
        timestamp: 1_769_532_420_000_000_000,
        fields_len: 5,
        ..Row::default()
    };
    batch.rows.push(row);
    let mut pair = |key: &str, value: &str| {
        let (key, text) = (batch.text.push(key.as_bytes()), batch.text.push(value.as_bytes()));
        batch.pairs.push(crate::base::event::RecordField { key, value: Cell::Text(text) });
    };
    pair("code", "500");
    pair("took", "1.5s");
    pair("sev", "warning");
    pair("id", "9");
    let key = batch.text.push(b"user");
    let object = batch.text.push(br#"{"id":7,"big":true}"#);
    batch.pairs.push(crate::base::event::RecordField { key, value: Cell::Json(object) });
    batch.set(0, Field::TOOL_DURATION, Cell::Duration(66_000_000));
    batch.set(0, Field::TOOL_CALL, Cell::Bool(true));
    batch.set(0, Field::named("status"), Cell::Int(503));
    batch.set(0, Field::named("size"), Cell::Bytes(5 << 20));
    batch.set(0, Field::TOOL_NAME, Cell::Text(Span::EMPTY));
    batch
}

#[test]
fn conditions_evaluate_correctly() {
    let (batch, mut scratch) = (batch(), EvalScratch::default());
    for (text, expected) in [
        ("level >= WARN", true),
        ("level > WARN", false),
        ("level == 'warning'", true),
        ("level = WARNING", true),
        ("level in [ERROR, WARN]", true),
        ("level not in [ERROR, FATAL]", true),
        ("not level >= ERROR", true),
        (r#"message contains "\"exceeded\"""#, true),
        ("message contains 'nothing'", false),
        ("message starts_with 'quota' and message ends_with 'read_file'", true),
        (r#"message matches "quota.*\bread_\w+$""#, true),
        ("deployment == \"mcp-demo\"", true),
        ("tool.duration > 50ms and tool.duration < 0.1s", true),
        ("tool.duration > 1m", false),
        ("tool.call", true),
        ("not tool.call or status == 1", false),
        ("exists(tool.name) and not exists(tool.error)", true),
        ("status >= 500", true),
        ("status == 503.0", true),
        ("status in [1, 503]", true),
        ("size > 4MiB and size < 6MB", true),
        ("code == 500 and code == \"500\" and code < 500.5", true),
        ("code < 10000000000000000000 and status < 10000000000000000000", true),
        ("took > 1s and took < 2s", true),
        ("sev >= WARN", true),
        ("user.id == 7 and user.big", true),
        ("`user.id` > 6", true),
        // Record fields whose names clash with built-in fields.
        ("record.id == 9 and record.user.id == 7 and exists(record.code)", true),
        ("id == 9 or exists(record.level) or exists(record.record.id)", false),
        ("timestamp >= 2026-01-27 and timestamp < '2026-01-28'", true),
        // A missing field makes every comparison false; `not` inverts that.
        ("nothing == 1", false),
        ("nothing != 1", true),
        ("nothing == '' and not nothing != '' and nothing in [1, ''] and nothing == (other)", true),
        ("nothing not in [1]", true),
        ("not nothing == 1", true),
        // `and` binds tighter than `or`, `not` tighter than both.
        ("level == FATAL and level == FATAL or level == WARN", true),
        ("level == WARN or level == FATAL and level == FATAL", true),
        ("(level == WARN or level == FATAL) and level == FATAL", false),
        ("not level == WARN or level == WARN", true),
        ("not (level == WARN or level == FATAL)", false),
    ] {
        let expr = Expr::parse(text).unwrap_or_else(|problems| panic!("{text}: {problems:?}"));
        assert_eq!(expr.eval(&batch, 0, &mut scratch), expected, "{text}");
    }
}

#[test]
fn errors_are_reported_with_location_and_help() {
    for (text, expected) in [
        ("", ": a condition is missing (a condition is `field op value`, such as level >= WARN)"),
        (
            "level >= ",
            ": a value is missing (write text in quotes, or a number, level, duration, size or time)",
        ),
        ("level >= WARM", "WARM: `WARM` is not a level (did you mean `WARN`?)"),
        (
            "tool.name == read_file",
            "read_file: `read_file` is text and needs quotes (quote it: \"read_file\")",
        ),
        (
            "message contains quota exceeded",
            "quota exceeded: `quota` is text and needs quotes (quote it: \"quota exceeded\")",
        ),
        (
            "used > quota",
            "quota: `quota` is text and needs quotes (write (quota) for the field, or \"quota\" for the text)",
        ),
        ("message == 'x", "'x: a quote is not closed (close it)"),
        ("(level >= WARN", "(: `(` is not closed (close it)"),
        ("level >= WARN)", "): `)` without `(` (remove it)"),
        ("level >= WARN && status == 1", "&&: `&&` is not an operator (write `and`)"),
        ("level >= WARN OR status == 1", "OR: `OR` is not an operator (write `or`)"),
        ("!tool.call", "!: `!` is not an operator (write `not`)"),
        ("message =~ 'x'", "=~: `=~` is not an operator (write `matches`)"),
        (
            "message startswith 'x'",
            "startswith: `startswith` is not an operator (did you mean `starts_with`?)",
        ),
        ("message like 'x'", "like: `like` is not an operator (did you mean `contains`?)"),
        (
            "'x' == message",
            "'x' == message: a condition must start with a field (write the field on the left, as in level >= WARN)",
        ),
        (
            "tool.duration > 5mn",
            "5mn: unknown unit 'mn' (write 500ms, 30s, 5m, 24h or 512KiB, 4MiB; quote text)",
        ),
        (
            "timestamp > 2026-13-01",
            "2026-13-01: `2026-13-01` is not a time (write 2026-01-27 or 2026-01-27T16:47Z)",
        ),
        ("level in WARN", "WARN: `in` takes a list (write a list, as in level in [WARN, ERROR])"),
        ("level in [WARN", "[: `[` is not closed (write a list, as in level in [WARN, ERROR])"),
        ("level in []", ": a value is missing (write a list, as in level in [WARN, ERROR])"),
        ("level == [WARN]", "[WARN]: a list is only allowed after `in` (write `in`)"),
        ("exists tool.name", "exists tool.name: `exists` takes one field (write exists(tool.name))"),
        ("message matches '('", "'(': not a regular expression: unclosed group"),
        ("level >= WARN status == 1", "status == 1: unexpected input"),
    ] {
        assert_eq!(problems(text, true), [expected.to_owned()], "{text}");
    }
}

#[test]
fn one_run_reports_every_error() {
    let text = "level >= WARM and (message = quota or tool.duration > 5mn) or exists(a b) and 5 == x";
    assert_eq!(problems(text, true).len(), 5, "{:#?}", problems(text, true));
}

#[test]
fn types_are_checked_against_the_schema() {
    for (text, expected) in [
        (
            "tool.duration == \"fast\"",
            "\"fast\": `tool.duration` is a duration and cannot be compared with the text \"fast\" (write tool.duration > 500ms)",
        ),
        (
            "tool.duration > 5",
            "5: `tool.duration` is a duration and cannot be compared with the number 5 (write tool.duration > 500ms)",
        ),
        ("tool.nmae == \"x\"", "tool.nmae: no field `tool.nmae` (did you mean `tool.name`?)"),
        (
            "level == \"loud\"",
            "\"loud\": `level` is a level and cannot be compared with the text \"loud\" (write level >= WARN)",
        ),
        (
            "level contains \"WARN\"",
            "contains: `contains` needs text, but `level` is a level (write level in [WARN, ERROR], or use level.text, the level as written)",
        ),
        (
            "tool.name",
            "tool.name: `tool.name` is text, not true or false (compare it, or write exists(tool.name))",
        ),
        ("tool.call > true", ">: `tool.call` is true or false and has no order (write ==)"),
        ("message contains 5", "5: `contains` takes text (quote it)"),
        (
            "host == \"x\"",
            "host: no source or earlier stage sets `host` (put `enrich: { host: true }` before it)",
        ),
        (
            "frobnicate == 1",
            "frobnicate: no field `frobnicate` (expected one of: message, timestamp, level, level.text, logger, tool.name, tool.call, tool.duration, status, size)",
        ),
    ] {
        assert_eq!(problems(text, false), [expected.to_owned()], "{text}");
    }
}

#[test]
fn open_schema_allows_unknown_fields_and_warns_about_typos() {
    assert_eq!(problems("user.id == 7 and frobnicate == 'x'", true), Vec::<String>::new());
    let expr = Expr::parse("tool.nmae == 'x'").unwrap();
    let found = expr.check(&schema(true));
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].severity, crate::base::config::diagnostic::Severity::Warning);
}

#[test]
fn every_matching_record_contains_a_required_literal() {
    let made_by = |kind: &str| {
        (kind == "extract").then(|| crate::pipeline::skipping::RequiredLiterals::texts(&["tools/call"]))
    };
    for (text, expected) in [
        ("level >= ERROR", Ok("level ERROR, level FATAL")),
        ("level == WARN and message contains 'quota exceeded'", Ok("\"quota exceeded\"")),
        ("level == WARN or message contains 'quota exceeded'", Ok("\"quota exceeded\", level WARN")),
        ("message matches 'foo(bar|bazz)+'", Ok("\"foo\"")),
        ("message matches '.*needle.*'", Ok("\"needle\"")),
        ("level >= ERROR or exists(tool.name)", Ok("\"tools/call\", level ERROR, level FATAL")),
        ("own == 'value'", Ok("\"value\"")),
        ("not message contains 'quota'", Err("`not` matches records that lack a literal")),
        ("message contains 'x'", Err("\"x\" is too short, or may be escaped")),
        ("message != 'quota'", Err("a record without `message` matches")),
        ("deployment == 'mcp-demo'", Err("`deployment` may be a field of any record")),
        ("status == 500", Err("`status` is compared with a value that can be written in many ways")),
        ("message matches '.*'", Err("no literal is in every match of `.*`")),
        ("timestamp > 2026-01-27", Err("`timestamp` comes from `source`, not from the text")),
    ] {
        let found = Expr::parse(text)
            .unwrap()
            .requirement(Upstream { schema: &schema(true), stage_literals: &made_by })
            .to_literals()
            .map(|n| n.to_string());
        assert_eq!(found, expected.map(str::to_owned).map_err(str::to_owned), "{text}");
    }
}

/// The value of an expression as JSON; `null` if it is missing.
fn computed(text: &str) -> String {
    let expr = ValueExpr::from(Expr::parse(text).unwrap_or_else(|problems| panic!("{text}: {problems:?}")));
    let (ty, problems) = expr.check(&schema(true));
    assert!(problems.iter().all(|problem| problem.severity == Severity::Warning), "{text}: {problems:?}");
    let (batch, mut scratch, mut out) = (batch(), EvalScratch::default(), Vec::new());
    let value = expr.eval(&batch, 0, &mut scratch);
    if let Some((ty, found)) = ty.zip(value.map(value::type_of)) {
        assert!(ty == found || (ty, found) == (FieldType::Float, FieldType::Int), "{text}: {ty}, {found}");
    }
    JsonBuilder::list(&mut out).push(value.unwrap_or(Value::Missing));
    String::from_utf8(out.split_off(1)).unwrap()
}

#[test]
fn the_example_of_every_function_gives_its_result() {
    for function in functions::FUNCTIONS {
        let (example, result) = function.example;
        assert!(example.contains(function.name));
        assert_eq!(computed(example), result, "{example}");
    }
}

#[test]
fn values_are_computed() {
    for (text, expected) in [
        ("1+2*3 - 4 % 3", "6"),
        ("10 - 3 - -2", "9"),
        ("[7%2, 7 % 2, 7% 2, 7 %2, 7%(2), 7%-2, 507%code]", "[1,1,1,1,1,1,7]"),
        ("[1%, 1.1%, 50% * 4, 100% - 25%, if true then 5% else 6%]", "[0.01,0.011,2.0,0.75,0.05]"),
        ("(1 + 2) * -status", "-1509"),
        ("code / 200", "2.5"),
        ("took + tool.duration * 2", "1632"),
        ("size / 1MiB", "5.0"),
        ("timestamp + 1m - 2026-01-27T17:47+01:00", "60000"),
        ("user.id + '/' + level + code", r#""7/WARN500""#),
        ("(tags ?? []) + ['a', nothing] + [[1]]", r#"["a",null,[1]]"#),
        ("nothing ?? int(sev) ?? 1 + 1", "2"),
        ("if status < 400 then INFO else if status < 500 then WARN else ERROR", r#""ERROR""#),
        ("if nothing > 1 then 1 else then ?? else ?? if ?? 2", "2"),
        ("upper(split(message, ' ')[1])", r#""\"EXCEEDED\"""#),
        ("user['id'] + length(user) + length([1, [2, 3]])", "11"),
        ("slice([1, 2, 3], -2)", "[2,3]"),
        ("slice('abc', 2, 1) + slice('abc', -9, 9) + replace('d', '', 'x')", r#""abcd""#),
        ("capture(message, 'for (?P<tool>\\w+)', 'tool')", r#""read_file""#),
        ("replace_regex('ab', '(?P<x>a)', '$$${x}$1_')", r#""$aa_b""#),
        ("format('{{{user.id}}} {nothing}|{tool.duration}')", r#""{7} |66""#),
        ("length(format('{id}'))", "32"),
        ("parse_json('18446744073709551615')", "18446744073709551615"),
        ("parse_url('/a?x=%22#f')", r#"{"path":"/a","query":{"x":"\""},"fragment":"f"}"#),
        ("time('Dec 31 10:00:00', '%b %e %T')", r#""2025-12-31T10:00:00.000000000Z""#),
        ("time(1769532420.123, 's')", r#""2026-01-27T16:47:00.123000000Z""#),
    ] {
        assert_eq!(computed(text), expected, "{text}");
    }
}

#[test]
fn pattern_follows_the_message_unless_the_record_has_its_own() {
    let holds = |text, batch: &Batch| Expr::parse(text).unwrap().eval(batch, 0, &mut EvalScratch::default());
    let mut batch = batch();
    let message = batch.text.push(br"key\tabc, try 12").escaped(true);
    batch.rows[0].message = message;
    assert!(holds("pattern == 'key abc, try <*>' and not exists(pattern)", &batch));
    batch.text.stored_mut(message)[5..8].copy_from_slice(b"***");
    assert!(holds("pattern == 'key ***, try <*>'", &batch));
    batch.pairs[0].key = batch.text.push(b"pattern");
    assert!(holds("pattern == 500 and exists(pattern) and pattern(message) ends_with '<*>'", &batch));
    assert_eq!(problems("pattern contains 'x' or pattern > 5", false), [""; 0]);
}

#[test]
fn conditions_compare_computed_values() {
    for text in [
        "true and not false",
        "code / 50000 <= 1% and not code < 200% and code in [50000%] and code > -1% and code == 1500%1000",
        "lower(level) == 'warn' and status % 100 in [3]",
        "status > `code` and status == code + 3 and status == 500+3 and code != (sev)",
        "nothing ?? 'x' == 'x'",
        "'for' in split(message, ' ') and not 'x' in sev and 4 not in split('1,2', ',')",
        "message contains lower('QUOTA')",
        "exists(int(code)) and not exists(parse_json(message))",
        "int(sev) != 1",
        "time(1769532420000) == (timestamp) and time('2026-01-27 17:47:00', 'auto', '+01:00') == (timestamp)",
        "time('2026-01-27') == 2026-01-27",
        "ip_in('[::ffff:10.0.0.1]:80', '10.0.0.0/8') and not ip_in('11.0.0.1', '10.0.0.0/8')",
    ] {
        assert_eq!(computed(text), "true", "{text}");
    }
}

#[test]
fn bad_values_give_a_missing_result() {
    let growing =
        (0..8).fold("'a'".to_owned(), |inner, _| format!("replace({inner}, 'a', '{}')", "a".repeat(2000)));
    for text in [
        "status / (code - 500)",
        "status % (code - 500)",
        "9223372036854775807 + 1",
        "1e308 * 10",
        "int(1e30)",
        "float('NaN')",
        "sev * 2",
        "nothing + 'x'",
        "lower(nothing)",
        "status-1",
        "duration(code)",
        "bool(sev)",
        "time(sev)",
        "time('9999', '%Y')",
        "parse_json('{} x')",
        "parse_url(sev)",
        "ip_in(sev, '::1')",
        "capture(sev, '(x)?')",
        "[1][1]",
        "[1][-2]",
        "format_time(timestamp, '%#z')",
        &growing,
    ] {
        assert_eq!(computed(text), "null", "{text}");
    }
}

#[test]
fn mistakes_in_values_are_located() {
    for (text, expected) in [
        ("lowr(message) == 'x'", "lowr: unknown function `lowr` (did you mean `lower`?)"),
        (
            "slice(message)",
            "slice(message): wrong number of arguments for `slice` (write slice(value, start[, end]))",
        ),
        ("lower(status) == 'x'", "status: `status` is a whole number, not text"),
        ("lower(message)", "lower(message): `lower(message)` is text, not true or false"),
        ("length(message) > 5s", "5s: `length(message)` is a whole number and cannot be compared"),
        ("tool.duration + 5 > 1s", "tool.duration + 5: `+` is not defined for a duration and a whole number"),
        ("status ?? 'x' == 1", "'x': `'x'` is text, not a whole number"),
        ("contains(message, 'x')", "contains: unknown function `contains` (write message contains"),
        ("status / 0 > 1", "0: division by zero"),
        ("status -1 > 1", "-: minus needs blanks"),
        ("status + ", ": a value is missing"),
        ("logger == tools/call", "tools/call: `tools` is text and needs quotes"),
        ("if tool.call then true", "if: `if` without `else`"),
        ("capture(message, 'a') == 'x'", "'a': the pattern has no group `1`"),
        ("replace_regex(message, '(a)', '$2') == 'x'", "'$2': the pattern has no group `2`"),
        (
            "capture(message, logger) == 'x'",
            "logger: the argument `pattern` of `capture` must be text in quotes",
        ),
        ("format('a {mesage}') == 'x'", "mesage: no field `mesage` (did you mean `message`?)"),
        ("ip_in(message, ['::1', '10/8'])", "'10/8': `10/8` is not a network"),
        ("duration(status) > 1s", "status: `status` is a whole number, not a duration"),
    ] {
        let found = problems(text, false);
        assert!(found.len() == 1 && found[0].starts_with(expected), "{text}: {found:?}");
    }
}

#[test]
fn chains_have_any_length_and_nesting_has_a_limit() {
    for (link, expected) in [("1 + ", "10001"), ("user.none ?? ", "1"), ("if false then 0 else ", "1")] {
        assert_eq!(computed(&format!("{}1", link.repeat(10_000))), expected);
    }
    assert_eq!(computed(&format!("user{}", "[0]".repeat(10_000))), "null");
    assert_eq!(computed(&format!("{}1{}", "abs(".repeat(64), ")".repeat(64))), "1");
    for open in ["abs(", "[", "-", "if ", "if a then ", "exists(", "a == ("] {
        let found = problems(&format!("{}a", open.repeat(10_000)), true);
        assert!(found.len() == 1 && found[0].contains("nested more than 64"), "{open}: {found:?}");
    }
}

/// Well-formed expressions of any type.
fn any_value() -> impl Strategy<Value = String> {
    let leaf = "code|user|message|timestamp|size|took|0|-1|9223372036854775807|1e308|'(é)'|''|'%s'|'ms'|\\[1, 'a'\\]";
    leaf.prop_recursive(3, 12, 3, |inner| {
        let call = (0..functions::FUNCTIONS.len(), [inner.clone(), inner.clone(), inner.clone()], 0..3usize);
        prop_oneof![
            (inner.clone(), "[-+*/%<]|\\?\\?|in", inner).prop_map(|(a, op, b)| format!("({a}) {op} ({b})")),
            call.prop_map(|(at, arguments, omitted)| {
                let function = &functions::FUNCTIONS[at];
                let count = function.parameters.len() - omitted.min(function.optional);
                format!("{}({})", function.name, arguments[..count].join(", "))
            }),
        ]
    })
}

proptest! {
    #[test]
    fn no_damaged_value_breaks_the_evaluator(text in any_value(), cut in 0..60usize) {
        let damaged: String = text.chars().take(cut).chain(text.chars().skip(cut + 1)).collect();
        for expr in [text, damaged].iter().flat_map(Expr::parse).map(ValueExpr::from) {
            expr.check(&schema(true));
            if let Some(Value::Json(json)) = expr.eval(&batch(), 0, &mut EvalScratch::default()) {
                prop_assert!(crate::base::event::json::is_value(json));
            }
        }
    }

    #[test]
    fn no_text_breaks_the_parser(text in "(level|tool\\.name|and|or|not|in|exists|contains|if |then |else |abs|[-+*?.]|[0-9]{1,3}|ms|WARN|==|>=|[()\\[\\],\"'` é!&|=<>-]){0,16}") {
        match Expr::parse(&text) {
            Ok(expr) => { let _ = expr.check(&schema(true)); }
            Err(problems) => for problem in problems {
                prop_assert!(text.get(problem.range.clone()).is_some(), "{problem:?} in {text:?}");
            }
        }
    }

    #[test]
    fn deep_nesting_is_rejected(depth in 65usize..3000) {
        let (open, close) = ("(".repeat(depth), ")".repeat(depth));
        let (parens, nots) = (format!("{open}a{close}"), format!("{}a", "not ".repeat(depth)));
        prop_assert!(Expr::parse(&parens).is_err());
        prop_assert!(Expr::parse(&nots).is_err());
    }
}

/// A condition's tree in prefix notation.
fn tree(node: &ExprNode) -> String {
    let all = |nodes: &[ExprNode]| nodes.iter().map(tree).collect::<Vec<_>>().join(" ");
    let literal = |literal: &Literal| match &literal.value {
        LiteralValue::Text { text, .. } => format!(" {:?}", String::from_utf8_lossy(text)),
        other => format!(" {other:?}"),
    };
    match node {
        ExprNode::Or(nodes) => format!("(or {})", all(nodes)),
        ExprNode::And(nodes) => format!("(and {})", all(nodes)),
        ExprNode::Not(node) => format!("(not {})", tree(node)),
        ExprNode::Exists(name) => format!("(exists `{}`)", name.text),
        ExprNode::Is(name) => format!("`{}`", name.text),
        ExprNode::Compare(compare) => {
            let literals: String = compare.literals.iter().map(literal).collect();
            format!("({} `{}`{literals})", compare.op.as_str(), compare.subject.text)
        }
        other => format!("{other:?}"),
    }
}

/// The fixture has the conditions of the docs, tests and pipelines, with the trees that the released parser built.
#[test]
fn released_conditions_keep_their_tree() {
    let fixture = include_str!("../../../fixtures/expressions.tsv");
    assert!(fixture.lines().count() > 200);
    for (text, expected) in fixture.lines().map(|line| line.split_once('\t').unwrap()) {
        assert_eq!(Expr::parse(text).map(|expr| tree(&expr.root)), Ok(expected.to_owned()), "{text}");
    }
}
