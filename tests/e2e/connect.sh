#!/usr/bin/env bash
# Tests a node with the official Connect clients for Node.js, browsers and Python, and with clients generated from the
# node's OpenAPI document.
#
# Requires npm, Chromium, and a Python environment with tests/e2e/connect/requirements.txt installed.
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build-for-tests --bin node --bin shop
export TEST_APP=library
start_node node --set 'ingress.allowed_origins=["*"]'
"$built/node" openapi >"$dir/library.json"
"$built/shop" openapi >"$dir/shop.json"
cp -r tests/e2e/connect/* tests/proto "$dir"
cd "$dir"
PATH=$(dirname "$python"):$dir/node_modules/.bin:$PATH

openapi-spec-validator --schema 3.1 library.json shop.json

npm install --silent
python -m grpc_tools.protoc -I proto --include_imports -o descriptors.bin kinds/v1/kinds.proto library/v1/library.proto
python -m grpc_tools.protoc -I proto --py_out=. --connectrpc_out=. kinds/v1/kinds.proto
bundle() { esbuild --bundle --loader:.bin=binary --target=es2022 --log-level=error "$@"; }
bundle node.js --platform=node --format=esm --outfile=node.bundle.mjs
bundle web.js --outfile=web.bundle.js

node node.bundle.mjs "http://$address"
echo "ok: node client"
python clients.py "http://$address"
buf curl --http2-prior-knowledge -d '{"text":"by reflection"}' "http://$address/kinds.v1.Kinds/Unary" | grep "by reflection"

openapi-python-client generate --path library.json --meta none --output-path library_client --fail-on-warning >/dev/null
openapi-python-client generate --path shop.json --meta none --output-path shop_client --fail-on-warning >/dev/null
python operations.py "http://$address"
openapi-typescript library.json --output library.d.ts >/dev/null
tsc --noEmit --strict --skipLibCheck --module preserve --target es2022 operations.ts
bundle operations.ts --platform=node --format=esm --define:NODE_URL="'http://$address'" --outfile=operations.bundle.mjs
node operations.bundle.mjs
echo "ok: openapi-typescript"
