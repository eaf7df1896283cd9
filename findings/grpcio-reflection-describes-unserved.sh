#!/usr/bin/env bash
# grpcio-reflection 1.86.0: a Python server describes services that it neither serves nor was configured to list.
#
# `enable_server_reflection` takes a list of service names but uses it only for `list_services`. `file_containing_symbol`
# searches every file that the process has imported, including those of client stubs, so finding a symbol doesn't mean
# that the service is served. Call `list_services` first.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1 grpcio-{reflection,health-checking}==1.86.0

"$folder/bin/python" - <<'P'
from concurrent import futures

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc  # only the client is used
from grpc_reflection.v1alpha import reflection, reflection_pb2, reflection_pb2_grpc

HEALTH = "grpc.health.v1.Health"
server = grpc.server(futures.ThreadPoolExecutor(2))
reflection.enable_server_reflection([reflection.SERVICE_NAME], server)
port = server.add_insecure_port("127.0.0.1:0")
server.start()

with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
    questions = [{"list_services": ""}, {"file_containing_symbol": HEALTH}]
    requests = (reflection_pb2.ServerReflectionRequest(**question) for question in questions)
    listed, described = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo(requests, timeout=10)
    called = health_pb2_grpc.HealthStub(channel).Check.future(health_pb2.HealthCheckRequest(), timeout=10).code()
server.stop(None)

is_listed = HEALTH in [service.name for service in listed.list_services_response.service]
seen = (is_listed, described.WhichOneof("message_response"), called.name)
print(f"grpcio {grpc.__version__}, {HEALTH}: listed: {seen[0]}, symbol lookup: {seen[1]}, call status: {seen[2]}")
assert seen == (False, "file_descriptor_response", "UNIMPLEMENTED")
P
