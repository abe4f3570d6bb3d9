# W1: decode time, stream and message of every line of a container log, then discard it.
name: w1
lanes: 1

sources:
  log: { container_files: { paths: ["${INPUT}"] } }

sinks:
  nothing: { blackhole: { print: true } }
