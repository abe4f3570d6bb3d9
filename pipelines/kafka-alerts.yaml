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
