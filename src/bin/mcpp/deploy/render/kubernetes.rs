//! The Deployment, Service, claims, autoscaler and disruption budget of a server.
//!
//! A named volume is a claim that depends only on the volume's name, so the files of servers that share it agree. Every
//! storage class can mount it on one node, so its pods run together, as its containers do on an engine.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Workload, escape_dollars};
use crate::deploy::host::Host;
use crate::deploy::spec::{Limits, MountSource, MountSpec};
use mcpp::containers::deployment::TEMPLATE;
use mcpp::containers::group::{Algorithm, Policy, ScaleTrigger};
use mcpp::containers::probe;
use mcpp::containers::replica::{POD_USER, restricted_security_context};

/// Seconds for which a pod serves on after its deletion, until every node has removed it from the Service.
const PRE_STOP: u64 = 5;

/// Seconds that a server may take to open its port.
const STARTUP: u64 = 300;

/// The storage that a claim requests.
const CLAIM_SIZE: &str = "10Gi";

/// A name that is valid for a Service, and so for the other objects.
fn to_object_name(name: &str) -> String {
    let name: String =
        name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    let prefix = if name.starts_with(|c: char| c.is_ascii_lowercase()) { "" } else { "mcp-" };
    format!("{:.63}", format!("{prefix}{name}")).trim_end_matches('-').to_owned()
}

/// The name of a volume's claim. A changed name gets a hash, so that `my_data` and `my-data` stay two volumes.
fn to_claim_name(volume: &str) -> String {
    let name = to_object_name(volume);
    if name == volume { name } else { format!("{name:.56}-{:06x}", xxh3_64(volume.as_bytes()) >> 40) }
}

/// The label of the pods that mount a claim.
///
/// A claim is `ReadWriteOnce`. To spread its pods over nodes, a user changes it to `ReadWriteMany` and removes the
/// `affinity` before the first apply.
fn claim_label(claim: &str) -> String {
    format!("volume.mcpp/{claim}")
}

/// The claims of a server's named volumes.
fn claims(workload: &Workload<'_>) -> BTreeSet<String> {
    workload.server.mounts.iter().filter_map(|mount| mount.source.volume_name()).map(to_claim_name).collect()
}

/// A text as far as it is valid as a label's value.
fn to_label_value(text: &str) -> String {
    let valid = text.chars().map(|c| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '-' });
    String::from_iter(valid.take(63)).trim_matches(['-', '.', '_']).to_owned()
}

/// `512m` would be half a byte.
fn to_quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 20) { format!("{}Mi", bytes >> 20) } else { bytes.to_string() }
}

pub(super) fn manifests(
    workload: &Workload<'_>,
    namespace: Option<&str>,
    host: &Host,
    notes: &mut Vec<String>,
) -> Vec<Value> {
    let (name, ports) = (to_object_name(workload.name), &workload.server.ports);
    let labels = json!({ "app.kubernetes.io/name": name });
    let object = |version: &str, kind: &str, spec: Value| json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name, "namespace": namespace, "labels": labels }, "spec": spec });
    let autoscaler =
        workload.policy.and_then(|policy| autoscaler(&name, policy, workload.server.limits, notes));
    // A selector cannot change, so it has only the name.
    let mut pod_labels = json!({ "app.kubernetes.io/name": name, "mcpp.collect": "true", TEMPLATE: to_label_value(workload.template) });
    let claims = claims(workload);
    for claim in &claims {
        pod_labels[claim_label(claim)] = "true".into();
    }
    let has_replicas = workload.instances > 1 || autoscaler.is_some();
    // A single server may expect to be the only writer of its data, also during an update.
    let is_writing = |mount: &MountSpec| mount.source.volume_name().is_some() && !mount.is_read_only();
    let is_only_writer = !has_replicas && workload.server.mounts.iter().any(is_writing);
    let annotations = workload.server.labels.get(probe::LABEL).map(|url| json!({ probe::LABEL: url }));
    let deployment = json!({
        // Applying the file again would reset the autoscaler's number.
        "replicas": autoscaler.is_none().then_some(workload.instances),
        "selector": { "matchLabels": labels },
        "strategy": match workload.is_exclusive.unwrap_or(is_only_writer) {
            true => json!({ "type": "Recreate" }),
            false => json!({ "type": "RollingUpdate", "rollingUpdate": { "maxSurge": "100%", "maxUnavailable": 0 } }),
        },
        "template": { "metadata": { "labels": pod_labels, "annotations": annotations }, "spec": pod(workload, &name, &labels, host, notes) },
    });
    let ports = ports.iter().map(|port| {
        json!({ "name": format!("tcp-{}", port.host_port), "port": port.host_port, "targetPort": port.container_port })
    });
    let service =
        json!({ "selector": labels, "ports": Value::from_iter(ports), "sessionAffinity": "ClientIP" });
    let mut all = vec![object("apps/v1", "Deployment", deployment), object("v1", "Service", service)];
    for claim in &claims {
        all.push(json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": claim, "namespace": namespace },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": CLAIM_SIZE } } },
        }));
        notes.push(format!(
            "the claim {claim} starts empty, with {CLAIM_SIZE} of the default storage class, and its pods run on one node; \
             `kubectl delete -f` deletes its data too"
        ));
    }
    // Pods that must stay together cannot leave a node one at a time, so a budget would block its drain.
    if has_replicas && claims.is_empty() {
        let budget = json!({ "maxUnavailable": 1, "selector": { "matchLabels": labels } });
        all.push(object("policy/v1", "PodDisruptionBudget", budget));
    }
    if has_replicas {
        notes.push(
            "a Service keeps sessions by client address, not by Mcp-Session-Id; behind an ingress or a shared address, \
             run the server stateless or route by that header"
                .to_owned(),
        );
    }
    all.extend(autoscaler.map(|spec| object("autoscaling/v2", "HorizontalPodAutoscaler", spec)));
    notes.push(format!("the server runs as user {POD_USER}, for Pod Security `restricted`; change its securityContext if the image needs another"));
    notes.push("Kubernetes checks the port instead of tools/list, compares no tools, and ends the sessions of old pods".into());
    notes.push(
        "no balancer logs the calls; if the server does not either, run it under `mcpp proxy`".to_owned(),
    );
    if workload.policy.is_some_and(|policy| policy.algorithm == Algorithm::LeastConnections) {
        notes.push("a Service has no least_connections, and chooses at random".to_owned());
    }
    if !workload.secrets.is_empty() {
        let keys: String = workload.secrets.iter().map(|key| format!(" --from-literal={key}=…")).collect();
        notes
            .push(format!("the file has no secrets; first run `kubectl create secret generic {name}{keys}`"));
    }
    all
}

fn pod(workload: &Workload<'_>, name: &str, labels: &Value, host: &Host, notes: &mut Vec<String>) -> Value {
    let (server, policy) = (&workload.server, workload.policy.cloned().unwrap_or_else(|| Policy::fixed(1)));
    let plain =
        server.variables.iter().map(|(key, value)| json!({ "name": key, "value": escape_dollars(value) }));
    let secret = workload.secrets.iter();
    let secret = secret
        .map(|key| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": name, "key": key } } }));
    let (mut volumes, mut mounts, mut emptied) = (Vec::new(), Vec::new(), Vec::new());
    let claims = claims(workload);
    for claim in &claims {
        volumes.push(json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } }));
    }
    for mount in &server.mounts {
        if let Some(volume) = mount.source.volume_name() {
            let read_only = mount.is_read_only().then_some(true);
            mounts.push(
                json!({ "name": to_claim_name(volume), "mountPath": mount.target, "readOnly": read_only }),
            );
        } else if matches!(&mount.source, MountSource::Path(path) if host.is_managed(path)) {
            let mut names = (1..=volumes.len() + 1).map(|number| format!("scratch-{number}"));
            let is_free = |name: &String| volumes.iter().all(|volume| volume["name"] != *name);
            let volume = names.find(is_free).unwrap_or_default();
            mounts.push(json!({ "name": volume, "mountPath": mount.target }));
            volumes.push(json!({ "name": volume, "emptyDir": {} }));
            emptied.push(mount.target.as_str());
        } else {
            notes.push(format!("{} is not mounted at {}; add a volume for it", mount.source, mount.target));
        }
    }
    if !emptied.is_empty() {
        notes.push(format!(
            "{} start empty in each pod; mount a named volume to keep data",
            emptied.join(" and ")
        ));
    }
    let Limits { memory, nano_cpus } = server.limits;
    let limits = (memory.is_some() || nano_cpus.is_some()).then(|| {
        json!({ "memory": memory.map(to_quantity), "cpu": nano_cpus.map(|nano| format!("{}m", nano.div_ceil(1_000_000))) })
    });
    let (period, failures) = (policy.check_interval.0.as_secs(), u64::from(policy.max_failures));
    let probe = |period: u64, failures: u64| json!({ "tcpSocket": { "port": server.ports[0].container_port }, "periodSeconds": period, "failureThreshold": failures });
    let node = "kubernetes.io/hostname";
    let spread = json!([{
        "maxSkew": 1,
        "topologyKey": node,
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": { "matchLabels": labels },
    }]);
    let together = claims.iter().map(|claim| json!({ "topologyKey": node, "labelSelector": { "matchLabels": { claim_label(claim): "true" } } }));
    let affinity = json!({ "podAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": Value::from_iter(together) } });
    // A new volume belongs to root.
    let ownership = json!({ "fsGroup": POD_USER, "fsGroupChangePolicy": "OnRootMismatch" });
    let has_claims = !claims.is_empty();
    json!({
        "automountServiceAccountToken": false,
        // A Service named `mcp` would set MCP_PORT.
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": PRE_STOP + workload.drain.as_secs().clamp(1, 86_400),
        "topologySpreadConstraints": (!has_claims).then_some(spread),
        "affinity": has_claims.then_some(affinity),
        "securityContext": has_claims.then_some(ownership),
        "volumes": volumes,
        "containers": [{
            "name": "server",
            "image": server.image.reference,
            "imagePullPolicy": "IfNotPresent",
            "args": Value::from_iter(server.arguments.iter().map(|word| escape_dollars(word))),
            "env": Value::from_iter(plain.chain(secret)),
            "ports": Value::from_iter(server.ports.iter().map(|port| json!({ "containerPort": port.container_port }))),
            "resources": limits.map(|limits| json!({ "limits": limits, "requests": limits })),
            "securityContext": restricted_security_context(),
            "volumeMounts": mounts,
            "startupProbe": probe(1, STARTUP),
            "readinessProbe": probe(period, failures),
            "livenessProbe": policy.failover_after.map(|time| probe(period, failures + time.0.as_secs().div_ceil(period))),
            "lifecycle": { "preStop": { "sleep": { "seconds": PRE_STOP } } },
        }],
    })
}

fn autoscaler(name: &str, policy: &Policy, limits: Limits, notes: &mut Vec<String>) -> Option<Value> {
    let utilization =
        |percent: f64| json!({ "type": "Utilization", "averageUtilization": percent.ceil() as u32 });
    let (resource, target) = match policy
        .scale_trigger
        .as_ref()
        .filter(|_| policy.min_replicas < policy.max_replicas)?
    {
        ScaleTrigger::Cpu(percent) if limits.nano_cpus.is_some() => ("cpu", utilization(*percent)),
        ScaleTrigger::Cpu(percent) => (
            "cpu",
            json!({ "type": "AverageValue", "averageValue": format!("{}m", (percent * 10.0).ceil()) }),
        ),
        ScaleTrigger::Memory(percent) if limits.memory.is_some() => ("memory", utilization(*percent)),
        ScaleTrigger::Memory(_) => {
            notes.push("there is no autoscaler, because memory_usage needs a limit; add --memory".to_owned());
            return None;
        }
        ScaleTrigger::Query(_) => {
            notes.push(
                "there is no autoscaler, because Kubernetes has no PromQL; KEDA can scale by it".to_owned(),
            );
            return None;
        }
    };
    notes.push("the autoscaler needs the cluster's metrics server".to_owned());
    Some(json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": name },
        "minReplicas": policy.min_replicas,
        "maxReplicas": policy.max_replicas,
        "metrics": [{ "type": "Resource", "resource": { "name": resource, "target": target } }],
        "behavior": { "scaleUp": { "stabilizationWindowSeconds": 60 }, "scaleDown": { "stabilizationWindowSeconds": 300 } },
    }))
}
