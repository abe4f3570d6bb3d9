//! Holds the help texts. `MCPP_BLESS=1 tests/run help::` regenerates `fixtures/help/`.

use std::fs;

use crate::harness::mcpp;

/// The words of every command. The completions for Elvish have a line `&'mcpp;dlq;list'= {` for each.
fn paths() -> Vec<Vec<String>> {
    let script = mcpp(["completions", "elvish"]).output().assert_code(0);
    let paths =
        script.text().lines().filter_map(|line| line.trim().strip_prefix("&'mcpp")?.strip_suffix("'= {"));
    let paths = paths.map(|path| Vec::from_iter(path.split(';').skip(1).map(str::to_owned)));
    let paths: Vec<_> = paths.filter(|words| !words.iter().any(|word| word == "help")).collect();

    assert!(paths.len() > 40, "{paths:?}");
    paths
}

fn help(words: &[String], flag: &str) -> String {
    let output = mcpp(words.iter().map(String::as_str).chain([flag])).env("COLUMNS", "100").output();
    output.assert_code(0).assert_no_stderr().text().to_owned()
}

#[test]
fn help_texts_match_their_snapshots() {
    for (file, flag) in [("short.txt", "-h"), ("long.txt", "--help")] {
        let texts = paths().into_iter().map(|words| {
            let text: String =
                help(&words, flag).lines().map(|line| line.trim_end().to_owned() + "\n").collect();
            format!("$ {} {flag}\n{text}\n", [vec!["mcpp".to_owned()], words].concat().join(" "))
        });
        let (wanted, path) = (texts.collect::<String>(), format!("fixtures/help/{file}"));
        if std::env::var_os("MCPP_BLESS").is_some() {
            fs::write(&path, &wanted).unwrap();
        }
        assert!(
            fs::read_to_string(&path).unwrap() == wanted,
            "{path} is out of date: MCPP_BLESS=1 tests/run help::"
        );
    }
}

#[test]
fn the_help_command_prints_the_long_help_with_its_examples() {
    for words in paths() {
        let long = help(&words, "--help");
        let by_command = mcpp(["help"]).args(&words).env("COLUMNS", "100").output().assert_code(0);
        assert_eq!(by_command.text(), long);
        if let [name] = &words[..] {
            let examples = long.split_once("Examples:").map(|(_, rest)| rest);
            assert!(examples.is_some_and(|text| text.contains(&format!("mcpp {name}"))), "{long}");
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn commands_with_several_targets_share_the_selection_flags() {
    for name in [
        "logs",
        "analyze",
        "query",
        "list",
        "status",
        "dashboard",
        "metrics",
        "doctor",
        "monitor",
        "stop",
        "backup",
    ] {
        let text = help(&[name.to_owned()], "--help");
        let flag_lines = text.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
        let longs: Vec<_> =
            flag_lines.filter_map(|line| line.split_once("--")?.1.split(' ').next()).collect();
        assert!(
            ["all", "label", "project", "host", "backend"].iter().all(|flag| longs.contains(flag)),
            "{name}: {longs:?}"
        );
    }
    let (engine, mark) = (crate::harness::services::docker(), crate::harness::services::unique("mark"));
    let [own, other] = ["a", "b"].map(|team| {
        engine.shell(format!("{mark}-{team}"), "echo ready; sleep 600").label(&mark, team).start()
    });
    for command in ["list --format json", "status --format json", "doctor --format json", "stop --dry-run"] {
        let line = format!("{command} --label {mark}=a --host {}", engine.host());
        let output = mcpp(line.split(' ')).output().assert_code(0);
        assert!(
            output.text().contains(own.name()) && !output.text().contains(other.name()),
            "{command}: {}",
            output.text()
        );
    }
    // A variable for `logs` does not narrow the commands that show the whole fleet.
    let listed = mcpp(["list", other.name(), "--format", "json", "--host", engine.host()]);
    assert!(
        listed.env("MCPP_LABEL", &format!("{mark}=a")).output().assert_code(0).text().contains(other.name())
    );
}
