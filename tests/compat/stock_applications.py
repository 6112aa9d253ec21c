"""The stock applications: their settings, their roles, and the pages that show both.

The files in stock/settings/ are the only settings that the Spring applications get.
"""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import NamedTuple

from install_stock import BUILT, SOURCES
from pages import INSTALLED
from support.tutorials import blocks

PAGE_OF_SETTINGS = {
    "alibaba": "migrate/nacos.md",
    "sentinel": "migrate/nacos.md",
    "starter": "migrate/nacos.md",
    "eureka": "migrate/eureka.md",
    "consul": "migrate/consul.md",
    "zookeeper": "migrate/zookeeper.md",
}
PAGE_OF_ROLE = {
    "shop-nacos": "migrate/nacos.md",
    "shop-dubbo": "migrate/zookeeper.md",
    "shop-eureka": "migrate/eureka.md",
    "shop-consul": "migrate/consul.md",
    "shop-zookeeper": "migrate/zookeeper.md",
    "gateway": "guides/gateway/operating.md",
}
_JAVA = "java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
_FOR_SEATA_1 = "--add-opens=java.base/java.lang=ALL-UNNAMED"


class Application(NamedTuple):
    """The service `shop-NAME`."""

    name: str
    roles: str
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
        text = "".join((f"spring.application.name={self.service}\n", *files))
        for number, host in enumerate(nodes, 1):
            text = text.replace(f"node{number}", host)
        return text


ALL = (
    Application("alibaba", "shop-nacos shop-dubbo", "alibaba sentinel", "shop"),
    Application("boot2", "shop-nacos shop-dubbo", "alibaba sentinel", "shop"),
    Application("starter", "shop-nacos shop-dubbo", "alibaba starter", "shop"),
    Application("eureka", "shop-eureka", "eureka", has_balancer=True),
    Application("consul", "shop-consul", "consul", has_balancer=True),
    Application("zookeeper", "shop-zookeeper", "zookeeper"),
    Application("go", "shop-nacos", group="shop"),
    Application("python", "shop-nacos", group="shop"),
)


def chosen() -> list[Application]:
    """Return the applications that the variable STOCK names, or else all."""
    names = os.environ.get("STOCK", "").replace(",", " ").split()
    return [each for each in ALL if each.name in names or not names]


def settings(name: str) -> str:
    return (SOURCES / f"settings/{name}.properties").read_text()


def role_command(role: str, language: str = "en") -> list[str]:
    """Return the arguments with which the manual creates a role."""
    page = "".join(text for _, text in blocks(f"{language}/{PAGE_OF_ROLE[role]}"))
    lines = page.replace("\\\n", "").splitlines()
    [line] = (each for each in lines if each.startswith(f"ss-govern access roles set {role} "))
    return shlex.split(line)[1:]
