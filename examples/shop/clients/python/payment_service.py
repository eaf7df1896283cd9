"""Serves shop.v1.Payment outside the shop, as another team's service would. It knows nothing of Outpost.

    pip install -r requirements.txt
    python payment_service.py --listen 127.0.0.1:50051

Runs until SIGTERM or Ctrl-C, and then prints how many cards it has charged.
"""

import argparse
import hashlib
import signal
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection
from shop_client import Stubs


class Payment:
    """Accepts each card. A key stands for one charge."""

    def __init__(self, messages):
        self.messages, self.charges = messages, {}

    def Charge(self, request, context):
        charge = self.messages.Charge(
            # The shop allows few characters in an id.
            id=f"python-{hashlib.sha256(request.idempotency_key.encode()).hexdigest()[:24]}",
            amount=request.amount,
            card_last_four=request.card.number[-4:],
            test_mode=True,
        )
        return self.messages.ChargeResponse(charge=self.charges.setdefault(charge.id, charge))

    def Refund(self, request, context):
        if request.charge_id not in self.charges:
            context.abort(grpc.StatusCode.NOT_FOUND, f"there is no charge {request.charge_id}")
        self.charges[request.charge_id].refunded = True
        return self.messages.RefundResponse(charge=self.charges[request.charge_id])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--listen", default="127.0.0.1:50051", help="HOST:PORT; port 0 is any free one")
    listen = parser.parse_args().listen
    stops = {signal.SIGTERM, signal.SIGINT}
    signal.pthread_sigmask(signal.SIG_BLOCK, stops)
    with tempfile.TemporaryDirectory() as temporary:
        pb = Stubs(Path(temporary))
    payment, server = Payment(pb.payment), grpc.server(ThreadPoolExecutor(8))
    pb.payment_rpc.add_PaymentServicer_to_server(payment, server)
    # Both are optional. Nodes use them to check the server and its interface.
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    reflection.enable_server_reflection(["shop.v1.Payment"], server)
    port = server.add_insecure_port(listen)
    server.start()
    print(f"serving at http://{listen.rsplit(':', 1)[0]}:{port}", flush=True)
    signal.sigwait(stops)
    server.stop(grace=5).wait()
    print(f"{len(payment.charges)} charges")


if __name__ == "__main__":
    main()
