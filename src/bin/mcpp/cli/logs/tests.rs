use clap::Parser;

use super::*;
use mcpp::read::inputs::Input;

const PIPED: LogsEnvironment = LogsEnvironment { now: 1_700_000_000_000_000_000, terminal: false };

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: LogsArgs,
}

fn parse(words: &[&str]) -> LogsArgs {
    Line::parse_from(["logs"].iter().chain(words)).args
}

fn pipeline(words: &[&str], env: LogsEnvironment) -> Value {
    let args = parse(words);
    let inputs = Inputs { list: vec![Input::Files("a.log".into())], ..Inputs::default() };
    args.to_request(inputs, args.period(env).unwrap(), env).unwrap().pipeline().clone()
}

#[test]
fn flags_become_a_pipeline() {
    let words =
        ["--filter", "ERROR|WARN", "--level", "warning", "--tool", "read\"file", "-C", "2", "-B", "1"];
    let pipeline = pipeline(&words, PIPED);
    assert_eq!(pipeline["sources"], json!({ "input": { "file": { "paths": ["a.log"] } } }));
    let filter = json!({
        "where": "level >= WARN and tool.name == \"read\\\"file\"",
        "match": "ERROR|WARN", "shown_fields": true, "before": 1, "after": 2,
    });
    assert_eq!(pipeline["stages"][2]["filter"], filter);
}

#[test]
fn fail_on_is_a_sink_that_sees_the_whole_period() {
    let shown = |pipeline: &Value| {
        pipeline["sinks"]["output"]["stages"].as_array().unwrap().last().unwrap()["filter"].clone()
    };

    let alone = pipeline(&["-f", "--reorder", "1s", "--fail-on", "level >= ERROR"], PIPED);
    assert_eq!(alone["stages"][2], Value::Null);
    assert_eq!(shown(&alone), json!({ "where": "level >= ERROR" }));
    assert_eq!(alone["sinks"]["fail_on"]["stages"][0]["filter"]["where"], "level >= ERROR");
    assert_eq!(alone["sinks"]["output"]["console"]["window"], "1s");

    let filtered =
        pipeline(&["--fail-on", "level >= ERROR", "--filter", "INFO", "--until", "2026-01-27"], PIPED);
    assert!(filtered["stages"][2]["period"].is_object());
    assert_eq!(shown(&filtered), json!({ "match": "INFO", "shown_fields": true, "also": "level >= ERROR" }));
}

#[test]
fn terminal_shows_the_last_records_by_default() {
    let terminal = LogsEnvironment { terminal: true, ..PIPED };
    for (words, env, tail) in [
        (&["github"][..], terminal, json!(100)),
        (&["github", "--tail", "7"], PIPED, json!(7)),
        (&["github"], PIPED, Value::Null),
        (&["-"], terminal, Value::Null),
        (&["github", "--since", "24h"], terminal, Value::Null),
        (&["github", "--tail", "all"], terminal, Value::Null),
    ] {
        assert_eq!(pipeline(words, env)["sinks"]["output"]["console"]["tail"], tail, "{words:?}");
    }
    assert!(TailCount::parse("some").is_err());
}

#[test]
fn only_a_period_that_ends_later_can_be_followed() {
    assert!(parse(&["--until", "1h", "--follow"]).period(PIPED).is_err());
    assert!(parse(&["--until", "1h"]).period(PIPED).is_ok());
    assert!(parse(&["--until", "2026-01-27", "--follow"]).period(PIPED).is_ok());
}
