"""An address list behind nginx and HAProxy, each with its default settings."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from contextlib import ExitStack

import pytest
from support.callees import HttpCallee
from support.ports import free_port
from support.proxies import get, running_site
from support.waiting import wait_until

_PRIVATE = "10.99.0.1"
_BALANCERS = {
    "haproxy-tcp": "listen a\n mode tcp\n bind 127.0.0.1:{front}\n server a {host}:{port}\n",
    "haproxy-http": "listen a\n mode http\n bind 127.0.0.1:{front}\n server a {host}:{port}\n",
    "nginx": "user root; daemon off; master_process off; pid pid; error_log stderr; events {{}}"
    " http {{ access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;"
    " uwsgi_temp_path .; scgi_temp_path .; server {{ listen 127.0.0.1:{front};"
    " location / {{ proxy_pass http://{host}:{port}; proxy_http_version 1.1; }} }} }}",
}
_ENTRIES = """
kind: entry
service: gateway
rules:
- {name: staff, match: {path: /staff}, forward: web, allow: 10.0.0.0/8}
- {match: {path: /open}, forward: web}
"""


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.skipif(not os.environ.get("COMPAT_ISOLATED"), reason="needs a network namespace")
@pytest.mark.parametrize("balancer", _BALANCERS)
def test_the_private_network_is_not_everybody(balancer: str) -> None:
    """None of them adds `X-Forwarded-For`, so only its address gives it away."""
    front, port, callee = free_port(), free_port(), HttpCallee("web", 200)
    with running_site() as site, ExitStack() as stack:
        stack.callback(callee.stop)
        site.start("register", "web", "--host", "127.0.0.1", "--port", callee.port)
        site.apply(_ENTRIES, options="")
        text = _BALANCERS[balancer].format(front=front, host=_PRIVATE, port=port)
        (file := site.path / "balancer.conf").write_text(text)
        words = ["nginx", "-p", site.path, "-c"] if balancer == "nginx" else ["haproxy", "-f"]
        stack.callback(stack.enter_context(subprocess.Popen([*words, file])).terminate)
        wait_until(lambda: _listens(front))

        def advised() -> list[str]:
            findings = json.loads(site.run("doctor --json").splitlines()[0])["findings"]
            return [
                finding["detail"]
                for finding in findings
                if finding["check"] == "undeclared-balancer"
            ]

        gateway = site.start("gateway", "--host", _PRIVATE, "--port", port, "--concurrency", 1)
        wait_until(lambda: get(front, "/open")[0] == 200)
        assert get(front, "/staff")[0] == 403
        gateway.says("--trusted-proxies")
        assert advised() == ["gateway.entry#staff"]
        gateway.process.kill()
        gateway.process.wait()

        site.start("gateway", "--host", _PRIVATE, "--port", port, "--trusted-proxies", "none")
        wait_until(lambda: get(front, "/staff")[0] == 200)
        wait_until(lambda: not advised())
