# W3 with classic and native Prometheus histograms per tool. Prints the final totals.
name: w3-metrics
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

stages:
  - parse: auto
  - extract: tools

sinks:
  tools:
    stages: [ { metrics: tools } ]
    console: { format: json }
