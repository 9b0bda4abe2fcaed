# The server and the CLI. Build from the repository root:
#
#   docker build --file deploy/docker/Dockerfile --tag ticketing .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
ARG TARGETARCH
# The cache mounts preserve compiler output between builds, outside the image. On arm64 the page size is up
# to 64 KiB, depending on the kernel, and jemalloc must be built for the largest.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    if [ "$TARGETARCH" = arm64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi \
    && CARGO_PROFILE_RELEASE_STRIP=false CARGO_PROFILE_RELEASE_DEBUG=line-tables-only \
        cargo build --release --locked --package ticketing-server --package ticketing-cli \
    && install -D --strip --target-directory /out/bin target/release/ticketing-server target/release/ticketing \
    && install -d /out/debug \
    && strip --only-keep-debug -o /out/debug/ticketing-server.debug target/release/ticketing-server \
    && strip --only-keep-debug -o /out/debug/ticketing.debug target/release/ticketing \
    && install -d --mode 700 /out/data

# The symbols that were stripped from the image's binaries. Export them with `--target debug --output DIR`.
FROM scratch AS debug
COPY --from=build /out/debug /

# Contains only the C runtime, with no shell. Runs as UID 65532.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /out/bin /usr/bin
COPY --from=build --chown=65532:65532 /out/data /var/lib/ticketing
COPY deploy/docker/server.toml /etc/ticketing/server.toml
ENV TICKETING_CONFIG=/etc/ticketing/server.toml
VOLUME /var/lib/ticketing
EXPOSE 5225 5235
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s \
    CMD ["ticketing-server", "status", "--admin", "127.0.0.1:9225"]
ENTRYPOINT ["ticketing-server"]
