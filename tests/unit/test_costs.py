"""Bounds on the work of the main paths, counted in a simulated node and its client together.

If a change needs more, raise the bound on purpose. `python -m benchmarks.timings` measures time.
"""

import sys
from collections import Counter
from contextlib import contextmanager

import pytest
from click.testing import CliRunner
from support.config_commands import with_commands_and_client

from ssgovern.capabilities.rules.commands.apply import apply
from ssgovern.capabilities.rules.commands.rules import check
from ssgovern.cli.doctor.command import doctor
from ssgovern.wire.frames import MessageType

SEND = "Channel.send_request"
CONTENT = "".join(f"key-{number}: some value\n" for number in range(20))
BOUNDS = {
    "register": (1, 240),
    "get": (1, 75),
    "publish": (1, 720),
    "config export": (1, 125),
    "config import": (1, 870),
    "rules apply, new": (8.1, 2_000),
    "rules apply, unchanged": (7.1, 1_400),
    "doctor": (7.1, 1_300),
    "config export, with rules": (2, 250),
    "config import, with rules": (6.1, 2_100),
}
"""The requests and the calls of our functions for each further service, at most."""


def costs_with(services, folder):
    """Return the requests and the calls of each step, with an item and a rule for each service."""
    costs, names = {}, [f"s{number}" for number in range(services)]
    for name in names:
        rules = f"kind: call\nservice: {name}\nrules:\n- {{name: main, timeout: 2s}}\n"
        (folder / f"{name}.yaml").write_text(rules)

    @contextmanager
    def counting(step):
        counts = Counter()

        def count(frame, event, _argument):
            if event == "call" and frame.f_globals.get("__name__", "").startswith("ssgovern."):
                name = frame.f_code.co_qualname
                # The number of heartbeats depends on when a step begins.
                if name == SEND and frame.f_locals["type_"] == MessageType.HEARTBEAT:
                    return
                counts[name] += 1

        sys.setprofile(count)
        try:
            yield
        finally:
            sys.setprofile(None)
        costs[step] = counts[SEND], counts.total()

    async def body(command, registry):
        with counting("register"):
            for name in names:
                await registry.register(name, host="10.0.0.1", port=80)
        with counting("get"):
            for name in names:
                await registry.get(name)
        with counting("publish"):
            for name in names:
                await registry.configuration.publish(f"{name}.yaml", CONTENT)
        for step, *words in (
            ("config export", "export", folder / "all.zip"),
            ("config import", "import", folder / "all.zip", "-g", "other"),
            ("rules apply, new", apply, folder),
            ("rules apply, unchanged", apply, folder),
            ("doctor", doctor),
            ("config export, with rules", "export", folder / "rules.zip"),
            ("config import, with rules", "import", folder / "rules.zip", "-g", "third"),
        ):
            with counting(step):
                code = await command(*words)
            assert code == 0 or step == "doctor", "the simulated clock is a fault for the doctor"

    with_commands_and_client(body)
    return costs


@pytest.fixture(scope="module")
def costs(tmp_path_factory):
    """The first run fills the caches."""
    return {size: costs_with(size, tmp_path_factory.mktemp("rules")) for size in (1, 10, 100)}


@pytest.mark.parametrize("step", BOUNDS)
def test_the_cost_of_a_service_is_bounded_and_does_not_grow(step, costs):
    for small, large, most in zip(costs[10][step], costs[100][step], BOUNDS[step], strict=True):
        assert 0 < (large - small) / 90 <= most
        assert large <= 11 * small


def lines_run_by_check(services, folder):
    """Return how many lines of our code `rules check` runs, since a loop need not call anything."""
    documents = (
        "kind: call\nservice: {0}\nrules:\n- {{timeout: 2s}}\n",
        "kind: limit\nservice: {0}\nrules:\n- {{match: {{path: /a}}, rate: 5/s}}\n",
        (
            "kind: alarm\nservice: {0}\nrules:\n"
            "- {{name: errors, when: {{metric: error-ratio, above: 5%}}}}\n"
        ),
    )
    for number in range(services):
        (folder / f"s{number}.yaml").write_text("---\n".join(documents).format(f"s{number}"))
    lines = Counter()

    def count(frame, event, _argument):
        lines[event] += 1
        return count if frame.f_globals.get("__name__", "").startswith("ssgovern.") else None

    sys.settrace(count)
    try:
        result = CliRunner().invoke(check, [str(folder)], catch_exceptions=False)
    finally:
        sys.settrace(None)
    assert result.output.count("is valid") == 3 * services
    return lines["line"]


def test_checking_rules_compares_no_document_with_all_others(tmp_path):
    _, small, medium, large = (lines_run_by_check(size, tmp_path) for size in (1, 10, 20, 110))
    assert (large - medium) / 90 <= 1.01 * (medium - small) / 10
