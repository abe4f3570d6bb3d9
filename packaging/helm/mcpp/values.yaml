# docs/reference/kubernetes.md describes the parts. The chart refuses a value that this file lacks.
image:
  repository: ""          # required: the image of packaging/Dockerfile, in your registry
  tag: ""                 # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []         # names of Secrets

# Becomes the field `cluster` of each event, and the label `host` of each alert. Clusters that share a Kafka need different names:
# each then has its own consumer groups, and reads only its own records. Before you name or rename an installed release with Kafka,
# see `kafka.readAs`.
clusterName: ""

# A Secret whose keys become variables, such as ${LOGS_TOKEN} in `sinks` or ${SLACK_URL} in `monitor.alerts`.
secret: ""

# The pods whose logs are read. A pod with the label mcpp.collect=false opts out.
select:
  serversOnly: true       # only the workloads of `mcpp logs --all`
  namespaces: []          # default: all
  labels: {}              # an empty value matches any
  excludeNamespaces: []   # names and globs, such as kube-*
  excludeContainers: []   # such as istio-*
  ownPods: false          # let the above select this release's aggregators and monitor; with a console sink, that is a loop

# `keep` also sends the arguments and results in the protocol messages of stdio servers.
payloads: remove

# Stages as in a pipeline file. They run once for each event, after the chart's `parse`, `extract`, `redact` and `enrich`: in the
# agents, and without Kafka also on the monitor's own copy of the logs. Metrics and alerts see the result, so put a filter for one
# destination into that sink's `stages`. Helm sorts the keys of a map, so give dependent assignments separate `set` stages.
stages: []
#  - enrich: { fields: { environment: production } }

# The destinations of the logs, as in a pipeline file. The aggregators write to them if there are any, else the agents.
sinks: {}
#  logs:
#    http: { url: "https://logs.example.com/kubernetes", compression: gzip }
#    spool: { max_size: 512MiB }

# With brokers, the agents write to the topic, and the aggregators and the monitor read it.
kafka:
  brokers: []
  topic: mcp-logs
  settings: {}            # `tls`, `sasl` and `librdkafka`
  # The clusters whose records this release reads besides its own; `unnamed` means those without a `clusterName`. The first
  # entry, or else `clusterName`, names the consumer groups: NAMESPACE-RELEASE-PART.CLUSTER, or for `unnamed` NAMESPACE-RELEASE-PART.
  # To name an installed release `east`, set [unnamed, east] in one upgrade, and `clusterName` in the next. That keeps the groups and
  # their offsets, which only one cluster of a Kafka may do. In another cluster, set [east] in a third upgrade, once the records
  # without a name are read. It starts new groups, which deliver the records of `east` again.
  readAs: []

# For the pods of all parts, in the syntax of Kubernetes. `agent`, `aggregator` and `monitor` take the same six keys, which add to these.
env: []                   # such as [ { name: AWS_REGION, value: eu-west-1 } ]
envFrom: []
extraVolumes: []          # the names `pipeline`, `data` and `logs` are taken
extraVolumeMounts: []     # outside /etc/mcpp
podAnnotations: {}
podLabels: {}

agent:
  enabled: true
  priority: 1000000       # of its PriorityClass; 0 creates none
  dataDir: ""             # on each node; default: /var/lib/mcpp-NAMESPACE-RELEASE
  # Another volume instead, such as { emptyDir: { sizeLimit: 1Gi } }; agents cannot share one. If it ends with the pod, the next agent
  # sends the existing logs again, and the spool and dead letters are lost.
  dataVolume: {}
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [ { operator: Exists } ]
  affinity: {}            # default: not on Fargate or virtual kubelets
  priorityClassName: ""   # an existing class, instead of `priority`
  serviceAccount:
    create: true          # false uses an existing or another part's account; the chart still grants its permissions
    name: ""              # default: RELEASE-PART
    annotations: {}       # such as eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account
  podSecurityContext: {}  # merged into the chart's
  securityContext: {}     # the same, for mcpp's container
  initContainers: []
  extraContainers: []
  dnsConfig: {}
  hostAliases: []
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { cpu: "1", memory: 256Mi }

# Runs only with Kafka. Without a name or annotations in `serviceAccount`, it uses the namespace's default account.
aggregator:
  replicas: 2
  topologySpreadConstraints: []
  # A StatefulSet's storage is immutable. After a change, `helm upgrade` stops and prints the commands to run first. With
  # `helm template` or Argo CD, delete the StatefulSet yourself; its volumes stay.
  storage: 2Gi            # for each one's counters and spool; "" keeps them only as long as the pod
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  serviceAccount: { create: true, name: "", annotations: {} }
  podSecurityContext: {}
  securityContext: {}
  initContainers: []
  extraContainers: []
  dnsConfig: {}
  hostAliases: []
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { memory: 512Mi }

monitor:
  enabled: true
  alerts: {}              # the contents of an alerts file, such as `notifications`
  watchForwarders: true   # alert on the agents and aggregators, whose port 9600 it asks
  # `helm upgrade` can add storage to a monitor without any. Other changes work as for the aggregators.
  storage: 1Gi            # for alert state and silences; with "", a new pod notifies again
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  serviceAccount: { create: true, name: "", annotations: {} }
  podSecurityContext: {}
  securityContext: {}
  initContainers: []
  extraContainers: []
  dnsConfig: {}
  hostAliases: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 1Gi }
