//! Several container engines in one command: `--host`, repeated.
//!
//! * Engines are queried concurrently. An unreachable one is reported and does not hide the others.
//! * Targets resolve against the containers of all engines together.
//! * Engines have names only if there are several, so the output for a single one shows no host.

use clap::Args;
use futures_util::future::join_all;

use crate::cli::engine_flags::BackendKindFlags;
use crate::cli::{CommandError, FAILED};
use crate::watch::polls::EngineState;
use mcpp::containers::address::Address;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::select::ResolvedSelection;
use mcpp::containers::{Client, Deployment, SharedBackend, backend};

/// Flags of the commands that combine container engines.
#[derive(Clone, Debug, Default, Args)]
pub struct EngineSetFlags {
    /// Container engine address: unix:///path, tcp://host:port, https://host:port or ssh://user@host. Repeat it to combine engines.
    /// Default: DOCKER_HOST, the Docker context, CONTAINER_HOST, then the usual Docker and Podman sockets.
    #[arg(long, value_name = "ADDRESS")]
    pub host: Vec<String>,
    /// The kind of backend, and the cluster.
    #[command(flatten)]
    pub kind: BackendKindFlags,
}

impl EngineSetFlags {
    /// Validates the flags.
    pub(in crate::cli) fn check(&self) -> Result<(), CommandError> {
        self.kind.to_choice(self.host.first().cloned()).map(drop)
    }

    /// Returns each distinct engine of valid flags, not yet connected.
    pub(in crate::cli) fn to_engines(&self) -> Vec<ListedEngine> {
        let mut hosts: Vec<&String> = Vec::new();
        for host in &self.host {
            if !hosts.iter().any(|known| Address::parse(known, None) == Address::parse(host, None)) {
                hosts.push(host);
            }
        }
        let choice = |host| self.kind.to_choice(host).unwrap_or_default();
        let mut choices: Vec<_> = hosts.into_iter().map(|host| choice(Some(host.clone()))).collect();
        if choices.is_empty() {
            choices.push(choice(None));
        }
        let all = Vec::from_iter(&choices);
        let engine = |choice: &EngineChoice| ListedEngine {
            name: choice.name_among(&all),
            choice: choice.clone(),
            backend: None,
            containers: Ok(Vec::new()),
        };
        choices.iter().map(engine).collect()
    }

    /// Connects to every engine, lists its containers and prints the errors. Fails if no engine responds.
    pub(in crate::cli) async fn list(&self) -> Result<Vec<ListedEngine>, CommandError> {
        let mut engines = self.to_engines();
        self.check()?;
        join_all(engines.iter_mut().map(async |engine| {
            let listed = engine.connect().await;
            engine.update(listed);
        }))
        .await;
        let errors = engines.iter().filter_map(ListedEngine::error);
        if errors.clone().count() == engines.len() {
            return Err(CommandError::new(FAILED, errors));
        }
        errors.for_each(crate::cli::print_notice);
        Ok(engines)
    }
}

/// A container engine or cluster, and its latest container list.
pub(in crate::cli) struct ListedEngine {
    /// Its name, if it is one of several.
    pub(in crate::cli) name: Option<String>,
    /// Selects this engine alone.
    pub(in crate::cli) choice: EngineChoice,
    backend: Option<SharedBackend>,
    containers: Result<Vec<Deployment>, String>,
}

impl ListedEngine {
    /// Replaces the list with that of a watch.
    pub(in crate::cli) fn take_over(&mut self, state: &EngineState) {
        self.backend.clone_from(&state.backend);
        self.update(state.error.clone().map_or_else(|| Ok(state.deployments()), Err));
    }

    fn update(&mut self, listed: Result<Vec<Deployment>, String>) {
        let name = |one| Deployment { host: self.name.clone(), ..one };
        self.containers = listed.map(|all| all.into_iter().map(name).collect());
    }

    async fn connect(&mut self) -> Result<Vec<Deployment>, String> {
        let backend = backend::connect(&self.choice).await.map_err(|error| error.to_string())?;
        self.backend.insert(backend).list().await.map_err(|error| error.to_string())
    }

    /// The connection, if the latest request succeeded.
    pub(in crate::cli) fn backend(&self) -> Option<&SharedBackend> {
        self.backend.as_ref().filter(|_| self.containers.is_ok())
    }

    /// Why the latest request failed.
    pub(in crate::cli) fn error(&self) -> Option<&str> {
        self.containers.as_ref().err().map(String::as_str)
    }

    /// Its containers; none if it is unreachable.
    pub(in crate::cli) fn containers(&self) -> &[Deployment] {
        self.containers.as_deref().unwrap_or_default()
    }

    /// Its selected deployments, sorted by name.
    pub(in crate::cli) fn selected(&self, selection: &ResolvedSelection) -> Vec<Deployment> {
        super::filter_selected(self.containers().to_vec(), selection)
    }
}

/// The containers of all reachable engines.
pub(in crate::cli) fn all_containers(engines: &[ListedEngine]) -> Vec<Deployment> {
    engines.iter().flat_map(ListedEngine::containers).cloned().collect()
}

/// The connection to a container's engine.
pub(in crate::cli) fn engine_of<'e>(engines: &'e [ListedEngine], one: &Deployment) -> Option<&'e Client> {
    engines.iter().find(|engine| engine.name == one.host)?.backend()?.engine()
}

/// Prints a command's output. The exit code is a failure if an engine is missing from it.
pub(in crate::cli) fn print_result(text: &str, engines: &[ListedEngine]) -> u8 {
    let code = crate::cli::print_painted(text);
    if engines.iter().any(|engine| engine.error().is_some()) { FAILED } else { code }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_get_their_shortest_distinct_names() {
        for (hosts, expected) in [
            ("", "-"),
            ("/run/a.sock unix:///run/a.sock", "-"),
            ("tcp://web-1.example.com /tmp/web-2.sock 10.0.0.1", "web-1 web-2 10.0.0.1"),
            ("web.eu web.us a:1 a:2", "web.eu web.us a:1 a:2"),
            ("/a/docker.sock /b/docker.sock /x/b/docker.sock", "a /b/docker.sock /x/b/docker.sock"),
        ] {
            let host = hosts.split_whitespace().map(str::to_owned).collect();
            let engines = EngineSetFlags { host, ..EngineSetFlags::default() }.to_engines();
            let names: Vec<_> = engines.iter().map(|engine| engine.name.as_deref().unwrap_or("-")).collect();
            assert_eq!(names.join(" "), expected);
        }
    }
}
