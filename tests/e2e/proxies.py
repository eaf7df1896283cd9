"""Tests the shop through reverse proxies. Run by tests/e2e/proxies.sh, which starts the shop and the proxies.

  calls               Make every kind of call
  streams COMMAND...  Run a command that interrupts streams, and resume them with the retry loop from docs/errors.md
  load                Make calls until stdin is closed
"""

import argparse
import collections
import http.cookiejar
import itertools
import re
import subprocess
import sys
import threading
import time
import types
import urllib.parse
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from shop_client import Stubs, check, step
from websockets.sync.client import connect

TIMEOUT_S = 30
UPLOADS = 20
# Enough to send streams through every node. The proxies use round-robin, but Traefik varies the order between rounds.
STREAMS = 6
CALLERS = 4

Event = collections.namedtuple("Event", "sequence")
Position = collections.namedtuple("Position", "after")


def documented_retry_loop(clock):
    """Returns the `watch` function from docs/errors.md."""
    page = (Path(__file__).parents[2] / "docs/errors.md").read_text()
    (code,) = (block for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "stub.Watch(" in block)
    names = {"grpc": grpc, "time": clock, "WatchRequest": Position}
    exec(code, names)
    return names["watch"]


class Statuses:
    """Adapts Orders.Watch to a resumable stream by using the order status, which only increases, as the position."""

    def __init__(self, orders, request):
        self._orders, self._request = orders, request
        self.errors = []

    def Watch(self, place):
        last = place.after
        try:
            for update in self._orders.Watch(self._request):
                # A stream starts at the order's current status, so fill in any that were missed while disconnected.
                yield from map(Event, range(last + 1, update.status + 1))
                last = max(last, update.status)
        except grpc.RpcError as error:
            self.errors.append(error.code().name)
            raise


class Failing:
    """A stub whose module fails with a status code that proxies also use."""

    class Error(grpc.RpcError):
        code = staticmethod(lambda: grpc.StatusCode.INTERNAL)
        trailing_metadata = staticmethod(lambda: None)

    def Watch(self, place):
        raise self.Error


def calls(pb, channels):
    def review(rating):
        text = "x" * 2000
        return pb.reviews.UploadRequest(
            review=pb.reviews.Review(product_id="mug", user_id="ada", rating=rating, text=text)
        )

    for name, channel in channels.items():
        step(f"calls through {name}")
        products = pb.catalog_rpc.CatalogStub(channel).List(pb.catalog.CatalogListRequest(), timeout=TIMEOUT_S).products
        check(len(products) == 24, "a unary call succeeds")

        messages = [pb.support.ChatRequest(user_id="ada", text="x" * 100_000) for _ in range(20)]
        responses = pb.support_rpc.SupportStub(channel).Chat(iter(messages), timeout=TIMEOUT_S)
        check(len(list(responses)) == 20, "every message of a 2 MB stream receives a response")

        try:
            unknown = pb.orders.OrdersGetRequest(order_id="x" * 5000)
            pb.orders_rpc.OrdersStub(channel).Get(unknown, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            check(error.code() == grpc.StatusCode.NOT_FOUND, f"{len(error.details())} bytes of {error.code().name}")
        else:
            raise AssertionError("expected NOT_FOUND for an unknown order")

        codes = collections.Counter()
        for _ in range(UPLOADS):
            try:
                # The first message is rejected while the rest are still being sent.
                upload = itertools.repeat(review(rating=6), 2000)
                pb.reviews_rpc.ReviewsStub(channel).Upload(upload, timeout=TIMEOUT_S)
            except grpc.RpcError as error:
                codes[error.code().name] += 1
        check(codes == {"INVALID_ARGUMENT": UPLOADS}, f"{UPLOADS} uploads are rejected with {dict(codes)}")


class Buyer:
    """A storefront session."""

    def __init__(self, site):
        self.site, self.cookies = site, http.cookiejar.CookieJar()
        cookies = urllib.request.HTTPCookieProcessor(self.cookies)
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)

    def post(self, path, **form):
        """Submits a form and returns the URL and body of the resulting page."""
        with self._opener.open(f"http://{self.site}{path}", urllib.parse.urlencode(form).encode(), TIMEOUT_S) as page:
            return page.url, page.read().decode()


def pages(sites):
    address = {"recipient": "Ada", "street": "A 1", "postcode": "10115", "city": "Berlin", "country_code": "DE"}
    for name, site in sites.items():
        step(f"pages through {name}")
        buyer = Buyer(site)
        check("1 × Enamel Mug" in buyer.post("/cart", product_id="mug")[1], "a form adds to the session's cart")
        url, _ = buyer.post("/orders", key="1", card="4111111111111111", **address)
        (cookie,) = buyer.cookies
        headers = {"cookie": f"theme=dark; session={cookie.value}"}
        with connect(f"ws{url[4:]}/live", additional_headers=headers, proxy=None) as socket:
            check("Placed" in socket.recv(TIMEOUT_S), "a WebSocket receives the order status")
            check(socket.ping().wait(TIMEOUT_S), "the WebSocket responds to a ping")


def streams(pb, channels, command):
    watch = documented_retry_loop(time)
    some = next(iter(channels.values()))
    user = uuid.uuid4().hex
    pb.cart_rpc.CartStub(some).Add(pb.cart.CartAddRequest(user_id=user, product_id="mug", quantity=1), timeout=TIMEOUT_S)
    place = pb.checkout.PlaceOrderRequest(
        user_id=user,
        currency_code="EUR",
        address=pb.shipping.Address(recipient="Ada", street="Main St 1", city="Berlin", postcode="10115", country_code="DE"),
        card=pb.payment.Card(number="4111111111111111", expiry_month=12, expiry_year=2099),
    )
    order = pb.checkout_rpc.CheckoutStub(some).PlaceOrder(place, timeout=TIMEOUT_S).order
    started = threading.Barrier(len(channels) * STREAMS + 1, timeout=TIMEOUT_S)

    def read(stub):
        events = watch(stub)
        first = next(events)
        started.wait()
        return [first.sequence] + [event.sequence for event in events]

    with ThreadPoolExecutor(len(channels) * STREAMS) as threads:
        read_by = collections.defaultdict(list)
        for name, channel in channels.items():
            for _ in range(STREAMS):
                stub = Statuses(pb.orders_rpc.OrdersStub(channel), pb.orders.WatchRequest(order_id=order.id))
                read_by[name].append((stub, threads.submit(read, stub)))
        started.wait()
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    for name, results in read_by.items():
        errors = sorted(error for stub, _ in results for error in stub.errors)
        check(errors, f"streams through {name} were interrupted: {', '.join(errors)}")
        check(all(messages.result() == [1, 2, 3, 4, 5] for _, messages in results), "every message arrived exactly once")


def load(pb, channels, sites):
    done = threading.Event()

    def call(channel):
        codes = collections.Counter()
        while not done.wait(0.02):
            try:
                pb.catalog_rpc.CatalogStub(channel).List(pb.catalog.CatalogListRequest(), timeout=TIMEOUT_S)
                codes["OK"] += 1
            except grpc.RpcError as error:
                codes[f"{error.code().name}: {error.details()}"] += 1
        return codes

    def browse(site):
        codes = collections.Counter()
        while not done.wait(0.02):
            try:
                page = Buyer(site).post("/cart", product_id="mug")[1]
                codes["OK" if "1 × Enamel Mug" in page else "wrong cart"] += 1
            except OSError as error:
                codes[str(error)] += 1
        return codes

    with ThreadPoolExecutor(len(channels) * (CALLERS + 1)) as threads:
        callers = {f"calls through {name}": [threads.submit(call, it) for _ in range(CALLERS)] for name, it in channels.items()}
        callers |= {f"forms through {name}": [threads.submit(browse, site)] for name, site in sites.items()}
        step("calling")
        sys.stdin.read()
        done.set()
    for name, results in callers.items():
        codes = sum((caller.result() for caller in results), collections.Counter())
        check(list(codes) == ["OK"], f"{name} ended with {dict(codes)}")


def module_errors(pb, channels):
    delays = []
    watch = documented_retry_loop(types.SimpleNamespace(sleep=delays.append))
    for stub, attempts in [
        (Statuses(pb.orders_rpc.OrdersStub(next(iter(channels.values()))), pb.orders.WatchRequest(order_id="none")), 1),
        (Failing(), 10),
    ]:
        delays.clear()
        try:
            list(watch(stub))
        except grpc.RpcError as error:
            check(len(delays) + 1 == attempts, f"the loop raises a module's {error.code().name} after {attempts} attempts")
        else:
            raise AssertionError("the retry loop swallowed a module error")


def wait_for_route(pb, channel):
    """Waits for a call to succeed, because a gateway starts listening before it has loaded its routes."""
    end = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return pb.catalog_rpc.CatalogStub(channel).List(pb.catalog.CatalogListRequest(), timeout=TIMEOUT_S)
        except grpc.RpcError:
            if time.monotonic() > end:
                raise
            time.sleep(0.05)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--proxy", action="append", required=True, help="NAME=HOST:PORT[,WEB_HOST:PORT]; can be repeated")
    parser.add_argument("--stubs", type=Path, required=True, help="directory for the generated stubs")
    parser.add_argument("what", choices=["calls", "streams", "load"])
    parser.add_argument("command", nargs=argparse.REMAINDER, help="command that interrupts the streams")
    arguments = parser.parse_args()
    pb = Stubs(arguments.stubs)
    channels, sites = {}, {}
    for proxy in arguments.proxy:
        name, *addresses = re.split("[=,]", proxy)
        channels[name], sites[name] = grpc.insecure_channel(addresses[0]), addresses[-1]
        grpc.channel_ready_future(channels[name]).result(timeout=TIMEOUT_S)
        wait_for_route(pb, channels[name])
    if arguments.what == "calls":
        calls(pb, channels)
        module_errors(pb, channels)
        pages(sites)
    elif arguments.what == "load":
        load(pb, channels, sites)
    else:
        streams(pb, channels, arguments.command)


if __name__ == "__main__":
    main()
