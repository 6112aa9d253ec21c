"""Roll out a zoo of releases with real processes: `make zoo`.

Each service gets 10 calls a second. The thresholds are the defaults, and only the times are
shorter; the first Spring release has every default. The exit code is 1 if a release ends otherwise
than `releases.py` expects. Spring needs Maven and a JDK.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import logging
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp

import ssgovern
from benchmarks.harness.contender import free_port
from benchmarks.zoo.place import COMMAND, ROOT, Place, stop, until
from benchmarks.zoo.releases import RELEASES, SPRING_RELEASES, Release

_RATE = 10
_QUICKLY = {"step_s": 30, "watch_s": 30, "ready_s": 120, "grace_s": 2}
_LONGEST_S, _OPEN_S = 900, 1_860
_AGENT = "io.opentelemetry.javaagent:opentelemetry-javaagent:2.34.0"
_BUILT = ROOT / ".bench/zoo"
_SAMPLERS = {
    "spring": "parentbased_always_on",
    "traced": "always_on",
    "heap": "parentbased_always_on",
}
"""The fronts with Spring. `parentbased_always_on` is OpenTelemetry's default."""
_BREAKER = "{failure: {slower-than: 1s}, open-when: {in-a-row: 3}}"
_EXPORTS = {"rare-route": 0.03, "lost-route": 0.03, "slow-route": 0.2}
"""For some releases, the share of the calls that go to a second route."""
_OUTAGES = {"outage": ("outage", 30), "caller-outage": ("caller-outage-caller", 60)}
"""For some releases, the service that fails from the second step on, and for how many seconds."""
_UNROLLED = "unrolled", "unrolled-bad", "caller-unrolled", "otel-bad"
_Start = Callable[[], subprocess.Popen[bytes]]


class Ending(NamedTuple):
    """How a rollout ended."""

    release: Release
    state: str
    strikes: list[str]
    first_s: float
    """From the first share to the first strike."""
    harmed: int

    @property
    def is_expected(self) -> bool:
        # Only a page that is loading when the last step begins may lose its script.
        if self.release.name == "front-end" and self.harmed > 2:
            return False
        is_bad = self.release.kind == "caught"
        return self.state in (
            ("reverting", "worse", "caller worse") if is_bad else ("retiring", "no-worse")
        )

    def __str__(self) -> str:
        what = {"reverting": "rolled back", "retiring": "promoted"}.get(self.state, self.state)
        strikes = f"{', '.join(self.strikes)}; first after {self.first_s:.0f} s" * bool(
            self.strikes
        )
        mark = "" if self.is_expected else "  UNEXPECTED"
        return f"{self.release.name:17}{what:13}{self.harmed:5} harmed  {strikes}{mark}"


class Users:
    """The callers of one service. A call is harmed unless its body is `right`, or at a time-out."""

    def __init__(self, http: aiohttp.ClientSession, url: str, release: str) -> None:
        self._http, self._url, self._release = http, url, release
        self.calls = self.harmed = 0
        self._cookies = [""] * 40

    def of(self, neighbour: str) -> Users:
        """Return the users of this service's `caller`, or of the other `reader` of its item."""
        return Users(self._http, f"{self._url}-{neighbour}", "")

    async def _load_page(self) -> None:
        browser = random.randrange(len(self._cookies))
        headers = {"accept": "text/html", "cookie": self._cookies[browser]}
        async with self._http.get(f"{self._url}/page", headers=headers) as page:
            cookie = page.headers.get("set-cookie", headers["cookie"]).partition(";")[0]
            self._cookies[browser], path = cookie, await page.text() if page.ok else "/none.js"
        async with self._http.get(self._url + path, headers={"cookie": cookie}) as script:
            self.harmed += await script.read() != b"right"

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(4 * (self._release == "deadlocks")):
                tasks.create_task(self._one_after_another())
            while self._release != "deadlocks":
                await asyncio.sleep(random.expovariate(_RATE))
                tasks.create_task(self._call())

    async def _one_after_another(self) -> None:
        while True:
            self.harmed += 1
            is_right = await self._get(f"/items/{random.randrange(1000)}", None)
            self.harmed -= is_right
            await asyncio.sleep(0.3)

    async def _call(self) -> None:
        draw, path = random.random(), f"/items/{random.randrange(1000)}"
        if self._release == "front-end":
            await self._load_page()
            return
        if self._release == "long-polls" and draw < 0.13:
            await (self._get("/poll", 5) if draw < 0.03 else self._get(path, 0.05))
            return
        if draw < 0.2:
            path = {"new-endpoint": "/new", "scanned": "/.env"}.get(self._release, path)
        if draw < _EXPORTS.get(self._release, 0):
            path = "/export"
        method = "POST" if self._release == "refuses-posts" and draw < 0.07 else "GET"
        is_right = await self._get(path, 2, method)
        self.calls += 1
        self.harmed += not is_right

    async def _get(self, path: str, patience_s: float | None, method: str = "GET") -> bool:
        with suppress(aiohttp.ClientError, TimeoutError):
            async with (
                asyncio.timeout(patience_s),
                self._http.request(method, self._url + path, allow_redirects=False) as answer,
            ):
                return await answer.read() == b"right" or answer.status == 304
        return False


async def _roll_out(
    place: Place, service: str, release: Release, users: Users, start: _Start, **plan: Any
) -> Ending:
    """Roll out one version under a supervisor that restarts it."""
    harmed, deadline_s = users.harmed, time.monotonic() + _LONGEST_S
    async with place.starting:
        await place.post("/rollouts/default", service=service, **plan)
        process, found = start(), await place.rollout(service)
        await asyncio.sleep(3)
    down, down_s = _OUTAGES.get(release.name, (service, 0))
    outage = place.folder / f"{down}.outage"
    while found["state"] not in ("done", "rolled-back") and time.monotonic() < deadline_s:
        await asyncio.sleep(3)
        process = process if process.poll() is None else start()
        found = await place.rollout(service)
        shifts_ms = [event["time_ms"] for event in found["events"] if event["percent"] == 25]
        if found["waits_for"] == "winner":
            break
        outage.unlink(missing_ok=True)
        if shifts_ms and time.time() < shifts_ms[0] / 1000 + down_s:
            outage.touch()
    if release.name == "fails" and found["state"] == "rolled-back":
        await asyncio.to_thread(stop, process)
        await until(lambda: _is_tidy(place, service))
        process, calls = start(), users.calls
        await until(lambda: place.runs(service, plan["to"]))
        await until(lambda: _holds(users.calls > calls + 20 * _RATE))
    harmed = users.harmed - harmed
    if found["state"] != "done" or service != "spring":
        await asyncio.to_thread(stop, process)
    events = found["events"]
    strikes = [
        event for event in events if event["sign"] or event["state"] in ("withdrawn", "reverting")
    ]
    shifted_ms = next(
        (event["time_ms"] for event in events if event["percent"]), found["started_ms"]
    )
    verdicts = (event["state"] for event in events if event["state"] in ("retiring", "reverting"))
    return Ending(
        release,
        "not judged" if found["unjudged"] else next(verdicts, "undecided"),
        [
            strike["caller"]["route"] if strike["caller"] else strike["sign"] or strike["cause"]
            for strike in strikes
        ],
        (strikes[0]["time_ms"] - shifted_ms) / 1000 if strikes else 0,
        harmed,
    )


async def _publish_shared_item(place: Place, reader: str) -> None:
    async with ssgovern.connect(place.address, cache_dir=None, timeout=60) as registry:
        await registry.configuration.publish("shared.json", '{"breaks": ""}')
        content, nobody = f'{{"breaks": "{reader}"}}', ssgovern.Audience(names=("nobody",))
        await registry.configuration.publish("shared.json", content, audience=nobody)


async def _verdict(place: Place, service: str, earlier: str = "judging") -> str:
    """Wait for the next verdict on a deployment without a rollout."""
    while True:
        await asyncio.sleep(20)
        listed = await place.get(f"/api/v1/system-changes?service={service}&since=1h")
        for change in listed.get("changes", ()):
            if change["id"].endswith("#v2") and change["verdict"] not in ("", earlier):
                print(f"{service}: {change['verdict_text']}", flush=True)
                return (
                    "caller worse"
                    if "but a caller" in change["verdict_text"]
                    else str(change["verdict"])
                )


async def _holds(condition: bool) -> bool:
    return condition


async def _is_tidy(place: Place, service: str) -> bool:
    return bool((await place.rollout(service))["is_tidy"])


async def _scan(place: Place, ports: Sequence[int]) -> None:
    while True:
        await asyncio.sleep(0.5)
        for port in ports:
            with suppress(aiohttp.ClientError):
                await (await place.http.get(f"http://127.0.0.1:{port}/wp-admin")).read()


async def _worker(place: Place, release: Release) -> Ending:
    def start(version: str) -> subprocess.Popen[bytes]:
        program = sys.executable, "-m", "benchmarks.zoo.worker"
        return place.start(f"{release.name}.{version}", *program, release.name, version)

    old, sender = start("v1"), start("sender")
    await asyncio.sleep(60)
    await asyncio.to_thread(stop, old)
    new = start("v2")
    verdict = await _verdict(place, release.name)
    for process in (sender, new):
        await asyncio.to_thread(stop, process)
    failed = (place.folder / f"{release.name}.v2.log").read_text().count("raised unexpected")
    print(ending := Ending(release, verdict, [], 0, failed), flush=True)
    return ending


async def _python(place: Place, service: str, release: Release, users: Users) -> Ending:
    if release.name.startswith("worker"):
        return await _worker(place, release)
    ports = {"v1": free_port(), "v2": free_port()}

    def start(version: str, name: str = service) -> subprocess.Popen[bytes]:
        program = sys.executable, "-m", "benchmarks.zoo.service"
        port = ports[version] if name == service else free_port()
        return place.start(f"{name}.{version}", *program, name, release.name, version, port)

    async def replace_old() -> None:
        await until(lambda: place.runs(service, port=ports["v2"]))
        await asyncio.sleep(5)
        await asyncio.to_thread(stop, old)

    if release.name == "shared-item":
        await _publish_shared_item(place, f"{service}-reader")
    async with place.starting:
        old = start("v1")
        await until(lambda: place.runs(service, port=ports["v1"]))
        if release.name.startswith("caller-"):
            start("v1", f"{service}-caller")
            await until(lambda: place.runs(f"{service}-caller", "v1"))
            users = users.of("caller")
    async with asyncio.TaskGroup() as tasks:
        calling = [tasks.create_task(users.run())]
        if release.name == "scanned":
            calling.append(tasks.create_task(_scan(place, [*ports.values()])))
        new: _Start = partial(start, "v2")
        plan: dict[str, Any] = {"to": "v2", **_QUICKLY}
        if release.name == "shared-item":
            new = itertools.repeat(start("v1", f"{service}-reader")).__next__
            await until(lambda: place.runs(f"{service}-reader", "v1"))
            users, plan = users.of("reader"), {"config": "shared.json", "steps": [100], **_QUICKLY}
            calling.append(tasks.create_task(users.run()))
        await asyncio.sleep(20)
        if release.name == "caller-deploys":
            asyncio.get_running_loop().call_later(15, start, "v2", f"{service}-caller")
        elif release.name.startswith("in-place"):
            tasks.create_task(replace_old())
        elif release.name in ("deployed-bad", *_UNROLLED):
            new = itertools.repeat(new()).__next__
            await replace_old()
        if release.name in _UNROLLED:
            ending = Ending(release, await _verdict(place, service), [], 0, users.harmed)
        else:
            ending = await _roll_out(place, service, release, users, new, **plan)
        for task in calling:
            task.cancel()
    await asyncio.to_thread(stop, old)
    print(ending, flush=True)
    return ending


def _start_jvm(
    place: Place, service: str, sampler: str, gc: str, version: str, *arguments: str
) -> subprocess.Popen[bytes]:
    port = free_port()
    run = "run", service, "--host", "127.0.0.1", "--port", port, "--version", version
    java = "java", "-XX:TieredStopAtLevel=1", f"-XX:+Use{gc}GC", "-Xmx300m"
    agent = f"-javaagent:{_BUILT}/opentelemetry-javaagent.jar"
    path = f"{_BUILT}/target/classes:{_BUILT}/target/dependency/*"
    settings = f"--server.port={port}", "--server.address=127.0.0.1", *arguments
    return place.start(
        f"{service}.{version}",
        *(*COMMAND, *run, "--", *java, agent, "-cp", path, "zoo.Notices", *settings),
        OTEL_RESOURCE_ATTRIBUTES=f"service.name={service},service.version={version}",
        OTEL_TRACES_SAMPLER=sampler,
    )


async def _deploy_jvm(place: Place, release: Release, users: Users, gc: str) -> Ending:
    """Replace a JVM without a rollout, and follow its verdict for as long as that is open."""
    service, start = release.name, partial(_start_jvm, place, release.name, _SAMPLERS["heap"], gc)
    old = start("v1")
    await until(lambda: place.runs(service, "v1"))
    async with asyncio.TaskGroup() as tasks:
        calling = tasks.create_task(users.run())
        await asyncio.sleep(90)
        new = start("v2", *release.arguments)
        await until(lambda: place.runs(service, "v2"))
        started_s = time.monotonic()
        await asyncio.to_thread(stop, old)
        first = verdict = await _verdict(place, service)
        harmed = users.harmed
        with suppress(TimeoutError):
            async with asyncio.timeout(started_s + _OPEN_S - time.monotonic()):
                verdict = first if first == "worse" else await _verdict(place, service, first)
        calling.cancel()
    if "OutOfMemoryError" in (place.folder / f"{service}.v2.log").read_text():
        verdict = "heap full"
    late = [f"was {first}"] if verdict != first else []
    ending = Ending(release, verdict, late, time.monotonic() - started_s, users.harmed - harmed)
    await asyncio.to_thread(stop, new)
    print(ending, flush=True)
    return ending


async def _spring(
    place: Place, releases: Sequence[Release], users: Users, sampler: str
) -> list[Ending]:
    """Roll out one release after another, since each takes a JVM."""
    start = partial(_start_jvm, place, "spring", sampler, "Serial")
    start("v1")
    await until(lambda: place.runs("spring", "v1"))
    endings = []
    async with asyncio.TaskGroup() as tasks:
        calling = tasks.create_task(users.run())
        await asyncio.sleep(20)
        for release in releases:
            new = partial(start, release.name, *release.arguments)
            plan = {} if release.name == "sql-200" else _QUICKLY | {"ready_s": 600}
            # Exceptions in a cold JVM are slow too, which would hide whether the SQL is noticed.
            ignored = {"ignore": ["slow"] * (release.name == "sql-quiet")}
            endings.append(
                await _roll_out(
                    place, "spring", release, users, new, to=release.name, **plan, **ignored
                )
            )
            print(endings[-1], flush=True)
        calling.cancel()
    return endings


def _build_spring() -> None:
    shutil.copytree(Path(__file__).with_name("spring"), _BUILT, dirs_exist_ok=True)
    copy = f"-Dartifact={_AGENT}", "-DoutputDirectory=.", "-Dmdep.stripVersion"
    for goals in (("compile", "dependency:copy-dependencies"), ("dependency:copy", *copy)):
        subprocess.run(["mvn", "-q", "-B", *goals], cwd=_BUILT, check=True)


async def _front(front: str, only: str, folder: Path, gc: str) -> list[Ending]:
    """Run the releases behind the SDK, behind the gateway, or as Spring behind the gateway."""
    releases = [
        release for release in SPRING_RELEASES.get(front, RELEASES) if re.search(only, release.name)
    ]
    releases = [release for release in releases if (front, release.name) != ("sdk", "front-end")]
    services = (
        ["spring"] if front in ("spring", "traced") else [release.name for release in releases]
    )
    services += [
        "shared-item-reader",
        *(f"{service}-caller" for service in services if service.startswith("caller-")),
    ]
    unlimited = aiohttp.ClientTimeout()
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0), timeout=unlimited
    ) as http:
        place = Place(folder, http)
        try:
            await until(lambda: place.get("/api/v1/telemetry/status"))
            entries = [
                f"{{match: {{path: /{service}/*}}, strip: /{service}, forward: {service}}}"
                for service in services
            ]
            for rules in (
                f"{{kind: entry, service: gateway, rules: [{', '.join(entries)}]}}",
                f"{{kind: breaker, service: trips-breaker, rules: [{_BREAKER}]}}",
            ):
                await place.post("/rules/default", content=rules)
            if front == "sdk":
                async with (
                    ssgovern.connect(place.address, client_name="web", cache_dir=None) as registry,
                    ssgovern.aiohttp.session(registry, timeout=unlimited) as governed,
                ):
                    return await _side_by_side(place, releases, governed, "http://")
            port = free_port()
            place.start("gateway", *COMMAND, "gateway", "--port", port, "--concurrency", 1)
            await until(lambda: _holds("serves" in (folder / "gateway.log").read_text()))
            url = f"http://127.0.0.1:{port}/"
            if front == "heap":
                return await asyncio.gather(
                    *(
                        _deploy_jvm(place, release, Users(http, url + release.name, ""), gc)
                        for release in releases
                    )
                )
            if front in _SAMPLERS:
                users = Users(http, f"{url}spring", "")
                return await _spring(place, releases, users, _SAMPLERS[front])
            return await _side_by_side(place, releases, http, url)
        finally:
            place.close()


def _side_by_side(
    place: Place, releases: Sequence[Release], http: aiohttp.ClientSession, url: str
) -> Awaitable[list[Ending]]:
    return asyncio.gather(
        *(
            _python(place, release.name, release, Users(http, url + release.name, release.name))
            for release in releases
        )
    )


def main() -> int:
    fronts = ["sdk", "gateway", *_SAMPLERS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--fronts", nargs="+", choices=fronts, default=fronts)
    parser.add_argument("--only", default="", help="the releases whose names match this")
    parser.add_argument("--gc", default="G1", help="the JVM's collector in `heap`, such as Serial")
    arguments = parser.parse_args()
    logging.getLogger("ssgovern").setLevel(logging.ERROR)
    if _SAMPLERS.keys() & arguments.fronts:
        _build_spring()
    is_expected = True
    for front in arguments.fronts:
        # Envoy's sockets need a short path.
        folder = Path(tempfile.mkdtemp(prefix="zoo"))
        print(f"==> zoo: {front}, in {folder}", flush=True)
        endings = asyncio.run(_front(front, arguments.only, folder, arguments.gc))
        if all(ending.is_expected for ending in endings):
            shutil.rmtree(folder)
        else:
            is_expected = False
    return 0 if is_expected else 1


if __name__ == "__main__":
    sys.exit(main())
