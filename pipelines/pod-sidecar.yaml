# Send the log files of the server beside it to OpenSearch or Elasticsearch, down to the last line before both stop.
#
#   LOGS='/var/log/app/*.log' OPENSEARCH=http://opensearch:9200 mcpp run pipelines/pod-sidecar.yaml
#
# For the sidecar of a pod, a job or a Compose service, whose volumes end with it. Give it 30 seconds to stop, as Kubernetes
# does. In Compose, that is `stop_grace_period: 30s`.
name: pod-sidecar
final_stop: { quiet: "${QUIET:-3s}" }  # wait for the server's last lines, and exit with 3 if any is not delivered
shutdown: "${SHUTDOWN:-20s}"

sources:
  server:
    file:
      paths: ["${LOGS:-/var/log/app/*.log}"]
      deployment: "${SERVER:-server}"

stages:
  - parse: auto
  - extract: tools
  - redact:                           # mask keys, tokens and passwords
      payloads: remove                # `keep` keeps the arguments and results in protocol messages
  - enrich: { host: true }             # in a pod, the host name is the pod's name

sinks:
  search:
    elasticsearch:
      endpoints: ["${OPENSEARCH:-http://localhost:9200}"]
      index: "${INDEX:-mcp}-logs-%Y.%m.%d"
      template: true
      # auth: { user: admin, password: "${OPENSEARCH_PASSWORD}" }
    spool: { max_size: 256MiB }        # keep reading during an outage, so that a rotation loses nothing

tests:
  - name: a traceback stays with its error, and a password is masked
    input: |
      INFO login with password=hunter2
      ERROR giving up
      Traceback (most recent call last):
        File "/app/server.py", line 3, in <module>
      KeyError: 'basket'
    expect:
      search:
        - login with password=*******
        - { level: ERROR }
