# Show the demo's tool calls in the browser, and expose their metrics.
sources:
  demo:
    docker: { labels: { demo: "${DEMO}" } }

stages:
  - parse: auto
  - extract: tools

sinks:
  scrape:
    stages: [ { metrics: tools } ]
    prometheus: { listen: "0.0.0.0:9598" }

web:
  listen: 0.0.0.0:8090
  insecure: true                      # Compose publishes the port only on loopback
  url: "http://127.0.0.1:${WEB_PORT:-8090}"
