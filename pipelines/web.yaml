# Serve the dashboard in the browser, with alerts and seven days of logs, including those of removed containers.
#
#   mcpp run pipelines/web.yaml
#
# Open the link that it prints. docs/reference/web.md explains access from other machines.
sources:
  deployments:
    docker: { all: true, events: true, since: 7d, labels: ["${LABEL:-}"] }  # narrow with LABEL=team=web

stages:
  - parse: auto
  - extract: tools
  - redact: {}                        # mask keys, tokens and passwords

sinks:
  archive:
    file:
      path: "${OUT:-archive}/logs.ndjson"
      mode: "0600"
      sequence: true                  # orders lines with the same time
      rotate: { interval: 1h, size: 256MiB, gzip: true, max_age: 7d, max_total_size: 10GiB }

alerts: true                          # the default rules; docs/reference/notifications.md adds receivers

web:
  listen: "127.0.0.1:${WEB_PORT:-8090}"
  url: "http://127.0.0.1:${WEB_PORT:-8090}"  # notifications link to it
  history: archive

tests:
  - name: the archive has no secrets
    input: |
      ERROR cannot sign in with password=hunter22
    expect:
      archive: ["cannot sign in with password=********"]
