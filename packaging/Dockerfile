# mcpp beside a container engine: small, not root, a read-only root file system with one volume.
#
#   docker build -f packaging/Dockerfile -t mcpp .
#
# See packaging/compose.yaml for how it is run.
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends pkg-config libssl-dev
WORKDIR /src
COPY . .
# The system's OpenSSL gets its security updates with the base image.
RUN OPENSSL_NO_VENDOR=1 cargo build --release --locked && strip target/release/mcpp

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libssl3 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --create-home --home-dir /var/lib/mcpp mcpp \
    && install -d -o mcpp /var/log/mcpp
COPY LICENSE THIRD-PARTY-NOTICES /usr/share/doc/mcpp/
COPY --from=build /src/target/release/mcpp /usr/local/bin/mcpp
USER 10001
# Positions, spool and dead letters. Without a volume here they are deleted with the container.
VOLUME /var/lib/mcpp
# Enables the health and metrics API regardless of the pipeline file.
ENV MCPP_API=0.0.0.0:9600
EXPOSE 9600
HEALTHCHECK --interval=30s --timeout=6s --start-period=10s CMD ["mcpp", "healthcheck"]
ENTRYPOINT ["mcpp"]
CMD ["run", "/etc/mcpp/pipeline.yaml", "--data-dir", "/var/lib/mcpp"]
