"""The sources of a report's settings, log lines and samples."""

from __future__ import annotations

import gc
import logging
import os
import re
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry import trace
from support.call_cores import Ruled

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.calls.context import CURRENT
from ssgovern.sdk.calls.records.counts import CALLEE_SIDE, REFUSED, CallSeries, CallSpan
from ssgovern.sdk.calls.records.spans import RELATED_CALLS_MAX
from ssgovern.sdk.calls.records.state import GovernorState, OpenBreaker
from ssgovern.sdk.hooks.wsgi_middleware import serve
from ssgovern.sdk.telemetry.machine import MachineClaim, MachineSampler
from ssgovern.sdk.telemetry.messages import Measurement
from ssgovern.sdk.telemetry.process import ProcessSampler
from ssgovern.sdk.telemetry.rule_samples import RuleSampler
from ssgovern.sdk.telemetry.settings import (
    ReportSettings,
    read_environment,
    read_settings,
)
from ssgovern.server.node.config.load import _CLIENT_VARIABLES

NAMES = [field.name for field in fields(ReportSettings)]


def values_of(readings: list[Measurement]) -> dict[str, float]:
    return {
        " ".join([measurement.name, *(value for _, value in measurement.labels)]): measurement.value
        for measurement in readings
    }


# --- settings ------------------------------------------------------------------------------


def test_a_bad_variable_is_named_and_the_others_apply() -> None:
    """Values may be spelled in the usual ways, and nodes accept every variable."""
    given = {"": "Off", "_TRACE_SHARE": " 5% ", "_LOG_LEVEL": '"WARN"', "_LOG_SHARE": "nan"}
    changes, faults = read_environment({f"SS_GOVERN_REPORT{k}": v for k, v in given.items()})
    assert changes == {"enabled": False, "trace_share": 0.05, "log_level": logging.WARNING}
    assert [fault.split(":")[0] for fault in faults] == ["SS_GOVERN_REPORT_LOG_SHARE is ignored"]
    assert {f"SS_GOVERN_REPORT_{name.upper()}" for name in NAMES[1:]} <= _CLIENT_VARIABLES


@given(st.sampled_from(NAMES) | st.text(), st.text() | st.floats() | st.integers() | st.none())
def test_any_setting_is_usable_or_rejected(name: str, value: object) -> None:
    """No input raises another error, or gets a value out of range."""
    try:
        settings = ReportSettings().changed(read_settings({name: value}))
    except InvalidArgumentError:
        return
    assert 0 <= min(settings.trace_share, settings.log_share) <= 1
    assert settings.interval > 0 < settings.log_level


# --- spans ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("statuses", "own_status", "kept"),
    [
        ((200, 200), 200, []),
        ((200, 500, 200), 200, ["error", "related", "related", "related"]),
        ((200,) * 50, 500, ["related"] * RELATED_CALLS_MAX + ["error"]),
    ],
)
def test_a_request_and_its_calls_are_kept_together(
    statuses: tuple[int, ...], own_status: int, kept: list[str]
) -> None:
    """If one of them fails, each has one span, and the calls are children of the request."""
    ruled, spans = Ruled(), list[CallSpan]()
    ruled.counts.span_sink, ruled.counts.sample_share = spans.append, 0.0
    admission = ruled.admit()
    token = CURRENT.set(admission.context)
    for status in statuses:
        call = ruled.begin()
        call.answered(status)
        call.end()
    CURRENT.reset(token)
    admission.end(own_status)
    assert [span.kept for span in spans] == kept
    assert len({span.span_id for span in spans}) == len(spans)
    assert all(span.parent_id == spans[-1].span_id for span in spans[:-1])


@pytest.mark.parametrize("is_instrumented", [False, True])
def test_a_wsgi_request_has_one_span(is_instrumented: bool) -> None:
    """OpenTelemetry's span ends with the handler, before the request does."""
    ruled, spans = Ruled(), list[CallSpan]()
    ruled.counts.span_sink = spans.append
    theirs = trace.NonRecordingSpan(trace.SpanContext(1, 1, False))

    def app(_environ: Any, start_response: Any) -> list[bytes]:
        with trace.use_span(theirs if is_instrumented else trace.INVALID_SPAN):
            start_response("500 Oops", [])
        return []

    serve(ruled.guard, app, {"REQUEST_METHOD": "GET"}, lambda *_: None)
    assert (len(spans), ruled.counts.drain()[0].calls) == (0 if is_instrumented else 1, 1)


# --- samples -------------------------------------------------------------------------------


def linux_at(second: int, version: int) -> dict[str, str]:
    """Return the files of a container with two cores and 1,000 bytes, which uses half of both."""
    cpu = f"nr_periods {10 * second}\nnr_throttled {second}\n"
    files = {
        "proc/stat": f"cpu  {20 * second} 0 {5 * second} {70 * second} {5 * second} 0 0 0 9 0\n",
        "proc/meminfo": "MemTotal:  8 kB\nMemFree: 1 kB\nMemAvailable: 6 kB\n",
        "proc/mounts": "overlay / overlay rw 0 0\nfar:/x /proc nfs rw 0 0\n",
        "proc/diskstats": "".join(
            f"8 0 {name} 0 0 {second} 0 0 0 {2 * second} 0\n" for name in ("sda", "sda1", "dm-0")
        ),
        "sys/block/sda": "",
        "sys/block/dm-0": "",
        "proc/net/dev": "head\nhead\n"
        + "".join(f" {name}:{7 * second} 0 0 0 0 0 0 0 {second}\n" for name in ("lo", "eth0")),
        "proc/pressure/io": f"some avg10=0.00 total={250_000 * second}\nfull total=0\n",
    }
    cgroup = {
        1: {
            "cpu/cpu.cfs_quota_us": "200000\n",
            "cpu/cpu.cfs_period_us": "100000\n",
            "cpu/cpu.stat": cpu,
            "cpuacct/cpuacct.usage": f"{10**9 * second}\n",
            "memory/memory.limit_in_bytes": "1000\n",
            "memory/memory.usage_in_bytes": "900\n",
            "memory/memory.stat": "total_inactive_file 400\n",
        },
        2: {
            "cpu.max": "200000 100000\n",
            "cpu.stat": f"usage_usec {10**6 * second}\n{cpu}",
            "memory.max": "1000\n",
            "memory.current": "900\n",
            "memory.stat": "inactive_file 400\n",
        },
    }[version]
    return files | {f"sys/fs/cgroup/{name}": text for name, text in cgroup.items()}


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize("version", [1, 2])
def test_linux_is_read_from_its_files(tmp_path: Path, version: int) -> None:
    """Partitions, virtual devices and remote file systems are left out."""
    sampler = MachineSampler(tmp_path)
    for second in (10, 20):
        write(tmp_path, linux_at(second, version))
        found = values_of(sampler.read(second))
    expected = {
        "system.cpu.utilization": 0.25,
        "system.memory.usage": 2048,
        "system.disk.io write": 1024,
        "system.network.io receive": 7,
        "system.pressure io": 0.25,
        "container.cpu.limit": 2,
        "container.cpu.utilization": 0.5,
        "container.cpu.throttled": 0.1,
        "container.memory.utilization": 0.5,
    }
    assert {name: found[name] for name in expected} == expected
    assert [name for name in found if "filesystem.usage" in name] == ["system.filesystem.usage /"]


POD = f"/kubepods.slice/kubepods-pod1.slice/cri-containerd-{'5a' * 32}.scope"


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("own", "limited", "is_reported"),
    [
        pytest.param(POD, POD, True, id="privileged pod"),
        pytest.param(f"{POD}/system.slice/app.service", POD, True, id="with systemd inside"),
        pytest.param("/lxc.payload.web", "/lxc.payload.web", True, id="container without an id"),
        pytest.param(POD, "", True, id="only its own cgroup is mounted"),
        pytest.param("/", "", True, id="cgroup namespace"),
        pytest.param("/init.scope", "", True, id="cgroup namespace with systemd"),
        pytest.param(POD, "/kubepods.slice", False, id="only all pods together have a limit"),
        pytest.param("/system.slice/a.service", "/system.slice/a.service", False, id="host"),
    ],
)
def test_a_container_finds_its_own_cgroup(
    tmp_path: Path, version: int, own: str, limited: str, is_reported: bool
) -> None:
    """The limits are those of the process's container, wherever in the tree its cgroup is."""
    files = {
        re.sub(r"^(sys/fs/cgroup.*)/", rf"\1{limited}/", name): text
        for name, text in linux_at(1, version).items()
    }
    lines = [f"4:memory:{own}", f"3:cpu,cpuacct:{own}", "0::/"] if version == 1 else [f"0::{own}"]
    write(tmp_path, files | {"proc/self/cgroup": "\n".join(lines)})
    found = values_of(MachineSampler(tmp_path).read(1.0))
    limits = found.get("container.cpu.limit"), found.get("container.memory.limit")
    assert limits == ((2, 1000) if is_reported else (None, None))


@given(st.sampled_from(sorted(linux_at(1, 2))), st.text("0 -:\nmax\\7é", max_size=30))
def test_a_strange_file_costs_only_its_samples(tmp_path: Path, name: str, text: str) -> None:
    """No content makes the sampler fail."""
    write(tmp_path, linux_at(1, 2) | {name: text})
    found = values_of(MachineSampler(tmp_path).read(1.0))
    assert "system.memory.usage" in found or "container.memory.usage" in found


def test_other_systems_are_read_by_psutil(tmp_path: Path) -> None:
    """Without `/proc`, the same names are reported."""
    sampler = MachineSampler(tmp_path)
    sampler.read(0.0)
    assert {"system.memory.usage", "system.network.io receive"} <= values_of(
        sampler.read(1.0)
    ).keys()


def test_one_process_reports_the_machine() -> None:
    """Another one takes over when it ends."""
    first, second, scope = MachineClaim(), MachineClaim(), os.urandom(8).hex()
    assert [claim.acquire(scope) for claim in (first, second, first)] == [True, False, True]
    first.release()
    assert second.acquire(scope)
    second.release()


def test_collections_are_timed_only_while_it_is_on() -> None:
    """It leaves no callback behind."""
    sampler, callbacks = ProcessSampler(), list(gc.callbacks)
    sampler.switch(on=True)
    gc.collect(0)
    sampler.switch(on=False)
    found = values_of(sampler.read())
    assert gc.callbacks == callbacks
    assert found["cpython.gc.pause.max"] > 0
    assert 0 < found["process.open_file_descriptor.count"] < found["process.memory.usage"]


def test_rule_samples_fall_to_zero_and_then_end() -> None:
    """An alarm sees a breaker close, and series do not pile up."""
    sampler = RuleSampler()
    sampler.note_load(0.5)
    sampler.note_load(1.0)
    refused = CallSeries("", "web", "/", "GET", REFUSED, "", "", CALLEE_SIDE, {-100: 30})
    state = GovernorState((), (), (OpenBreaker("db", "r", "service", "", 1.0),), (), ())
    found = values_of(
        sampler.read([refused, refused._replace(status_class=2, cells={0: 20})], state, 10.0)
    )
    assert found == {
        "process.calls.refused callee web": 3.0,
        "process.calls.in_flight": pytest.approx(2.0, rel=0.025),
        "process.breakers.open db": 1,
        "process.load": 0.75,
    }
    later = [values_of(sampler.read([], None, 10.0)) for _ in range(7)]
    assert (set(later[0].values()), len(later[0]), later[-1]) == ({0.0}, 3, {})
