//! Rebuilds a value when the certificate or secret files that its settings name change.
//!
//! * Files are compared by content, so a replaced symlink counts and a `touch` does not.
//! * They are read when the value is used, at most once a second.
//! * While they are unusable, as between the writes of a key and its certificate, the last good value stays.
//!
//! The pipeline file itself is read again only at SIGHUP.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::diagnostic::Severity;
use super::document::{Node, NodeValue};
use super::expand::{expand_again, read_secret};
use super::{Diags, Settings, secret_masking};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The settings whose value is the path of a PEM file.
const PEM_SETTINGS: [&str; 7] =
    ["ca", "cert", "certificate", "key", "ssl.ca.location", "ssl.certificate.location", "ssl.key.location"];

/// Settings that outlive their document.
#[derive(Clone)]
pub struct OwnedSettings {
    node: Node,
    dir: PathBuf,
}

impl fmt::Debug for OwnedSettings {
    /// Omits the values, which include secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedSettings").finish_non_exhaustive()
    }
}

impl From<&Settings<'_>> for OwnedSettings {
    fn from(settings: &Settings<'_>) -> OwnedSettings {
        OwnedSettings { node: settings.node.clone(), dir: settings.dir.to_owned() }
    }
}

/// The certificate and secret files that settings name. Pipes are left out, because they cannot be read twice.
pub fn credential_files(settings: &Settings<'_>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    add_files(settings.node, "", settings.dir, &mut files);
    files
}

fn add_files(node: &Node, key: &str, dir: &Path, files: &mut Vec<PathBuf>) {
    match &node.value {
        NodeValue::List(items) => items.iter().for_each(|item| add_files(item, key, dir, files)),
        NodeValue::Map(entries) => {
            entries.iter().for_each(|(key, _, value)| add_files(value, key, dir, files))
        }
        NodeValue::Text { text, values, .. } => {
            let names = values.files().chain(PEM_SETTINGS.contains(&key).then_some(text.as_str()));
            files.extend(names.map(|name| dir.join(name)).filter(|path| path.is_file()));
        }
        _ => {}
    }
}

type Build<T> = dyn Fn(&[Settings<'_>], &mut Diags) -> Option<T> + Send + Sync;

/// A value that follows the credential files of its settings.
pub struct Renewable<T> {
    settings: Vec<OwnedSettings>,
    build: Box<Build<T>>,
    state: Mutex<RenewalState<T>>,
}

struct RenewalState<T> {
    value: Arc<T>,
    files: Vec<CredentialFile>,
    checked_at: Instant,
}

struct CredentialFile {
    path: PathBuf,
    /// The contents at the last check; empty if it was unreadable.
    seen: String,
    /// The contents that the value was built from.
    in_use: String,
    /// The contents before those, which a response may still echo.
    retired: String,
}

impl<T> fmt::Debug for Renewable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewable").finish_non_exhaustive()
    }
}

impl<T> Renewable<T> {
    /// Builds the first value. Its errors go to `diags`, and those of later ones to the log.
    pub fn build(
        settings: &Settings<'_>,
        diags: &mut Diags,
        build: impl Fn(&Settings<'_>, &mut Diags) -> Option<T> + Send + Sync + 'static,
    ) -> Option<Renewable<T>> {
        let first = build(settings, diags)?;
        Some(Renewable::new(first, vec![settings.into()], move |all, diags| build(&all[0], diags)))
    }

    /// Wraps a value that was just built from `settings`.
    pub fn new(
        value: T,
        settings: Vec<OwnedSettings>,
        build: impl Fn(&[Settings<'_>], &mut Diags) -> Option<T> + Send + Sync + 'static,
    ) -> Renewable<T> {
        let paths =
            settings.iter().flat_map(|OwnedSettings { node, dir }| credential_files(&Settings { node, dir }));
        let files = paths.map(|path| {
            let seen = read_secret(&path).unwrap_or_default();
            CredentialFile { path, in_use: seen.clone(), seen, retired: String::new() }
        });
        let state =
            RenewalState { value: Arc::new(value), files: files.collect(), checked_at: Instant::now() };
        Renewable { settings, build: Box::new(build), state: Mutex::new(state) }
    }

    /// The value for the newest usable files.
    pub fn current(&self) -> Arc<T> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked_at.elapsed() >= CHECK_INTERVAL {
            state.checked_at = Instant::now();
            self.check(&mut state);
        }
        state.value.clone()
    }

    fn check(&self, state: &mut RenewalState<T>) {
        let mut changed = Vec::new();
        for file in &mut state.files {
            let contents = read_secret(&file.path).unwrap_or_default();
            if contents != file.seen {
                file.seen = contents;
                changed.push(file.path.display().to_string());
            }
        }
        if changed.is_empty() {
            return;
        }
        let changed = changed.join(", ");
        match self.rebuild(&state.files) {
            Ok(value) => state.value = Arc::new(value),
            Err(reason) => {
                let reason = secret_masking::mask(&reason);
                return tracing::warn!(
                    "cannot use the changed {changed}: {reason}; the earlier credentials stay in use"
                );
            }
        }
        tracing::info!(target: "mcpp::status", "using the renewed {changed}");
        // Tokens that are renewed for months must not pile up.
        for file in state.files.iter_mut().filter(|file| file.seen != file.in_use) {
            if file.retired != file.seen {
                secret_masking::remove(&file.retired);
            }
            file.retired = std::mem::replace(&mut file.in_use, file.seen.clone());
        }
    }

    fn rebuild(&self, files: &[CredentialFile]) -> Result<T, String> {
        if let Some(file) = files.iter().find(|file| file.seen.is_empty() && !file.in_use.is_empty()) {
            return Err(format!("{} is empty or unreadable", file.path.display()));
        }
        let (mut copies, mut diags) = (self.settings.clone(), Diags::default());
        copies.iter_mut().for_each(|copy| expand_again(&mut copy.node, &copy.dir, &mut diags));
        let settings: Vec<_> =
            copies.iter().map(|OwnedSettings { node, dir }| Settings { node, dir }).collect();
        let value = (self.build)(&settings, &mut diags);
        match diags.findings.into_iter().find(|finding| finding.severity == Severity::Error) {
            Some(error) => Err(error.message),
            None => value.ok_or_else(|| "the settings are invalid".to_owned()),
        }
    }
}

impl Renewable<Option<String>> {
    /// The secret under `key`, if one is set.
    pub fn secret(settings: &Settings<'_>, key: &str) -> Renewable<Option<String>> {
        let read = |own: &Settings<'_>| own.decode::<String>().ok();
        let own = settings.node.get(key).map(|node| Settings { node, ..*settings });
        let first = own.as_ref().and_then(read);
        Renewable::new(first, own.iter().map(Into::into).collect(), move |all, _| read(&all[0]).map(Some))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::document;
    use crate::base::config::expand::{Secrets, expand};

    #[test]
    fn only_usable_contents_replace_the_value_and_old_secrets_are_forgotten() {
        let (dir, mut diags) = (tempfile::tempdir().unwrap(), Diags::default());
        let write = |text: &str| std::fs::write(dir.path().join("token"), text).unwrap();
        write("renewal-0\n");
        let mut node = document::parse("['$${kept}', '${file:token}!']", 0, &mut diags).unwrap();
        expand(&mut node, dir.path(), &|_| None, &mut Secrets::default(), &mut diags);
        let build = |own: &Settings<'_>, _: &mut Diags| {
            Some(own.decode::<Vec<String>>().unwrap().concat()).filter(|text| !text.contains("bad"))
        };
        let value = Renewable::build(&Settings { node: &node, dir: dir.path() }, &mut diags, build).unwrap();
        for (contents, number) in [("", 0), ("renewal-1", 1), ("bad", 1), ("renewal-2\r\n", 2)] {
            write(contents);
            value.check(&mut value.state.lock().unwrap());
            assert_eq!(*value.current(), format!("${{kept}}renewal-{number}!"));
        }
        assert_eq!(secret_masking::mask("renewal-0 renewal-1 renewal-2"), "renewal-0 *** ***");
    }
}
