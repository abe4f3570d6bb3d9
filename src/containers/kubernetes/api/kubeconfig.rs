//! Finds and reads the settings of a client. No error repeats a line of the kubeconfig.

use std::path::PathBuf;

use kube::Config;
use kube::config::{ExecAuthCluster, Kubeconfig, KubeconfigError};

use super::proxy;
use crate::base::config::suggest;
use crate::base::net::tls::parse_certificates;
use crate::containers::discovery::ClusterChoice;

/// The existing kubeconfig files, in the order of their precedence, and the places that were searched.
fn kubeconfig_paths(choice: &ClusterChoice) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
    let searched: Vec<PathBuf> = match (&choice.kubeconfig, listed) {
        (Some(path), _) => vec![path.clone()],
        (None, Some(list)) => std::env::split_paths(&list).collect(),
        (None, None) => Vec::from_iter(std::env::home_dir().map(|home| home.join(".kube/config"))),
    };
    (searched.iter().filter(|path| path.exists()).cloned().collect(), searched)
}

/// Reads the kubeconfig, or inside a pod without one the service account. Also returns the context's name.
pub(super) fn load_config(choice: &ClusterChoice) -> Result<(Config, Option<String>), String> {
    let (paths, searched) = kubeconfig_paths(choice);
    if paths.is_empty() {
        let is_named = choice.kubeconfig.is_some() || choice.context.is_some();
        if !is_named && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
            let remedy = "set automountServiceAccountToken: true";
            let config = Config::incluster()
                .map_err(|cause| format!("cannot use the pod's service account: {cause}; {remedy}"))?;
            return Ok((config, None));
        }
        let places = Vec::from_iter(searched.iter().map(|path| path.display().to_string())).join(" or ");
        return Err(format!("no kubeconfig at {places}; name one with --kubeconfig or KUBECONFIG"));
    }
    let mut merged = Kubeconfig::default();
    for path in &paths {
        merged = Kubeconfig::read_from(path).and_then(|next| merged.merge(next)).map_err(|cause| {
            let why = match cause {
                KubeconfigError::Parse(_) => {
                    "it is no valid kubeconfig; `kubectl config view` shows why".to_owned()
                }
                KubeconfigError::ReadConfig(cause, _) => cause.to_string(),
                other => other.to_string(),
            };
            format!("cannot read {}: {why}", path.display())
        })?;
    }
    let names = Vec::from_iter(merged.contexts.iter().map(|context| context.name.as_str()));
    let known = match &names[..] {
        [] => "it has no contexts".to_owned(),
        names => format!("its contexts are {}", names.join(", ")),
    };
    let Some(context) =
        choice.context.clone().or(merged.current_context.clone()).filter(|name| !name.is_empty())
    else {
        return Err(format!("the kubeconfig has no current context; name one with --context; {known}"));
    };
    if !names.contains(&context.as_str()) {
        let near = suggest::near_miss(&context, names).map(|near| format!("did you mean '{near}'?"));
        return Err(format!("no context '{context}' in the kubeconfig; {}", near.unwrap_or(known)));
    }
    let config = to_config(&merged, &context);
    Ok((config.map_err(|cause| format!("cannot use the context '{context}': {cause}"))?, Some(context)))
}

/// The settings of a context. `kube`'s own conversion fails on values of `NO_PROXY` that kubectl accepts.
fn to_config(file: &Kubeconfig, context: &str) -> Result<Config, String> {
    let context = file.contexts.iter().find(|one| one.name == context).and_then(|one| one.context.as_ref());
    let context = context.ok_or("it names no cluster")?;
    let cluster = file.clusters.iter().find(|one| one.name == context.cluster);
    let cluster = cluster.and_then(|one| one.cluster.as_ref());
    let cluster = cluster.ok_or_else(|| format!("the kubeconfig has no cluster '{}'", context.cluster))?;
    let server = cluster.server.as_ref().and_then(|url| url.parse().ok());
    let mut config = Config::new(server.ok_or("its cluster needs a URL as `server`")?);

    // This form of the cluster has its authority read from the file, or decoded.
    let loaded = ExecAuthCluster::try_from(cluster).map_err(|cause| cause.to_string())?;
    if let Some(pem) = loaded.certificate_authority_data.as_ref().filter(|pem| !pem.is_empty()) {
        let roots =
            parse_certificates(pem).map_err(|why| format!("its certificate authority is invalid: {why}"))?;
        config.root_cert = Some(roots.iter().map(|root| root.to_vec()).collect());
    }
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
    config.tls_server_name.clone_from(&cluster.tls_server_name);

    let user = file.auth_infos.iter().find(|one| Some(&one.name) == context.user.as_ref());
    config.auth_info = user.and_then(|one| one.auth_info.clone()).unwrap_or_default();
    if let Some(plugin) = config.auth_info.exec.as_mut().filter(|plugin| plugin.provide_cluster_info) {
        plugin.cluster = Some(loaded);
    }

    if let Some(namespace) = context.namespace.clone().filter(|name| !name.is_empty()) {
        config.default_namespace = namespace;
    }
    config.disable_compression = cluster.disable_compression == Some(true);
    config.proxy_url =
        proxy::choose(&config.cluster_url, cluster.proxy_url.as_deref(), |name| std::env::var(name).ok())?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_context_has_the_settings_that_kube_gives_it() {
        let authority = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/tls/ca.pem");
        let file = json!({
            "clusters": [
                { "name": "bare", "cluster": { "server": "https://127.0.0.1", "insecure-skip-tls-verify": true } },
                { "name": "full", "cluster": {
                    "server": "https://127.0.0.1:6443/k8s/clusters/a", "certificate-authority": authority,
                    "tls-server-name": "kubernetes", "disable-compression": true,
                } },
            ],
            "users": [{ "name": "plugin", "user": { "exec": { "command": "login", "provideClusterInfo": true } } }],
            "contexts": [
                { "name": "bare", "context": { "cluster": "bare" } },
                { "name": "full", "context": { "cluster": "full", "user": "plugin", "namespace": "shop" } },
            ],
        });
        let file: Kubeconfig = serde_json::from_value(file).unwrap();

        for name in ["bare", "full"] {
            let options =
                kube::config::KubeConfigOptions { context: Some(name.to_owned()), ..Default::default() };
            let mut expected = Config::from_custom_kubeconfig(file.clone(), &options).await.unwrap();
            expected.proxy_url = None;
            assert_eq!(format!("{:?}", to_config(&file, name).unwrap()), format!("{expected:?}"));
        }
    }
}
