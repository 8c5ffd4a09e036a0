# syntax=docker/dockerfile:1
# Builds the image from source. packaging/image/build runs the last stage alone, on a binary that is already built.
# Railway refuses volumes and cache mounts without its own ids, so there are none: https://docs.railway.com/builds/dockerfiles

# The workspace with empty crates. The dependencies are built from it, so they stay cached while only our sources change.
FROM rust:1-bookworm AS manifests
WORKDIR /build
COPY . .
RUN find . -type f ! -name 'Cargo.*' ! -name lib.rs ! -name main.rs ! -path '*/benches/*.rs' -delete \
 && find . -mindepth 1 -type d -empty -delete \
 && find . -name lib.rs -exec truncate --size=0 {} + \
 && echo 'fn main() {}' | tee $(find . -name '*.rs' ! -name lib.rs) >/dev/null

FROM rust:1-bookworm AS build
# For packaging/licenses.
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /build
# Replaces the flags in .cargo/config.toml, so that jemalloc is compiled with all its inlining.
ENV EXTRA_CFLAGS=-g0
COPY --from=manifests /build/ ./
RUN cargo build --profile dist --locked --package hookgate --features jemalloc
COPY . .
# The commit for `hookgate --version`. Without an argument, it comes from the files of .git that .dockerignore keeps.
ARG HOOKGATE_COMMIT
ARG RAILWAY_GIT_COMMIT_SHA
# Copied files keep their times, which may be older than the empty crates': cargo must see them as changed.
RUN find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
 && HOOKGATE_COMMIT="${HOOKGATE_COMMIT:-$RAILWAY_GIT_COMMIT_SHA}" cargo build --profile dist --locked --package hookgate --features jemalloc \
 && python3 packaging/licenses /licenses \
 && HOOKGATE_LICENSES=/licenses bash packaging/image/rootfs target/dist/hookgate /image

FROM scratch
COPY --from=build /image/root/ /
# The intake log is here by default. A new volume takes its owner from the folder it is mounted on.
COPY --from=build --chown=10001:10001 /image/state/ /var/lib/
LABEL org.opencontainers.image.title="hookgate" \
      org.opencontainers.image.description="Webhook gateway: verifies, deduplicates, queues and replays webhooks" \
      org.opencontainers.image.source="https://github.com/hookgate/hookgate" \
      org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/usr/local/bin
# A Postgres inside the container would vanish with it, and so would every event.
ENV HOOKGATE_OWN_POSTGRES=0
# A number, so that Kubernetes can verify `runAsNonRoot`.
USER 10001:10001
WORKDIR /etc/hookgate
# Ingest for providers; operators only inside the container unless the configuration says otherwise and has a token.
EXPOSE 8080 8081
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 CMD ["hookgate", "health"]
# SIGTERM ends it in order: what was accepted is written, what runs may finish.
STOPSIGNAL SIGTERM
ENTRYPOINT ["hookgate"]
CMD ["serve"]
