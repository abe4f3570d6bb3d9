//! Environment variable fallbacks for flags.
//!
//! * `--since` is `MCPP_SINCE` in every command that has it. The values of `--format` differ by command, so each
//!   command has its own variable: `MCPP_LOGS_FORMAT`. So has `--log FILE`, because `MCPP_LOG` is a level, and
//!   `benchmark --tool`, because a filter for `logs` must not allow calls.
//! * So have the flags of commands that change deployments, except those that name the engine or the data directory:
//!   `MCPP_ALL` for `logs` must not stop every server.
//! * So have the selection flags of `list`, `status` and `doctor`, and `--all` and `--project` of `dashboard` and `monitor`:
//!   a variable for `logs` must not change which servers these report.
//! * So have `--allow-host` and `--insecure` of `dashboard`: a variable for another command must not expose the page.
//! * So have the input flags in [`OWN_INPUT_FLAGS`]: `MCPP_WHERE` for `logs` must not change the counts of `metrics`.
//! * A variable is ignored if it conflicts with the command line, or needs a flag that is missing there.
//! * Booleans accept the usual spellings: `1`, `true`, `yes`, `on`.
//! * Multiple values are separated by newlines, because other separators may occur in paths and headers.

use std::ffi::{OsStr, OsString};

use clap::builder::BoolishValueParser;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The further flags that have a command's own variable, by command.
const OWN_INPUT_FLAGS: [(&str, &str); 10] = [
    ("logs", "zone threads user"),
    ("analyze query", "file"),
    ("query", "where"),
    ("doctor", "fix detailed"),
    ("dashboard", "file desktop since until as timezone date-order encoding no-unwrap no-seek"),
    ("dashboard", "message-field time-field level-field server-field"),
    ("doctor metrics test", "until where utc zone as timezone date-order encoding no-unwrap threads quiet"),
    ("metrics test", "file desktop"),
    ("test", "since all label project"),
    (
        "test",
        "host backend namespace kube-context kubeconfig container exclude-namespace exclude-container max-streams",
    ),
];

/// Binds an environment variable to every flag of a command and its subcommands.
pub(super) fn bind(command: Command, prefix: &str) -> Command {
    let makes_changes = matches!(
        command.get_name(),
        "deploy" | "promote" | "rollback" | "stop" | "start" | "restart" | "backup" | "restore"
    );
    let is_watch = matches!(command.get_name(), "dashboard" | "monitor");
    let lists_fleet = is_watch || matches!(command.get_name(), "list" | "status" | "doctor");
    let own_input_flags = OWN_INPUT_FLAGS
        .iter()
        .filter(|(commands, _)| commands.split(' ').any(|name| name == command.get_name()));
    let own_input_flags = Vec::from_iter(own_input_flags.flat_map(|(_, flags)| flags.split(' ')));
    let command = command.mut_args(|arg| match arg.get_long() {
        Some(long) if !matches!(long, "help" | "version") => {
            // The id of `deploy --engine` is `host`, like that of `--host` elsewhere.
            let is_shared = matches!(arg.get_id().as_str(), "host" | "backend" | "data_dir");
            let long = if is_shared && makes_changes { arg.get_id().as_str() } else { long };
            let is_own = long == "format"
                || own_input_flags.contains(&long)
                || is_watch && ["allow-host", "insecure"].contains(&long)
                || makes_changes && !is_shared
                || lists_fleet && ["all", "project"].contains(&long)
                || lists_fleet && long == "label" && !is_watch
                || [
                    super::relay::LOG_FILE,
                    super::benchmark::CALLED_TOOL,
                    super::server_flags::SERVER_HEADER,
                ]
                .contains(&arg.get_id().as_str());
            let prefix = if is_own { prefix } else { "MCPP_" };
            let variable = format!("{prefix}{}", upper_snake_case(long));
            let arg = arg.env(variable).hide_env_values(true);
            match arg.get_action() {
                ArgAction::SetTrue => arg.value_parser(BoolishValueParser::new()),
                // A value of `--env` may have several lines.
                ArgAction::Append if !makes_changes => arg.value_delimiter('\n'),
                _ => arg,
            }
        }
        _ => arg,
    });
    command.mut_subcommands(|subcommand| {
        let prefix = format!("{prefix}{}_", upper_snake_case(subcommand.get_name()));
        bind(subcommand, &prefix)
    })
}

/// Parses a command line. If that fails because of exactly one variable that does not fit the other flags, ignores it.
pub(super) fn parse(root: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    root.try_get_matches_from(args).or_else(|error| {
        if !matches!(error.kind(), ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument) {
            return Err(error);
        }
        let variables = std::env::vars_os()
            .map(|(name, _)| name)
            .filter(|name| name.to_string_lossy().starts_with("MCPP_"));
        let mut repaired =
            variables.filter_map(|name| unbind(super::command(), &name).try_get_matches_from(args).ok());
        // If two variables conflict, neither is the better guess.
        repaired.next().filter(|_| repaired.next().is_none()).ok_or(error)
    })
}

fn unbind(command: Command, variable: &OsStr) -> Command {
    let command = command.mut_args(|arg| if arg.get_env() == Some(variable) { arg.env(None) } else { arg });
    command.mut_subcommands(|subcommand| unbind(subcommand, variable))
}

fn upper_snake_case(name: &str) -> String {
    name.replace('-', "_").to_uppercase()
}

/// Returns the variable that supplied an invalid value, unless the flag was on the command line.
pub(super) fn offending_variable(error: &Error, args: &[OsString]) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let (flag, value) = (text(ContextKind::InvalidArg)?, text(ContextKind::InvalidValue)?);
    let long = flag.split([' ', '=']).next()?.strip_prefix("--")?;
    if args.iter().any(|arg| arg.to_string_lossy().starts_with(&format!("--{long}"))) {
        return None;
    }
    let has_value =
        |variable: &String| std::env::var(variable).is_ok_and(|all| all.split('\n').any(|one| one == value));
    variables_for(&super::command(), long).into_iter().find(has_value)
}

/// Returns the variables bound to a flag in a command and its subcommands.
fn variables_for(command: &Command, long: &str) -> Vec<String> {
    let own = command.get_arguments().filter(|arg| arg.get_long() == Some(long)).filter_map(Arg::get_env);
    let own = own.map(|variable| variable.to_string_lossy().into_owned());
    own.chain(command.get_subcommands().flat_map(|below| variables_for(below, long))).collect()
}
