"""Runs one step, and measures the CPU time of the command and of the node with its collector."""

import asyncio
import html
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from typing import Any, NamedTuple

import httpx

from benchmarks.company.servers import COMMAND
from benchmarks.timings.facts import facts_for
from benchmarks.timings.sample import Sample
from benchmarks.timings.steps import PLACEHOLDER, Step
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.console.query_cache import STILL_WAITING

_INCOMPLETE = (STILL_WAITING, "did not answer in time")
_LIVE = re.compile('data-live="([^"]+)"')
_COMMAND_S_MAX = 1_800.0
_IDLE_WINDOW_S, _IDLE_WINDOWS_MAX = 1.0, 20


class Timing(NamedTuple):
    """The cost of one run. The node's share excludes what it uses while idle."""

    command_s: float
    node_s: float
    wall_s: float
    fault: str = ""

    @property
    def cpu_s(self) -> float:
        return self.command_s + self.node_s


async def idle_share(sample: Sample) -> float:
    """Wait until the node has finished its work; return the share of a core that it then uses."""
    shares: list[float] = []
    for _ in range(_IDLE_WINDOWS_MAX):
        began_s, before_s = time.monotonic(), sample.cpu_s()
        await asyncio.sleep(_IDLE_WINDOW_S)
        shares.append((sample.cpu_s() - before_s) / (time.monotonic() - began_s))
        if len(shares) > 1 and max(shares[-2:]) < 0.05:
            break
    return min(shares)


async def timed(sample: Sample, step: Step, idle: float) -> Timing:
    """Run a step once. `idle` is the node's `idle_share`."""
    try:
        facts = await facts_for(sample, step.facts)
    except httpx.HTTPStatusError as error:
        return _unprepared(error.response.text)
    except subprocess.CalledProcessError as error:
        return _unprepared(error.stderr)
    except SsGovernError as error:
        return _unprepared(error.message)
    if step.entry_point.kind == "command":
        words = [_filled(word, facts) for word in shlex.split(step.arguments)]
        argv = [*COMMAND, *step.entry_point.name.split(), *map(str, words)]
        running = asyncio.to_thread(_run_command, sample, argv, step)
    else:
        running = _request(sample, step, facts)
    before_s, began_s = sample.cpu_s(), time.monotonic()
    command_s, fault = await running
    wall_s = time.monotonic() - began_s
    return Timing(command_s, max(sample.cpu_s() - before_s - idle * wall_s, 0), wall_s, fault)


def _unprepared(reason: str) -> Timing:
    return Timing(0, 0, 0, f"its preparation failed: {reason[:300]}")


def _filled(value: Any, facts: dict[str, object]) -> Any:
    match value:
        case str() if whole := PLACEHOLDER.fullmatch(value):
            return facts[whole[1]]
        case str():
            return PLACEHOLDER.sub(lambda found: str(facts[found[1]]), value)
        case dict():
            return {key: _filled(inner, facts) for key, inner in value.items()}
        case list():
            return [_filled(inner, facts) for inner in value]
        case _:
            return value


def _run_command(sample: Sample, argv: list[str], step: Step) -> tuple[float, str]:
    (typed := sample.directory / "input.txt").write_text(step.stdin)
    with typed.open("rb") as stdin, (log := sample.directory / "output.txt").open("wb") as output:
        process = subprocess.Popen(
            argv,
            cwd=sample.directory,
            env=sample.environment,
            stdin=stdin,
            stdout=output,
            stderr=output,
        )
    (deadline := threading.Timer(_COMMAND_S_MAX, os.kill, (process.pid, signal.SIGKILL))).start()
    _, status, usage = os.wait4(process.pid, 0)
    deadline.cancel()
    code = process.returncode = os.waitstatus_to_exitcode(status)
    said = log.read_text(errors="replace")
    is_finding = code == 1 and step.may_exit_1 and "Error: " not in said
    is_expected = is_finding or (code == 2 and step.may_exceed_limit and "more than" in said)
    fault = f"exit code {code}: {said[-300:].strip()}" if code and not is_expected else ""
    return usage.ru_utime + usage.ru_stime, fault


async def _request(sample: Sample, step: Step, facts: dict[str, object]) -> tuple[float, str]:
    """Send a step's request. A page that lacks its data is completed as in a browser."""
    method, is_page = step.entry_point.method, step.entry_point.kind == "page"
    fields: dict[str, Any] = {"params": _filled(step.query, facts)}
    if method != "GET" and (is_page or step.entry_point.has_body):
        fields["data" if is_page else "json"] = _filled(step.body, facts)
    headers = _filled(step.headers, facts) | {"x-ss-govern-console": "1"}
    path = _filled(step.path, facts)
    response = await sample.http.request(method, path, headers=headers, **fields)
    if response.is_error and not (step.may_exceed_limit and "limit_exceeded" in response.text):
        return 0, f"status {response.status_code}: {response.text[:300]}"
    text = response.text
    if is_page and STILL_WAITING in text and (live := _LIVE.search(text)):
        text = await _first_update(sample, html.unescape(live[1]))
    return 0, next((words for words in _INCOMPLETE if words in text), "")


async def _first_update(sample: Sample, url: str) -> str:
    """Return the first changes that a page's stream sends, which have the data that it lacked."""
    async with sample.http.stream("GET", url) as response:
        async for line in response.aiter_lines():
            if line.startswith("data:") and '"pieces"' in line:
                return line
    return STILL_WAITING
