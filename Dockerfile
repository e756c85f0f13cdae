# SPDX-License-Identifier: Apache-2.0
# The images of the broker, the operator and the command `odradek`, with nothing in them but what they run with.
#
#   docker build --target odradek-broker --tag odradek-broker .
#
# The other targets are odradek-operator, odradek-dev and odradek, the default.
# They share one compilation, and the host needs no Rust.
# `make images` and releases are built offline, by the stages from scratch alone; tools/release/dist extracts them.

# A Debian with Rust, a C compiler, make, certificate authorities and time zones.
ARG BUILD_IMAGE=rust:1.100-bookworm

FROM ${BUILD_IMAGE} AS build
# A profile of Cargo.toml: dist is that of releases, dev compiles several times faster.
ARG PROFILE=dist
WORKDIR /source
COPY . .
RUN --mount=type=cache,id=odradek-crates,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=odradek-target,target=/source/target,sharing=locked \
    CARGO_INCREMENTAL=0 cargo build --locked --profile "$PROFILE" --features odradek/capture,odradek/cloud,odradek/jemalloc \
      -p odradek -p odradek-broker -p odradek-operator && \
    ODRADEK_BUILD_PROFILE="$(echo "$PROFILE" | sed 's/^dev$/debug/')" ODRADEK_ROOT_FOLDERS=/images tools/release/dist

FROM scratch AS odradek-broker
LABEL org.opencontainers.image.title="odradek-broker" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /images/odradek-broker/ /
USER 65532:65532
# Clients, brokers and operator, HTTP (probes and metrics).
EXPOSE 9092 9090 9404
ENTRYPOINT ["/usr/bin/odradek-broker"]

FROM scratch AS odradek-operator
LABEL org.opencontainers.image.title="odradek-operator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /images/odradek-operator/ /
USER 65532:65532
# HTTP (probes and metrics).
EXPOSE 8080
ENTRYPOINT ["/usr/bin/odradek-operator"]

# Replaces apache/kafka in development and tests. The only image with a shell.
FROM scratch AS odradek-dev
LABEL org.opencontainers.image.title="odradek-dev" \
      org.opencontainers.image.licenses="Apache-2.0 AND GPL-2.0-only AND GPL-3.0-or-later"
COPY --from=build /images/odradek-dev/ /
# The account of apache/kafka, for mounted folders.
USER 1000:1000
# Testcontainers writes files into the working directory.
WORKDIR /tmp
EXPOSE 9092
# No entry point: Testcontainers replaces the command by a shell.
CMD ["/etc/kafka/docker/run"]

FROM scratch AS odradek
LABEL org.opencontainers.image.title="odradek" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /images/odradek/ /
USER 65532:65532
# Clients of `odradek dev`, HTTP of `odradek console`, the schema registry.
EXPOSE 9092 9080 8081
ENTRYPOINT ["/usr/bin/odradek"]
