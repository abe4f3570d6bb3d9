# Forward every deployment's log to VictoriaLogs, with one stream per deployment and host.
#
#   VICTORIALOGS=http://victorialogs:9428 mcpp run pipelines/victorialogs.yaml
#
# Query with: {deployment="shop"} tool:=read_file
# `discards` has the defaults of the server's -retentionPeriod, -futureRetention and -insert.maxLineSizeBytes; change them together.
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
  victorialogs:
    http:
      url: ${VICTORIALOGS:-http://localhost:9428}/insert/jsonline?_msg_field=message&_time_field=timestamp&_stream_fields=deployment,host
      # headers: { AccountID: "12", ProjectID: "34" }
      compression: zstd               # since VictoriaLogs 1.17; before that, write gzip
      discards: { older_than: 7d, newer_than: 2d, larger_than: 256KiB }
    delivery: { linger: 1s }

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      victorialogs:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
