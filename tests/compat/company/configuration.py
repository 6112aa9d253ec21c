"""A secret that is promoted from test and approved, and a release of two items.

The starter and the SDK read them, and two nginx get them as files.
"""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

import psutil

from company.applications import PORTS
from company.site import Part, expect, get

_ITEM = "shop.properties"
_RENDERED, _SIGNALLED = 8008, 8009
_READERS = (PORTS["spring"], PORTS["fastapi"], PORTS["flask"], _RENDERED, _SIGNALLED)
_TEMPLATE = """
upstream callees { {% for each in service("fastapi") %} server {{ each.address }}; {% endfor %} }
server {
  listen PORT;
  location /title { return 200 {{ config("shop.properties").title }}; }
  location / { proxy_pass http://callees; }
}
""".replace("PORT", str(_RENDERED))


def _prices() -> int:
    """Return the number of the release. The rendered nginx passes the request to `fastapi`."""
    status, body = get(_RENDERED, "prices")
    assert status == 200, body
    prices = json.loads(body)
    assert prices["net"] == prices["gross"], f"half of a release is visible: {prices}"
    return int(prices["net"])


def _accepting_workers(home: Path) -> int:
    master = int((home / "nginx.pid").read_text())
    processes = (process.info for process in psutil.process_iter(["ppid", "cmdline"], ad_value=()))
    titles = [
        " ".join(process["cmdline"]).strip() for process in processes if process["ppid"] == master
    ]
    return sum("shutting down" not in title for title in titles)


class Configuration(Part):
    """No reader ever shows an unapproved title, or goes back to an older one."""

    def start(self) -> None:
        site = self.site
        self._approved = self._delivered = 0
        self._start_files()
        reads = f"default/{_ITEM} config-read,config-read-secret"
        self._author = site.token_with("author", f"test {reads}", f"default {reads},config-publish")
        self._approver = site.token_with("approver", f"default {reads},config-approve")
        site.keep_checking(self._check_titles)
        site.keep_checking(_prices, 0.2)

    def _start_files(self) -> None:
        site = self.site
        needs = f"--calls fastapi --uses config,secrets --reads {_ITEM},title.conf"
        token, nginx = site.grant("nginx", needs), site.nginx("rendered", "include *.part;")
        (site.home("rendered") / "shop.j2").write_text(_TEMPLATE)
        render = f"config render shop.j2 --out shop.part --check '{nginx} -t'"
        render += f" --reload '{nginx} -s reload'"
        site.start("rendered", f"{nginx} & ss-govern {render}", token)
        self._publish_file()
        nginx = site.nginx("signalled", f"server {{ listen {_SIGNALLED}; include title.conf; }}")
        run = f"run nginx --port {_SIGNALLED} --config title.conf:title.conf --config-signal HUP"
        site.start("signalled", f"ss-govern {run} -- {nginx}", token)

    def _publish_file(self) -> None:
        content = f"return 200 title-{self._approved};"
        self.site.registry.configuration.publish("title.conf", content)

    def _check_titles(self) -> None:
        for port in _READERS:
            oldest, answer = self._delivered, get(port, "title")
            allowed = [(200, f"title-{index}") for index in range(oldest, self._approved + 1)]
            assert answer in allowed, (port, answer, allowed)

    def prepare(self) -> None:
        """The starter can get this change only after it has moved to node 1."""
        self.change()

    def change(self) -> None:
        site, number = self.site, self._approved + 1
        items = site.registry.configuration
        items.release(
            f"r{number}", {f"{name}.yaml": f"{name}: {number}" for name in ("net", "gross")}
        )
        site.run(f"config publish - --as {_ITEM} -n test --secret", f"title=title-{number}")
        promote = f"config promote-keys {_ITEM} title -n test --to-namespace default --json"
        proposal = json.loads(site.run(promote, token=self._author))["proposal"]
        self._check_titles()
        self._approved = number
        site.run(f"config approve {_ITEM} {proposal}", token=self._approver)
        self._publish_file()
        for port in _READERS:
            expect(partial(get, port, "title"), (200, f"title-{number}"))
        expect(_prices, number)
        # After a reload, nginx lets its old worker accept connections beside the new one at first.
        for name in ("rendered", "signalled"):
            expect(partial(_accepting_workers, site.home(name)), 1)
        self._delivered = number
