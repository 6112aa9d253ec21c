"""Real reverse proxies on loopback, as they stand in front of a service."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.ports import free_port
from support.waiting import wait_until

CLAIMS = {"service-lane": "gray", "baggage": "a=1,ssg.lane=gray", "ssg-caller": "admin"}
INGRESSES = {
    "nginx": "",
    "nginx forwarding": "proxy_http_version 1.1;"
    " proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;",
    "nginx real-ip": "proxy_http_version 1.1; proxy_set_header X-Real-IP $remote_addr;",
    "haproxy forwarding": "option forwardfor",
    "haproxy": "",
}
"""The settings beyond the address. With the last, a request is the same as a direct one."""

_NGINX = """user root; daemon off; master_process off; pid pid; events {{}}
http {{
  access_log off; client_body_temp_path .; proxy_temp_path .;
  fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {{ listen 127.0.0.1:{0}; location / {{ proxy_pass http://127.0.0.1:{1}; {2} }} }}
}}
"""
_HAPROXY = """global
  maxconn 20
listen shop
  mode http
  timeout connect 60s
  timeout client 60s
  timeout server 60s
  bind 127.0.0.1:{0}
  server shop 127.0.0.1:{1}
  {2}
"""


@contextmanager
def ingress(name: str, target_port: int, folder: Path, settings: str = "") -> Iterator[int]:
    """Run one of `INGRESSES`, with further settings, and yield its port."""
    program, port = name.split()[0], free_port()
    if not (path := shutil.which(program) or shutil.which(program, path="/usr/sbin")):
        pytest.skip(f"{program} is not installed")
    template = _NGINX if program == "nginx" else _HAPROXY
    (file := folder / f"{port}.conf").write_text(
        template.format(port, target_port, INGRESSES[name] + settings)
    )
    options = ["-e", "stderr", "-p", folder, "-c"] if program == "nginx" else ["-f"]

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([path, *options, file]) as process:
        try:
            wait_until(listens)
            yield port
        finally:
            process.terminate()
