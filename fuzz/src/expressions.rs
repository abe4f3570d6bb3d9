//! Expressions: parsing, type checking and evaluation.
//!
//! An input is an expression on the first line, and the log to evaluate it on.

use mcpp::base::event::{Value, json};
use mcpp::pipeline::expr::functions::FUNCTIONS;
use mcpp::pipeline::expr::{EvalScratch, Expr, ExprError, ValueExpr};
use mcpp::pipeline::stages::testing;

use super::{fixtures, parse_extract};

/// Errors point into the expression, computed JSON is valid, and a result does not depend on earlier ones.
pub fn check(input: &[u8]) {
    let mut lines = input.split(|byte| *byte == b'\n');
    let Some(Ok(text)) = lines.next().map(str::from_utf8) else { return };
    let assert_located = |problems: Vec<ExprError>| {
        for problem in problems {
            assert!(text.get(problem.range.clone()).is_some(), "{problem:?} in {text:?}");
        }
    };
    let condition = match Expr::parse(text) {
        Ok(condition) => condition,
        Err(problems) => return assert_located(problems),
    };
    let value = ValueExpr::from(condition.clone());
    let mut schema = testing::open_schema();
    for open in [true, false] {
        schema.open = open;
        assert_located(condition.check(&schema));
        assert_located(value.check(&schema).1);
        _ = condition
            .requirement(mcpp::pipeline::expr::Upstream { schema: &schema, stage_literals: &|_| None })
            .to_literals();
    }

    // The last record stays open, so one more line ends it.
    let mut batch = testing::batch(&lines.chain([&b"{}"[..]]).collect::<Vec<_>>());
    for stage in &*parse_extract::STAGES {
        testing::apply(stage, &mut batch);
    }
    let mut used = EvalScratch::default();
    for row in batch.alive() {
        let mut fresh = EvalScratch::default();
        assert_eq!(
            condition.eval(&batch, row, &mut used),
            condition.eval(&batch, row, &mut EvalScratch::default())
        );
        let result = value.eval(&batch, row, &mut fresh);
        assert_eq!(result, value.eval(&batch, row, &mut used));
        if let Some(Value::Json(computed)) = result {
            assert!(json::is_value(computed), "not JSON: {}", computed.escape_ascii());
        }
    }
}

/// The released conditions, and the example of every function.
pub fn seeds() -> Vec<Vec<u8>> {
    const LOG: &str = r#"{"time":"2026-01-27T16:47:30Z","level":"warn","message":"Tool 'é' failed after 5ms: \"x\"","a":-7,"b":1.5,"c":[1,"x",{"d":null}],"e":"http://h:1/p?q=1","f":"10.0.0.1"}"#;
    let released = String::from_utf8(fixtures::read("fixtures", "expressions.tsv").concat()).unwrap();
    let mut texts: Vec<String> =
        released.lines().map(|line| line.split('\t').next().unwrap().into()).collect();
    texts.push("if a % 2 == 1 then c[2].d ?? [a * b, -a / 3] else timestamp - 1h + tool.duration * 2".into());
    texts.extend(FUNCTIONS.iter().map(|function| function.example.0.into()));
    texts.iter().map(|text| format!("{text}\n{LOG}").into_bytes()).collect()
}
