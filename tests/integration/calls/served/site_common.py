"""Shared by the applications here. Each answers with its process id after a governed call."""

import os

import ssgovern

PLACE = {"service": os.environ["SERVICE"], "host": "127.0.0.1", "grace": 0.5}
if "PORT" in os.environ:
    PLACE["port"] = int(os.environ["PORT"])
STOCK = f"http://{os.environ['SERVICE']}-stock/"
http = ssgovern.requests.session()


def answer() -> str:
    return f"{os.getpid()} {http.get(STOCK).text}"
