use super::*;

const AROUND: LogsEnvironment = LogsEnvironment { now: 1_700_000_000_000_000_000, terminal: false };

#[test]
fn flags_become_a_pipeline() {
    let logs = LogsArgs {
        file: vec!["a.log".into()],
        filter: Some("ERROR|WARN".into()),
        level: Some("warning".into()),
        tool: Some("read\"file".into()),
        context: vec!["2".into()],
        before: Some(1),
        ..LogsArgs::default()
    };
    let pipeline = logs.to_pipeline(AROUND).unwrap().0;
    assert_eq!(pipeline["sources"], json!({ "input": { "file": { "paths": ["a.log"] } } }));
    let filter = json!({
        "where": "level >= WARN and tool.name == \"read\\\"file\"",
        "match": "ERROR|WARN", "failed_calls": true, "before": 1, "after": 2,
    });
    assert_eq!(pipeline["stages"][2]["filter"], filter);
}

#[test]
fn conflicting_inputs_are_rejected() {
    for (targets, file, part) in [
        (vec!["-"], vec!["a"], "together"),
        (vec!["-", "github"], vec![], "together"),
        (vec!["github"], vec!["a"], "--file and deployments"),
    ] {
        let logs = LogsArgs {
            targets: targets.into_iter().map(str::to_owned).collect(),
            file: file.into_iter().map(str::to_owned).collect(),
            ..LogsArgs::default()
        };
        assert!(logs.to_pipeline(AROUND).err().unwrap().contains(part));
    }
}

#[test]
fn targets_become_a_source_and_fail_on_a_sink() {
    let logs = LogsArgs {
        targets: vec!["github".into()],
        selection: SelectionFlags {
            label: vec!["a=b=c".into(), "d".into(), "a=x".into()],
            ..SelectionFlags::default()
        },
        follow: true,
        reorder: "1s".into(),
        fail_on: Some("level >= ERROR".into()),
        ..LogsArgs::default()
    };
    let pipeline = logs.to_pipeline(AROUND).unwrap().0;
    let docker = &pipeline["sources"]["input"]["docker"];
    assert_eq!((&docker["targets"], &docker["all"]), (&json!(["github"]), &json!(false)));
    assert_eq!(docker["labels"], json!(["a=b=c", "d", "a=x"]));
    let shown = |pipeline: &Value| {
        pipeline["sinks"]["output"]["stages"].as_array().unwrap().last().unwrap()["filter"].clone()
    };
    assert_eq!(
        (&pipeline["stages"][2], shown(&pipeline)),
        (&Value::Null, json!({ "where": "level >= ERROR" }))
    );
    assert_eq!(pipeline["sinks"]["fail_on"]["stages"][0]["filter"]["where"], "level >= ERROR");
    assert_eq!(pipeline["sinks"]["output"]["console"]["window"], "1s");

    let logs = LogsArgs { filter: Some("INFO".into()), until: Some("2026-01-27".into()), ..logs };
    let pipeline = logs.to_pipeline(AROUND).unwrap().0;
    assert!(pipeline["stages"][2]["period"].is_object(), "judged within the times");
    assert_eq!(shown(&pipeline), json!({ "match": "INFO", "failed_calls": true, "also": "level >= ERROR" }));
}

#[test]
fn terminal_shows_the_last_records_by_default() {
    let terminal = LogsEnvironment { terminal: true, ..AROUND };
    let piped = LogsArgs { targets: vec!["-".into()], ..LogsArgs::default() };
    assert_eq!(piped.to_pipeline(terminal).unwrap().0["sinks"]["output"]["console"]["tail"], Value::Null);
    let logs = LogsArgs { targets: vec!["github".into()], ..LogsArgs::default() };
    assert_eq!(logs.to_pipeline(terminal).unwrap().0["sinks"]["output"]["console"]["tail"], 100);
    let all = LogsArgs { since: Some("24h".into()), ..logs };
    assert_eq!(all.to_pipeline(terminal).unwrap().0["sinks"]["output"]["console"]["tail"], Value::Null);
    assert_eq!(all.to_pipeline(AROUND).unwrap().0["sinks"]["output"]["console"]["tail"], Value::Null);
    let all = LogsArgs { since: None, tail: Some(TailCount::parse("all").unwrap()), ..all };
    assert_eq!(all.to_pipeline(terminal).unwrap().0["sinks"]["output"]["console"]["tail"], Value::Null);
    assert!(!all.uses_default_tail(terminal));
    assert_eq!((TailCount::parse("7"), TailCount::parse("some").is_err()), (Ok(TailCount::Last(7)), true));
}

#[test]
fn empty_time_ranges_are_rejected() {
    let with = |since: Option<&str>, until: &str, follow: bool| {
        let (since, until) = (since.map(str::to_owned), Some(until.to_owned()));
        LogsArgs { file: vec!["a.log".into()], since, until, follow, ..LogsArgs::default() }
            .to_pipeline(AROUND)
    };
    let error = with(Some("1h"), "2h", false).err().unwrap();
    assert_eq!(error, "--since 1h is not before --until 2h: the range is empty");
    assert!(
        with(None, "1h", true).err().unwrap().starts_with("--until 1h is in the past (2023-11-14T21:13:20")
    );
    for (since, until, follow) in [(Some("2h"), "1h", false), (None, "1h", false), (None, "2026-01-27", true)]
    {
        assert!(with(since, until, follow).is_ok(), "{since:?} {until} {follow}");
    }
}
