# The forms in which log services and shippers store lines. `catalog.rs` and `layout.rs` explain the keys. The first form that fits
# reads a file or a record.

# Where a record has each part, most specific first. A layout's own names precede these.
parts:
  line: [message, "@message", line, log, msg, jsonPayload, textPayload, body, content]
  time: ["@timestamp", tsNs, timestamp, time, date, _time]
  sequence: [log.offset]
  level: [log.level, level, severity, severity_text]
  stream: [stream, log.iostream]
  server:
    - deployment
    - kubernetes.container_name
    - kubernetes.container.name
    - container.name
    - container_name
    - CONTAINER_NAME
    - resource.labels.container_name
    - resource.labels.service_name
    - resource.labels.function_name
    - service.name
    - service
    - container
    - service_name
    - logStreamName
    - logStream
    - "@logStream"
    - logGroup
    - "@log"
    - app
    - job
  pod: [kubernetes.pod_name, kubernetes.pod.name, k8s.pod.name, resource.labels.pod_name, pod]
  container: [container.id, container_id, container, logStreamName, logStream, "@logStream"]
  # All of these count, not only the first. Google's `logName` has the stream.
  writer: [host, host.name, hostname, _HOSTNAME, log.file.path, logName, kubernetes.namespace_name]
  # mcpp's sinks write the rest.
  template: [mcp.template, mcp_template, template, service.type]
  id: [event.id, log.record.uid, log_record_uid, "@metadata._id", _id, id]
  tool: [mcp.tool.name, tool, gen_ai.tool.name, gen_ai_tool_name]
  call: [mcp.tool.call, tool_call, mcp_tool_call]
  error: [mcp.tool.error, tool_error]
  fault: [mcp.tool.fault, tool_fault, mcp_tool_fault]
  milliseconds: [mcp.tool.duration_ms, tool_duration_ms]
  nanoseconds: [mcp.tool.duration, mcp_tool_duration, event.duration]
  kind: [mcp.kind, event.kind, event_kind]
  logger: [log.logger, logger]
  image: [container.image.name, image]

# A line that is a JSON object with all fields of one of these lists is a log shipper's record.
wrappers:
  - [log, stream]
  - [log, kubernetes]
  - [log, container_name]
  - ["@timestamp", "@metadata.beat"]
  - [timestamp, message, deployment]

# The group is the server in a longer name. A match without a group is an id, which any later name outranks.
names:
  - '^[^/]+/([^/]+)/[0-9a-f-]+$' # ECS
  - '^\d{4}/\d\d/\d\d/|^[0-9a-f]{12,}$|^i-[0-9a-f]+$' # Lambda, Docker, EC2
  - '^(?:\d{12}:|/)(?:.*/)?([^/]+)$' # log groups, and Docker's leading slash

# The usual marks of one page, for a document that is not listed.
unlisted:
  name: a document
  parts: { writer: [file] }
  incomplete: { has_more: &yes "true", hasMore: *yes, truncated: *yes, next_cursor: &text '^".+"', nextCursor: *text, next_token: *text, nextToken: *text, next_page_token: *text, nextPageToken: *text, NextToken: *text, nextLink: *text, links.next: *text }
unlisted_table: { name: a table, table: true, parts: { writer: [file] } }

# The records in which Fluent Bit and Fluentd relay a line to `forward`. Any other is an application's own event. They have only the
# names that stand here.
relayed:
  - { name: a container's line, has: [log, stream], marks: &stream { stream: '^"std(?:out|err)"$' }, parts: &log { line: [log], time: [time], stream: [stream] } }
  - { name: a file's line, has: [log], lacks: [message, msg], lacks_level: true, parts: *log }
  - { name: a line of the parser cri, has: [logtag], lacks: [log], marks: *stream, parts: &message { line: [message], time: [time], stream: [stream] } }
  - { name: a container's line from Fluentd, has: [stream], lacks: [log], lacks_level: true, marks: *stream, parts: *message }
  - { name: a file's line from Fluentd, has: [logtag|tailed_path], lacks: [log, msg], lacks_level: true, parts: *message }

exports:
  # https://www.elastic.co/docs/api/doc/elasticsearch/operation/operation-search
  - name: Elasticsearch
    json: hits.hits
    inside: &hit [fields, _source]
    omit: &hit_metadata [_index, _type, _score, _ignored, _version, sort, highlight]
    total: [hits.total.value, hits.total]
    failed: { timed_out: "true", terminated_early: "true", _shards.failed: "^[1-9]" }
    incomplete: { hits.total.relation: gte }
  - { name: elasticdump, json: "", has: [_source], inside: *hit, omit: *hit_metadata }

  # https://grafana.com/docs/loki/latest/reference/loki-http-api/
  - name: Loki
    json: data.result.values
    has: [stream]
    context: [stream]
    columns: &entry [tsNs, line, metadata]
    inside: &labels [stream, metadata, structuredMetadata, parsed]
    parts: &loki { line: [line], writer: [filename], error: [tool_error, error_type] }
    newest_first: true
  - { name: Loki push, json: streams.values, has: [stream], context: [stream], columns: *entry, inside: *labels, parts: *loki }
  - { name: Grafana, json: "", has: [line, timestamp, fields], lacks: &own_message [message, msg, event, level, severity, levelname], inside: [fields], parts: *loki, newest_first: true }
  - { name: logcli, json: "", has: [line, timestamp], lacks: *own_message, inside: [labels], parts: *loki, newest_first: true }

  # https://docs.aws.amazon.com/AmazonCloudWatchLogs/latest/APIReference/
  - name: CloudWatch
    json: events
    has: [timestamp, message]
    omit: [ingestionTime, eventId]
    # The command-line client writes `NextToken`.
    incomplete: { nextToken: *text, NextToken: *text }
  - name: CloudWatch Logs Insights
    json: results
    has: ["@message"]
    omit: ["@ptr"]
    total: [statistics.recordsMatched]
    failed: { status: Running|Scheduled|Failed|Cancelled|Timeout }
    utc: true
    newest_first: true
  - { name: CloudWatch Logs Insights, json: "", has: ["@timestamp", "@message"], lacks: ["@level", "@fields"], omit: ["@ptr"], utc: true, newest_first: true }
  - name: CloudWatch subscription
    json: logEvents
    has: [timestamp, message]
    context: [logGroup, logStream, messageType]
    skip: { messageType: CONTROL_MESSAGE }
    omit: [id, messageType]

  # https://docs.datadoghq.com/api/latest/logs/
  - name: Datadog
    json: data
    has: [attributes.timestamp]
    inside: [attributes, attributes]
    omit: [id, type]
    parts: &datadog { level: [level, status] }
    incomplete: { meta.page.after: *text, links.next: *text }
    failed: { meta.status: timeout }
    newest_first: true
  - { name: Datadog, json: logs, has: [content.timestamp], inside: [content, attributes], omit: [id], parts: *datadog, incomplete: { nextLogId: *text }, newest_first: true }
  - { name: Datadog archive, json: "", has: [_id, date, status, message|attributes], inside: [attributes], omit: [_id], parts: *datadog }

  # https://cloud.google.com/logging/docs/reference/v2/rest/v2/LogEntry
  - { name: Google Cloud Logging, json: "", has: &payload [timestamp, jsonPayload|textPayload|protoPayload|logName], omit: &entry_metadata [receiveTimestamp], blank_without: &other_payload [httpRequest, protoPayload, operation] }
  - { name: Google Cloud Logging, json: entries, has: *payload, omit: *entry_metadata, blank_without: *other_payload, incomplete: { nextPageToken: *text } }

  # https://opentelemetry.io/docs/specs/otel/protocol/file-exporter/
  - name: OpenTelemetry
    json: resourceLogs.scopeLogs.logRecords
    context: [resource, scope]
    typed_values: true
    inside: [attributes, resource, attributes]
    omit: [droppedAttributesCount, flags]
    missing: [unknown_service]
    parts:
      line: [body]
      time: [timeUnixNano, observedTimeUnixNano]
      severity: [severityNumber]
      level: [severityText]
      server: [service.name, k8s.container.name]
      container: [container.id, container.name]
      tool: [gen_ai.tool.name]
      error: [error.type]
      logger: [scope.name]
    live: true

  # Documents without the envelope of a search: those of Filebeat, and of mcpp's formats `beats`, `ecs` and `flat`.
  - name: Beats or ECS
    json: ""
    has: ["@timestamp"]
    marks: { "@metadata.beat": ., agent.type: beat, mcp.template: ., mcp.tool.call: "true", event.id: &id '^"[0-9a-f]{32}"$' }
  - { name: Beats or ECS, json: "", has: ["@timestamp", container.id, container.name] }
  - { name: mcpp, json: "", has: ["@timestamp", deployment], marks: { id: *id } }

  - { name: CloudWatch Logs Insights, table: true, has: ["@message"], omit: ["@ptr"], utc: true, newest_first: true }
  - { name: Google Cloud Logging, table: true, has: [insertId, timestamp], groups: [jsonPayload], omit: *entry_metadata, blank_without: *other_payload, newest_first: true }
  - { name: Datadog, table: true, has: [date, content|message, host|service|status], quoted_cells: true, parts: *datadog, newest_first: true }
  - { name: Grafana, table: true, has: [tsNs, line], inside: [labels], parts: *loki, newest_first: true }
  - { name: Kibana, table: true, has: ["@timestamp|time", message|log|msg|_source], inside: [_source], missing: ["-", (empty)], omit: *hit_metadata, newest_first: true }
  - { name: CSV, table: true, has: ["@timestamp|timestamp|time|date|_time"] }

  # CloudWatch keeps milliseconds, so the microseconds end in 000.
  - name: aws logs tail
    text: '^(?<time>[0-9-]{10}T[0-9:]{8}(?:\.[0-9]{3}000)?\+00:00) (?<logStream>[0-9A-Za-z/][^ :]*)(?: |$)(?<line>.*)'
    yields: true
    evidence: '(?m)^[^ ]+(?:000\+00:00 |:00 [^ /]+/[^ /]+/|:00 [^ ]+ \{")'
  - name: aws logs tail
    text: '^(?<time>[0-9-]{10}T[0-9:]{8}) (?<line>.*)'
    yields: true
    evidence: '(?m)^[^ ]+ \{"'
  - name: docker service logs
    text: '^(?<time>[0-9-]{10}T[0-9:.]+Z) (?<container>[0-9A-Za-z_.-]+@[^ ]+) +\| ?(?<line>.*)'
  # The same, after a decoder has taken the time.
  - name: docker service logs
    text: '^(?<container>[0-9A-Za-z_.-]+@[^ ]+) +\| ?(?<line>.*)'
  - name: logcli
    text: '^(?<time>[0-9-]{10}T[^ ]+) \{(?<labels>(?:[0-9A-Za-z_]+="(?:[^"\\]|\\.)*"(?:, )?)*)\}(?: +|$)(?<line>.*)'
    title: '^(?:[0-9/]{10} [0-9:]{8} )?(?:https?://|Common labels: )'
    parts: *loki
    newest_first: true
  - name: Grafana
    text: '^(?:[0-9]{13}\t)?(?<time>[0-9-]{10}[T ][0-9:.]+Z?)\t(?<line>.*)'
    title: '^(?:Common labels|Line limit|Total bytes processed|Deduplication count): '
    evidence: '^(?:Common labels|Line limit|Total bytes processed): |^[0-9]{13}\t'
    newest_first: true
