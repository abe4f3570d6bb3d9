# W3: count calls, errors and durations of every tool, in any log format.
name: w3
lanes: ${LANES:-1}

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

stages:
  - parse: auto
  - extract: tools

sinks:
  tools: { summary: { levels: false, format: json } }
