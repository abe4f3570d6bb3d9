# Runs mcpp next to the containers that it reads.
#
#   export ELASTIC_URL=http://HOST:9200 DOCKER_GID=$(stat -c %g /var/run/docker.sock)
#   docker compose -f packaging/compose.yaml up -d
#
# The pipeline is pipelines/sidecar.yaml. To try mcpp without Elasticsearch or OpenSearch, use packaging/demo/compose.yaml.
services:
  mcpp:
    build: { context: .., dockerfile: packaging/Dockerfile }
    restart: unless-stopped
    # mcpp drains for 20 s.
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The socket's group. Socket access is equivalent to root; see docs/security.md to restrict it.
    group_add: ["${DOCKER_GID:-999}"]
    environment:
      ELASTIC_URL: ${ELASTIC_URL:?set it to the address of Elasticsearch or OpenSearch, such as http://HOST:9200}
    volumes:
      - ../pipelines/sidecar.yaml:/etc/mcpp/pipeline.yaml:ro
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - state:/var/lib/mcpp
    ports: ["127.0.0.1:9600:9600"]
    deploy:
      resources:
        limits: { cpus: "1", memory: 256M }
volumes:
  state:
