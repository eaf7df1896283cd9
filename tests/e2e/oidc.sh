#!/usr/bin/env bash
# Tests token validation against a certified OpenID Connect provider. Requires npm and openssl.
set -euo pipefail
cd "$(dirname "$0")/../.."
built=$(realpath "${CARGO_TARGET_DIR:-target}/debug")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

cp tests/e2e/oidc/* "$dir"
cd "$dir"
npm install --silent
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1)
openssl req -x509 "${new_key[@]}" -subj /CN=ca -keyout ca.key -out ca.pem 2>/dev/null
openssl req -x509 "${new_key[@]}" -subj /CN=localhost -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \
  -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE 2>/dev/null
NODE_EXTRA_CA_CERTS=ca.pem node check.js "$built"
