//! Image references, and pulls with the user's stored credentials.

use std::collections::BTreeSet;

use bollard::auth::DockerCredentials;
use docker_credential::{CredentialRetrievalError, DockerCredential};
use serde_json::Value;

use super::spec::{ContainerSpec, text};
use super::{DeployError, Deployer};
use mcpp::base::net::tasks;
use mcpp::containers::{Client, ClientError, EngineProduct};

/// The key under which `docker login` stores the credentials of Docker Hub.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// An image to pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pull {
    /// Its name with a tag or digest.
    pub reference: String,
    /// The name with a tag that it receives afterwards.
    pub tag_as: Option<String>,
}

/// Checks that a reference can be part of a request's path.
pub(super) fn check_reference(reference: &str) -> Result<(), String> {
    let is_valid = reference.split('/').all(|part| part.starts_with(|c: char| c.is_ascii_alphanumeric()))
        && reference.len() <= 512
        && reference.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/:@".contains(c));
    if is_valid {
        Ok(())
    } else {
        Err(format!("'{reference:.100}' is not an image; write NAME, NAME:TAG or NAME@DIGEST"))
    }
}

/// Splits a reference into its repository, and its tag or else its digest.
pub(super) fn split_reference(reference: &str) -> (&str, Option<&str>) {
    let (name, digest) =
        reference.split_once('@').map_or((reference, None), |(name, digest)| (name, Some(digest)));
    match name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((repository, tag)) => (repository, Some(tag)),
        None => (name, digest),
    }
}

/// Adds a tag to a reference that has neither tag nor digest.
pub(super) fn with_tag(image: &str, tag: &str) -> String {
    if split_reference(image).1.is_some() { image.to_owned() } else { format!("{image}:{tag}") }
}

fn registry_of(reference: &str) -> &str {
    let first = reference.split_once('/').map(|(first, _)| first);
    let is_host = |first: &&str| first.contains(['.', ':']) || *first == "localhost";
    first
        .filter(is_host)
        .filter(|host| !matches!(*host, "docker.io" | "index.docker.io"))
        .unwrap_or(DOCKER_HUB)
}

/// The engine's description of an image that it has.
pub(super) async fn describe(client: &Client, reference: &str) -> Result<Option<Value>, ClientError> {
    client.describe(&format!("/images/{reference}/json")).await
}

/// The settings that a container takes from an image: its `Config`.
pub(super) async fn defaults(client: &Client, reference: &str) -> Result<Value, ClientError> {
    let mut config = describe(client, reference).await?.unwrap_or_default()["Config"].take();
    // Only Podman's own API has the health check.
    if client.product() == EngineProduct::Podman
        && config["Healthcheck"].is_null()
        && let Some(mut own) = client.describe(&format!("/libpod/images/{reference}/json")).await?
    {
        config["Healthcheck"] = own["Healthcheck"].take();
    }
    Ok(config)
}

impl Deployer {
    pub(super) async fn pull(&self, Pull { reference, tag_as }: &Pull) -> Result<(), DeployError> {
        self.reporter.notice(&format!("pulling {reference}"));
        let pull = async {
            let credentials = self.credentials(registry_of(reference)).await;
            let pulled = self
                .client
                .pull(reference, credentials, |done, total| self.reporter.progress(done, total))
                .await;
            pulled.map_err(|error| {
                let login = format!("docker login {}", registry_of(reference).trim_start_matches(DOCKER_HUB));
                let failed = DeployError::from_engine(&format!("pull {reference}"), &error);
                DeployError::Failed(format!(
                    "{failed}; check the name and tag, or run `{}`",
                    login.trim_end()
                ))
            })
        };
        self.interruptible(pull).await?;
        let Some(image) = describe(&self.client, reference).await? else {
            return Err(DeployError::Failed(format!(
                "the pull of {reference} ended without an image; try `docker pull`"
            )));
        };
        if let Some((repository, Some(tag))) = tag_as.as_deref().map(split_reference) {
            self.client.tag(&text(&image["Id"]), repository, tag).await?;
        }
        Ok(())
    }

    /// Names the images of a backup that a restore on another machine could not pull.
    pub(super) async fn report_unpullable_images(&self, containers: &[ContainerSpec]) {
        // containerd's store gives a digest to every image, also to one that was built or loaded.
        let storage = self.client.info().await.map(|info| info.storage).unwrap_or_default();
        let must_ask = storage.iter().flatten().any(|word| word.starts_with("io.containerd.snapshotter"));

        let images =
            BTreeSet::from_iter(containers.iter().map(|spec| (&spec.image.reference, &spec.image.digest)));
        let reports = images.into_iter().map(async |(image, digest)| {
            let reason = match digest {
                None => "no registry has it",
                Some(digest) if must_ask && !self.is_in_registry(digest).await => {
                    "its registry does not confirm that it has it"
                }
                Some(_) => return,
            };
            self.reporter.notice(&format!(
                "the image {image} is not included, and {reason}; keep a copy with `docker save`"
            ));
        });
        futures_util::future::join_all(reports).await;
    }

    async fn is_in_registry(&self, reference: &str) -> bool {
        let credentials = self.credentials(registry_of(reference)).await;
        self.client.find_in_registry(reference, credentials).await.is_ok()
    }

    async fn credentials(&self, registry: &str) -> Option<DockerCredentials> {
        let (server, is_podman) = (registry.to_owned(), self.client.product() == EngineProduct::Podman);
        // A credential helper is a program, which may wait for the user.
        let found = tasks::spawn_blocking(move || {
            let own = is_podman.then(|| docker_credential::get_podman_credential(&server).ok()).flatten();
            own.map_or_else(|| docker_credential::get_credential(&server), Ok)
        });
        let base =
            DockerCredentials { serveraddress: Some(registry.to_owned()), ..DockerCredentials::default() };
        match found.await.ok()? {
            Ok(DockerCredential::IdentityToken(token)) => {
                Some(DockerCredentials { identitytoken: Some(token), ..base })
            }
            Ok(DockerCredential::UsernamePassword(user, password)) => {
                Some(DockerCredentials { username: Some(user), password: Some(password), ..base })
            }
            Err(CredentialRetrievalError::HelperCommunicationError) => {
                self.reporter.notice(
                    "cannot run the credential helper of Docker's config.json; going on without credentials",
                );
                None
            }
            Err(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_keep_their_tag_or_digest() {
        for (image, tagged, registry) in [
            ("demo", "demo:1", DOCKER_HUB),
            ("docker.io/a/b:2", "docker.io/a/b:2", DOCKER_HUB),
            ("localhost:5000/a", "localhost:5000/a:1", "localhost:5000"),
            ("r.example.com/a@sha256:0f", "r.example.com/a@sha256:0f", "r.example.com"),
        ] {
            assert_eq!((with_tag(image, "1").as_str(), registry_of(image)), (tagged, registry));
            assert_eq!(check_reference(image), Ok(()));
        }
        for image in ["", "a/../b", "a b", "a?x=1", "/a"] {
            assert!(check_reference(image).is_err(), "{image}");
        }
    }
}
