"""Calls a Rust service with stock clients that know nothing about Outpost. Run by `.ci/slow clients/rust-services`."""

import json
import os
import socket
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

import grpc
from google.protobuf import descriptor_pool, message_factory
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

BINARIES = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve() / "debug"
MESSAGE = {"author": str(uuid.uuid4()), "body": {"Text": "hi"}}
os.environ["TEST_APP"] = "desk"


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout


def with_grpcurl(address):
    assert b"Adds a message" in run("grpcurl", "-plaintext", address, "describe", "Tickets.post")
    request = json.dumps({"key": "grpcurl", "json": json.dumps(MESSAGE)})
    assert json.loads(run("grpcurl", "-plaintext", "-d", request, address, "Tickets/post")) == {"json": "1"}


def with_grpcio(channel):
    pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
    Json = message_factory.GetMessageClass(pool.FindServiceByName("Tickets").methods_by_name["post"].input_type)
    post = channel.unary_unary("/Tickets/post", Json.SerializeToString, Json.FromString)
    assert post(Json(key="python", json=json.dumps(MESSAGE))).json == "1"
    count = channel.unary_stream("/Tickets/count", Json.SerializeToString, Json.FromString)
    assert [item.json for item in count(Json(json='{"last": 2}'))] == ["1", "2"]
    try:
        post(Json(key="python", json=json.dumps(MESSAGE | {"cc": "nobody"})))
    except grpc.RpcError as error:
        assert (error.code(), error.details()) == (grpc.StatusCode.INVALID_ARGUMENT, "`nobody` is not an address")
    else:
        raise AssertionError("the call should be refused")


def with_generated_client(address):
    Path("openapi.json").write_bytes(run(BINARIES / "node", "openapi"))
    run(sys.executable, "-m", "openapi_spec_validator", "openapi.json")
    run(sys.executable, "-m", "openapi_python_client", "generate", "--path", "openapi.json", "--meta", "none")
    sys.path.insert(0, ".")
    from desk_client import Client
    from desk_client.api.tickets import tickets_get, tickets_post
    from desk_client.models import TicketsTicketsGetArgs, TicketsTicketsPostArgs

    client = Client(f"http://{address}")
    assert tickets_post.sync("a/b", client=client, body=TicketsTicketsPostArgs.from_dict(MESSAGE)) == 1
    assert tickets_get.sync("a/b", client=client, body=TicketsTicketsGetArgs()).to_dict()["messages"] == [MESSAGE]


def check_compatibility():
    Path("desk.binpb").write_bytes(run(BINARIES / "node", "descriptors"))
    report = json.loads(run(BINARIES / "outpost", "cluster", "check-compat", "desk.binpb", "desk.binpb", "-o", "json"))
    assert report["compatible"] and "Tickets/post" in report["unchecked_types"]["serde_json::value::Value"], report


with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    with socket.create_server(("127.0.0.1", 0)) as reserved:
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
    listen = ["--listen", address, "--admin-listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0"]
    with subprocess.Popen([BINARIES / "node", *listen]) as node, grpc.insecure_channel(address) as channel:
        try:
            grpc.channel_ready_future(channel).result(timeout=60)
            with_grpcurl(address)
            with_grpcio(channel)
            with_generated_client(address)
            check_compatibility()
        finally:
            node.terminate()
