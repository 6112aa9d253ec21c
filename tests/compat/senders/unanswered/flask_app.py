"""A Flask service that knows nothing of its agent. Usage: flask_app.py PORT."""

import os
import sys
import time

import flask
import requests

app = flask.Flask("unanswered")


@app.get("/hang")
def hang() -> str:
    time.sleep(3)
    return "late"


@app.get("/call/<how>")
def call(how: str) -> str:
    return requests.get(f"{os.environ['CALLEE']}/{how}", timeout=2).text


app.run("127.0.0.1", int(sys.argv[1]))
