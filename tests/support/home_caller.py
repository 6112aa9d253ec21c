"""`python home_caller.py OWN CALLEE` calls a service until its input ends, and prints the outcomes.

It uses only what the previous release's SDK has too.
"""

from __future__ import annotations

import json
import sys
import threading
from collections import Counter

import httpx

import ssgovern.blocking
import ssgovern.httpx


def main(own: str, callee: str) -> None:
    outcomes, is_over = Counter[str](), threading.Event()

    def keep_calling() -> None:
        while not is_over.wait(0.05):
            try:
                outcomes[str(http.get(f"http://{callee}/").status_code)] += 1
            except httpx.HTTPError as error:
                outcomes[repr(error)] += 1

    with (
        ssgovern.blocking.connect(timeout=120, cache_dir=None, client_name=own) as registry,
        ssgovern.httpx.blocking_client(registry, timeout=60) as http,
    ):
        registry.register(own, host="127.0.0.1", port=1)
        thread = threading.Thread(target=keep_calling)
        thread.start()
        sys.stdin.read()
        is_over.set()
        thread.join()
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main(*sys.argv[1:])
