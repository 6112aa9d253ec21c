"""A governed Flask application."""

import flask
from site_common import PLACE, answer

import ssgovern

app = flask.Flask(__name__)
app.get("/")(answer)
app = ssgovern.wsgi.govern(app, **PLACE)
