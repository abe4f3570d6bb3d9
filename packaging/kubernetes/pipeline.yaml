# Forward the node's pod logs to an HTTP server, and expose their tool metrics on port 9598.
# kustomization.yaml sets LOGS_URL, and daemonset.yaml the other variables.
name: kubernetes                      # positions are saved under this name
memory: 64MiB                         # events in flight; keep it well below the container's limit

sources:
  pods:
    container_files:
      paths: ["/var/log/pods/*/*/*.log"]
      exclude: ["/var/log/pods/${POD_NAMESPACE:-mcpp}_mcpp-*/mcpp/*"]   # mcpp's own log
      namespaces: []                  # all; or such as [mcp-servers, "team-*"]
      labels: {}                      # any; or such as { team: search }
      kubernetes:                     # ask the API server for labels, owner, image and node
        servers_only: false           # true reads only the workloads of `mcpp logs --all`

stages:
  - parse: auto                       # find time, level, message and fields
  - extract: tools                    # tool calls, errors and durations
  - redact:                           # mask keys, tokens and passwords
      payloads: remove                # `keep` keeps the arguments and results in protocol messages
  - enrich: { labels: true, image: true }

sinks:
  logs:
    http:
      url: ${LOGS_URL:?set it in kustomization.yaml}
      # auth: { bearer: "${LOGS_TOKEN}" }   # a key of the Secret mcpp
      compression: gzip
    spool: { max_size: 512MiB }       # buffer on the node's disk during outages
  scrape:
    stages: [ { metrics: { labels: [io.kubernetes.pod.namespace] } } ]
    prometheus: { listen: "[::]:9598" }   # IPv4 and IPv6
