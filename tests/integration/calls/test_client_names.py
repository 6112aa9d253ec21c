"""A client without a name is listed under the service that `govern` has named."""

from __future__ import annotations

import os
import subprocess
import sys

from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern.blocking import Registry

PROGRAM = """
import sys, ssgovern

with ssgovern.blocking.connect() as early:
    early.config("names.yaml")
    ssgovern.wsgi.govern(lambda environ, start: (), service="storefront")
    with ssgovern.blocking.connect() as late:
        late.config("names.yaml")
        early.saga("named", [("unserved", {})], wait=0)
        sys.stdin.read()
"""


def test_clients_and_sagas_have_the_name_of_their_service(
    rules_node: NodeProcess, registry: Registry
) -> None:
    """That includes a client that Django's settings have opened before `govern` was called."""
    registry.configuration.publish("names.yaml", "a: 1")
    environ = {**os.environ, "SS_GOVERN_SERVER": rules_node.address}
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdin=subprocess.PIPE, env=environ):
        wait_until(lambda: len(registry.sessions(client_name="storefront (Python)").sessions) == 2)
        wait_until(lambda: registry.transaction_outcome("named").state != "unknown")
    command = [sys.executable, "-m", "ssgovern.cli.main", "transactions", "show", "named"]
    assert "storefront" in subprocess.check_output(command, env=environ, text=True)
