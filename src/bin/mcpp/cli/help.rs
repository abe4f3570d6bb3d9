//! Lays out the help: commands by task, flags under headings, and a `-h` that fits one screen.
//!
//! The comment of a flag is its text in `--help`. `-h` shows the start of that text, and omits the rare flags.

use clap::{Arg, Command};

/// The commands by task.
const TASKS: [(&str, &[&str]); 6] = [
    ("Start here", &["logs", "doctor", "status", "dashboard", "analyze", "query"]),
    ("Forward logs with a pipeline", &["init", "check", "test", "run", "tap", "import"]),
    ("Watch servers", &["list", "tools", "metrics", "monitor", "alerts", "mcp"]),
    ("See and tune tool calls", &["wrap", "proxy", "sessions", "analyze-performance", "benchmark"]),
    ("Deploy servers", &["deploy", "promote", "rollback", "stop", "start", "restart", "backup", "restore"]),
    (OTHER, &["dlq", "spool", "bundle", "healthcheck", "list-deployments", "completions", "man"]),
];

/// The commands that `-h` only names.
const OTHER: &str = "Other";

/// The commands that also read a cluster.
const OBSERVERS: &str = "logs analyze query sessions mcp list status dashboard tools metrics monitor doctor analyze-performance benchmark list-deployments test";

/// The commands besides `logs` that read its inputs.
const READERS: &str = "analyze query sessions mcp doctor metrics test";

/// The start of a help template.
const INTRODUCTION: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n";

/// The headings in their order: the commands that have one (all if none are named), its title, and its flags. A flag
/// stands under the first heading that names it.
const HEADINGS: [(&str, &str, &str); 25] = [
    ("logs", "Selection", "all label project"),
    ("logs", "Input", "follow since until tail file desktop events"),
    (READERS, "Input", "since until where file desktop utc zone redact"),
    (
        "logs",
        "Filters",
        "filter whole-record level where grep exclude tool user tools after-context before-context context fail-on",
    ),
    ("logs", "Output", "format output timestamps utc zone color no-color quiet redact to no-redact header"),
    ("sessions", "Sessions", "failed user id format top color"),
    ("analyze", "Report", "compare assert format output top color"),
    (
        "deploy",
        "Server",
        "image name config config-file env env-file override volumes transport url pull no-pull",
    ),
    ("deploy", "Port and limits", "port host memory cpu optimize data-dir"),
    ("deploy", "Groups", "strategy instances canary ha-config watch reset drain force"),
    ("dashboard", "Browser", "web allow allow-host insecure"),
    ("stop start restart", "Selection", "template"),
    ("", "Selection", "all label project"),
    ("dashboard", "Files", "file desktop since until"),
    (
        OBSERVERS,
        "Backend",
        "host backend namespace kube-context kubeconfig container exclude-namespace exclude-container max-streams",
    ),
    ("", "Container engine", "engine host backend"),
    (
        "status",
        "Health",
        "cpu-warning memory-warning sustained restarts-critical restart-window tool-errors-warning",
    ),
    ("status", "Health", "tool-window probes-critical probe-window"),
    (
        "",
        "Parsing",
        "timezone date-order encoding no-unwrap message-field time-field level-field server-field",
    ),
    ("logs dashboard", "Parsing", "as"),
    (READERS, "Parsing", "as"),
    ("logs", "Tuning", "strict read retry-for reorder"),
    ("", "Tuning", "no-seek threads"),
    (READERS, "General", "quiet"),
    ("", "General", "log rules"),
];

/// The flags that only `--help` shows, by command.
const RARE: [(&str, &str); 7] = [
    (
        "",
        "log rules backend color no-color timezone threads kube-context kubeconfig container exclude-namespace exclude-container max-streams",
    ),
    (
        "logs",
        "as strict grep exclude tool after-context before-context timestamps utc zone quiet header project namespace",
    ),
    ("analyze query sessions mcp", "as utc quiet project top file"),
    ("dashboard", "file desktop since until as"),
    ("doctor metrics test", "as utc zone quiet file redact"),
    ("deploy", "override transport url no-pull data-dir force engine drain watch reset namespace"),
    (
        "status",
        "probe-timeout cpu-warning memory-warning sustained restarts-critical restart-window \
                tool-errors-warning tool-window probes-critical probe-window",
    ),
];

/// The length at which a flag's text in `-h` ends, if a clause ends by then.
const SHORT_TEXT: usize = 64;

/// The number of examples in `-h`.
const SHORT_EXAMPLES: usize = 3;

/// Lays out the help of `mcpp` and all its commands.
pub(super) fn lay_out(root: Command) -> Command {
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let style = *root.get_styles().get_header();
    let (mut short, mut long) = (String::new(), String::new());
    for (task, names) in TASKS {
        let mut group = format!("\n {style}{task}{style:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            group += &format!("\n  {:width$}  {about}", command.get_name());
        }
        long += &group;
        short +=
            &if task == OTHER { format!("\n {style}{task}{style:#}: {}", names.join(", ")) } else { group };
    }
    let heading = format!("{style}Commands:{style:#}");
    lay_out_command(root, "mcpp")
        .before_help(format!("{heading}{short}"))
        .before_long_help(format!("{heading}{long}"))
        .help_template(format!(
            "{INTRODUCTION}{{before-help}}{style}Options:{style:#}\n{{options}}{{after-help}}"
        ))
}

fn lists(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|one| one == word)
}

/// `path` is the command as it is typed.
fn lay_out_command(mut command: Command, path: &str) -> Command {
    let name = command.get_name().to_owned();
    let applies = |commands: &str| commands.is_empty() || lists(commands, &name);
    // The flag `--log` of a relay is its own.
    let is_listed = |arg: &Arg, flags: &str| {
        arg.get_long().is_some_and(|long| lists(flags, long) && (long != "log" || arg.is_global_set()))
    };
    let mut placed = Vec::new();
    for (_, heading, flags) in HEADINGS.into_iter().filter(|(commands, ..)| applies(commands)) {
        for flag in flags.split_whitespace() {
            let arg =
                command.get_arguments().find(|arg| is_listed(arg, flag) && !placed.contains(arg.get_id()));
            let Some(id) = arg.map(|arg| arg.get_id().clone()) else { continue };
            // This moves the flag to the end, and headings appear in the order of their flags.
            command = command.mut_arg(&id, |arg| arg.help_heading(heading).display_order(100 + placed.len()));
            placed.push(id);
        }
    }
    command = command.mut_args(|arg| {
        let is_rare = RARE.iter().any(|(commands, flags)| applies(commands) && is_listed(&arg, flags));
        let is_hidden = is_rare || arg.is_hide_short_help_set();
        split_text(arg).hide_short_help(is_hidden)
    });
    if let Some(text) = command.get_after_help().map(ToString::to_string) {
        let examples = text.lines().take_while(|line| !line.is_empty()).take(1 + SHORT_EXAMPLES);
        let more = match path.strip_prefix("mcpp ") {
            Some(words) => format!("`mcpp help {words}` has all flags and details."),
            None => "`mcpp COMMAND -h` has a command's main flags, and `mcpp help COMMAND` all of them."
                .to_owned(),
        };
        let short = examples.map(|line| format!("{line}\n")).collect::<String>() + "\n" + &more;
        command = command.after_help(short).after_long_help(unwrap_paragraphs(&text));
    }
    command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        lay_out_command(below, &path)
    })
}

/// Gives `--help` the whole text and the variable, and `-h` the first clauses.
fn split_text(arg: Arg) -> Arg {
    let Some(text) = arg.get_long_help().or(arg.get_help()).map(ToString::to_string) else { return arg };
    let ends =
        [". ", "; ", ": ", ", such as ", ", like ", ", or ", ", also ", ", which ", ", if ", ", instead "];
    let ends = ends.iter().flat_map(|end| text.match_indices(end)).map(|(at, _)| at).chain([text.len()]);
    // A default stands whole or not at all.
    let default = text.find(". Default").unwrap_or(text.len());
    let ends = ends.filter(|at| *at <= default || *at == text.len());
    let end = ends.clone().filter(|at| *at <= SHORT_TEXT).max().or(ends.min()).unwrap_or(text.len());
    let variable =
        arg.get_env().map(|name| format!(" [env: {}]", name.to_string_lossy())).unwrap_or_default();
    arg.help(text[..end].to_owned()).long_help(text + &variable).hide_env(true)
}

/// Joins the lines of each paragraph, which clap wraps for the terminal. Indented lines stay.
fn unwrap_paragraphs(text: &str) -> String {
    let is_prose = |line: &str| line.starts_with(|c: char| !c.is_whitespace());
    let (mut joined, mut previous) = (String::new(), "");
    for line in text.lines() {
        if !joined.is_empty() {
            joined.push(if is_prose(previous) && is_prose(line) { ' ' } else { '\n' });
        }
        joined += line;
        previous = line;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_name_every_command_and_only_flags_that_exist() {
        let root = crate::cli::command();
        let mut listed: Vec<&str> = TASKS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let mut all: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all);
        for (commands, flags) in
            HEADINGS.map(|(commands, _, flags)| (commands, flags)).into_iter().chain(RARE)
        {
            let own =
                root.get_subcommands().filter(|one| commands.is_empty() || lists(commands, one.get_name()));
            let longs: Vec<_> =
                own.chain([&root]).flat_map(Command::get_arguments).filter_map(Arg::get_long).collect();
            flags.split_whitespace().for_each(|flag| assert!(longs.contains(&flag), "{commands} --{flag}"));
        }
    }
}
