# Builds a workspace package as a statically linked binary and packages it in a scratch image.
#
#   docker build -f deploy/Dockerfile --build-arg APP=shop -t shop:dev .
#   docker build -f deploy/Dockerfile --target cli -t outpost:dev .
#
# Run these commands from the repository root. To package an existing binary instead, use Dockerfile.prebuilt.
ARG RUST_VERSION=1.95

FROM rust:${RUST_VERSION}-bookworm AS build
# The package to build, which must have a binary of the same name, and the Cargo features to enable (for example,
# `--build-arg FEATURES=outpost/dns`).
ARG APP=shop
ARG FEATURES=
# Target architecture: amd64 or arm64.
ARG TARGETARCH=amd64
WORKDIR /src
COPY . .
# Passing --target keeps Cargo from applying RUSTFLAGS to proc macros, which cannot be built with crt-static.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target,id=outpost-${TARGETARCH} \
    set -eu; \
    case "$TARGETARCH" in \
      amd64) target=x86_64-unknown-linux-gnu ;; \
      arm64) target=aarch64-unknown-linux-gnu ;; \
      *) echo "unsupported architecture: $TARGETARCH" >&2; exit 1 ;; \
    esac; \
    export RUSTFLAGS="-C target-feature=+crt-static -C strip=debuginfo"; \
    cargo build --release --locked --target "$target" -p "$APP" ${FEATURES:+--features "$FEATURES"}; \
    cargo build --release --locked --target "$target" -p outpost-cli; \
    mkdir -p /out; \
    # Keep function symbols for backtraces, but drop the equally numerous exception table and anonymous symbols.
    strip --strip-debug --wildcard -N 'GCC_except_table*' -N 'anon.*' -o /out/app "target/$target/release/$APP"; \
    strip --strip-debug --wildcard -N 'GCC_except_table*' -N 'anon.*' -o /out/outpost "target/$target/release/outpost"

# The `outpost` CLI image.
FROM scratch AS cli
COPY --from=build /out/outpost /outpost
USER 65532:65532
ENTRYPOINT ["/outpost"]

# The application image. This stage comes last so that it is the default target. The CA bundle is needed by modules that
# make outbound TLS connections.
FROM scratch AS app
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/app /app
USER 65532:65532
# Prevent glibc from returning memory to the OS after every large message. See "Tuning" in docs/benchmarks.md.
ENV MALLOC_MMAP_THRESHOLD_=4194304 MALLOC_TRIM_THRESHOLD_=8388608
EXPOSE 7000 7001 7002/tcp 7002/udp 7003
ENTRYPOINT ["/app"]
