//! Structural rules: import order, no import cycles, complete lists of kinds, documented dependencies.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

/// The wings of the library, then those of the binary. Each imports only from earlier ones.
const WINGS: [&str; 11] = [
    "base",
    "mcp",
    "containers",
    "pipeline",
    "read",
    "deploy",
    "watch",
    "analyze",
    "dashboard",
    "assistant",
    "cli",
];

/// The grammar of log headers is recursive: a format may embed another one.
const RECURSIVE: &str = "pipeline::grammar::formats";

/// These modules are deterministic, so they must not use clocks, files or sockets.
const PURE: &[&str] = &[
    "base/event/time_resolution",
    "base/masking",
    "base/requirement",
    "mcp/calls",
    "pipeline/expr",
    "pipeline/grammar",
    "pipeline/skipping",
    "pipeline/sources/kubernetes/cursor",
    "pipeline/sources/kubernetes/run_",
    "pipeline/stages",
    "watch/doctor",
    "watch/health",
];

const IMPURE_NAMES: &[&str] = &[
    "tokio",
    "std::fs",
    "std::net",
    "std::thread",
    "std::time::Instant",
    "SystemTime",
    "Utc::now",
    "Local::now",
    "Instant::now",
    "File::open",
    "unix_now",
];

/// The project's own hidden files.
const HIDDEN: [&str; 7] =
    [".cargo", ".ci", ".config", ".dockerignore", ".gitattributes", ".github", ".gitignore"];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Every file under a directory, sorted, without build output and the hidden files of the user's tools.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let entries = fs::read_dir(directory).unwrap_or_else(|e| panic!("{}: {e}", directory.display()));
    for entry in entries {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let is_hidden = name.starts_with('.') && !HIDDEN.contains(&name.as_str());
        let is_output = matches!(name.as_str(), "target" | "bench-data" | "node_modules");
        if is_hidden || is_output || path.join("CACHEDIR.TAG").exists() || !path.exists() {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The files and directories that git does not track, such as a user's build log; none outside a clone.
fn untracked() -> Vec<PathBuf> {
    if !root().join(".git").exists() {
        return Vec::new();
    }

    let mut git = std::process::Command::new("git");
    let listed = git.args(["ls-files", "-z", "--others", "--directory"]).current_dir(root()).output();
    let names = listed.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&names).split_terminator('\0').map(|name| root().join(name)).collect()
}

/// The Rust files of `src/` with their paths from their crate's root, except test files.
fn sources() -> Vec<(String, String)> {
    let src = root().join("src");
    files(&src)
        .into_iter()
        .map(|path| (path.strip_prefix(&src).unwrap().to_string_lossy().replace("bin/mcpp/", ""), path))
        .filter(|(name, _)| {
            name.ends_with(".rs")
                && !name.ends_with("tests.rs")
                && !name.contains("/tests/")
                && !name.ends_with("testing.rs")
        })
        .map(|(name, path)| (name, fs::read_to_string(path).unwrap()))
        .collect()
}

/// The code of a file: without its tests and without comments.
fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

type ModulePath = Vec<String>;

/// Every `a::b::c` in the code, with `a::{b, c}` expanded.
fn paths(code: &str) -> Vec<ModulePath> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\w+|::|\S").unwrap());

    let (mut found, mut groups, mut path) = (Vec::new(), Vec::<ModulePath>::new(), ModulePath::new());
    let mut previous = "";
    for token in TOKEN.find_iter(code).map(|token| token.as_str()) {
        match (previous, token) {
            (_, "::") => {}
            ("::", "{") => groups.push(std::mem::take(&mut path)),
            ("::", _) => path.push(token.to_owned()),
            _ => {
                found.extend(Some(path).filter(|path| path.len() > 1));
                if token == "}" {
                    groups.pop();
                }
                path = groups.last().cloned().unwrap_or_default();
                path.push(token.to_owned());
            }
        }
        previous = token;
    }
    found
}

/// The modules that each module imports from. A name imported through a parent counts for the module that defines it.
fn imports() -> BTreeMap<ModulePath, BTreeSet<ModulePath>> {
    let module = |file: &str| -> ModulePath {
        file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').map(str::to_owned).collect()
    };
    let all: BTreeMap<_, _> =
        sources().iter().map(|(file, text)| (module(file), paths(&code(text)))).collect();
    // The module that a path leads to, and the item named in it.
    let resolve = |from: &ModulePath, path: &ModulePath| {
        let mut at = from.clone();
        for segment in path {
            match segment.as_str() {
                "crate" | "mcpp" => at.clear(),
                "super" => drop(at.pop()),
                "self" => {}
                _ => {
                    at.push(segment.clone());
                    if !all.contains_key(&at) {
                        return (at.pop(), at);
                    }
                }
            }
        }
        (None, at)
    };
    let definition = |from: &ModulePath, path: &ModulePath| {
        let (item, target) = resolve(from, path);
        let Some(type_name) = item.filter(|item| item.starts_with(char::is_uppercase)) else {
            return target;
        };

        let mentions = all.get(&target).into_iter().flatten().filter(|path| path.contains(&type_name));
        let mut named = mentions.map(|path| resolve(&target, path));
        let child = named
            .find(|(name, at)| name.as_ref() == Some(&type_name) && *at != target && at.starts_with(&target));
        child.map_or(target.clone(), |(_, at)| at)
    };
    all.iter()
        .map(|(from, paths)| (from.clone(), paths.iter().map(|path| definition(from, path)).collect()))
        .collect()
}

/// The imports between sibling modules, each including its submodules. A module and its own parts may use each other.
static SIBLING_IMPORTS: LazyLock<BTreeSet<(String, String)>> = LazyLock::new(|| {
    // The code that sources or sinks share is below all kinds, so it counts as a sibling of their folders.
    let lift = |module: &ModulePath| -> ModulePath {
        let path = module.join("/").replace("sources/shared", "sources-shared");
        path.replace("sinks/shared", "sinks-shared").split('/').map(str::to_owned).collect()
    };

    let mut edges = BTreeSet::new();
    for (from, targets) in imports() {
        let from = lift(&from);
        for to in targets.iter().filter(|to| !to.is_empty()).map(lift) {
            if let Some(fork) = from.iter().zip(&to).position(|(a, b)| a != b) {
                edges.insert((from[..=fork].join("::"), to[..=fork].join("::")));
            }
        }
    }
    edges
});

#[test]
fn modules_import_only_from_lower_layers() {
    let rank = |name: &str| {
        WINGS.iter().position(|wing| *wing == name).unwrap_or_else(|| panic!("{name} is in no wing"))
    };

    let mut edges = SIBLING_IMPORTS.clone();
    assert!(edges.contains(&("watch".into(), "base".into())), "the scan finds nothing");
    edges.retain(|(from, to)| !from.contains("::") && rank(from) < rank(to));
    assert_eq!(edges, BTreeSet::new());
}

#[test]
fn only_the_log_grammar_has_import_cycles() {
    let edges = &*SIBLING_IMPORTS;
    let reaches = |start: &String, goal: &String| {
        let (mut seen, mut queue) = (BTreeSet::new(), vec![start]);
        while let Some(at) = queue.pop() {
            let outgoing = edges.range((at.clone(), String::new())..).take_while(|(from, _)| from == at);
            queue.extend(outgoing.map(|(_, to)| to).filter(|to| seen.insert(*to)));
        }
        seen.contains(goal)
    };
    let cyclic =
        edges.iter().filter(|(from, to)| reaches(to, from)).map(|(from, to)| format!("{from} -> {to}"));
    let (grammar, others): (Vec<_>, Vec<_>) =
        cyclic.partition(|edge| edge.starts_with(&format!("{RECURSIVE}::")));
    assert!(!grammar.is_empty(), "the scan finds no cycle in {RECURSIVE}");
    assert!(others.is_empty(), "imports in a cycle:\n{}", others.join("\n"));
}

/// The [`IMPURE_NAMES`] in a file's code, however it groups its imports.
fn impure_names(text: &str) -> impl Iterator<Item = &'static str> {
    let code = code(text);
    let imported = paths(&code).into_iter().map(|path| path.join("::"));
    // Addresses are only values.
    let imported = imported.filter(|path| !path.starts_with("std::net::") || !path.contains("Addr"));
    let all = Vec::from_iter(imported).join(" ") + &code.replace("std::net::", "");
    IMPURE_NAMES.iter().copied().filter(move |name| all.contains(name))
}

#[test]
fn pure_modules_use_no_clocks_files_or_sockets() {
    let grouped = impure_names("use std::{fs, net, time::{Duration, Instant}};");
    assert_eq!(Vec::from_iter(grouped), ["std::fs", "std::net", "std::time::Instant"]);

    let mut wrong = Vec::new();
    let is_pure = |name: &str| PURE.iter().any(|module| name.starts_with(module));
    for (name, text) in sources().iter().filter(|(name, _)| is_pure(name)) {
        wrong.extend(impure_names(text).map(|word| format!("src/{name} names {word}")));
    }
    assert_eq!(wrong, Vec::<String>::new());
}

/// Each of these escapes control characters, or writes no text from a log.
const PRINTING: &[&str] = &[
    "cli/diagnostics.rs",
    "cli/printing.rs",
    "cli/progress.rs",
    "cli/status/live_screen.rs",
    "cli/tap.rs",
    "pipeline/sinks/shared/dead_letter.rs",
    "pipeline/plan/dry_run.rs",
    "pipeline/sinks/blackhole.rs",
    "base/telemetry/follow_status.rs",
    "dashboard/terminal/screen.rs",
];

#[test]
fn only_the_files_that_escape_write_to_the_terminal() {
    let writes =
        Regex::new(r"\be?print(ln)?!|write(ln)?!\([\w:]*std(out|err)\(\)|std(out|err)\(\)\.(lock|write)")
            .unwrap();
    let others = sources()
        .into_iter()
        .filter(|(name, text)| !PRINTING.contains(&name.as_str()) && writes.is_match(&code(text)));
    assert_eq!(Vec::from_iter(others.map(|(name, _)| name)), Vec::<String>::new());
}

#[test]
fn only_one_file_names_the_yaml_parser() {
    let users: Vec<String> = sources()
        .into_iter()
        .filter(|(_, text)| code(text).contains("saphyr_parser"))
        .map(|(name, _)| name)
        .filter(|name| !name.starts_with("base/config/document"))
        .collect();
    assert_eq!(users, Vec::<String>::new());
}

/// The kinds that files of a folder declare, by file.
fn declared(directory: &str) -> BTreeSet<String> {
    sources()
        .into_iter()
        .filter(|(name, text)| name.starts_with(directory) && code(text).contains("pub const KIND: "))
        .map(|(name, _)| {
            let name = name[directory.len() + 1..].trim_end_matches(".rs");
            name.to_owned()
        })
        .collect()
}

#[test]
fn every_kind_has_its_file_and_every_file_of_a_kind_is_listed() {
    let lists: [(&str, Vec<&str>); 3] = [
        ("pipeline/sources", mcpp::pipeline::sources::KINDS.iter().map(|kind| kind.name).collect()),
        ("pipeline/stages", mcpp::pipeline::stages::KINDS.iter().map(|kind| kind.name).collect()),
        ("pipeline/sinks", mcpp::pipeline::sinks::KINDS.iter().map(|kind| kind.name).collect()),
    ];
    for (directory, listed) in lists {
        let names: BTreeSet<String> = listed.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(names.len(), listed.len(), "a kind of src/{directory} is listed twice");
        assert_eq!(names, declared(directory), "src/{directory}");
    }
}

#[test]
fn every_dependency_is_explained_and_used() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let rust = ["src", "tests", "benches"].into_iter().flat_map(|dir| files(&root().join(dir)));
    let rust: String =
        rust.chain([root().join("build.rs")]).filter_map(|path| fs::read_to_string(path).ok()).collect();
    let (mut inside, mut count, mut silent) = (false, 0, Vec::new());
    for line in manifest.lines() {
        if line.starts_with('[') {
            inside = line.ends_with("dependencies]");
        } else if inside && line.contains('=') {
            count += 1;
            let name = line.split(' ').next().unwrap().replace('-', "_");
            assert!(line.contains("# pinned") || rust.contains(&format!("{name}::")), "{name} is unused");
            if !line.contains(" # ") {
                silent.push(line.to_owned());
            }
            assert!(!line.contains("git =") && !line.contains("\"*\""), "{line}");
        }
    }
    assert!(count > 20);
    assert_eq!(silent, Vec::<String>::new());
}

#[test]
fn no_file_has_local_paths() {
    // Split, so that this file does not match.
    let words = [
        concat!("/wo", "rk/"),
        concat!("BRIEF", ".md"),
        concat!("crates", ".io-"),
        concat!("index.", "crates"),
    ];
    let recorded = root().join("fixtures");
    let mut wrong = Vec::new();
    let mut read = 0;
    let untracked = untracked();
    for path in files(&root()) {
        let is_untracked = untracked.iter().any(|other| path.starts_with(other));
        if path.starts_with(&recorded) || path.ends_with("Cargo.lock") || is_untracked {
            continue;
        }
        let Ok(text) = fs::read_to_string(&path) else { continue };
        read += 1;
        for word in words.iter().filter(|word| text.contains(**word)) {
            wrong.push(format!("{} says {word:?}", path.display()));
        }
    }
    assert!(read > 50);
    assert_eq!(wrong, Vec::<String>::new());
}

/// `tests/run` selects tests by these reasons, which it reads from unindented attributes.
#[test]
fn ignored_tests_name_what_they_need() {
    let root = glob::Pattern::escape(env!("CARGO_MANIFEST_DIR"));
    let services = include_str!("services/up");
    let is_known = |part: &str| part == "root" || services.contains(&format!("\nup_{part}() {{"));

    let mut count = 0;
    for path in ["src", "tests"].iter().flat_map(|dir| glob::glob(&format!("{root}/{dir}/**/*.rs")).unwrap())
    {
        let path = path.unwrap();
        let code = fs::read_to_string(&path).unwrap();
        for line in code.lines().filter(|line| line.trim_start().starts_with("#[ignore")) {
            let reason = line.trim_start_matches("#[ignore = \"").trim_end_matches("\"]");
            let needs = reason.trim_start_matches("slow; ").strip_prefix("needs ");
            let is_valid = reason == "slow" || needs.is_some_and(|parts| parts.split(", ").all(is_known));
            assert!(is_valid, "{}: {line}", path.display());
            count += 1;
        }
    }
    assert!(count > 300, "{count}");
}
