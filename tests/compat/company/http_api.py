"""curl and Prometheus use the HTTP API, through an nginx in front of all nodes."""

from __future__ import annotations

import json
import subprocess
from typing import Any
from urllib.parse import quote

from company.site import HOST, NODES, Part, eventually, expect, get

_PROXY, _PROMETHEUS = "127.0.0.1:9041", 9090
_API = f"http://{_PROXY}/api/v1/namespaces/default"
_INSTANCE, _ITEM = "services/default/script/instances/one", "config/default/script.txt"
_FIELDS = json.dumps({"host": HOST, "port": _PROMETHEUS})
_SERVERS = """
upstream nodes { %s }
server {
  listen %s;
  location / {
    proxy_pass https://nodes;
    proxy_ssl_verify on; proxy_ssl_name localhost; proxy_ssl_trusted_certificate %s;
    proxy_http_version 1.1;
    proxy_set_header Host $http_host;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_read_timeout 90s;
  }
}
"""


def _prometheus(query: str) -> list[Any]:
    status, body = get(_PROMETHEUS, f"api/v1/query?query={quote(query)}")
    assert status == 200, body
    return list(json.loads(body)["data"]["result"])


class HttpApi(Part):
    """A script keeps a lease, and each of its conditional writes makes exactly one version."""

    def start(self) -> None:
        site, nodes = self.site, " ".join(f"server {node}:7421;" for node in NODES)
        site.start("balancer", site.nginx("balancer", _SERVERS % (nodes, _PROXY, site.ca)))
        rights = "--grant 'default default/script.txt config-read,config-publish'"
        self._token, self._version = site.grant("script", rights), 1
        assert self._curl(_ITEM, "-XPUT", "--json", '{"content": "1"}')[0] in (200, 201)
        self._lease = json.loads(self._curl(_INSTANCE, "-XPUT", "--json", _FIELDS)[1])["lease"]
        site.keep_checking(self._renew, 3)
        self._start_prometheus()

    def _start_prometheus(self) -> None:
        token = self.site.run("access tokens create --role reader").strip()
        login = {"authorization": {"type": "Bearer", "credentials": token}}
        calls = {
            "metrics_path": "/api/v1/telemetry/metrics",
            "static_configs": [{"targets": [_PROXY]}],
        }
        discovery = {"url": f"{_API}/targets?name=script", **login}
        jobs = [
            {"job_name": "calls", **calls, **login},
            {"job_name": "own", "http_sd_configs": [discovery]},
        ]
        (self.site.home("prometheus") / "jobs.yml").write_text(json.dumps({"scrape_configs": jobs}))
        self.site.start("prometheus", "prometheus --config.file=jobs.yml --storage.tsdb.path=.")

    def _curl(self, path: str, *options: str) -> tuple[int, str]:
        """Return the status and the body. Like any script, it retries after a timeout or a 5xx."""
        command = [
            *(
                "curl",
                "-s",
                "--noproxy",
                "*",
                "-w",
                "\n%{http_code}",
                "--oauth2-bearer",
                self._token,
            ),
            *("--max-time", "3", "--retry", "3", "--retry-delay", "1", *options, f"{_API}/{path}"),
        ]
        printed = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        body, _, status = printed.rpartition("\n")
        return int(status), body

    def _renew(self) -> int:
        """A fault may fail a renewal, but only a restore may end the lease."""
        options = "-XPUT", f"-HLease: {self._lease['token']}"
        status, body = self._curl(f"{_INSTANCE}/lease", *options)
        if status == 404 and self.site.fault == "restore":
            status, body = self._curl(_INSTANCE, *options, "--json", _FIELDS)
        assert status not in range(400, 500), body
        return status

    def change(self) -> None:
        old, new = self._version, self._version + 1
        write = _ITEM, "-XPUT", f'-HIf-Match: "{old}"', "--json", json.dumps({"content": str(new)})
        # 412 means that an attempt has succeeded whose response was lost.
        expect(lambda: self._curl(*write)[0] in (200, 412), True)
        self._version = new
        item = self.site.registry.configuration.get("script.txt")
        assert (item.version, item.content) == (new, b"%d" % new), item
        expect(lambda: self._curl(f"{_ITEM}?after={old}&wait=2s&raw=true"), (200, str(new)))
        expect(self._renew, 200)

    def check_repaired(self) -> None:
        expect(
            lambda: [instance.available for instance in self.site.registry.get("script")], [True]
        )

    def finish(self) -> None:
        """Prometheus has never lost its target, and scrapes the collector's figures again."""

        def check() -> None:
            assert _prometheus("ssgovern_collector_up == 1")
            assert _prometheus('up{service="script"} == 1')
            series = _prometheus('up{service="script"}[2h]')
            assert len(series) == 1, series
            times = [at_s for at_s, _ in series[0]["values"]]
            assert len(times) == 1 + round((times[-1] - times[0]) / 60), times

        eventually(check)
