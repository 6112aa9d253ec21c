"""The mixed columns of the table: a service whose processes have either kind of client.

Each process registers what the real application does, and each caller chooses as the real library
does. `tests/compat/test_mixed_clients.py` confirms that with Feign and Dubbo.
"""

from __future__ import annotations

import json
from collections import Counter
from fnmatch import fnmatchcase
from itertools import count
from typing import Any, NamedTuple

import httpx

from ssgovern import Registry
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.rules.language.request import PlainRequest

_CALLS = 2000
_LASTING = {"preserved.heart.beat.timeout": "600000", "preserved.ip.delete.timeout": "600000"}


class Layout(NamedTuple):
    """Where a service's processes register."""

    dubbo_group: str
    hosts: str
    """`own` for each process, one that is `shared`, or `two` addresses for each process."""


class MixedService:
    """A service with an HTTP port and a Dubbo port in each process."""

    def __init__(self, name: str, layout: Layout, registry: Registry, nacos: httpx.AsyncClient):
        self.name, self.layout = name, layout
        self._registry, self._nacos = registry, nacos
        self._numbers = count(1)
        self._versions: dict[int, str] = {}
        """The version of the process at each port."""

    def __repr__(self) -> str:
        return f"<{self.name} {self.layout}>"

    async def _ask(self, method: str, path: str, **fields: Any) -> httpx.Response:
        return await self._nacos.request(method, f"/nacos/v1/{path}", params=fields)

    async def _register(self, group: str, host: str, port: int, metadata: dict[str, str]) -> None:
        fields = {"serviceName": self.name, "groupName": group, "ip": host, "port": port}
        done = await self._ask(
            "POST", "ns/instance", **fields, metadata=json.dumps(metadata | _LASTING)
        )
        assert done.text == "ok", done.text

    async def start(self, kind: str, version: str, **labels: str) -> str:
        """Start a process with the client of `nacos` or the `starter`; return Dubbo's address."""
        number = next(self._numbers)
        host = f"127.0.1.{1 if self.layout.hosts == 'shared' else number}"
        dubbo_host = f"127.0.2.{number}" if self.layout.hosts == "two" else host
        web, dubbo = 8000 + number, 20_000 + number
        self._versions |= {web: version, dubbo: version}
        stated = {"dubbo.endpoints": json.dumps([{"port": dubbo, "protocol": "dubbo"}])}
        if kind == "starter":
            stated["application.version"] = version
            stated |= {name: label for name, label in labels.items() if name == "lane"}
            await self._registry.register(
                self.name, host=host, port=web, version=version, metadata=labels
            )
        else:
            await self._register("DEFAULT_GROUP", host, web, {"version": version, **labels})
        await self._register(self.layout.dubbo_group, dubbo_host, dubbo, stated)
        if number == 1:
            await self._ask(
                "POST", "cs/configs", dataId=f"a.{self.name}", group="mapping", content=self.name
            )
        return f"{dubbo_host}:{dubbo}"

    async def _listed(self, group: str) -> list[dict[str, str]]:
        found = await self._ask("GET", "ns/instance/list", serviceName=self.name, groupName=group)
        return [
            host["metadata"] | {"address": f"{host['ip']}:{host['port']}"}
            for host in found.json()["hosts"]
        ]

    def _shares(self, sides: list[tuple[int, list[dict[str, str]]]]) -> Counter[str]:
        shares, total = Counter[str](), sum(weight for weight, _ in sides)
        for weight, side in sides:
            for provider in side:
                port = int(provider["address"].rpartition(":")[2])
                shares[self._versions[port]] += weight / total / len(side)
        return shares

    async def rule(self, item: str) -> Any:
        """Return one of Dubbo's rules, or None."""
        found = await self._ask("GET", "cs/configs", dataId=item, group="dubbo")
        return found.json() if found.is_success else None

    # Each caller returns the share of its calls that each version gets.

    async def by_rules(self) -> Counter[str]:
        """Feign with the starter, which skips Dubbo's ports and then decides as the SDK does."""
        target, shares = await governor_of(self._registry).find(self.name), Counter[str]()
        target.set_instances(
            tuple(instance for instance in target.instances if not is_of_dubbo(instance.metadata))
        )
        for _ in range(_CALLS):
            call = target.begin(PlainRequest(method="POST", path="/"))
            call.answered(200)
            shares[self._versions[call.upstream.port]] += 1 / _CALLS
            call.end()
        return shares

    async def by_feign_with_nacos(self) -> Counter[str]:
        """As with Nacos itself, it also calls the Dubbo ports in its group."""
        return self._shares([(1, await self._listed("DEFAULT_GROUP"))])

    async def by_dubbo(self) -> Counter[str]:
        """Dubbo 3.3 with either kind of client. It leaves an empty side out of a split."""
        listed = await self._listed(self.layout.dubbo_group)
        chosen = [(1, [metadata for metadata in listed if "dubbo.endpoints" in metadata])]
        rule = await self.rule(f"a.{self.name}::.condition-router")
        for condition in rule["conditions"] if rule else ():
            to = (
                [(1, condition.partition(" => ")[2])]
                if isinstance(condition, str)
                else [(int(side["weight"]), side["match"]) for side in condition["to"]]
            )
            chosen = [
                (weight * share, narrowed)
                for weight, providers in chosen
                for share, narrowed in _sides(to, providers)
            ]
        return self._shares(chosen)


def _sides(
    to: list[tuple[int, str]], providers: list[dict[str, str]]
) -> list[tuple[Any, list[dict[str, str]]]]:
    sides = [
        (weight, [provider for provider in providers if _holds(match, provider)])
        for weight, match in to
    ]
    total = sum(weight for weight, side in sides if side)
    return [(weight / total, side) for weight, side in sides if side] or [(1, providers)]


def _holds(condition: str, labels: dict[str, str]) -> bool:
    """An absent label matches nothing, not even a negation."""
    return all(
        name in labels
        and any(fnmatchcase(labels[name], part) for part in values.split(",")) == (sign == "=")
        for name, sign, values in map(str.split, condition.split(" & "))
    )
