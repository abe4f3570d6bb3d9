# The pipeline of churn.sh.
sources:
  servers: { docker: { all: true, read: "${READ}" } }
stages: [ { parse: auto }, { extract: tools } ]
sinks:
  out: { file: { path: "${OUT}" } }
  scrape:
    stages: [ { metrics: tools } ]
    prometheus: { listen: "127.0.0.1:${PORT}" }
alerts: {}
