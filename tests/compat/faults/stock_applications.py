"""The stock applications: their settings, their roles, and the pages that show both.

The files in stock/settings/ are the only settings that the Spring applications get.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from harness.pages import INSTALLED
from installers.stock import BUILT, SOURCES
from support.roles import documented_needs

PAGE_OF_SETTINGS = {
    "alibaba": "migrate/nacos.md",
    "sentinel": "migrate/nacos.md",
    "starter": "migrate/nacos.md",
    "full": "reference/client-faults.md",
    "eureka": "migrate/eureka.md",
    "consul": "migrate/consul.md",
    "zookeeper": "migrate/zookeeper.md",
}
_JAVA = "java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
_FOR_SEATA_1 = "--add-opens=java.base/java.lang=ALL-UNNAMED"
_OF_RELEASES = {"full090": "ssgovern.mode=full\n", "starter090": "ssgovern.group=shop\n"}
"""What a released starter needs besides the manual's settings."""


class Application(NamedTuple):
    """The service `shop-NAME`."""

    name: str
    page: str
    """The page that shows how it gets its token. A bare name is a page in migrate/."""
    settings: str = ""
    """Its files in stock/settings/. The applications in Go and Python have none."""
    group: str = "default"
    has_balancer: bool = False
    """Whether its machine runs deploy/haproxy.cfg, for a library that knows only one address."""

    @property
    def service(self) -> str:
        return f"shop-{self.name}"

    @property
    def is_spring(self) -> bool:
        return bool(self.settings)

    @property
    def is_alibaba(self) -> bool:
        """Whether it has Dubbo, Sentinel and Seata."""
        return "alibaba" in self.settings

    @property
    def is_full(self) -> bool:
        """Whether it has only the starter, which enforces its limit and its breaker."""
        return self.settings == "full"

    def needs(self) -> list[str]:
        """Return its options of `access grant`, from the manual."""
        if self.is_full:
            return documented_needs(self.page, "shop-full3")
        shown = "shop-alibaba" if self.page == "nacos" else self.service
        options = documented_needs(f"migrate/{self.page}", shown)
        return options if self.is_spring else [*options[: options.index("--uses") + 1], "config"]

    def item(self, title: str) -> tuple[str, str, str]:
        """Return the group, the name and the content of the item that sets its title."""
        if self.name == "consul":
            return "consul", f"config/{self.service}/title", title
        if self.name == "zookeeper":
            return "zookeeper-config", f"{self.service}/title", title
        return self.group, f"{self.service}.properties", f"title={title}"

    def install(self, home: Path, nodes: list[str]) -> str:
        """Put its files into a folder, and return the command that starts it there."""
        if self.name == "go":
            # The library writes its logs and its cache beside the program.
            (home / "shop").symlink_to(BUILT / "go")
            return "./shop"
        if self.name == "python":
            return f"{INSTALLED}/python/.venv-grpc/bin/python {SOURCES}/shop.py"
        (home / "application.properties").write_text(self._properties(nodes))
        built = BUILT / self.name
        java = f"{_JAVA} {_FOR_SEATA_1}" if self.name == "boot2" else _JAVA
        return f"{java} -Duser.home={home} -cp '{built}/classes:{built}/lib/*' com.shop.Shop"

    def _properties(self, nodes: list[str]) -> str:
        files = map(settings, ("actuator", *self.settings.split()))
        own = f"spring.application.name={self.service}\n", _OF_RELEASES.get(self.name, "")
        text = "".join((*own, *files))
        for number, host in enumerate(nodes, 1):
            text = text.replace(f"node{number}", host)
        return text


ALL = (
    Application("alibaba", "nacos", "alibaba sentinel", "shop"),
    Application("boot2", "nacos", "alibaba sentinel", "shop"),
    Application("starter", "nacos", "alibaba starter", "shop"),
    Application("eureka", "eureka", "eureka", has_balancer=True),
    Application("consul", "consul", "consul", has_balancer=True),
    Application("zookeeper", "zookeeper", "zookeeper"),
    Application("go", "nacos", group="shop"),
    Application("python", "nacos", group="shop"),
    Application("full2", "reference/client-faults", "full"),
    Application("full3", "reference/client-faults", "full"),
    Application("full4", "reference/client-faults", "full"),
    # The released starter: with its defaults beside Sentinel, and alone.
    Application("starter090", "nacos", "alibaba sentinel starter", "shop"),
    Application("full090", "reference/client-faults", "full"),
)


def chosen() -> list[Application]:
    """Return the applications that the variable STOCK names, or else all."""
    names = os.environ.get("STOCK", "").replace(",", " ").split()
    return [application for application in ALL if application.name in names or not names]


def settings(name: str) -> str:
    return (SOURCES / f"settings/{name}.properties").read_text()
