"""Finds the recent callers in Nacos's access logs, and the requests that we would not serve.

Invariants: memory is bounded, whatever a file holds; no query is kept, because it may hold a token.
"""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache, partial
from pathlib import Path

from ssgovern.bridges.migrate.check.report import Level, Observation
from ssgovern.cli.output import counted
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.http.served import is_served, unserved_option
from ssgovern.text import marked_encoding

_LINE = re.compile(r'(\S+) ([^"]{0,999})"([A-Z]{3,7}) (/[^ ?]*)\??(\S*) HTTP/[\d.]+" (\d{3}) (.*)')
_AGENT = re.compile(r'\S+ (?:\d+ (.*) \S+|"[^"]*" "([^"]*)".*)')
"""Follows the status in Nacos's pattern, and in the combined format of proxies."""
_BETWEEN_SERVERS = re.compile(r"/(cs/communication|ns/distro|ns/raft|core/cluster/report)\b")
_OF_CLIENTS = re.compile(r"/(cs/|ns/(?!operator|ops|health/server))|(?<!/actuator)/prometheus")
"""The routes that use instances or items, unlike those of health checks and metrics."""
_NO_CLIENTS = ("ss-govern-migrate/", "Nacos-Server")
_RECENT_S, _FRESH_S = 600, 300
"""How long a caller counts as a client, and how old a log's last line may be."""
_LINE_CHARS_MAX, _ROUTES_MAX, _ADDRESSES_MAX = 64 << 10, 1_000, 100_000
_REMEDIES = {
    "/auth/": "manage users with `ss-govern access`",
    "/actuator/prometheus": "scrape /metrics on the nodes' HTTP port",
    "/prometheus": "point http_sd_configs at /api/v1/namespaces/NAMESPACE/targets on the HTTP port",
    "/listener": "use `ss-govern config followers`, or `ss-govern uses ADDRESS`",
    "/client": "use `ss-govern clients`",
    "/cluster": "use `ss-govern status`",
    "": "change that caller to a route that the manual's page on Nacos lists",
}


@dataclass(slots=True)
class AccessLog:
    """What some access logs show."""

    context_path: str
    now_s: float = 0.0
    fresh_files: int = 0
    recent: dict[tuple[str, str], None] = field(default_factory=dict)
    """The address and the user agent of each recent caller."""
    requests: int = 0
    unreadable: int = 0
    of_browsers: int = 0
    unserved: Counter[str] = field(default_factory=Counter)
    callers: dict[str, str] = field(default_factory=dict)
    """One caller of each unserved route."""
    logins: set[str] = field(default_factory=set)
    """The addresses that have logged in."""
    agents: dict[str, str] = field(default_factory=dict)
    """The Nacos library of each address."""

    def read(self, path: Path) -> None:
        """Add a file, also gzipped, or all logs below a folder. Raises InvalidArgumentError."""
        if path.is_dir():
            # Unlike `rglob`, this follows links to the servers' own folders.
            for file in sorted(path.iterdir()):
                is_loop = path.resolve().is_relative_to(file.resolve())
                if not is_loop and (file.is_dir() or "access_log" in file.name):
                    self.read(file)
            return
        before, newest_s = (self.requests, self.unreadable), 0.0
        try:
            for line in _lines(path):
                if found := _LINE.match(line.rstrip()):
                    newest_s = max(newest_s, at_s := _time_in(found[2]))
                    self._add(found, at_s)
                elif line.strip():
                    self.unreadable += 1
        except (OSError, EOFError, zlib.error) as error:
            why = getattr(error, "strerror", None) or f"it is damaged or cut off ({error})"
            raise InvalidArgumentError(f"{path}: {why}", field="access-log") from None
        self.fresh_files += self.now_s - newest_s < _FRESH_S
        if self.requests == before[0] and self.unreadable > before[1]:
            raise InvalidArgumentError(
                f"{path} has no line of an access log: give Nacos's logs/access_log.*.log",
                field="access-log",
            )

    def _add(self, line: re.Match[str], at_s: float) -> None:
        address, _, method, path, query, status, end = line.groups()
        self.requests += 1
        agent = "".join(found.groups("")) if (found := _AGENT.fullmatch(end)) else ""
        # A request that Nacos rejects cannot break, but a client may wait for a missing item.
        is_rejected = status >= "4" and not (status == "404" and "dataId=" in query)
        if is_rejected or agent.startswith(_NO_CLIENTS) or _BETWEEN_SERVERS.search(path):
            return
        if agent.startswith("Mozilla/") and "PowerShell" not in agent:
            self.of_browsers += 1
            return
        is_recent = self.now_s - at_s < _RECENT_S and _OF_CLIENTS.search(path)
        if is_recent and len(self.recent) < _ADDRESSES_MAX:
            self.recent[address[:64], agent[:100]] = None
        if len(self.agents) < _ADDRESSES_MAX and agent.lower().startswith("nacos-"):
            self.agents[address[:64]] = agent[:100]
        if len(self.logins) < _ADDRESSES_MAX and path.endswith("/login"):
            self.logins.add(address[:64])
        path = re.sub(r";[^/]*|/+$|/(?=/)", "", path)
        if path.startswith(f"{self.context_path}/") or path == self.context_path:
            path = "/nacos" + path.removeprefix(self.context_path)
        route = f"{method} {path:.200}"
        if is_served(method, path):
            if not (option := unserved_option(path, query)):
                return
            route += f"?{option}"
        if len(self.unserved) >= _ROUTES_MAX and route not in self.unserved:
            route = "further routes"
        self.unserved[route] += 1
        self.callers[route] = f"{address:.64} ({agent or 'no user agent':.60})"

    def observations(self) -> Iterable[Observation]:
        """Yield the unserved routes, the most used first."""
        for route, count in self.unserved.most_common():
            remedy = next(text for part, text in _REMEDIES.items() if part in route)
            problem = f"not served; {counted(count, 'request')}, last from {self.callers[route]}"
            yield Observation("blocker", "route", route, problem, remedy)
        if self.of_browsers:
            problem = f"{counted(self.of_browsers, 'request')} came from browsers"
            remedy = "give those people users of our console"
            yield Observation("change", "console", "Nacos's console", problem, remedy)
        if self.unreadable or not self.requests:
            problem = f"{self.requests:,} lines are requests, and {self.unreadable:,} are not"
            remedy = "give files with Nacos's default server.tomcat.accesslog.pattern"
            level: Level = "unchecked" if self.unreadable >= self.requests else "unseen"
            yield Observation(level, "log-lines", "the access log", problem, remedy)


@lru_cache(maxsize=64)
def _time_in(text: str) -> float:
    """Return 0 for a time in another format, so that such a log never counts as fresh."""
    try:
        return datetime.strptime(text.partition("[")[2][:26], "%d/%b/%Y:%H:%M:%S %z").timestamp()
    except ValueError:
        return 0.0


def _lines(path: Path) -> Iterator[str]:
    with path.open("rb") as file:
        raw = (
            io.BufferedReader(gzip.GzipFile(fileobj=file))
            if file.peek(2)[:2] == b"\x1f\x8b"
            else file
        )
        mark, encoding = marked_encoding(raw.peek(4)[:4])
        raw.read(len(mark))
        with io.TextIOWrapper(raw, encoding or "utf-8", errors="replace") as text:
            yield from iter(partial(text.readline, _LINE_CHARS_MAX), "")
