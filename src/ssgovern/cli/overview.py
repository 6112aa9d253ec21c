"""The first page of `--help`: the commands under headings, and examples."""

from __future__ import annotations

from collections.abc import Iterable

_HEADINGS = {
    "Start": "server demo status doctor login logout help",
    "Services": "services get watch register run update drain deregister subscribers",
    "Configuration and traffic": "config rules switch rollout gateway consumers proxy transactions",
    "Observe": "telemetry logs alarms changes events audit sessions clients uses",
    "Connect": "migrate kubernetes sites",
    "Operate": "cluster namespaces access tls backup restore fsck wal bench",
}

EXAMPLES = """\b
Try:
  ss-govern server                            a node, with its console on 127.0.0.1:7421
  ss-govern run orders --port 8080 -- ./app   register a program while it serves
  ss-govern config publish orders.yaml        publish configuration
  ss-govern rules apply rules/ --wait         publish traffic rules
  ss-govern rollout start orders --to v2      ship a version, or roll it back
  ss-govern logs -f --service orders          follow a service's logs
"""


def under_headings(names: Iterable[str]) -> dict[str, list[str]]:
    """Sort command names under their headings. Those of extensions come last."""
    left = dict.fromkeys(names, True)
    found = {
        heading: [name for name in listed.split() if left.pop(name, False)]
        for heading, listed in _HEADINGS.items()
    }
    return {
        heading: commands
        for heading, commands in (found | {"Extensions": [*left]}).items()
        if commands
    }
