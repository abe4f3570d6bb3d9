//! The example that opens the section of each kind. mcpp checks its settings, and computes the output that it shows.

use crate::harness;

/// Renders the example of a kind of `sources`, `stages` or `sinks`.
pub fn render(section: &str, kind: &str) -> String {
    let heading = format!("{section} {kind}\n");
    let found = include_str!("examples.txt").split("--- ").find_map(|entry| entry.strip_prefix(&heading));
    let example = found.unwrap_or_else(|| panic!("add `--- {section} {kind}` to examples.txt"));
    let (settings, input) = example.split_once("<<<\n").unwrap_or((example, ""));

    // `manual::mcpp_accepts_every_pipeline` checks the settings of an example without input.
    let mut text = format!("```yaml\n{settings}```\n\n");
    if !input.is_empty() {
        text += &format!("```text\n{input}```\n\n```json\n{}```\n\n", output(settings, input));
    }
    text
}

fn output(settings: &str, input: &str) -> String {
    let mut pipeline = format!("sources: {{ piped: {{ stdin: {{}} }} }}\n{settings}");
    if !settings.contains("sinks:") {
        pipeline += "sinks: { screen: { console: { format: json } } }\n";
    }

    let dir = harness::test_dir();
    let file = harness::write_file(dir.path(), "example.yaml", pipeline);
    let done = harness::mcpp(["run", "--once", &file]).stdin(input).output().assert_code(0);
    assert!(!done.text().is_empty(), "this example shows no output:\n{settings}");
    done.text().to_owned()
}
