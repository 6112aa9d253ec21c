"""The programs of `test_rollouts.py`: `python rolled_programs.py NAME FOLDER ARGUMENT...`.

A file in FOLDER named after a service and version says how it behaves: `fails` or `slow`.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def serve(folder: Path, service: str, version: str) -> None:
    """Serve and register until killed. An item named after the service can make it fail too."""
    import ssgovern.blocking

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            mode = folder / f"{service}.{version}"
            how = mode.read_text() if mode.exists() else config.value["mode"]
            time.sleep(0.6 if how == "slow" else 0)
            self.send_response_only(500 if how == "fails" else 200)
            self.send_header("content-length", "0")
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    with ssgovern.blocking.connect(timeout=120, cache_dir=None) as registry:
        config = registry.config(f"{service}.json", default={"mode": "well"})
        registry.register(service, host="127.0.0.1", port=server.server_port, version=version)
        server.serve_forever()


def scale(folder: Path) -> None:
    """The script of `--exec`. It stops processes without any warning."""
    service, version = os.environ["ROLLOUT_SERVICE"], os.environ["ROLLOUT_VERSION"]
    wanted = int(os.environ["ROLLOUT_INSTANCES"])
    running = list(folder.glob(f"{service}.{version}.*.pid"))
    for path in running[wanted:]:
        os.kill(int(path.suffixes[-2][1:]), signal.SIGKILL)
        path.unlink()
    for _ in range(wanted - len(running)):
        with (folder / "programs.log").open("ab") as log:
            command = [sys.executable, __file__, "serve", str(folder), service, version]
            child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        (folder / f"{service}.{version}.{child.pid}.pid").touch()


def call(_folder: Path, *services: str) -> None:
    """Call each service until standard input ends; print the outcomes."""
    import httpx

    import ssgovern.blocking
    import ssgovern.httpx

    outcomes = {service: Counter[str]() for service in services}
    is_over = threading.Event()

    def keep_calling(service: str) -> None:
        while not is_over.wait(0.1):
            try:
                outcomes[service][str(http.get(f"http://{service}/").status_code)] += 1
            except httpx.HTTPError as error:
                outcomes[service][repr(error)] += 1

    with (
        ssgovern.blocking.connect(timeout=120, cache_dir=None, client_name="web") as registry,
        ssgovern.httpx.blocking_client(registry, timeout=60) as http,
    ):
        threads = [threading.Thread(target=keep_calling, args=(service,)) for service in services]
        for thread in threads:
            thread.start()
        sys.stdin.read()
        is_over.set()
        for thread in threads:
            thread.join()
    print(json.dumps(outcomes))


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]), *sys.argv[3:])
