"""A node behind a real nginx, configured as the manual says."""

from __future__ import annotations

import http.client
import json
import re
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest
from support.certificates import Papers
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

MANUAL = Path(__file__).parents[3] / "docs" / "en/operate/reverse-proxy.md"
PASSWORD = "a good long password"
CONSOLE = "console.example"

pytestmark = pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx is not installed")


def example(language: str) -> str:
    found = re.search(rf"```{language}\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    assert found is not None, f"the manual has no example in {language}"
    return found[1]


def changed(text: str, changes: Mapping[str, object]) -> str:
    """Replace the example's values with this test's."""
    for before, after in changes.items():
        assert before in text, f"the example does not say {before!r} any more"
        text = text.replace(before, str(after))
    return text


@contextmanager
def nginx(directory: Path, site: str) -> Iterator[None]:
    """Run nginx on a site, with everything it writes in a directory."""
    directory.mkdir()
    paths = "".join(
        f"{kind}_temp_path {directory}/{kind};\n"
        for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (directory / "nginx.conf").write_text(
        f"daemon off;\nmaster_process off;\npid {directory}/pid;\nerror_log stderr;\n"
        f"events {{}}\nhttp {{\naccess_log off;\n{paths}{site}}}\n"
    )
    called = ["nginx", "-p", str(directory), "-e", "stderr", "-c", str(directory / "nginx.conf")]
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(called, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait(10)


class Browser:
    """A console user behind the proxy, with a distinct source address."""

    def __init__(self, port: int, address: str) -> None:
        self._port = port
        self._address = address

    def connection(self) -> http.client.HTTPConnection:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(CONSOLE, timeout=30, context=context)
        plain = socket.create_connection(
            ("127.0.0.1", self._port), 30, source_address=(self._address, 0)
        )
        connection.sock = context.wrap_socket(plain, server_hostname=CONSOLE)
        return connection

    def ask(self, method: str, path: str, body: str = "", **headers: str) -> tuple[int, str, str]:
        """Return the status, the cookie that was set, and the body."""
        with closing(self.connection()) as connection:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body or None, named)
            answer = connection.getresponse()
            cookie = (answer.getheader("set-cookie") or "").partition(";")[0]
            return answer.status, cookie, answer.read().decode()

    def log_in(
        self, password: str = PASSWORD, origin: str = f"https://{CONSOLE}"
    ) -> tuple[int, str]:
        form = urlencode({"user": "admin", "password": password})
        kind = "application/x-www-form-urlencoded"
        status, cookie, _ = self.ask("POST", "/login", form, origin=origin, content_type=kind)
        return status, cookie


def test_the_console_works_behind_nginx_as_the_manual_says(tmp_path: Path) -> None:
    """Login, changes and streams work behind nginx, and the node sees each client's address."""
    data_dir = tmp_path / "node"
    made = subprocess.run(
        [
            *(sys.executable, "-m", "ssgovern.cli.main", "access", "init", "--json"),
            *("-d", str(data_dir), "--password-stdin"),
        ],
        input=f"{PASSWORD}\n",
        capture_output=True,
        text=True,
        check=True,
    )
    token = {"authorization": f"Bearer {json.loads(made.stdout)['token']}"}
    here, outside = free_port(), free_port()
    papers = Papers(tmp_path / "papers")
    settings = tmp_path / "ss-govern.toml"
    settings.write_text(example("toml"))
    node = NodeProcess(data_dir, "--config", str(settings), "--http-port", str(here))
    site = changed(
        example("nginx"),
        {
            "listen 443": f"listen 127.0.0.1:{outside}",
            "/etc/nginx/console.crt": papers.cert,
            "/etc/nginx/console.key": papers.key,
            "127.0.0.1:7421": "nodes",
            "server {": f"upstream nodes {{ ip_hash; server 127.0.0.1:{here}; }}\nserver {{",
        },
    )
    ann, eve = Browser(outside, "127.0.0.2"), Browser(outside, "127.0.0.3")
    node.start()
    try:
        with nginx(tmp_path / "nginx", site):
            wait_until(lambda: ann.ask("GET", "/healthz/ready")[0] == 200)
            assert eve.log_in(origin="https://evil.example")[0] == 403
            assert eve.log_in("wrong")[0] == 401
            status, cookie = ann.log_in()
            assert status == 303
            assert cookie.startswith("__Host-")

            page = ann.ask("GET", "/", cookie=cookie)[2]
            csrf = re.search(r"[0-9a-f]{64}", page)
            assert csrf is not None, page
            orders = "/api/v1/namespaces/default/services/default/orders"
            status, _, body = ann.ask(
                "PUT",
                f"{orders}/instances/a",
                json.dumps({"host": "10.0.0.1", "port": 80, "ephemeral": False}),
                cookie=cookie,
                origin=f"https://{CONSOLE}",
                x_csrf_token=csrf[0],
                content_type="application/json",
            )
            assert status == 201, body

            with closing(ann.connection()) as connection:
                connection.request("GET", orders, headers={"accept": "text/event-stream", **token})
                # nginx forwards events while the stream is still open.
                assert connection.getresponse().readline() == b"event: snapshot\n"

            noted = json.loads(ann.ask("GET", "/api/v1/audit", **token)[2])["entries"]
            assert {"127.0.0.2", "127.0.0.3"} <= {entry["origin"] for entry in noted}
    finally:
        node.kill()
