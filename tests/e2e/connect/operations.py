"""Calls every OpenAPI operation through openapi-python-client, and parses errors with Google's client libraries."""

import importlib
import inspect
import io
import json
import sys
from pathlib import Path

import requests
from google.api_core import exceptions
from google.protobuf import json_format
from google.rpc import error_details_pb2, status_pb2
from library_client import Client, types

URL = sys.argv[1]
# Every request body has one of these fields, which the module echoes back.
BODY = {"name": "7", "text": "7"}


def argument(parameter):
    kind = parameter.annotation
    if kind is types.File:
        return types.File(io.BytesIO(b"7"))
    return kind.from_dict(BODY) if parameter.name == "body" else "7"


def generated_client():
    listed = sum(len(verbs) for verbs in json.loads(Path("library.json").read_text())["paths"].values())
    files = [file for file in Path("library_client/api").glob("*/*.py") if file.stem != "__init__"]
    assert len(files) == listed, f"generated {len(files)} functions for {listed} operations"
    for file in files:
        call = importlib.import_module(".".join(file.with_suffix("").parts)).sync_detailed
        parameters = inspect.signature(call).parameters
        required = [it for it in parameters.values() if it.default is it.empty and it.name != "client"]
        optional = {"tags": ["7"]} if "tags" in parameters else {}
        response = call(client=Client(URL), **{it.name: argument(it) for it in required}, **optional)
        assert response.status_code == 200 and b"7" in response.content and response.parsed, f"{file}: {response}"


def google_errors():
    response = requests.get(f"{URL}/v1/books/1", headers={"refuse": "LENT"})
    error = exceptions.from_http_response(response)
    assert isinstance(error, exceptions.NotFound) and "no such book" in error.message, error
    assert error.details[0]["reason"] == "LENT", error.details
    status = json_format.Parse(response.text, status_pb2.Status(), ignore_unknown_fields=True)
    info = error_details_pb2.ErrorInfo()
    assert (status.code, status.details[0].Unpack(info), info.reason) == (5, True, "LENT"), status


for check in generated_client, google_errors:
    check()
    print("ok:", check.__name__.replace("_", " "))
