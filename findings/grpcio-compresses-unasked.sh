#!/usr/bin/env bash
# grpcio 1.86.1 (gRPC C-core): a server with compression enabled gzips responses even if the client accepts only `identity`.
#
# The same happens if the request has no `grpc-accept-encoding` header. According to the gRPC compression spec, such
# responses should be sent uncompressed. Clients of third-party servers must therefore be able to decompress responses,
# regardless of the encodings they requested.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1 h2==4.3.0

"$folder/bin/python" - <<'P'
import socket
from concurrent import futures

import grpc
import h2.connection
import h2.events


class Text(grpc.GenericRpcHandler):
    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(lambda request, context: b"a" * 1000)


server = grpc.server(futures.ThreadPoolExecutor(1), compression=grpc.Compression.Gzip)
server.add_generic_rpc_handlers([Text()])
port = server.add_insecure_port("127.0.0.1:0")
server.start()


def is_compressed(*headers):
    """Returns the compressed flag from the response's message prefix."""
    connection = h2.connection.H2Connection()
    connection.initiate_connection()
    head = [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", "/a.B/C"), ("te", "trailers")]
    connection.send_headers(1, [*head, ("content-type", "application/grpc"), *headers])
    connection.send_data(1, bytes(5), end_stream=True)
    with socket.create_connection(("127.0.0.1", port), timeout=10) as stream:
        while True:
            stream.sendall(connection.data_to_send())
            for event in connection.receive_data(stream.recv(65536)):
                if isinstance(event, h2.events.DataReceived):
                    return event.data[0] == 1


unasked = is_compressed()
declined = is_compressed(("grpc-accept-encoding", "identity"))
server.stop(None)
print(f"grpcio {grpc.__version__}: compressed without the header: {unasked}; with `identity`: {declined}")
assert (unasked, declined) == (True, True)
P
