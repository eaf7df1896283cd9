"""Checks a node's JSON support against third-party clients. Run by tests/e2e/connect.sh, which generates the stubs."""

import json
import random
import shutil
import struct
import sys
from pathlib import Path
from urllib.request import Request, urlopen

from connectrpc.code import Code
from connectrpc.codec import proto_json_codec
from connectrpc.errors import ConnectError
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from jsonschema import Draft202012Validator
from kinds.v1.kinds_connect import KindsClientSync
from kinds.v1.kinds_pb import Answer, Ask, Deed
from playwright.sync_api import sync_playwright

URL = sys.argv[1]
MESSAGES = 1000


def python_client():
    for client in KindsClientSync(URL), KindsClientSync(URL, codec=proto_json_codec()):
        assert client.unary(Ask(text="x" * 100_000)).text == "x" * 100_000
        assert client.unary(Ask()) == Answer()
        assert [response.text for response in client.server_stream(Ask(text="a", count=2))] == ["a", "a"]
        assert client.client_stream(iter([Ask(text="a"), Ask(text="b")])).text == "ab"
        for call in client.unary, lambda ask: list(client.server_stream(ask)):
            try:
                sys.exit(f"expected an error, got: {call(Ask(text='lost', deed=Deed.FAIL_WITH_DETAILS))}")
            except ConnectError as error:
                assert (error.code, error.details[0].value(Answer).text) == (Code.NOT_FOUND, "lost")


def browser_client():
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        # Use a different origin from the node's so that the calls go through CORS.
        page.goto(URL.replace("127.0.0.1", "localhost") + "/v1/books/1")
        page.add_script_tag(path="web.bundle.js")
        page.evaluate("url => cases(url)", URL)


def scalar(field):
    bits = lambda layout: struct.unpack(layout, random.randbytes(struct.calcsize(layout)))[0]
    if field.enum_type:
        return random.choice(field.enum_type.values).number
    if field.type == field.TYPE_BYTES:
        return random.randbytes(random.randrange(200))
    if field.type == field.TYPE_STRING:
        return "".join(random.choices('a"\\/\n\0é\u2028𝄞', k=random.randrange(5)))
    if field.type in (field.TYPE_DOUBLE, field.TYPE_FLOAT):
        number = bits("d" if field.type == field.TYPE_DOUBLE else "f")
        return random.choice([number if number == number else 0.0, -0.0, float("inf")])
    layouts = {field.CPPTYPE_INT32: "i", field.CPPTYPE_INT64: "q", field.CPPTYPE_UINT32: "I", field.CPPTYPE_UINT64: "Q"}
    return bits(layouts[field.cpp_type]) >> random.choice([0, 25]) if field.cpp_type in layouts else random.random() < 0.5


def fill(message, depth):
    """Fills a message with random values."""
    message.SetInParent()
    nanoseconds = random.randrange(-(10**10), 10**10) * 10 ** random.randrange(10)
    match message.DESCRIPTOR.name:
        case "Timestamp" | "Duration":
            message.FromNanoseconds(nanoseconds)
        case "FieldMask":
            message.paths.extend(random.choices(["name", "sequel.in_print"], k=random.randrange(3)))
        case "Value":
            json_format.ParseDict(random.choice([None, random.random(), "x", [True, {"a": []}]]), message)
        case "Any":
            inner = random.choice(["library.v1.Book", "google.protobuf.Duration", "google.protobuf.Empty"])
            message.Pack(fill(new(inner), depth + 1), deterministic=True)
        case _:
            for field in message.DESCRIPTOR.fields:
                if random.random() < 0.5 / (1 + depth**3):
                    fill_field(message, field, depth + 1)
    return message


def fill_field(message, field, depth):
    value = getattr(message, field.name)
    for _ in range(2 if field.is_repeated else 1):
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, entry = field.message_type.fields
            fill(value[scalar(key)], depth) if entry.message_type else value.update({scalar(key): scalar(entry)})
        elif field.message_type:
            fill(value.add() if field.is_repeated else value, depth)
        else:
            value.append(scalar(field)) if field.is_repeated else setattr(message, field.name, scalar(field))


def new(name):
    return message_factory.GetMessageClass(POOL.FindMessageTypeByName(name))()


def random_messages():
    """Round-trips random messages through the node, and validates the responses against the OpenAPI schema."""
    document = json.loads(Path("library.json").read_text())
    described = Draft202012Validator(document | {"$ref": "#/components/schemas/library.v1.Book"})
    as_json = lambda message, **options: json_format.MessageToJson(message, descriptor_pool=POOL, sort_keys=True, **options)
    for seed in range(MESSAGES):
        random.seed(seed)
        book = fill(new("library.v1.Book"), 0)
        text = as_json(book, preserving_proto_field_name=seed % 2, use_integers_for_enums=seed % 3)
        response = urlopen(Request(f"{URL}/library.v1.Library/Get", text.encode(), {"content-type": "application/json"})).read()
        read = json_format.Parse(response, new("library.v1.Book"), descriptor_pool=POOL)
        assert as_json(read) == as_json(book), f"seed {seed}: {text} came back as {response}"
        described.validate(json.loads(response))


POOL = descriptor_pool.DescriptorPool()
for file in descriptor_pb2.FileDescriptorSet.FromString(Path("descriptors.bin").read_bytes()).file:
    POOL.Add(file)
for check in python_client, browser_client, random_messages:
    check()
    print("ok:", check.__name__.replace("_", " "))
