# Forward every deployment's log to Splunk's HTTP Event Collector.
#
#   SPLUNK=https://splunk.example.com:8088 HEC_TOKEN=… mcpp run pipelines/splunk.yaml
#
# Create the token without indexer acknowledgment. Events go to its default index, which must exist: Splunk reports success for
# one that does not. Search with: sourcetype=_json tool=read_file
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
  splunk:
    http:
      url: ${SPLUNK:-https://localhost:8088}/services/collector/event
      headers: { Authorization: "Splunk ${HEC_TOKEN:-}" }
      # tls: { ca: splunk-ca.pem }
      format: ndjson
      compression: gzip
      body: { time: "{timestamp:unix}", host: "{host}", source: "{deployment}", sourcetype: _json, event: "{*:json}" }
    delivery: { bytes: 900kB, linger: 1s }   # Splunk Cloud takes 1 MB

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      splunk:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
