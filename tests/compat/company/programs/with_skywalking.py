"""A service that fails on demand, and knows nothing of its agent."""

import logging

from flask import Flask

app = Flask("shop")


@app.get("/fail/<mark>")
def fail(mark: str) -> tuple[str, int]:
    logging.getLogger("cards").error("declined %s", mark)
    return "", 500


app.run("127.0.0.1", 8007)
