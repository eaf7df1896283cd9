"""Calls the shop in a loop through one or more nodes and counts the failures.

    pip install -r requirements.txt
    python loop_client.py --target 127.0.0.1:7010 --target 127.0.0.1:7020 --seconds 30

Without --seconds, runs until it receives SIGTERM or Ctrl-C. Prints each failure, followed by the number of calls per
target and method. Exits with status 1 if any call failed or if a target was never called.
"""

import argparse
import collections
import signal
import sys
import tempfile
import threading
import uuid
from pathlib import Path

import grpc
from shop_client import GOOD_CARD, Stubs

TIMEOUT_S = 10


def calls_of(pb, channel, user):
    """Returns the calls that a buyer makes, in order, as (name, function) pairs."""
    cart = pb.cart_rpc.CartStub(channel)
    catalog = pb.catalog_rpc.CatalogStub(channel)
    checkout = pb.checkout_rpc.CheckoutStub(channel)
    support = pb.support_rpc.SupportStub(channel)
    address = pb.shipping.Address(
        recipient="Ada", street="1 Analytical Way", city="London", postcode="N1 9GU", country_code="GB"
    )
    card = pb.payment.Card(number=GOOD_CARD, expiry_month=12, expiry_year=2099)
    add = pb.cart.CartAddRequest(user_id=user, product_id="mug", quantity=1)
    message = pb.support.ChatRequest(user_id=user, text="Hello!")

    def order():
        key = uuid.uuid4().hex
        request = pb.checkout.PlaceOrderRequest(user_id=user, currency_code="EUR", address=address, card=card, idempotency_key=key)
        checkout.PlaceOrder(request, timeout=TIMEOUT_S)

    def chat():
        replies = list(support.Chat(iter([message]), timeout=TIMEOUT_S))
        if len(replies) != 1:
            raise AssertionError(f"expected one reply, got {len(replies)}")

    return [
        ("Catalog.Get", lambda: catalog.Get(pb.catalog.CatalogGetRequest(product_id="mug"), timeout=TIMEOUT_S)),
        ("Cart.Add", lambda: cart.Add(add, timeout=TIMEOUT_S)),
        ("Checkout.PlaceOrder", order),
        ("Support.Chat", chat),
    ]


def call_in_loop(target, pb, stop, counts, failures):
    with grpc.insecure_channel(target) as channel:
        grpc.channel_ready_future(channel).result(timeout=TIMEOUT_S)
        calls = calls_of(pb, channel, f"user-{uuid.uuid4().hex[:12]}")
        while not stop.is_set():
            for name, call in calls:
                try:
                    call()
                except (grpc.RpcError, AssertionError) as error:
                    text = f"{error.code().name}: {error.details()}" if isinstance(error, grpc.RpcError) else str(error)
                    print(f"FAILED {name} through {target}: {text}", flush=True)
                    failures.append(text)
                counts[target, name] += 1


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--target", action="append", required=True, help="HOST:PORT of a node; can be repeated")
    parser.add_argument("--seconds", type=float, help="how long to run (default: until interrupted)")
    arguments = parser.parse_args()
    stop = threading.Event()
    stop_signals = {signal.SIGTERM, signal.SIGINT}
    # Block the signals and wait for them explicitly. A handler that called `stop.set()` could deadlock, because it
    # might interrupt the main thread while that thread holds the event's lock.
    signal.pthread_sigmask(signal.SIG_BLOCK, stop_signals)
    counts, failures = collections.Counter(), []
    with tempfile.TemporaryDirectory() as temporary:
        pb = Stubs(Path(temporary))
        threads = [
            threading.Thread(target=call_in_loop, args=(target, pb, stop, counts, failures))
            for target in arguments.target
        ]
        for thread in threads:
            thread.start()
        print("calling", flush=True)
        if arguments.seconds is None:
            signal.sigwait(stop_signals)
        else:
            signal.sigtimedwait(stop_signals, arguments.seconds)
        stop.set()
        for thread in threads:
            thread.join()
    for (target, name), count in sorted(counts.items()):
        print(f"{target} {name}: {count} calls")
    print(f"{sum(counts.values())} calls, {len(failures)} failed")
    if failures or {target for target, _ in counts} != set(arguments.target):
        sys.exit(1)


if __name__ == "__main__":
    main()
