# W4 to a local Kafka broker, with checkpoints.
name: w4-kafka
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

sinks:
  topic: { kafka: { brokers: ["${KAFKA}"], topic: "${TOPIC}" } }
