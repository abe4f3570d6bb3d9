# W4 to the `_bulk` endpoint of a mock Elasticsearch, with checkpoints.
name: w4-bulk
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

sinks:
  server: { elasticsearch: { endpoints: ["${URL}"], index: "mcpp" } }
