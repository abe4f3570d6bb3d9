# Follow a container log with format detection and forward it to an HTTP server.
name: latency

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

stages:
  - parse: auto

sinks:
  server: { http: { url: "${URL}" } }
