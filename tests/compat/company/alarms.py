"""Alarms that reach a real Alertmanager, and the nodes' health check of an nginx."""

from __future__ import annotations

import json
from functools import partial

from company.applications import PORTS
from company.site import HOST, Part, expect, get
from ssgovern import HealthCheck

_ALERTMANAGER, _PRINTER = 9093, 9031
_RECEIVERS = f'[ops]\ntype = "alertmanager"\nurl = "http://{HOST}:{_ALERTMANAGER}"\n'
_RULES = """
kind: alarm
service: fastapi
rules:
- {name: errors, when: {metric: error-ratio, above: 50%, on: route, only: /broken}, for: 0s,
   clear-after: 0s, tell: [ops]}
---
kind: alarm
service: "*"
rules:
- {name: down, when: {metric: instances, below: 1}, for: 0s, clear-after: 0s, tell: [ops]}
"""


def _alerts() -> set[str]:
    status, body = get(_ALERTMANAGER, "api/v2/alerts")
    assert status == 200, body
    return {"{service} {alertname}".format(**alert["labels"]) for alert in json.loads(body)}


class Alarms(Part):
    """One route fails all the time. Each change breaks or repairs the service `printer`."""

    def start(self) -> None:
        site = self.site
        for path in site.root.glob("cluster/node-*/receivers.toml"):
            path.write_text(_RECEIVERS)
        settings = "{route: {receiver: ops}, receivers: [{name: ops}]}"
        (site.home("alertmanager") / "settings.yml").write_text(settings)
        options = "--config.file=settings.yml --storage.path=. --cluster.listen-address="
        site.start("alertmanager", f"prometheus-alertmanager {options}")
        self._jam = site.home("printer") / "jam"
        server = (
            f"server {{ listen {_PRINTER}; if (-f {self._jam}) {{ return 500; }} return 200; }}"
        )
        site.start("printer", site.nginx("printer", server))
        site.register("printer", _PRINTER, checks=[HealthCheck.http("/health")])
        site.keep_checking(partial(get, PORTS["fastapi"], "broken"))
        expect(self._health, [True])
        site.apply(_RULES)
        site.keep_checking(self._check_lasting_alarm)

    def _health(self) -> list[bool]:
        return [instance.available for instance in self.site.registry.get("printer")]

    def _check_lasting_alarm(self) -> None:
        """A fault of the cluster neither resolves it, nor raises an alarm for a running service."""
        # `search` really has no instance for a moment, until it has failed over to the second site.
        alerts = _alerts() - {"printer down", "search down"}
        assert alerts == {"fastapi errors"}, alerts

    def change(self) -> None:
        if self._jam.exists():
            self._jam.unlink()
        else:
            self._jam.touch()
        expect(self._health, [not self._jam.exists()])

    def check_repaired(self) -> None:
        expect(lambda: "printer down" in _alerts(), self._jam.exists())
