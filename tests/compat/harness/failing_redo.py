"""Launches a node that fails the first subscription and registration of each gRPC library.

A real cluster does so only by chance, when a client returns just before a shard does.
"""

import runpy
import sys
from typing import Any

from ssgovern.errors import UnavailableError
from ssgovern.protocols.nacos.grpc.owned_instances import NacosOwnedInstances
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.protocols.nacos.grpc.subscriptions import NacosSubscriptions


def fail_once(owner: type, name: str) -> None:
    method, failed = getattr(owner, name), set()

    async def failing(self: object, session: NacosSession, *arguments: object) -> Any:
        if (library := (session.is_java, session.is_python)) in failed:
            return await method(self, session, *arguments)
        failed.add(library)
        print(f"failing {name} for {session.id}", file=sys.stderr)
        raise UnavailableError("the shard is not back yet")

    setattr(owner, name, failing)


if __name__ == "__main__":
    NacosSubscriptions.maybe_subscribe = lambda *_: None
    fail_once(NacosSubscriptions, "subscribe")
    fail_once(NacosOwnedInstances, "replace")
    # A launcher receives the whole command: `python -m MODULE ARGUMENTS`.
    del sys.argv[:3]
    runpy.run_module(sys.argv[0], run_name="__main__")
