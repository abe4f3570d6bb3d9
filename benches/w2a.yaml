# W2a: parse the JSON in a container log and write errors and warnings as NDJSON.
name: w2a
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

stages:
  - parse: json
  - filter: level in [ERROR, WARN]

sinks:
  kept: { file: { path: "${OUTPUT}", append: false } }
