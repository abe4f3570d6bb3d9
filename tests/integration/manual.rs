//! Runs the commands of the README and of every page in `docs/`, and checks their links.
//!
//! * An `sh` block has to succeed on any machine.
//! * A `console` block needs a container engine, a server or data. Its commands run without those, so they may wait,
//!   or fail for that reason alone. The tests of each feature have the real parts.
//! * A `yaml` block with sources, stages or sinks has to pass `mcpp check`.
//! * `tests/slow/test_guides.py` follows the guides.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::harness::{mcpp, write_file};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Every page, with its path from the root.
fn pages() -> Vec<(PathBuf, String)> {
    let docs = glob::glob(&format!("{}/docs/**/*.md", glob::Pattern::escape(ROOT))).unwrap();
    let all =
        docs.map(|path| path.unwrap().strip_prefix(ROOT).unwrap().to_owned()).chain(["README.md".into()]);
    all.map(|path| (path.clone(), page(path))).collect()
}

fn pages_but_guides() -> impl Iterator<Item = (PathBuf, String)> {
    pages().into_iter().filter(|(path, _)| !path.starts_with("docs/guides"))
}

fn page(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

/// The code blocks of a language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Replaces cargo with the binary under test. `.ci/run` runs the README's real commands.
const CARGO: &str = r#"cargo() { case "$*" in "run -- "*) mcpp "${@:3}" ;; test) ;; *) false ;; esac; }"#;

/// Runs a block verbatim, without the user's settings and engines. `mcpp` is the binary under test.
fn run(block: &str, dir: &Path) -> (bool, String, String) {
    let binary = env!("CARGO_BIN_EXE_mcpp");
    for (link, to) in [("fixtures", "fixtures"), ("pipelines", "pipelines")] {
        let link = dir.join(link);
        if !link.exists() {
            std::os::unix::fs::symlink(Path::new(ROOT).join(to), link).unwrap();
        }
    }
    let debug = dir.join("target/debug");
    fs::create_dir_all(&debug).unwrap();
    if !debug.join("mcpp").exists() {
        std::os::unix::fs::symlink(binary, debug.join("mcpp")).unwrap();
    }
    let path = format!("{}:{}", debug.display(), std::env::var("PATH").unwrap_or_default());
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &format!("{CARGO}\n{block}")])
        .current_dir(dir)
        .env_clear()
        .env("DOCKER_HOST", "unix:///missing")
        .env("PATH", path)
        .env("TZ", "UTC")
        .env("HOME", dir)
        .env("MCPP_DATA_DIR", dir.join("state"))
        .env("MCP_CUSTOM_TEMPLATES_DIR", dir.join("templates"))
        .env("OUTPUT", dir.join("export.ndjson"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (output.status.success(), text(output.stdout), text(output.stderr))
}

/// A directory with the files that the pages' commands name. Those that a page shows come from it.
fn workplace() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let shown = |path: &str, language: &str| blocks(&page(path), language)[0].to_owned();
    let template = dir.path().join("templates/demo");
    fs::create_dir_all(&template).unwrap();
    fs::create_dir(dir.path().join("state")).unwrap();
    write_file(&template, "template.json", r#"{ "docker_image": "example.com/demo" }"#);
    write_file(dir.path(), "ha-config.yaml", shown("docs/reference/rollouts.md", "yaml"));
    write_file(dir.path(), "alert-config.json", shown("docs/reference/notifications.md", "json"));
    for (name, fixture) in [
        ("alerts.yaml", "fixtures/alerts/alerts.yaml"),
        ("health-check.json", "fixtures/alerts/health-check.json"),
        ("filebeat.yml", "fixtures/filebeat/platform.yml"),
        ("pipeline.yaml", "pipelines/sidecar.yaml"),
    ] {
        write_file(dir.path(), name, page(fixture));
    }
    dir
}

#[test]
fn the_first_block_of_the_readme_shows_the_servers_and_their_tools() {
    let readme = page("README.md");
    let (good, stdout, stderr) = run(blocks(&readme, "sh")[0], workplace().path());
    assert!(good, "{stderr}");
    for word in ["read_file", "slow_query", "calls", "errors", "p50", "p95", "quota exceeded"] {
        assert!(stdout.contains(word), "{word} is not in\n{stdout}");
    }
}

#[test]
fn the_readme_quotes_real_output() {
    let (readme, dir) = (page("README.md"), workplace());
    let pipeline = blocks(&readme, "yaml")[0];
    write_file(dir.path(), "good.yaml", pipeline);
    write_file(dir.path(), "bad.yaml", pipeline.replace("500ms", "\"slow\""));
    let analysis = blocks(&readme, "sh")[1];
    let (good, stdout, stderr) =
        run(&format!("mcpp check good.yaml pipelines/*.yaml; ! mcpp check bad.yaml; {analysis}"), dir.path());
    assert!(good, "{stderr}");
    for line in blocks(&readme, "text")[1..].concat().lines() {
        assert!(stdout.contains(line) || stderr.contains(line), "{line} is not in\n{stdout}{stderr}");
    }
}

#[test]
fn every_sh_block_succeeds() {
    let mut count = 0;
    for (path, text) in pages_but_guides() {
        // The README's last block runs these tests.
        for block in blocks(&text, "sh")
            .into_iter()
            .filter(|block| *block != "tests/services/up && tests/run --services\n")
        {
            let (good, _, stderr) = run(block, workplace().path());
            assert!(good, "{}: {block}\n{stderr}", path.display());
            count += 1;
        }
    }
    assert!(count >= 8);
}

/// Completes a YAML block that shows a pipeline or a part of one. Other blocks, such as alerts files, give nothing.
fn complete_pipeline(block: &str) -> Option<String> {
    let has = |key: &str| block.lines().any(|line| line.starts_with(key));
    let is_helm_values = has("image:");
    if is_helm_values || !(has("sources:") || has("stages:") || has("sinks:")) {
        return None;
    }

    let mut pipeline = block.to_owned();
    if !has("sources:") {
        pipeline += "sources: { piped: { stdin: {} } }\n";
    }
    if !has("stages:") {
        pipeline += "stages: [ { parse: auto }, { extract: tools } ]\n";
    }
    if !has("sinks:") {
        pipeline += "sinks: { screen: { console: {} } }\n";
    }
    Some(pipeline)
}

#[test]
fn mcpp_accepts_every_pipeline() {
    let variable = regex::Regex::new(r"\$\{(\w+)").unwrap();
    let (dir, mut count) = (workplace(), 0);
    write_file(dir.path(), "ca.pem", page("fixtures/tls/ca.pem"));
    write_file(dir.path(), "teams.csv", "deployment,team\nshop,web\n");

    for (path, text) in pages_but_guides() {
        for pipeline in blocks(&text, "yaml").into_iter().filter_map(complete_pipeline) {
            let mut check = mcpp(["check", &write_file(dir.path(), "example.yaml", &pipeline)]);
            for found in variable.captures_iter(&pipeline) {
                let value = if found[1].ends_with("URL") { "https://example.com" } else { "some-value" };
                check = check.env(&found[1], value);
            }
            let done = check.output();
            assert!(done.status.success(), "{}:\n{pipeline}\n{}", path.display(), done.stderr);
            count += 1;
        }
    }
    assert!(count > 60, "{count}");
}

#[test]
fn the_example_expressions_are_valid() {
    let page = page("docs/reference/expressions.md");
    let examples = blocks(&page, "text").into_iter().flat_map(str::lines);
    let examples: Vec<&str> = examples.filter_map(|line| line.strip_prefix("> ")).collect();
    for example in &examples {
        let found = mcpp::pipeline::expr::Expr::parse(example);
        assert!(found.is_ok(), "{example}: {found:?}");
    }
    assert!(examples.len() > 5);
}

/// Only mcpp runs, without a network or an engine, and records each exit code and the file with its messages.
const ISOLATED: &str = r#"
set +eu +o pipefail
export SLACK_URL=https://a/b PAGERDUTY_KEY=k SMTP_PASSWORD=p HEARTBEAT_URL=https://a/c API_TOKEN=t TOKEN=t
binary=$(command -v mcpp) unshare=$(command -v unshare) timeout=$(command -v timeout) tools=$PATH
mcpp() {
    local messages=$HOME/.messages-$BASHPID-$((++commands))
    PATH=$tools "$unshare" --net "$timeout" --kill-after 30 2 "$binary" "$@" 2>"$messages"
    echo "$? $messages mcpp $*" >>codes
}
command_not_found_handle() { :; }
PATH=/missing
"#;

/// The messages of a command that has accepted its arguments, and lacks an engine, a network or data.
const LACKS: &[&str] = &[
    "unix:///missing",
    "cannot reach the container engine",
    "no kubeconfig",
    "Network is unreachable",
    "failed to lookup address",
    "mcpp: slack: ",
    "no such file",
    "no logs of Claude Desktop",
    "no record has a time",
    "no saved data",
    "no pipeline `",
    "monitor: not running",
    "no monitor has run",
    // The examples' server is `node server.js`.
    "node",
];

#[test]
#[ignore = "needs root"]
fn mcpp_accepts_the_commands_of_every_console_block() {
    let (mut count, mut wrong) = (0, Vec::new());
    for (path, text) in pages_but_guides() {
        for block in blocks(&text, "console").into_iter().filter(|block| block.contains("mcpp ")) {
            let has_prompts = block.starts_with("$ ");
            let lines = block
                .lines()
                .filter_map(|line| if has_prompts { line.strip_prefix("$ ") } else { Some(line) });
            let (dir, script) = (workplace(), lines.collect::<Vec<_>>().join("\n"));
            let script = script.replace("/var/lib/mcpp", "data").replace("unix:///run/", "unix:///missing/");
            run(&format!("{ISOLATED}{script}\nwait"), dir.path());
            for line in fs::read_to_string(dir.path().join("codes")).unwrap_or_default().lines() {
                count += 1;
                let (code, rest) = line.split_once(' ').unwrap();
                let (file, command) = rest.split_once(' ').unwrap();
                let messages = fs::read_to_string(file).unwrap();
                let is_accepted = match code {
                    // 124 is `timeout`'s, for a command that waits.
                    "0" | "124" => true,
                    "1" => LACKS.iter().any(|text| messages.contains(text)),
                    // The dashboard looks for a terminal after it has read its flags.
                    "2" => command.starts_with("mcpp dashboard") && messages.contains("needs a terminal"),
                    _ => false,
                };
                if !is_accepted {
                    wrong.push(format!("{}: {command} exits with {code}\n{messages}", path.display()));
                }
            }
        }
    }
    assert!(count >= 70 && wrong.is_empty(), "{count} commands\n{}", wrong.join("\n"));
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept =
        heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn links_resolve_and_reach_every_page() {
    let (index, mut broken) = (page("docs/README.md"), Vec::new());
    let beside_the_manual = ["CONTRIBUTING.md", "CHANGELOG.md"].map(|name| (PathBuf::from(name), page(name)));
    for (path, text) in pages().into_iter().chain(beside_the_manual) {
        assert!(
            path.ends_with("README.md")
                || path
                    .strip_prefix("docs")
                    .ok()
                    .is_none_or(|own| index.contains(&format!("({})", own.display()))),
            "{}",
            path.display()
        );
        let prose: String = text.split("```").step_by(2).collect();
        for link in prose
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
            .filter(|link| !link.contains("://"))
        {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let has_anchor =
                || page(&target).lines().any(|line| line.starts_with('#') && anchor(line) == wanted);
            if !Path::new(ROOT).join(&target).exists() || !wanted.is_empty() && !has_anchor() {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert_eq!(broken, [""; 0]);
}

/// `packaging/release` takes the packages' version from the binary, and the chart its image tag from `appVersion`.
#[test]
fn the_chart_the_python_package_and_the_manual_have_the_version_of_the_binary() {
    let version = env!("CARGO_PKG_VERSION");
    for (path, line) in [
        ("packaging/helm/mcpp/Chart.yaml", format!("version: {version}")),
        ("packaging/helm/mcpp/Chart.yaml", format!("appVersion: {version}")),
        ("contrib/pyproject.toml", format!("version = \"{version}\"")),
    ] {
        assert!(page(path).lines().any(|own| own == line), "{path} lacks `{line}`");
    }

    // File names, image tags and the output of `--version`.
    let named = regex::Regex::new(r"\bmcpp[-_: ](\d+\.\d+\.\d+)").unwrap();
    let mut count = 0;
    for (path, text) in pages() {
        for found in named.captures_iter(&text) {
            assert_eq!(&found[1], version, "{}: {}", path.display(), &found[0]);
            count += 1;
        }
    }
    assert!(count > 5, "{count}");
}

/// Every test that tests/README.md mentions exists.
#[test]
fn every_fault_has_its_test() {
    let page = fs::read_to_string(Path::new(ROOT).join("tests/README.md")).unwrap();
    let mut found = 0;
    for command in page.split('`').filter_map(|part| part.strip_prefix("tests/run ")) {
        let (file, name) = command.rsplit_once("::").unwrap();
        let file = file.replace("::", "/");
        let tests = fs::read_to_string(Path::new(ROOT).join(format!("tests/integration/{file}.rs"))).unwrap();
        assert!(tests.contains(&format!("\nfn {name}")), "no test {name} in tests/integration/{file}.rs");
        found += 1;
    }
    assert!(found >= 20);
}
