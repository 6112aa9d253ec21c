"""What a Spring application with the starter holds and sends, in any version of the starter.

It imports its items, and names all its callees in its first poll. A real
application adds each callee at its first call.
"""

import asyncio
import random
import secrets
import time
import uuid
from typing import Any, Literal

from benchmarks.company.fleet import LOST_FROM_LIST, Fleet
from benchmarks.company.plan import INSTANCES_PER_SERVICE, CompanyProgram
from benchmarks.company.starter_requests import NodeRequests, RejectedError
from benchmarks.harness.load import LoadError

WAIT_S = 5.0
TTL_S = 15.0
PORT = 8080
FOLLOWING = "following/default"
POLL_ITEMS = f"{FOLLOWING}/items?wait={WAIT_S:.0f}s"
LOST_LEASE = "leases that the nodes had lost"
Part = Literal["services", "items", "lease"]
_FEATURES = (
    "call",
    "full",
    "keys",
    "lane",
    "marked",
    "marked-2",
    "retries",
    "route",
    "serves-http",
    "switch",
    "timeouts",
)
"""What the starter says that it obeys."""


class Application:
    """The lists, items and lease of one program.

    It counts as served while its lists are whole, and a node has answered for each of its parts
    since that part last failed.
    """

    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        self.id = str(uuid.uuid4())
        self.lease = f"ssl_{secrets.token_urlsafe(16)}"
        self.is_registered = False
        self.renewed_s = 0.0
        self.has_own_rules = asyncio.Event()
        self._fleet, self._program, self._service = fleet, program, program.service.name
        self._machine = f"pod-{program.number}"
        self.name = f"{self._service} (Spring, 1@{self._machine})"
        self._instances = f"services/default/{self._service}/instances/"
        self._path = f"{self._instances}{program.host}%3A{PORT}"
        self._features = sorted(_FEATURES)
        self._tags = dict.fromkeys(
            [self._service, *(callee.name for callee in program.callees)], ""
        )
        self._healthy: dict[str, set[str]] = {callee.name: set() for callee in program.callees}
        self._items = dict.fromkeys(program.items, ("", 0))
        self._short = set(self._healthy)
        self._awaited: set[Part] = set()
        self._node: int | None = None
        self.doubt("services", "items", "lease")

    def doubt(self, *parts: Part) -> None:
        """Count the application as not served until these parts are confirmed."""
        self._awaited.update(parts)
        self._fleet.unserved.add(self)

    def confirm(self, part: Part) -> None:
        """Note that a node has answered for a part."""
        self._awaited.discard(part)
        if not self._awaited and not self._short:
            self._fleet.unserved.discard(self)

    def polls_at(self, node: int | None) -> None:
        """Count the application as a client of this node, or of none."""
        if self._node is not None:
            self._fleet.connections[self._node] -= 1
        if node is not None:
            self._fleet.connections[node] += 1
        self._node = node

    def services_state(self) -> dict[str, object]:
        """Return the body of `pollServices` without its `id`."""
        services = [
            {"service": name, "own": name == self._service, "applied": tag, "fault": ""}
            for name, tag in self._tags.items()
        ]
        return {**self._described(self._machine), "features": self._features, "services": services}

    def items_state(self, *, applying: bool = False) -> dict[str, object]:
        """Return the body of `pollItems` without its `id`."""
        items = [
            {"name": name, "group": "default", "received": tag, "version": version}
            for name, (tag, version) in self._items.items()
        ]
        report = {"applying": applying, "rejection": "", "warning": ""}
        aliases = [self._service, self._machine]
        return {**self._described(self._program.host), "aliases": aliases, "items": items, **report}

    def lease_state(self, *, is_for_stream: bool) -> dict[str, object]:
        """Return the lease as `pollAll` carries it."""
        address = {"host": self._program.host, "port": PORT} if is_for_stream else {}
        return {"service": self._service, "token": self.lease, **address}

    def _described(self, host: str) -> dict[str, object]:
        return {"name": self.name, "host": host, "labels": {"version": "v1"}}

    def apply_services(self, services: list[Any]) -> None:
        """Apply whole lists and deltas. Raises LoadError for a problem or a misplaced delta."""
        for service in services:
            name = service["service"]
            if service["problem"]:
                raise LoadError(f"cannot follow {name}: {service['problem']}")
            if service.get("since", "") not in ("", self._tags[name]):
                raise LoadError(f"a delta of {name} is not based on the applied list")
            self._tags[name] = service["tag"]
            if service["own"]:
                self.has_own_rules.set()
            else:
                self._apply_list(name, service)
        if all(self._tags.values()):
            self.confirm("services")

    def _apply_list(self, name: str, sent: Any) -> None:
        fleet, healthy = self._fleet, self._healthy[name]
        added = {instance["id"] for instance in sent["instances"] if instance["healthy"]}
        if sent.get("since"):
            unhealthy = (
                instance["id"] for instance in sent["instances"] if not instance["healthy"]
            )
            lost = healthy.intersection([*sent["removed"], *unhealthy])
        else:
            lost = healthy - added
        if lost:
            fleet.losses[LOST_FROM_LIST] += 1
        if not added <= healthy:
            fleet.grown_s.append(time.monotonic())
        healthy -= lost
        healthy |= added
        if len(healthy) >= fleet.sizes.get(name, INSTANCES_PER_SERVICE):
            self._short.discard(name)
        else:
            self._short.add(name)
            self.doubt()

    def apply_items(self, items: list[Any]) -> None:
        """Use the items of an answer at once. Raises LoadError for a problem."""
        for item in items:
            if item.get("problem"):
                raise LoadError(f"cannot read {item['name']}: {item['problem']}")
            self._fleet.items_read += item["version"] != self._items[item["name"]][1]
            self._items[item["name"]] = item["tag"], item["version"]
        self.confirm("items")

    async def import_items(self, nodes: NodeRequests, id_: str) -> None:
        """Read the items, as the application does before it has beans. It never gives up."""
        body = {**self.items_state(applying=True), "id": id_}
        while (answer := await nodes.send("POST", POLL_ITEMS, body, wait_s=WAIT_S)) is None:
            await asyncio.sleep(random.uniform(0.25, 2.0 if nodes.was_refused else 0.75))
        self.apply_items(answer["items"])

    def add_own_address(self) -> None:
        """Name the instance among the features, as the starter does just before it registers."""
        self._features = sorted([*_FEATURES, f"serves:{self._program.host}:{PORT}"])

    async def register(self, nodes: NodeRequests) -> None:
        """Register, and insist until a node has answered."""
        body = {"host": self._program.host, "port": PORT, "status": "up", "weight": 100.0}
        body |= {"zone": "", "version": "v1", "metadata": {}, "ttl_ms": round(TTL_S * 1000)}
        while await nodes.send("PUT", self._path, body, lease=self.lease) is None:
            await nodes.pause()
        self.is_registered = True
        self.on_renewed(time.monotonic())
        self._fleet.subscribed.add(self._program.number)

    async def renew(self, nodes: NodeRequests) -> bool:
        """Renew the lease by its own route; return whether a node has answered."""
        sent_s = time.monotonic()
        try:
            if await nodes.send("PUT", f"{self._path}/lease", lease=self.lease) is None:
                return False
        except RejectedError as error:
            if error.status != 404:
                raise
            self.on_lease_lost()
        else:
            self.on_renewed(sent_s)
        return True

    def on_renewed(self, at_s: float) -> None:
        """Note a renewal that a node has confirmed."""
        self.renewed_s = max(self.renewed_s, at_s)
        self.confirm("lease")

    def on_lease_lost(self) -> None:
        """Count a loss, because the application has never stopped."""
        if self.is_registered:
            self._fleet.losses[LOST_LEASE] += 1
        self.is_registered = False
        self.doubt("lease")
