//! Keeps the secrets of deployments out of plans, messages and quoted log lines.

use super::spec::ContainerSpec;
use mcpp::base::config::secret_masking;
use mcpp::base::masking::mask_text;
use mcpp::base::text::human::blank_controls;

/// Stands for a secret value.
pub const HIDDEN: &str = "***";

/// The label that lists a container's secret variables whose names do not look secret. A copy or a backup has no template.
pub(super) const LABEL: &str = "mcpp.secret-variables";

/// Words that name a secret only as a whole, unlike in `PATH`.
const SECRET_WORDS: [&str; 3] = ["pat", "pw", "dsn"];

/// Words that make a number a quantity, as in `MAX_TOKENS` or `SESSION_TIMEOUT`.
const QUANTITY_WORDS: [&str; 11] =
    ["max", "min", "limit", "timeout", "ttl", "seconds", "size", "length", "count", "port", "tokens"];

/// Whether a variable or a flag looks like a secret by its name.
pub(super) fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_lowercase();
    let has = |words: &[&str]| name.split(['_', '-', '.']).any(|word| words.contains(&word));
    let is_quantity = value.parse::<u64>().is_ok() && has(&QUANTITY_WORDS);
    (secret_masking::is_credential(&name) || has(&SECRET_WORDS))
        && !is_quantity
        && !["true", "false", "none"].contains(&value.to_lowercase().as_str())
}

/// Makes [`mask`] hide a value, also if a log shows one line of it.
pub(super) fn register(value: &str) {
    std::iter::once(value)
        .chain(value.lines().map(str::trim))
        .for_each(|text| secret_masking::add(text, true));
}

/// Registers a container's variables and arguments that look like secrets, and the variables that its [`LABEL`] lists.
pub(super) fn register_container(spec: &ContainerSpec) {
    let is_listed =
        |name: &str| spec.labels.get(LABEL).is_some_and(|all| all.split(',').any(|one| one == name));
    let secrets = spec.variables.iter().filter(|(name, value)| is_secret(name, value) || is_listed(name));
    secrets.for_each(|(_, value)| register(value));
    register_arguments(&spec.arguments);
}

/// Registers the values of flags that look like secrets: `--token VALUE` and `--token=VALUE`, also in a shell's script.
pub(super) fn register_arguments(arguments: &[String]) {
    let whole = Vec::from_iter(arguments.iter().map(String::as_str));
    let split = Vec::from_iter(whole.iter().flat_map(|argument| argument.split_whitespace()));
    for words in [whole, split] {
        for (at, word) in words.iter().enumerate().filter(|(_, word)| word.starts_with('-')) {
            let next = words.get(at + 1).filter(|next| !next.starts_with("--"));
            if let Some((flag, value)) = word.split_once('=').or(next.map(|next| (*word, *next)))
                // The last word names the value: `--session-timeout` and `--key-file` have no secret.
                && flag.rsplit(['-', '_']).next().is_some_and(|noun| is_secret(noun, value))
                && is_secret(flag, value)
                // A switch such as `--no-auth` takes no value.
                && !["--no-", "--disable-", "--skip-", "--without-"].iter().any(|start| flag.starts_with(start))
            {
                register(value.trim_matches(['"', '\'']));
            }
        }
    }
}

/// Hides registered secrets and control characters.
pub fn mask(text: &str) -> String {
    blank_controls(&secret_masking::mask(text))
}

/// Like [`mask`], for a value or log line, which may also have secrets that only their form reveals.
pub fn mask_value(text: &str) -> String {
    mask_text(&mask(text))
}
