"""Places an order using only gRPC server reflection, without any generated stubs.

    pip install -r requirements.txt
    python reflection_client.py --target 127.0.0.1:7000

Prints each step, verifies the responses, and exits with status 0 if all checks pass.
"""

import argparse
import uuid

import grpc
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

TIMEOUT_S = 30


class DynamicClient:
    """A client that can call any method of a server. Messages are dicts keyed by their .proto field names."""

    def __init__(self, channel):
        self._channel = channel
        self._database = ProtoReflectionDescriptorDatabase(channel)
        self._pool = DescriptorPool(self._database)

    def services(self):
        return list(self._database.get_services())

    def call(self, path, request):
        """Calls a method such as "shop.v1.Cart/Add". Request streams are lists and response streams are iterators."""
        service, name = path.split("/")
        method = self._pool.FindServiceByName(service).FindMethodByName(name)
        request_class = message_factory.GetMessageClass(method.input_type)
        response_class = message_factory.GetMessageClass(method.output_type)
        kinds = {
            (False, False): self._channel.unary_unary,
            (False, True): self._channel.unary_stream,
            (True, False): self._channel.stream_unary,
            (True, True): self._channel.stream_stream,
        }
        make = kinds[method.client_streaming, method.server_streaming]
        remote = make(
            f"/{path}",
            request_serializer=request_class.SerializeToString,
            response_deserializer=response_class.FromString,
        )

        def message(fields):
            return json_format.ParseDict(fields, request_class())

        outgoing = iter([message(fields) for fields in request]) if method.client_streaming else message(request)
        response = remote(outgoing, timeout=TIMEOUT_S)
        return map(fields_of, response) if method.server_streaming else fields_of(response)


def fields_of(message):
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def step(text):
    print(f"-- {text}", flush=True)


def check(condition, text):
    """Like `assert`, but not disabled by `python -O`."""
    if not condition:
        raise AssertionError(text)
    print(f"   ok: {text}", flush=True)


def run(channel):
    grpc.channel_ready_future(channel).result(timeout=TIMEOUT_S)
    shop = DynamicClient(channel)
    user = f"user-{uuid.uuid4().hex[:12]}"

    step("list the services")
    services = [name for name in shop.services() if name.startswith("shop.v1.")]
    print("   " + ", ".join(services))
    check(len(services) == 8 and "shop.v1.Payment" not in services, "the shop has eight public services")

    step("place an order")
    found = shop.call("shop.v1.Catalog/Search", {"query": "lighthouse"})["products"]
    check([product["id"] for product in found] == ["novel"], "searching for 'lighthouse' finds the novel")
    shop.call("shop.v1.Cart/Add", {"user_id": user, "product_id": "novel", "quantity": 2})
    order = {
        "user_id": user,
        "currency_code": "JPY",
        "address": {
            "recipient": "Ada",
            "street": "1-1 Chiyoda",
            "city": "Tokyo",
            "postcode": "100-0001",
            "country_code": "JP",
        },
        "card": {"number": "4000000000000002", "expiry_month": 12, "expiry_year": 2099},
    }
    try:
        shop.call("shop.v1.Checkout/PlaceOrder", order)
        raise AssertionError("expected the card to be declined")
    except grpc.RpcError as error:
        check(error.code() == grpc.StatusCode.FAILED_PRECONDITION, f"rejected: {error.details()}")
    order["card"]["number"] = "5555555555554444"
    placed = shop.call("shop.v1.Checkout/PlaceOrder", order)["order"]
    # 2 x 1965 JPY, plus 6.40 USD for shipping. The JSON mapping encodes 64-bit integers as strings.
    check(placed["total"] == {"currency_code": "JPY", "minor_units": "4898"}, f"{placed['id']} costs 4898 yen")

    step("track the order (server streaming)")
    seen = []
    for update in shop.call("shop.v1.Orders/Watch", {"order_id": placed["id"]}):
        print(f"   {update['status']}", flush=True)
        seen.append(update["status"])
    statuses = ["PLACED", "PAID", "PACKED", "SHIPPED", "DELIVERED"]
    check(seen == [f"ORDER_STATUS_{status}" for status in statuses][-len(seen) :], "delivered with no status skipped")

    step("upload reviews (client streaming)")
    review = {"product_id": "novel", "user_id": user, "text": "Forty years went by in a day."}
    uploaded = shop.call("shop.v1.Reviews/Upload", [{"review": {**review, "rating": rating}} for rating in (5, 4)])
    check(uploaded["summary"] == {"count": 2, "average_rating": 4.5}, "2 reviews, 4.5 on average")

    step("chat (bidirectional streaming)")
    texts = ["Hi!", f"where is my order {placed['id']}"]
    replies = list(shop.call("shop.v1.Support/Chat", [{"user_id": user, "text": text} for text in texts]))
    for text, reply in zip(texts, replies):
        print(f"   user: {text}\n   shop: {reply['text']}")
    check(len(replies) == 2, "every message received a reply")
    check(replies[1]["order"]["id"] == placed["id"], "the assistant found the order")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--target", default="127.0.0.1:7000", help="HOST:PORT of the shop (default: %(default)s)")
    arguments = parser.parse_args()
    with grpc.insecure_channel(arguments.target) as channel:
        run(channel)
    print("all checks passed")


if __name__ == "__main__":
    main()
