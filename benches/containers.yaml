# Decode time, stream and message of every line of one container, then discard it.
name: containers
lanes: 1

sources:
  log: { docker: { targets: ["${NAME}"], read: "${READ}" } }

sinks:
  nothing: { blackhole: { print: true } }
