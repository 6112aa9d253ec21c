"""The image's health check: succeeds if this container's node, collector or gateway answers.

That program writes down its address at its start, because its settings may come from a file,
variables and flags.
"""

from __future__ import annotations

import json
import os
import ssl
import sys
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

file = Path(os.environ["SS_GOVERN_PROBE_FILE"])
if not file.exists():
    sys.exit("no node, collector or gateway has started; other commands need --no-healthcheck")
probe = json.loads(file.read_bytes())
connection = HTTPConnection(probe["host"], probe["port"], timeout=4)
if probe["certificate"]:
    # Skip verification: this connects over loopback, which the certificate need not name.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(*probe["certificate"])
    connection = HTTPSConnection(probe["host"], probe["port"], timeout=4, context=context)
connection.connect()
if probe["path"]:
    connection.request("GET", probe["path"])
    if (response := connection.getresponse()).status != 200:
        sys.exit(response.read().decode())
