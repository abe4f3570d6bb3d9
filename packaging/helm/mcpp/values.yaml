# docs/reference/kubernetes.md describes the parts.
image:
  repository: ""          # required: the image of packaging/Dockerfile, in your registry
  tag: ""                 # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []         # names of Secrets

# A Secret whose keys become variables, such as ${LOGS_TOKEN} in `sinks` or ${SLACK_URL} in `monitor.alerts`.
secret: ""

# The pods whose logs are read.
select:
  serversOnly: true       # only the workloads of `mcpp logs --all`
  namespaces: []          # default: all
  labels: {}              # an empty value matches any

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

agent:
  enabled: true
  priority: 1000000       # of its PriorityClass; 0 creates none
  dataDir: ""             # on each node; default: /var/lib/mcpp-NAMESPACE-RELEASE
  nodeSelector: { kubernetes.io/os: linux }
  tolerations: [ { operator: Exists } ]
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { cpu: "1", memory: 256Mi }

# Runs only with Kafka.
aggregator:
  replicas: 2
  storage: 2Gi            # for each one's counters and spool; "" keeps them only as long as the pod
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { memory: 512Mi }

monitor:
  enabled: true
  alerts: {}              # the contents of an alerts file, such as `notifications`
  storage: 1Gi            # for alert state and silences; with "", a new pod notifies again
  storageClass: ""
  nodeSelector: {}
  tolerations: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 1Gi }
