# Builds one package of this workspace as a static program, in an image with nothing else in it.
#
#   docker build -f deploy/Dockerfile --build-arg APP=shop -t shop:dev .
#   docker build -f deploy/Dockerfile --target cli -t outpost:dev .
#
# Run it from the root of the repository. Dockerfile.prebuilt makes the same images from programs that were built before.
ARG RUST_VERSION=1.95

FROM rust:${RUST_VERSION}-bookworm AS build
# The package, which is the program's name too; and its features, such as `--build-arg FEATURES=outpost/s3`.
ARG APP=shop
ARG FEATURES=
# Set by the builder: amd64 or arm64.
ARG TARGETARCH=amd64
WORKDIR /src
COPY . .
# With crt-static and an explicit target, the flags are for the program only, and not for procedural macros.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target,id=outpost-${TARGETARCH} \
    set -eu; \
    case "$TARGETARCH" in \
      amd64) target=x86_64-unknown-linux-gnu ;; \
      arm64) target=aarch64-unknown-linux-gnu ;; \
      *) echo "no target for $TARGETARCH" >&2; exit 1 ;; \
    esac; \
    export RUSTFLAGS="-C target-feature=+crt-static -C strip=debuginfo"; \
    cargo build --release --locked --target "$target" -p "$APP" ${FEATURES:+--features "$FEATURES"}; \
    cargo build --release --locked --target "$target" -p outpost-cli; \
    mkdir -p /out/data; \
    # Names of functions stay, for backtraces; there are as many of other things.
    strip --strip-debug --wildcard -N 'GCC_except_table*' -N 'anon.*' -o /out/app "target/$target/release/$APP"; \
    strip --strip-debug --wildcard -N 'GCC_except_table*' -N 'anon.*' -o /out/outpost "target/$target/release/outpost"

# The operator's tool.
FROM scratch AS cli
COPY --from=build /out/outpost /outpost
USER 65532:65532
ENTRYPOINT ["/outpost"]

# The application; the last stage is what is built when none is named. The certificates are for the modules, and for
# checkpoints in object stores (feature `s3`), that speak TLS to servers elsewhere.
FROM scratch AS app
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=65532:65532 /out/data /var/lib/outpost
COPY --from=build /out/app /app
USER 65532:65532
# Keeps glibc from returning the pages of each large message to the system. See Tuning in docs/benchmarks.md.
ENV MALLOC_MMAP_THRESHOLD_=4194304 MALLOC_TRIM_THRESHOLD_=8388608
EXPOSE 7000 7001 7002/tcp 7002/udp 7003
ENTRYPOINT ["/app"]
