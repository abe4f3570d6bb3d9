# W2b: W2a with format detection on every line.
name: w2b
lanes: ${LANES:-1}

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

stages:
  - parse: auto
  - filter: level in [ERROR, WARN]

sinks:
  kept: { file: { path: "${OUTPUT}", append: false } }
