# Forward every deployment's log to Datadog, with the deployment as the service.
#
#   DD_API_KEY=… DD_SITE=datadoghq.eu mcpp run pipelines/datadog.yaml
#
# The whole event is below `mcp`, so that a record's own `status` is not taken for its level: @mcp.tool:read_file
# Datadog keeps no line that is older than 18 hours. Such lines become dead letters; add `start: now` to skip the existing ones.
sources:
  deployments:
    docker: { all: true, labels: ["${LABEL:-}"] }  # narrow with LABEL=team=web, or replace `all` with `targets: [NAME]`

stages:
  - parse: auto                       # find time, level, message and fields
  - extract: tools                    # tool calls, errors and durations
  - enrich: { host: true }
  - redact:                           # mask keys, tokens and passwords
      payloads: remove                # `keep` keeps the arguments and results in protocol messages

sinks:
  datadog:
    http:
      url: https://http-intake.logs.${DD_SITE:-datadoghq.com}/api/v2/logs
      headers: { DD-API-KEY: "${DD_API_KEY:-}" }
      format: json_array
      compression: gzip
      body:
        message: "{message}"
        status: "{level}"
        timestamp: "{timestamp:unix_ms}"
        service: "{deployment}"
        hostname: "{host}"
        ddsource: mcpp
        mcp: "{*:json}"
      discards: { older_than: 18h, newer_than: 2h, larger_than: 1MB }
    delivery: { events: 1000, bytes: 4MB, linger: 1s }   # Datadog takes 1,000 events and 5 MB

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      datadog:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
