//! Completes deployment names and templates in bash, zsh and fish.

use std::collections::BTreeSet;
use std::time::Duration;

use clap_complete::Shell;

use crate::cli::engine_flags::{self, BackendFlags};
use crate::cli::{CommandError, CommandResult, FAILED, command, deployments, print};

/// The commands whose positional arguments are deployments.
const COMMANDS: [&str; 6] = ["logs", "status", "tools", "metrics", "doctor", "dashboard"];

/// The shell command that lists the candidates, which are the same for every shell.
const LIST: &str = "mcpp completions bash --list-targets 2>/dev/null";

/// Short, because the shell blocks meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prints one candidate per line.
pub(super) fn list() -> CommandResult {
    let engine = BackendFlags { host: std::env::var("MCPP_HOST").ok(), ..BackendFlags::default() };
    engine_flags::block_on(async {
        let listed = async { deployments::select(&engine.connect().await?, &[]).await };
        let all =
            tokio::time::timeout(TIMEOUT, listed).await.map_err(|_| CommandError::reported(FAILED))??;
        let words = all.into_iter().flat_map(|one| one.template.into_iter().chain([one.name]));
        // A label can contain anything, and bash expands the candidates.
        let is_plain = |word: &String| word.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
        let lines: BTreeSet<String> = words.filter(is_plain).map(|word| word + "\n").collect();
        Ok(print(&String::from_iter(lines)))
    })
}

/// Adds the completion of deployments to a generated script.
pub(super) fn extend_script(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => bash_function() + &script.replace("complete -F _mcpp ", "complete -F _mcpp_targets "),
        Shell::Zsh => extend_zsh(script),
        Shell::Fish => {
            let commands = COMMANDS.join(" ");
            format!(
                "{script}complete -c mcpp -n '__fish_mcpp_using_subcommand {commands}' -f -a '({LIST})'\n"
            )
        }
        _ => script.to_owned(),
    }
}

/// Builds a function that completes deployments, and leaves flags and their values to the generated one.
fn bash_function() -> String {
    let mut command = command();
    command.build();
    let mut with_value = Vec::new();
    for subcommand in COMMANDS.iter().filter_map(|name| command.find_subcommand(name)) {
        let name = subcommand.get_name();
        let flags = subcommand.get_arguments();
        for flag in flags.filter(|flag| flag.get_action().takes_values() && !flag.is_require_equals_set()) {
            let longs = flag.get_long_and_visible_aliases().into_iter().flatten();
            with_value.extend(longs.map(|long| format!("{name},--{long}")));
            with_value.extend(flag.get_short().map(|short| format!("{name},-{short}")));
        }
    }
    let (with_value, commands) = (with_value.join("|"), COMMANDS.map(|name| format!("{name},*")).join("|"));
    format!(
        r#"_mcpp_targets() {{
    if [[ $COMP_CWORD -gt 1 && $2 != -* ]]; then
        case "${{COMP_WORDS[1]}},$3" in
            *,=|{with_value}) ;;
            {commands})
                COMPREPLY=($(compgen -W "$({LIST})" -- "$2"))
                return 0
                ;;
        esac
    fi
    _mcpp "$@"
}}

"#
    )
}

/// Replaces the default action of the positional arguments that are deployments.
fn extend_zsh(script: &str) -> String {
    let (mut out, mut takes_targets) = (String::new(), false);
    for line in script.lines() {
        if let Some(name) = line.trim().strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
            takes_targets = COMMANDS.contains(&name);
        }
        let is_positional = line.starts_with("':") || line.starts_with("'*:");
        if takes_targets && is_positional && !line.starts_with("'*::command ") {
            out += &line.replace(":_default'", &format!(":{{compadd -- $({LIST})}}'"));
        } else {
            out += line;
        }
        out.push('\n');
    }
    out
}
