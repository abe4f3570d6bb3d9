# Aggregator that counts: expose the tool metrics of the events that the agents write.
# Run any number, and sum their series in Prometheus. See docs/scaling.md.
#
#   KAFKA=kafka-1:9092 mcpp run pipelines/kafka-metrics.yaml --data-dir /var/lib/mcpp
sources:
  agents:
    kafka:
      brokers: ["${KAFKA:-localhost:9092}"]
      topics: ["${TOPIC:-mcp-logs}"]
      group: "${GROUP:-mcpp-metrics}"

stages:
  - parse: json                       # restores the agents' fields, tools, deployments and namespaces
  - extract: tools                    # keeps the agents' results, and extracts the calls in any other record

sinks:
  scrape:
    stages: [ { metrics: tools } ]
    prometheus: { listen: "${LISTEN:-127.0.0.1:9598}" }

tests:
  - name: equal names in two namespaces stay apart
    input: |
      {"timestamp":"2026-01-27T11:00:00.000000000Z","message":"done","deployment":"files","container":"files-0/server","tool":"read","tool_call":true,"namespace":"prod","pod":"files-0"}
      {"timestamp":"2026-01-27T11:00:01.000000000Z","message":"done","deployment":"files","container":"files-0/server","tool":"read","tool_call":true,"namespace":"staging","pod":"files-0"}
    metrics:
      scrape:
        - { name: mcp_tool_calls_total, labels: { deployment: files, namespace: prod }, value: 1 }
        - { name: mcp_tool_calls_total, labels: { deployment: files, namespace: staging }, value: 1 }
