# An image with the proxy's static binary and the licences. It has no shell, libraries or package manager.
#
#   docker build -t everlock:local .
#
# scripts/image builds the same image with the local cargo, without a registry.

FROM rust:1.100-slim-bookworm AS builder
# musl-tools has the C compiler for static builds, which some dependencies need. The Debian release above
# determines its version.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends musl-tools \
    && rm -rf /var/lib/apt/lists/* \
    && rustup target add "$(uname -m)-unknown-linux-musl"
WORKDIR /src
COPY . .
ARG EVERLOCK_REVISION
RUN cargo build --release --locked --target "$(uname -m)-unknown-linux-musl" -p everlock-proxy \
    && install -D "target/$(uname -m)-unknown-linux-musl/release/everlock" /out/everlock

# scripts/image replaces this stage with a folder.
FROM scratch AS binary
COPY --from=builder /out/everlock /everlock

FROM scratch
COPY --from=binary /everlock /usr/local/bin/everlock
COPY LICENSE-APACHE LICENSE-MIT /usr/share/licenses/everlock/
COPY proxy/src/admin/console/uplot/LICENSE /usr/share/licenses/everlock/LICENSE-uPlot
# A number, since the image has no /etc/passwd. deploy/kubernetes uses the same one.
USER 65532:65532
EXPOSE 8080
# Not /readyz: restarting a proxy does not help if nodes are down.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s \
    CMD ["/usr/local/bin/everlock", "health", "--url", "http://127.0.0.1:8080/healthz"]
ENTRYPOINT ["/usr/local/bin/everlock"]
# On this address, `serve` requires authentication or --allow-unauthenticated.
CMD ["serve", "--listen", "0.0.0.0:8080"]
