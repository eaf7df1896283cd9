"""Uses the shop through proxies: `calls` makes calls of each kind, and `streams COMMAND...` breaks streams by a command.

`load` calls until its input ends. The streams are read by the loop of docs/errors.md. tests/e2e/proxies.sh starts the shop and the proxies.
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
# Some through each node. The proxies take turns, but Traefik changes the order from round to round.
STREAMS = 6
CALLERS = 4

Event = collections.namedtuple("Event", "sequence")
Place = collections.namedtuple("Place", "after")


def loop_of_the_page(clock):
    """The function `watch` of docs/errors.md."""
    page = (Path(__file__).parents[2] / "docs/errors.md").read_text()
    (code,) = (block for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "stub.Watch(" in block)
    names = {"grpc": grpc, "time": clock, "WatchRequest": Place}
    exec(code, names)
    return names["watch"]


class Statuses:
    """Orders.Watch as a method with `resume`: the place of a message is its status, and they have a fixed order."""

    def __init__(self, orders, request):
        self._orders, self._request = orders, request
        self.errors = []

    def Watch(self, place):
        last = place.after
        try:
            for update in self._orders.Watch(self._request):
                # A stream begins with the order's present status. Others may have gone by since the last stream.
                yield from map(Event, range(last + 1, update.status + 1))
                last = max(last, update.status)
        except grpc.RpcError as error:
            self.errors.append(error.code().name)
            raise


class Failing:
    """A module whose own error is one that proxies use too."""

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
        check(len(products) == 24, "a unary call is answered")

        messages = [pb.support.ChatRequest(user_id="ada", text="x" * 100_000) for _ in range(20)]
        answers = pb.support_rpc.SupportStub(channel).Chat(iter(messages), timeout=TIMEOUT_S)
        check(len(list(answers)) == 20, "a stream of 2 MB is answered, message by message")

        try:
            unknown = pb.orders.OrdersGetRequest(order_id="x" * 5000)
            pb.orders_rpc.OrdersStub(channel).Get(unknown, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            check(error.code() == grpc.StatusCode.NOT_FOUND, f"{len(error.details())} bytes of {error.code().name}")
        else:
            raise AssertionError("the shop has an order that nobody made")

        codes = collections.Counter()
        for _ in range(UPLOADS):
            try:
                # The first is refused, while the others are on their way.
                upload = itertools.repeat(review(rating=6), 2000)
                pb.reviews_rpc.ReviewsStub(channel).Upload(upload, timeout=TIMEOUT_S)
            except grpc.RpcError as error:
                codes[error.code().name] += 1
        check(codes == {"INVALID_ARGUMENT": UPLOADS}, f"{UPLOADS} uploads are refused with {dict(codes)}")


class Buyer:
    """A session of the storefront."""

    def __init__(self, site):
        self.site, self.cookies = site, http.cookiejar.CookieJar()
        cookies = urllib.request.HTTPCookieProcessor(self.cookies)
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)

    def post(self, path, **form):
        """Returns the address and the text of the page that the form leads to."""
        with self._opener.open(f"http://{self.site}{path}", urllib.parse.urlencode(form).encode(), TIMEOUT_S) as page:
            return page.url, page.read().decode()


def pages(sites):
    address = {"recipient": "Ada", "street": "A 1", "postcode": "10115", "city": "Berlin", "country_code": "DE"}
    for name, site in sites.items():
        step(f"pages through {name}")
        buyer = Buyer(site)
        check("1 × Enamel Mug" in buyer.post("/cart", product_id="mug")[1], "a form fills the cart of its session")
        url, _ = buyer.post("/orders", key="1", card="4111111111111111", **address)
        (cookie,) = buyer.cookies
        headers = {"cookie": f"theme=dark; session={cookie.value}"}
        with connect(f"ws{url[4:]}/live", additional_headers=headers, proxy=None) as socket:
            check("Placed" in socket.recv(TIMEOUT_S), "a WebSocket has the order")
            check(socket.ping().wait(TIMEOUT_S), "it answers a ping")


def streams(pb, channels, command):
    watch = loop_of_the_page(time)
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
    begun = threading.Barrier(len(channels) * STREAMS + 1, timeout=TIMEOUT_S)

    def read(stub):
        events = watch(stub)
        first = next(events)
        begun.wait()
        return [first.sequence] + [event.sequence for event in events]

    with ThreadPoolExecutor(len(channels) * STREAMS) as threads:
        read_by = collections.defaultdict(list)
        for name, channel in channels.items():
            for _ in range(STREAMS):
                stub = Statuses(pb.orders_rpc.OrdersStub(channel), pb.orders.WatchRequest(order_id=order.id))
                read_by[name].append((stub, threads.submit(read, stub)))
        begun.wait()
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    for name, of_proxy in read_by.items():
        errors = sorted(error for stub, _ in of_proxy for error in stub.errors)
        check(errors, f"streams through {name} broke: {', '.join(errors)}")
        check(all(messages.result() == [1, 2, 3, 4, 5] for _, messages in of_proxy), "all messages came, each once")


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
                codes["OK" if "1 × Enamel Mug" in page else "another cart"] += 1
            except OSError as error:
                codes[str(error)] += 1
        return codes

    with ThreadPoolExecutor(len(channels) * (CALLERS + 1)) as threads:
        callers = {f"calls through {name}": [threads.submit(call, it) for _ in range(CALLERS)] for name, it in channels.items()}
        callers |= {f"forms through {name}": [threads.submit(browse, site)] for name, site in sites.items()}
        step("calling")
        sys.stdin.read()
        done.set()
    for name, of_proxy in callers.items():
        codes = sum((caller.result() for caller in of_proxy), collections.Counter())
        check(list(codes) == ["OK"], f"{name} ended with {dict(codes)}")


def errors_of_modules(pb, channels):
    pauses = []
    watch = loop_of_the_page(types.SimpleNamespace(sleep=pauses.append))
    for stub, tries in [
        (Statuses(pb.orders_rpc.OrdersStub(next(iter(channels.values()))), pb.orders.WatchRequest(order_id="none")), 1),
        (Failing(), 10),
    ]:
        pauses.clear()
        try:
            list(watch(stub))
        except grpc.RpcError as error:
            check(len(pauses) + 1 == tries, f"the loop raises a module's {error.code().name} after {tries} tries")
        else:
            raise AssertionError("the loop hides an error of the module")


def wait_for_route(pb, channel):
    """A gateway listens before it has read its routes."""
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
    parser.add_argument("--proxy", action="append", required=True, help="NAME=HOST:PORT[,HOST:PORT of pages]; may be given many times")
    parser.add_argument("--stubs", type=Path, required=True, help="folder for the generated stubs")
    parser.add_argument("what", choices=["calls", "streams", "load"])
    parser.add_argument("command", nargs=argparse.REMAINDER, help="what breaks the streams")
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
        errors_of_modules(pb, channels)
        pages(sites)
    elif arguments.what == "load":
        load(pb, channels, sites)
    else:
        streams(pb, channels, arguments.command)


if __name__ == "__main__":
    main()
