# Store every deployment's log in a ClickHouse table.
#
#   CLICKHOUSE=http://clickhouse:8123 CLICKHOUSE_PASSWORD=… mcpp run pipelines/clickhouse.yaml
#
# Create the table first:
#
#   CREATE TABLE IF NOT EXISTS mcp_logs (
#     time DateTime64(9, 'UTC'), id String, deployment LowCardinality(String), level LowCardinality(String),
#     tool LowCardinality(String), message String CODEC(ZSTD), event String CODEC(ZSTD)
#   ) ENGINE = ReplacingMergeTree PARTITION BY toYYYYMM(time) ORDER BY (deployment, time, id)
#   SETTINGS non_replicated_deduplication_window = 100;
#
# The table ignores a repeated insert, and merges an event that is sent again in another. Until it has, FINAL shows that once:
#
#   SELECT tool, max(JSONExtractFloat(event, 'tool_duration_ms')) FROM mcp_logs FINAL WHERE tool != '' GROUP BY tool;
sources:
  deployments:
    docker: { all: true, labels: ["${LABEL:-}"] }  # narrow with LABEL=team=web, or replace `all` with `targets: [NAME]`

stages:
  - parse: auto                       # find time, level, message and fields
  - extract: tools                    # tool calls, errors and durations
  - redact:                           # mask keys, tokens and passwords
      payloads: remove                # `keep` keeps the arguments and results in protocol messages

sinks:
  clickhouse:
    http:
      url: ${CLICKHOUSE:-http://localhost:8123}/?query=INSERT+INTO+mcp_logs+FORMAT+JSONEachRow&date_time_input_format=best_effort&input_format_skip_unknown_fields=0&wait_end_of_query=1
      auth: { user: "${CLICKHOUSE_USER:-default}", password: "${CLICKHOUSE_PASSWORD:-}" }
      format: ndjson
      compression: zstd
      body:
        # The table does not merge a line without a time that a client sends to mcpp twice.
        time: "{timestamp}"
        id: "{id}"
        deployment: "{deployment}"
        level: "{level}"
        tool: "{tool.name}"
        message: "{message}"
        event: "{*:json}"
    delivery: { linger: 2s, in_flight: 1 }   # each insert makes a part on disk

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      clickhouse:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
