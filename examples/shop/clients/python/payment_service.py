"""A standalone implementation of shop.v1.Payment: a plain gRPC server with no dependency on Outpost.

    pip install -r requirements.txt
    python payment_service.py --listen 127.0.0.1:50051

Runs until it receives SIGTERM or Ctrl-C, then prints the number of charges it made.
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
    """Accepts every card. Requests with the same idempotency key return the same charge."""

    def __init__(self, messages):
        self.messages, self.charges = messages, {}

    def Tokenize(self, request, context):
        # The built-in module understands these tokens too, so orders can continue when `payment` moves back.
        return self.messages.TokenizeResponse(card_token=f"tok_valid_{request.card.number.replace(' ', '')[-4:]}")

    def Charge(self, request, context):
        charge = self.record(request.idempotency_key, amount=request.amount, card_last_four=request.card_token[-4:])
        if charge.refunded:
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "the charge for this `idempotency_key` was refunded")
        return self.messages.ChargeResponse(charge=charge)

    def Refund(self, request, context):
        # If the charge has not arrived yet, this record causes it to be rejected when it does.
        charge = self.record(request.idempotency_key, refunded=True)
        charge.refunded = True
        return self.messages.RefundResponse(charge=charge)

    def record(self, key, **fields):
        """Returns the charge for an idempotency key, atomically creating it from `fields` if the key is new."""
        charge_id = f"python-{hashlib.sha256(key.encode()).hexdigest()[:24]}"
        return self.charges.setdefault(key, self.messages.Charge(id=charge_id, test_mode=True, **fields))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--listen", default="127.0.0.1:50051", help="HOST:PORT to listen on; port 0 picks a free port")
    listen = parser.parse_args().listen
    stop_signals = {signal.SIGTERM, signal.SIGINT}
    signal.pthread_sigmask(signal.SIG_BLOCK, stop_signals)
    with tempfile.TemporaryDirectory() as temporary:
        pb = Stubs(Path(temporary))
    payment, server = Payment(pb.payment), grpc.server(ThreadPoolExecutor(8))
    pb.payment_rpc.add_PaymentServicer_to_server(payment, server)
    # Health and reflection are optional. Nodes use them to check that the server is up and its API is compatible.
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    reflection.enable_server_reflection(["shop.v1.Payment"], server)
    port = server.add_insecure_port(listen)
    server.start()
    print(f"serving at http://{listen.rsplit(':', 1)[0]}:{port}", flush=True)
    signal.sigwait(stop_signals)
    server.stop(grace=5).wait()
    print(f"{len(payment.charges)} charges")


if __name__ == "__main__":
    main()
