# Aggregator that alerts: evaluate the rules on the events of all agents, so that one outage notifies once.
# Run exactly one: in a shared group, a partition would leave its windows behind when it moves. See docs/scaling.md.
#
#   KAFKA=kafka-1:9092 mcpp run pipelines/kafka-alerts.yaml --data-dir /var/lib/mcpp
sources:
  agents:
    kafka:
      brokers: ["${KAFKA:-localhost:9092}"]
      topics: ["${TOPIC:-mcp-logs}"]
      group: "${GROUP:-mcpp-alerts}"
      group_instance_id: alerts       # after a kill, the next process gets the partitions at once

stages:
  - parse: json                       # restores the agents' fields, tools, deployments and namespaces
  - extract: tools                    # keeps the agents' results, and extracts the calls in any other record

alerts:                               # the default rules; docs/alerts.md has the other keys
  notifications:
    webhook: "${WEBHOOK:-http://localhost:9000/alerts}"

sinks:
  tools:
    summary: {}                       # the calls that the rules have seen, printed at exit

tests:
  - name: an agent's failed call keeps its workload
    input: |
      {"timestamp":"2026-01-27T11:00:00.000000000Z","message":"failed","deployment":"files","container":"files-0/server","tool":"read","tool_call":true,"tool_error":"tool","namespace":"prod","pod":"files-0"}
    expect:
      tools: [ { deployment: files, namespace: prod, tool: read, tool_error: tool } ]
