# W4: send every line of a container log to an HTTP server in NDJSON batches, with checkpoints.
name: w4
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

sinks:
  server: { http: { url: "${URL}" } }
