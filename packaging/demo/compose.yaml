# A demo: a client calls the tools of an MCP server, and mcpp shows the calls in the browser. Some of them fail.
#
#   docker compose -f packaging/demo/compose.yaml up      # prints the address of the dashboard
#   docker compose -f packaging/demo/compose.yaml exec mcpp cat /tmp/mcpp/web-token      # the token to sign in with
#   curl -s 127.0.0.1:9598/metrics | grep ^mcp_tool
#   docker compose -f packaging/demo/compose.yaml down --volumes
#
# The first start compiles mcpp, which takes minutes. For a real installation, start from packaging/compose.yaml.
name: mcpp-demo

x-mcpp: &mcpp
  build: { context: ../.., dockerfile: packaging/Dockerfile }
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# With `attach: false`, `up` shows only mcpp's output. `docker compose logs` has the rest.
services:
  client:
    build: .
    command: [python, client.py, "http://proxy:9000/mcp"]
    init: true
    attach: false
    depends_on: [proxy]

  # The server logs no tool calls, so this proxy logs one line for each.
  proxy:
    <<: *mcpp
    command: [proxy, --listen, "0.0.0.0:9000", --upstream, "http://shop:8000", --as, shop, --errors]
    labels: { demo: "${COMPOSE_PROJECT_NAME}" }
    # The image's health check is for `mcpp run`.
    healthcheck: { disable: true }
    attach: false
    depends_on: { shop: { condition: service_healthy } }

  shop:
    build: .
    command: [python, server.py]
    labels: { demo: "${COMPOSE_PROJECT_NAME}" }
    healthcheck:
      test: [CMD, python, -c, "import socket; socket.create_connection(('127.0.0.1', 8000))"]
      interval: 2s
      start_period: 2m
    attach: false

  # Reads the logs of the server and its proxy from the container engine.
  mcpp:
    <<: *mcpp
    # Root owns the socket, so the demo needs no group id. Socket access is equivalent to root anyway.
    user: "0"
    command: [run, /etc/mcpp/pipeline.yaml, --data-dir, /tmp/mcpp]
    tmpfs: [/tmp]
    environment: { DEMO: "${COMPOSE_PROJECT_NAME}", WEB_PORT: "${WEB_PORT:-8090}" }
    volumes:
      - ./pipeline.yaml:/etc/mcpp/pipeline.yaml:ro
      - /var/run/docker.sock:/var/run/docker.sock:ro
    ports: ["127.0.0.1:${WEB_PORT:-8090}:8090", "127.0.0.1:${METRICS_PORT:-9598}:9598"]
