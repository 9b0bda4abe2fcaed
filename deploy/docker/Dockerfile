# The static server and CLI, with no base image and no shell. Build from the repository root:
#
#   deploy/docker/stage.sh
#   docker build --file deploy/docker/Dockerfile --tag ticketing .

FROM scratch
# Written by stage.sh. Unlike a directory, an archive preserves the owners of its files.
ADD deploy/docker/root.tar /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt \
    TICKETING_CONFIG=/etc/ticketing/server.toml
USER 65532
WORKDIR /home/nonroot
VOLUME /var/lib/ticketing
EXPOSE 5225 5235
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s \
    CMD ["ticketing-server", "status", "--admin", "127.0.0.1:9225"]
ENTRYPOINT ["ticketing-server"]
