# An image that contains only minikv, which runs as an unprivileged user.
#
#   docker build -f docker/Dockerfile -t minikv .
#   docker run -d --name minikv -v minikv:/data -p 127.0.0.1:9000:9000 -p 127.0.0.1:9001:9001 minikv
#   docker exec minikv minikv credentials show
#
# To build the same image from an existing static binary, in a second and without Rust:
#
#   docker/files.sh BINARY DIR && docker build -f docker/Dockerfile --target packed -t minikv DIR
#
# The variant with a shell and curl, for compose files that were written for MinIO (docs/guides/from-minio.md):
#
#   docker build -f docker/Dockerfile --target shell -t minikv:shell .
#   docker/files.sh BINARY DIR && docker/shell-files.sh DIR && docker build -f docker/Dockerfile --target packed-shell -t minikv:shell DIR

FROM scratch AS settings
USER 65532:65532
# The lowest-priority setting for the data directory: MINIKV_DATA_DIR, MINIO_VOLUMES and the command line override it.
# Commands such as `docker exec minikv minikv ls` use it to find the server.
ENV STATE_DIRECTORY=/data
ENV MINIKV_CONFIG=/etc/minikv/minikv.toml
VOLUME /data
EXPOSE 9000 9001
HEALTHCHECK --interval=5s --start-period=30s CMD ["/usr/bin/minikv", "health"]
ENTRYPOINT ["/usr/bin/minikv"]
CMD ["server"]

FROM settings AS packed
COPY root /
# A new volume inherits the owner and mode of /data from here. For a host directory, set them yourself: chown 65532:65532 DIR
COPY --chown=65532:65532 owned /

FROM settings AS shell-settings
# As in MinIO's image. Docker creates a missing host directory for root, and no other user could write to it.
USER 0:0
# Compose files bring their own, and may put the data and ports where `minikv health` does not look.
HEALTHCHECK NONE

FROM shell-settings AS packed-shell
COPY shell /
COPY root /

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# The flag applies only to the binary, because libraries that the compiler loads cannot be static.
RUN cargo rustc --profile dist --locked -p minikv --bin minikv -- -C target-feature=+crt-static \
    && docker/files.sh target/dist/minikv /image

FROM build AS build-shell
RUN docker/shell-files.sh /image

FROM shell-settings AS shell
COPY --from=build-shell /image/shell /
COPY --from=build /image/root /

# The last stage is the default.
FROM settings
COPY --from=build /image/root /
COPY --from=build --chown=65532:65532 /image/owned /
