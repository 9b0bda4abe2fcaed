# The server and the command line. From the root of the repository:
#
#   docker build --file deploy/docker/Dockerfile --tag ticketing .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
ARG TARGETARCH
# What was compiled before is kept between builds, outside of the image. On arm64 a page of memory has
# up to 64 KiB, depending on the kernel, and jemalloc must know the largest.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    if [ "$TARGETARCH" = arm64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi \
    && cargo build --release --locked --package ticketing-server --package ticketing-cli \
    && install -D --strip --target-directory /out/bin target/release/ticketing-server target/release/ticketing \
    && install -d --mode 700 /out/data

# The C library and nothing else, no shell either. It runs as the user 65532.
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
