"""Tests the dashboard with Chromium, and tracing with the OpenTelemetry SDK, against a three-node shop.

The entity browser and the queues page are tested against the application in tests/auctions.

    .ci/slow browser/dashboard
    python tests/e2e/dashboard.py --pictures docs/pictures    # Also update the screenshots in the docs
    python tests/e2e/dashboard.py --entities                  # Only test the entity browser
    python tests/e2e/dashboard.py --queues                    # Only test the queues page
    python tests/e2e/dashboard.py --measure 127.0.0.1:7001    # Only time page loads against a running cluster
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from opentelemetry.instrumentation.grpc import client_interceptor, intercept_channel
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc
from opentelemetry.sdk.trace import TracerProvider
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
CLIENTS = ROOT / "examples/shop/clients/python"
sys.path.insert(0, str(CLIENTS))
from loop_client import calls_of
from shop_client import Stubs, check, step

LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)


def until(reason, poll):
    end = time.monotonic() + LIMIT_S
    while not (found := poll()):
        assert time.monotonic() < end, f"timed out waiting for {reason}"
        time.sleep(0.1)
    return found


def start(stack, *command, **options):
    process = stack.enter_context(subprocess.Popen(command, text=True, **options))
    stack.callback(process.terminate)
    return process


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    def __init__(self):
        self.spans, self.server = [], grpc.server(ThreadPoolExecutor(1))
        trace_service_pb2_grpc.add_TraceServiceServicer_to_server(self, self.server)
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def Export(self, request, context):
        if ("api-key", "a b") in context.invocation_metadata():
            self.spans += [span for batch in request.resource_spans for scope in batch.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()


class Shop:
    """A three-node cluster with TLS, in which payments are slow and limited to one at a time."""

    def __init__(self, stack, built, directory, collector):
        self.cli, self.log = built / "outpost", directory / "log"
        os.environ.update(
            OUTPOST_CONTEXTS=str(directory / "contexts.toml"),
            OTEL_EXPORTER_OTLP_ENDPOINT=f"http://127.0.0.1:{collector.port}",
            OTEL_EXPORTER_OTLP_HEADERS="api-key=a%20b",
            OTEL_EXPORTER_OTLP_COMPRESSION="gzip",
            OTEL_BSP_SCHEDULE_DELAY="200",
        )
        settings = ["modules.payment.bank_delay_ms=40", "log.filter=info,shop::payment=debug", "log.format=json"]
        command = [self.cli, "dev", "--dir", directory / "data", "--base-port", "27000", *(f"--set={it}" for it in settings)]
        log = stack.enter_context(self.log.open("w"))
        self.dev = start(stack, *command, "--", built / "shop", stdin=subprocess.PIPE, stdout=log, stderr=log)
        until("three nodes", lambda: "3 ready" in self.run("status", check=False))
        self.run("placement", "apply", "-", "--format=toml", "--author=ada", "--reason=<b>the bank</b> asks", input="module.payment.concurrency = 1")
        for module, node in [("checkout", "node-2"), ("payment", "node-3")]:
            until(f"{module} on {node}", lambda: self.run("move", module, "--to", node, "--author=ada", check=False))
        self.ingresses = re.findall(r"127\.0\.0\.1:\d+", self.run("node", "list"))

    def run(self, *words, check=True, **options):
        return subprocess.run([self.cli, *words], text=True, capture_output=True, check=check, **options).stdout


def trace_an_order(shop, collector, directory):
    step("a trace from a standard client propagates across nodes")
    provider = TracerProvider()
    channel = intercept_channel(grpc.insecure_channel(shop.ingresses[0]), client_interceptor(provider))
    calls = dict(calls_of(Stubs(directory / "stubs"), channel, "ada"))
    calls["Cart.Add"]()
    with provider.get_tracer("buyer").start_as_current_span("buy") as root:
        calls["Checkout.PlaceOrder"]()
    trace = f"{root.get_span_context().trace_id:032x}"

    def spans():
        return [span for span in collector.spans if span.trace_id.hex() == trace]

    def nodes():
        return {it.value.string_value for span in spans() for it in span.attributes if it.key == "outpost.node"}

    until("spans from three nodes", lambda: len(nodes()) == 3)
    bank = until("the module's own span", lambda: [span for span in spans() if span.name == "ask_bank"])[0]
    check(bank.end_time_unix_nano - bank.start_time_unix_nano >= 40e6, "the module's span covers the bank call")
    line = until("the log line", lambda: re.search(r"\{.*calling the bank.*", shop.log.read_text()))[0]
    check(json.loads(line)["trace_id"] == trace, "the log line includes the trace ID")


def serve_dashboard(stack, cli, *flags):
    dashboard = start(stack, cli, "dashboard", "--no-open", *flags, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    return dashboard, dashboard.stdout.readline().strip()


def open_dashboard(stack, cli, *flags):
    dashboard, url = serve_dashboard(stack, cli, *flags)
    browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
    return dashboard, url, browser.new_page(viewport={"width": 1240, "height": 760})


def browse(stack, shop, pictures):
    targets = [f"--target={ingress}" for ingress in shop.ingresses]
    buyers = start(stack, sys.executable, CLIENTS / "loop_client.py", *targets, stdout=subprocess.DEVNULL)
    dashboard, url, page = open_dashboard(stack, shop.cli)
    errors, requests, main, dialog = [], [], page.get_by_role("main"), page.get_by_role("dialog")
    page.on("pageerror", lambda error: errors.append(error))
    page.on("request", lambda request: requests.append(request.url))

    def screenshot(name, scheme="light"):
        page.emulate_media(color_scheme=scheme)
        if pictures:
            page.screenshot(path=pictures / f"dashboard-{name}.png")
        return page.evaluate("getComputedStyle(document.body).backgroundColor")

    def updates(count):
        for _ in range(count):
            page.wait_for_event("requestfinished")

    step("the cluster page shows the slowest module, its host and its slowest method")
    page.clock.install()
    page.goto(url)
    updates(16 if pictures else 1)
    # Waiting for the saga is not a call to another module, so it counts as the checkout's own time.
    expect(page.locator("#slowest")).to_contain_text(re.compile("checkout on node-2.*Checkout/PlaceOrder"))
    check("key" not in page.url, "the key is removed from the URL")
    light = screenshot("cluster")
    page.reload()
    expect(page.locator("#slowest"), "the key survives a reload").to_contain_text("checkout")

    step("the call graph supports keyboard navigation")
    page.keyboard.press("g")
    expect(page.locator(".graph .remote", has_text="checkout → payment")).to_contain_text("/s")
    expect(page.locator(".graph .local", has_text="checkout → pricing")).to_contain_text("~")
    check(page.locator(".graph").evaluate("it => it.parentNode.scrollWidth <= it.parentNode.clientWidth"), "the graph fits the window")
    check(screenshot("graph", "dark") != light, "the page supports dark mode")
    page.keyboard.type("/payment\n")
    expect(page.locator(".graph a")).to_have_count(3)
    page.keyboard.press("Tab")
    updates(2)
    page.keyboard.press("Enter")

    step("a module can be moved from its page")
    expect(page.get_by_role("heading", level=1)).to_have_text("payment on node-3")
    expect(page.get_by_role("row", name="shop.v1.Payment/Charge")).to_contain_text(re.compile("[0-9a-f]{32}"))
    expect(main).to_contain_text(re.compile("mostly in .*Payment/Charge.*concurrency = 1", re.S))
    screenshot("module")
    page.get_by_role("button", name="Move to node-2").press("Enter")
    expect(dialog).to_contain_text("state remains in the store")
    check(shop.run("module", "hosts", "payment") == "node-3\n", "showing the plan does not move the module")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(dialog).to_contain_text(re.compile("move-started.*moved.*payment is now running on node-2", re.S))
    expect(page.locator("h1")).to_have_text("payment on node-2")
    screenshot("move")
    page.keyboard.press("Escape")
    buyers.terminate()
    check(buyers.wait() == 0, "no calls failed")

    step("the module page shows subscriber backlogs")
    page.evaluate("location.hash = '#module/orders'")
    deliveries = page.locator("section", has=page.get_by_role("heading", name="Job backlogs"))
    expect(deliveries).to_contain_text(re.compile("Dead letters.*call.*support", re.S))

    step("events show their reasons with HTML escaped")
    page.keyboard.press("e")
    expect(main).to_contain_text(re.compile("requested from the dashboard.*<b>the bank</b> asks", re.S))

    step("a killed node is reported as a problem")
    page.keyboard.press("c")
    print("k 3", file=shop.dev.stdin, flush=True)
    problems = page.locator("section", has=page.get_by_role("heading", name="Problems"))
    expect(problems).to_contain_text("node-3")

    step("a hidden page sends no requests")
    hide = "it => { Object.defineProperty(document, 'hidden', { value: it, configurable: true }); document.dispatchEvent(new Event('visibilitychange')) }"
    page.evaluate("() => { const real = fetch; window.fetches = 0; window.fetch = (...all) => (fetches++, real(...all)) }")
    until("a request from the visible page", lambda: page.evaluate("fetches"))
    updates(1)
    page.evaluate(hide, True)
    fetches = page.evaluate("fetches")
    page.clock.run_for(60_000)
    check(page.evaluate("fetches") == fetches, "no requests in one minute of simulated time")
    dashboard.terminate()
    page.evaluate(hide, False)
    expect(page.get_by_role("alert")).to_contain_text("Failed to refresh")
    check(all(request.startswith(url.split("#")[0]) for request in requests), "all assets are served by the CLI")
    check(not errors, f"no JavaScript errors: {errors}")


class Auctions:
    """A single node with 62 auctions, and an operator for each of the `admin` and `read` scopes."""

    HOSTILE = "<img src=x onerror=alert(1)>&a=+%41#?"
    # JavaScript would round this number if it parsed the state.
    PRICE = 2**64 - 1

    def __init__(self, stack, built, directory):
        self.cli, self.directory = built / "outpost", directory
        operators = directory / "operators.toml"
        with operators.open("w") as file:
            for scope in ["admin", "read"]:
                generate = [self.cli, "token", "generate", "--out", directory / scope]
                print(f'[{scope}]\nscope = "{scope}"', subprocess.check_output(generate, text=True, stderr=subprocess.DEVNULL), sep="\n", file=file)
        settings = [f"store.url=sqlite:{directory}/auctions.db", f"admin.operators={operators}", "delivery.max_attempts=2"]
        settings += [f"{name}.listen=127.0.0.1:{port}" for port, name in enumerate(["ingress", "admin", "cluster"], 27100)]
        start(stack, built / "auctions", *(f"--set={it}" for it in settings), cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until("the auctions to start", lambda: self.run("status", "--check", check=False).returncode == 0)
        for id, title in [*((f"lot/{n:02}", f"Print no. {n}") for n in range(60)), ("mug", "A mug"), (self.HOSTILE, self.HOSTILE)]:
            self.call("Open", id=id, title=title, seconds=3600)
        for cents in range(1, 53):
            self.call("Bid", id="mug", bidder="ada" if cents % 2 else "bob", cents=100 * cents)
        self.call("Bid", id=self.HOSTILE, bidder=self.HOSTILE + "." * 50, cents=str(self.PRICE))

    def flags(self, scope):
        return ["--node=127.0.0.1:27101", "--context=none", f"--token-file={self.directory / scope}"]

    def run(self, *words, check=True, **options):
        return subprocess.run([self.cli, *words, *self.flags("admin")], text=True, capture_output=True, check=check, **options)

    def call(self, method, **request):
        self.run("call", "--internal", f"auctions.v1.Auction/{method}", json.dumps(request))


def browse_overview(stack, auctions):
    _, url, page = open_dashboard(stack, auctions.cli, *auctions.flags("read"))
    page.goto(url)
    step("the cluster page shows open sockets, and the next run of each job")
    expect(page.locator(".nodes")).to_contain_text("0 open sockets")
    stack.enter_context(urllib.request.urlopen("http://127.0.0.1:27100/live"))
    expect(page.locator(".nodes")).to_contain_text("1 open socket")
    expect(page.locator("#jobs tbody tr")).to_contain_text(re.compile(r"nightly.*specials.*\d{4}-\d\d-\d\d \d\d:\d\d"))

    step("a 404 is not shown as an error")
    page.get_by_role("table").get_by_role("link", name="site", exact=True).click()
    with contextlib.suppress(urllib.error.HTTPError):
        urllib.request.urlopen("http://127.0.0.1:27100/lots/missing")
    expect(page.locator("td.quiet", has_text="NOT_FOUND").first).to_be_visible()
    expect(page.locator(".bad", has_text="NOT_FOUND")).to_have_count(0)


def browse_entities(stack, auctions, pictures):
    _, url, page = open_dashboard(stack, auctions.cli, *auctions.flags("admin"))
    errors, main = [], page.get_by_role("main")
    page.on("pageerror", lambda error: errors.append(error))
    rows = page.locator("section:has(form) tbody tr")

    def follow(name):
        main.get_by_role("link", name=name, exact=True).click()

    def search(label, text):
        page.get_by_label(label).fill("")
        # Type the text key by key, since these keys are also shortcuts.
        page.get_by_label(label).press_sequentially(text + "\n")

    def screenshot(name):
        if pictures:
            page.screenshot(path=pictures / f"dashboard-{name}.png")

    step("entities can be listed by key prefix, one page at a time")
    page.goto(url)
    expect(page.locator("#slowest")).to_be_visible()
    page.keyboard.press("n")
    expect(page.locator("h1")).to_have_text("Entities")
    follow("auctions")
    search("Key prefix", "lot/")
    expect(rows.first).to_contain_text("lot/00")
    expect(rows).to_have_count(50)
    follow("Next page")
    expect(rows).to_have_count(10)
    expect(rows.first).to_contain_text("lot/50")
    expect(main.get_by_role("link", name="Next page")).to_have_count(0)
    page.go_back()
    expect(rows).to_have_count(50)

    step("an index shows its readiness and size, and can be queried")
    follow("open")
    index = page.get_by_role("row", name=re.compile(r"^open .* ready"))
    expect(page.get_by_label("Value (string)"), "the previous query is cleared").to_have_value("")
    page.get_by_label("Descending").check()
    search("Starts with", "print no. 1")
    expect(rows).to_have_count(11)
    expect(rows.first).to_contain_text("lot/19")
    index.get_by_role("button", name="Measure").click()
    expect(index).to_contain_text(re.compile(r"ready62 items, [\d.]+ KiB"))
    page.get_by_role("button", name="Measure").click()
    expect(page.get_by_role("row", name="(keys)")).to_contain_text("62 items")
    screenshot("entities")
    search("From", "a")
    expect(main.get_by_role("status"), "a prefix cannot be combined with a bound").to_contain_text("INVALID_ARGUMENT")

    step("an entity shows its state and the pages of its collection")
    follow("(keys)")
    search("Key prefix", "mug")
    follow("mug")
    expect(main.locator("pre")).to_contain_text('"cents": 5200')
    expect(rows).to_have_count(50)
    page.get_by_role("button", name="Measure").click()
    expect(page.get_by_role("row", name="bids")).to_contain_text("52 rows")
    screenshot("entity")
    follow("Next page")
    expect(rows).to_have_text([re.compile("^51.*ada"), re.compile("^52.*bob")])

    step("stored data is shown verbatim")
    follow("auctions")
    search("Key prefix", auctions.HOSTILE)
    expect(rows).to_have_count(1)
    expect(main.locator("img")).to_have_count(0)
    follow(auctions.HOSTILE)
    expect(page.locator("h1")).to_have_text(f"{auctions.HOSTILE} in auctions")
    main.locator("summary").click()
    expect(main.locator("pre:visible")).to_contain_text([f'"cents": {auctions.PRICE}'] * 2)
    expect(main.locator("img")).to_have_count(0)
    page.evaluate("location.hash = '#entity/auctions?id=bm9uZQ'")
    expect(main.get_by_role("status")).to_contain_text('entity "none" not found')

    step("an operator without the admin scope cannot read entities")
    page.goto(serve_dashboard(stack, auctions.cli, *auctions.flags("read"))[1])
    page.get_by_role("link", name="Entities").click()
    expect(page.locator("h1")).to_have_text("Entities")
    follow("auctions")
    expect(main.get_by_role("status")).to_contain_text(re.compile("don't have permission.*PERMISSION_DENIED"))
    check(not errors, f"no JavaScript errors: {errors}")


class MailServer(grpc.GenericRpcHandler):
    """An external replacement for the `mail` module, which fails until `is_down` is cleared."""

    ERROR = "mailbox <ada@example.org> is full"

    def __init__(self, stack):
        self.is_down, self.sent = True, []
        server = grpc.server(ThreadPoolExecutor(1), handlers=[self])
        self.port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        stack.callback(server.stop, None)

    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(self.on_sold) if details.method.endswith("/OnSold") else None

    def on_sold(self, request, context):
        if self.is_down:
            context.abort(grpc.StatusCode.INTERNAL, self.ERROR)
        self.sent.append(request)
        return b""


def browse_queues(stack, auctions, pictures):
    mail = MailServer(stack)
    placement = f'[module.mail]\nkind = "external"\naddress = "http://127.0.0.1:{mail.port}"'
    auctions.run("placement", "apply", "-", "--format=toml", input=placement)
    _, url, page = open_dashboard(stack, auctions.cli, *auctions.flags("admin"))
    errors, main, dialog = [], page.get_by_role("main"), page.get_by_role("dialog")
    page.on("pageerror", lambda error: errors.append(error))
    method, billing = "auctions.v1.Mail/OnSold", "auctions.v1.Billing/OnSold"
    failed = page.locator("section:has(table) tbody tr")

    def sell(id):
        auctions.call("Open", id=id, title=id, seconds=3600)
        auctions.call("Bid", id=id, bidder="ada", cents=100)
        auctions.call("Close", id=id)

    def click(name):
        page.get_by_role("button", name=name, exact=True).click()

    def expect_queue(name, state, waiting, dead_letters):
        cells = main.locator("tr", has=page.get_by_role("link", name=name)).locator("td:nth-child(-n+6)")
        expect(cells).to_have_text([name, state, str(waiting), "0", "0", str(dead_letters)])

    step("a method can be paused")
    page.goto(url)
    expect(page.locator("#slowest")).to_be_visible()
    page.keyboard.press("q")
    click(f"Pause {billing}")
    expect(main).to_contain_text(f"{billing} was paused by")

    step("the queues page shows waiting calls, and dead letters with their errors")
    for id in ["lamp", "vase", "clock"]:
        sell(id)
    expect_queue(billing, "paused", waiting=3, dead_letters=0)
    expect_queue(method, "active", waiting=0, dead_letters=3)
    main.get_by_role("link", name=method).click()
    expect(failed, "errors are not parsed as HTML").to_contain_text([mail.ERROR] * 3)
    if pictures:
        page.screenshot(path=pictures / "dashboard-queues.png", clip={"x": 0, "y": 0, "width": 1240, "height": 480})

    step("dead letters are only cancelled after confirmation")
    click("Cancel… from vase")
    expect(dialog).to_contain_text(f"from vase in auctions to {method}")
    click("Keep them")
    check(auctions.run("job", "list", "--state", "dead-letter").stdout.count(" dead-letter ") == 3, "all dead letters are kept")
    click("Cancel… from vase")
    click("Cancel them")
    expect(main.get_by_role("status")).to_contain_text("Cancelled 1 dead letter")
    expect(failed).to_have_count(2)

    step("dead letters can be retried, and a method can be resumed")
    mail.is_down = False
    click(f"Retry {method}")
    expect_queue(method, "active", waiting=0, dead_letters=0)
    check(len(mail.sent) == 2 and not any(b"vase" in it for it in mail.sent), "only the remaining calls are delivered")
    click(f"Resume {billing}")
    expect_queue(billing, "active", waiting=0, dead_letters=0)

    step("the jobs page shows a job with its attempts, and can run and cancel it")
    cron = "cron:specials:nightly"
    page.keyboard.press("j")
    main.get_by_label("State").select_option("scheduled")
    click("Search")
    main.get_by_role("link", name=cron).click()
    expect(main).to_contain_text("The job has not run yet.")
    click(f"Run now {cron}")
    expect(main.locator("section tbody tr")).to_have_count(1)
    expect(main).to_contain_text("scheduled")
    due = main.locator("time").first.text_content()
    click(f"Cancel… {cron}")
    click("Cancel job")
    expect(main.locator("time").first, "a cron job skips its next run").not_to_have_text(due)
    if pictures:
        page.screenshot(path=pictures / "dashboard-jobs.png", clip={"x": 0, "y": 0, "width": 1240, "height": 480})
    main.get_by_label("ID").fill("<b>unknown")
    click("Search")
    expect(main).to_contain_text('job "<b>unknown" not found')

    step("an operator with the read scope only sees the numbers")
    page.goto(serve_dashboard(stack, auctions.cli, *auctions.flags("read"))[1])
    page.get_by_role("link", name="Queues").click()
    click(f"Pause {method}")
    expect(main.get_by_role("status")).to_contain_text("PERMISSION_DENIED")
    mail.is_down = True
    sell("rug")
    expect_queue(method, "active", waiting=0, dead_letters=1)
    main.get_by_role("link", name=method).click()
    expect(main).to_contain_text("don't have permission to list these calls")
    check(not errors, f"no JavaScript errors: {errors}")


def measure(stack, cli, node, pictures):
    """Times five full loads of each page, pausing in between so that the CLI cannot serve a cached snapshot.

    The first load includes one-time costs, such as browser startup and the node connecting to its peers.
    """
    _, url, page = open_dashboard(stack, cli, "--node", node, "--context=none")
    site = url.split("#")[0]
    painted = "it => document.querySelector(it) && new Promise(done => requestAnimationFrame(() => setTimeout(done, 0, true)))"

    def time_to_open(address, shown):
        page.goto("about:blank")
        time.sleep(2)
        started = time.monotonic()
        page.goto(address)
        page.wait_for_function(painted, arg=shown)
        return time.monotonic() - started

    for address, shown in [(url, "#slowest"), (f"{site}#graph", ".graph"), (f"{site}#module/echo", "main section")]:
        opened, updates = [f"{time_to_open(address, shown):.2f}" for _ in range(5)], []
        for _ in range(16):
            page.wait_for_event("requestfinished")
            updates.append(time.monotonic())
        gaps = [after - before for before, after in zip(updates, updates[1:])]
        print(
            f"{page.inner_text('h1')}: opens in {', '.join(opened)} s, "
            f"and updates every {sum(gaps) / len(gaps):.2f} s, {max(gaps):.2f} s at most"
        )
        if pictures:
            page.screenshot(path=pictures / f"many-{page.evaluate('location.hash').strip('#').split('/')[0]}.png")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    built = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
    parser.add_argument("--built", type=Path, default=built, help="directory containing the `shop`, `auctions` and `outpost` binaries")
    parser.add_argument("--pictures", type=Path)
    parser.add_argument("--entities", action="store_true")
    parser.add_argument("--queues", action="store_true")
    parser.add_argument("--measure", metavar="ADDRESS")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        if arguments.measure:
            return measure(stack, arguments.built / "outpost", arguments.measure, arguments.pictures)
        with contextlib.ExitStack() as first:
            auctions = Auctions(first, arguments.built, Path(directory))
            with contextlib.ExitStack() as browser:
                browse_overview(browser, auctions)
            if not arguments.queues:
                with contextlib.ExitStack() as browser:
                    browse_entities(browser, auctions, arguments.pictures)
            if not arguments.entities:
                with contextlib.ExitStack() as browser:
                    browse_queues(browser, auctions, arguments.pictures)
        if arguments.entities or arguments.queues:
            return
        collector = Collector()
        shop = Shop(stack, arguments.built, Path(directory), collector)
        trace_an_order(shop, collector, Path(directory))
        browse(stack, shop, arguments.pictures)


if __name__ == "__main__":
    main()
