//! JSON without times and levels is understood. Only a condition on the level gets a warning.

use serde_json::json;

use crate::harness::{mcpp, test_dir, write_file};

const PIPELINE: &str = "sources: { in: { file: { paths: [app.log] } } }\n\
                        stages: [{ parse: auto }, { filter: { where: 'CONDITION' } }]\n\
                        sinks: { out: { blackhole: {} } }\n";

#[test]
fn only_a_condition_on_the_level_warns_of_json_without_levels() {
    for (records, is_indented) in [(1, false), (3, true), (300, false)] {
        let dir = test_dir();
        let record = |number| {
            let record = json!({ "order": number, "state": "paid" });
            if is_indented { format!("{record:#}\n") } else { format!("{record}\n") }
        };
        let path = write_file(dir.path(), "app.log", String::from_iter((0..records).map(record)));
        let run = |name: &str, condition: &str| {
            mcpp(["run", "--once", &write_file(dir.path(), name, PIPELINE.replace("CONDITION", condition))])
        };

        for command in [
            mcpp(["logs", &path]),
            mcpp(["logs", &path, "--format=json"]),
            mcpp(["logs", &path, "--filter=refunded"]),
            mcpp(["logs", &path, "--where=order > 1"]),
            mcpp(["analyze", &path]),
            mcpp(["query", "stats count() by state", &path]),
        ] {
            command.output().assert_code(0).assert_no_stderr();
        }
        let stderr = run("orders.yaml", "order > 1").output().assert_code(0).stderr;
        assert!(!stderr.contains("understood") && !stderr.contains("levels"), "{stderr}");

        mcpp(["logs", &path, "--fail-on=order < 0"]).output().assert_code(0);
        mcpp(["logs", &path, "--fail-on=level >= ERROR"])
            .output()
            .assert_code(1)
            .assert_stderr_contains("has no levels");

        for command in [
            mcpp(["logs", &path, "--level=error"]),
            mcpp(["analyze", &path, "--where=level >= WARN"]),
            mcpp(["query", "where level == ERROR", &path]),
            run("errors.yaml", "level >= ERROR"),
        ] {
            command.output().assert_stderr_contains("has no levels");
        }
    }
}
