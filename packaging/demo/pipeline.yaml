# Print the demo's tool calls, and expose their metrics.
sources:
  demo:
    docker: { labels: { demo: "${DEMO}" } }

stages:
  - parse: auto
  - extract: tools

sinks:
  screen:
    console: { format: human }
  scrape:
    stages: [ { metrics: tools } ]
    prometheus: { listen: "0.0.0.0:9598" }
