"""Runs the shop's loop client against multi-address targets, such as `ipv4:10.0.0.1:7000,10.0.0.2:7000`.

Usage: clients.py DIR ARGUMENT...

DIR is the directory that contains loop_client.py. The remaining arguments are passed to the client.
"""

import sys

import grpc

sys.path.insert(0, sys.argv.pop(1))
import loop_client  # noqa: E402

original_insecure_channel = grpc.insecure_channel


def channel(target, options=()):
    # By default, gRPC would send the address list as `:authority`, which is not a valid host name.
    return original_insecure_channel(target, [*options, ("grpc.default_authority", "shop:7000")])


grpc.insecure_channel = channel
loop_client.main()
