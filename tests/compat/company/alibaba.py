"""Spring Cloud Alibaba and Dubbo, with the manual's options for TLS, under a canary.

The Sentinel of one version takes node 1 for its dashboard.
"""

from __future__ import annotations

import shlex

from installers.stock import BUILT

from company.applications import JAVA
from company.site import NODES, Part, expect, get

_PORTS = {"v1": 8021, "v2": 8022}
_TLS = "-Dnacos.remote.client.rpc.tls"
_NEEDS = "-g shop --uses config,dubbo --provides com.shop --consumes com.shop"
_ROUTES = (
    ("{to: {version: v2}}", ("v2",)),
    ("{to: {version: v1}}", ("v1",)),
    # Regression: with such small weights, Dubbo gave the last side no call.
    ("{split: [{to: {version: v1}, weight: 1}, {to: {version: v2}, weight: 1}]}", ("v1", "v2")),
)


def _check_calls() -> None:
    for page in ("call", "dubbo"):
        status, body = get(_PORTS["v1"], page)
        assert body in _PORTS, (page, status, body)


def _providers() -> tuple[str, ...]:
    return tuple(sorted({get(_PORTS["v1"], "dubbo")[1] for _ in range(30)}))


class Alibaba(Part):
    """Two versions call each other. Each change gives them another title and another route."""

    _changes = _searches = 0

    def start(self) -> None:
        site, (first, *others) = self.site, (f"{node}:8848" for node in NODES)
        self._publish()
        login = {"spas_accessKey": site.grant("alibaba", _NEEDS), "spas_secretKey": "unused"}
        for version, port in _PORTS.items():
            name = f"alibaba-{version}"
            options = (
                *(
                    f"{_TLS}.enable=true",
                    f"{_TLS}.trustAll=false",
                    f"-Duser.home={site.home(name)}",
                ),
                f"{_TLS}.trustCollectionChainPath=file:{site.ca}",
                *("-cp", f"{BUILT}/alibaba/classes:{BUILT}/alibaba/lib/*", "com.shop.Shop"),
                *(f"--server.port={port}", "--spring.application.name=alibaba"),
                f"--spring.cloud.nacos.server-addr={first},{','.join(others)}",
                f"--dubbo.registry.address=nacos://{first}?backup={','.join(others)}",
                f"--dubbo.protocol.port={20_000 + port}",
                *(
                    "--spring.config.import=nacos:alibaba.properties?group=shop",
                    "--spring.cloud.nacos.discovery.group=shop",
                    "--seata.enabled=false",
                ),
            )
            own = {"HOST": version, "DUBBO_LABELS": f"application.version={version}"}
            if version == "v1":
                own["SPRING_CLOUD_SENTINEL_TRANSPORT_DASHBOARD"] = f"https://{NODES[0]}:8858"
            site.start(name, f"{JAVA} {shlex.join(options)}", **login, **own)
        self._until_title()
        expect(_providers, _ROUTES[0][1])
        site.keep_checking(_check_calls)

    def _publish(self) -> None:
        route, self._versions = _ROUTES[self._changes % len(_ROUTES)]
        self.site.registry.configuration.publish(
            "alibaba.properties", f"title={self._changes}", group="shop"
        )
        self.site.apply(f"{{kind: route, service: alibaba, rules: [{route}]}}")

    def _until_title(self) -> None:
        wanted = {(200, str(self._changes))}
        expect(lambda: {get(port, "title") for port in _PORTS.values()}, wanted)

    def change(self) -> None:
        self._changes += 1
        self._publish()
        self._until_title()
        expect(_providers, self._versions)

    prepare = change

    def check_in_fault(self) -> None:
        providers = _providers()
        assert providers == self._versions, providers
        assert get(_PORTS["v1"], "search") == (200, "found")
        self._searches += 1

    def _counted_searches(self) -> int:
        counts = self.site.query("telemetry/rules", service="alibaba", since="2h")["counts"]
        points = (count["points"] for count in counts if count["resource"] == "/search")
        return sum(point[1] for series in points for point in series)

    def check_repaired(self) -> None:
        """Sentinel's figures have each call once, also those that were made during the fault."""
        self.check_in_fault()
        expect(self._counted_searches, self._searches)
