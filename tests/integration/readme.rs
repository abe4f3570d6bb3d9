//! Runs the commands in the README.
//!
//! Each `sh` block runs in one shell, on a copy of its inputs. `console` blocks are skipped because they need resources
//! that not every machine has (a container engine, a cluster, a gigabyte of data).

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the `sh` blocks with their headings.
fn blocks() -> Vec<(String, String)> {
    let text = fs::read_to_string(Path::new(ROOT).join("README.md")).unwrap();
    let (mut blocks, mut heading, mut block) = (Vec::new(), String::new(), None::<String>);
    for line in text.lines() {
        match &mut block {
            Some(_) if line == "```" => blocks.extend(block.take().map(|block| (heading.clone(), block))),
            Some(block) => {
                block.push_str(line);
                block.push('\n');
            }
            None if line == "```sh" => block = Some(String::new()),
            None => {
                if let Some(name) = line.strip_prefix("## ") {
                    heading = name.to_owned();
                }
            }
        }
    }
    blocks
}

/// Runs a block verbatim. `target/debug/mcpp` and `mcpp` resolve to the already built binary under test.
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
        fs::write(debug.join("cargo"), "#!/bin/sh\n[ \"$*\" = \"build --locked --no-default-features\" ]\n")
            .unwrap();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(debug.join("cargo"), mode).unwrap();
    }
    let path = format!("{}:{}", debug.display(), std::env::var("PATH").unwrap_or_default());
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", block])
        .current_dir(dir)
        .env("PATH", path)
        .env("TZ", "UTC")
        .env("HOME", dir)
        .env("OUTPUT", dir.join("export.ndjson"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (output.status.success(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_first_block_shows_the_servers_and_their_tools() {
    let blocks = blocks();
    assert_eq!(blocks[0].0, "Try it");
    let directory = tempfile::tempdir().unwrap();
    let (good, stdout, stderr) = run(&blocks[0].1, directory.path());
    assert!(good, "{stderr}");
    for word in ["read_file", "slow_query", "calls", "errors", "p50", "p95", "quota exceeded"] {
        assert!(stdout.contains(word), "{word} is not in\n{stdout}");
    }
}

#[test]
fn the_second_block_is_the_one_that_runs_these_tests() {
    let blocks = blocks();
    assert_eq!(blocks[1], ("Test it".to_owned(), "tests/services/up && tests/run\n".to_owned()));
}

#[test]
fn every_other_command_runs_and_prints_output() {
    let directory = tempfile::tempdir().unwrap();
    let mut commands = 0;
    for (heading, block) in &blocks()[2..] {
        for command in block.lines() {
            let (good, stdout, stderr) = run(command, directory.path());
            assert!(good, "{heading}: {command}\n{stderr}");
            assert!(!stdout.trim().is_empty(), "{heading}: {command} prints nothing\n{stderr}");
            commands += 1;
        }
    }
    assert!(commands >= 8);
}

#[test]
fn links_resolve() {
    for page in ["README.md", "CONTRIBUTING.md"] {
        let text = fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
        for (at, _) in text.match_indices("](") {
            // Skip images.
            let line = text[..at].rfind('\n').map_or(0, |end| end + 1);
            if text[line..].starts_with("![") {
                continue;
            }
            let link = text[at + 2..].split(')').next().unwrap_or_default();
            assert!(link.contains("://") || Path::new(ROOT).join(link).exists(), "{page}: {link}");
        }
    }
}

/// Covers the README's pipeline and the shipped pipeline files.
#[test]
fn pipelines_are_valid() {
    let text = fs::read_to_string(Path::new(ROOT).join("README.md")).unwrap();
    let yaml = text.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("readme.yaml"), yaml).unwrap();
    let (good, _, stderr) = run("mcpp check readme.yaml pipelines/*.yaml", directory.path());
    assert!(good, "{stderr}");
}

/// Every test that docs/reliability.md mentions exists.
#[test]
fn every_fault_has_its_test() {
    let page = fs::read_to_string(Path::new(ROOT).join("docs/reliability.md")).unwrap();
    let mut found = 0;
    for command in page.split('`').filter_map(|part| part.strip_prefix("tests/run ")) {
        let (file, name) = command.split_once("::").unwrap();
        let tests = fs::read_to_string(Path::new(ROOT).join(format!("tests/integration/{file}.rs"))).unwrap();
        assert!(tests.contains(&format!("\nfn {name}")), "no test {name} in tests/integration/{file}.rs");
        found += 1;
    }
    assert!(found >= 20);
}

/// Follows the tutorial that shows a container's error in OpenSearch. Uses the test server, because the image may be
/// unavailable.
#[test]
fn opensearch_tutorial_finds_the_error() {
    let (engine, search) = (crate::harness::services::docker(), crate::harness::search::opensearch());
    let (indices, name) = (search.indices("readme"), crate::harness::services::unique("readme"));
    let text = fs::read_to_string(Path::new(ROOT).join("README.md")).unwrap();
    let (_, part) = text.split_once("### Forward to OpenSearch").unwrap();
    let block = part.split("```console\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let (server, steps) = block.split_once('\n').unwrap();
    assert!(server.starts_with("docker run -d --name opensearch -p 9200:9200 "), "{server}");
    let steps = steps
        .replace("localhost:9200", search.url().trim_start_matches("http://"))
        .replace("mcp-platform", &indices.name)
        .replace("--name demo", &format!("--name {name} --network none"))
        .replace(" busybox ", &format!(" {} ", crate::harness::services::BUSYBOX));
    let surroundings =
        [("DOCKER_HOST", engine.host()), ("ELASTICSEARCH", search.url()), ("INDEX", &indices.name)];
    let exports: String =
        surroundings.iter().map(|(key, value)| format!("export {key}='{value}'\n")).collect();
    let directory = tempfile::tempdir().unwrap();
    let (good, stdout, stderr) = run(&format!("{exports}{steps}"), directory.path());
    engine.try_cli(["rm", "--force", &name]);
    assert!(good, "{stdout}{stderr}");
    let (_, found) = stdout.rsplit_once("\"hits\"").unwrap();
    assert!(found.contains("disk is full") && !found.contains("ready"), "{stdout}");
}
