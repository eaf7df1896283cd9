#!/usr/bin/env bash
# grpcio 1.85.1 (gRPC C-core): calls with between 8 KiB and 16 KiB of metadata are rejected at random.
#
# These sizes are the soft and hard limits. Between them, the server rejects calls with RESOURCE_EXHAUSTED with a
# probability that increases with the metadata size. A token that has grown to 12 KiB can therefore pass a test but fail
# for some users. Set both `grpc.max_metadata_size` and `grpc.absolute_max_metadata_size`, and stay below the former.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet --disable-pip-version-check grpcio==1.85.1

"$folder/bin/python" - <<'P'
from concurrent import futures

import grpc

CALLS = 300


class Echo(grpc.GenericRpcHandler):
    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(lambda request, context: request)


server = grpc.server(futures.ThreadPoolExecutor(4))
server.add_generic_rpc_handlers([Echo()])
port = server.add_insecure_port("127.0.0.1:0")
server.start()


def served(kib):
    """Makes 300 identical calls with `kib` KiB of metadata. Returns the number served and the error codes."""
    good, codes = 0, set()
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/echo.Echo/Echo")
        for _ in range(CALLS):
            try:
                call(b"", metadata=[("token", "x" * (kib * 1024))], timeout=10)
                good += 1
            except grpc.RpcError as error:
                codes.add(error.code().name)
    return good, sorted(codes)


found = {kib: served(kib) for kib in (6, 12, 20)}
server.stop(None)
for kib, (good, codes) in found.items():
    print(f"grpcio {grpc.__version__}, {kib} KiB of metadata: {good} of {CALLS} calls served {' '.join(codes)}")
assert found[6] == (CALLS, []), "small metadata should always be accepted"
assert 0 < found[12][0] < CALLS, "12 KiB of metadata should be rejected at random"
assert found[20][0] == 0, "large metadata should always be rejected"
P
