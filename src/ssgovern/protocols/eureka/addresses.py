"""The rights that an instance's virtual addresses need. Pure.

Eureka's clients look a service up by `vipAddress`, in any letter case, so each address is one more
name under which the instance receives calls.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from ssgovern.model import Demand, ServiceKey
from ssgovern.protocols.eureka.document import extras_of, our_name
from ssgovern.wire.pb import model_pb2

_NO_NAME = re.compile(r"|unknown|[0-9]+(\.[0-9]+){3}(:[0-9]+)?")
"""What clients send when no address is set: Spring's placeholder, or an IP address."""


def demands_of(key: ServiceKey, instance: model_pb2.Instance) -> Iterator[Demand]:
    """Yield a demand for each virtual address that is not the instance's own name."""
    if (extras := extras_of(instance)) is None:
        return
    # Netflix's client sends its host and port by default.
    own = [f"{extras.host_name}:{port}" for port, _ in (extras.port, extras.secure_port)]
    for field in ("vipAddress", "secureVipAddress"):
        for address in extras.texts.get(field, "").split(","):
            name = our_name(address.strip())
            if not (name.upper() == key.service.upper() or name in own or _NO_NAME.fullmatch(name)):
                spelt = (key._replace(service=spelling) for spelling in (name.lower(), name))
                rights = tuple(("register", service_key) for service_key in spelt)
                yield Demand(f"{field} lists the instance as {name:.200}", rights)
