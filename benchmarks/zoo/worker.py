"""A Celery worker in the zoo: `python -m benchmarks.zoo.worker RELEASE VERSION`.

The version `sender` queues its tasks instead.
"""

from __future__ import annotations

import itertools
import sys
import time
from importlib import import_module
from pathlib import Path

import ssgovern


def main(release: str, version: str) -> None:
    (queue := Path(f"{release}.queue")).mkdir(exist_ok=True)
    # Kombu's worker exits if it finds a half-written message, so the sender moves whole ones in.
    (outbox := Path(f"{release}.outbox") if version == "sender" else queue).mkdir(exist_ok=True)
    app = import_module("celery").Celery(release, broker="filesystem://")
    folders = {"data_folder_in": str(queue), "data_folder_out": str(outbox)}
    app.conf.broker_transport_options = {
        **folders,
        "control_folder": f"{release}.control",
        "polling_interval": 0.1,
    }
    ssgovern.celery.govern(app, service=release, version=version)

    def report(account: int) -> None:
        time.sleep(0.05)
        if (release, version) == ("worker-bad", "v2") and not account % 3:
            raise TypeError("a renamed argument")

    task = app.task(name="report")(report)
    if version != "sender":
        app.worker_main(["worker", "--pool", "solo"])
        return
    for account in itertools.count():
        task.delay(account)
        for message in outbox.iterdir():
            message.rename(queue / message.name)
        time.sleep(0.2)


if __name__ == "__main__":
    main(*sys.argv[1:])
