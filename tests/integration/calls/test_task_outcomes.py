"""Each run of a Celery task is counted once, under its outcome."""

from __future__ import annotations

import os
import subprocess
import sys

PROGRAM = """
import celery, ssgovern
from celery import signals
from celery.app.trace import build_tracer
from opentelemetry.sdk.trace import TracerProvider
from ssgovern.sdk.calls.governor import governor_of

tracer, spans, traced = TracerProvider().get_tracer("test"), [], []

def instrument(name):
    # The handlers of OpenTelemetry's CeleryInstrumentor do the same.
    def start(**_):
        if name in traced:
            spans.append(tracer.start_as_current_span("run"))
            spans[-1].__enter__()
    def end(**_):
        if name in traced:
            spans.pop().__exit__(None, None, None)
    signals.task_prerun.connect(start, weak=False)
    signals.task_postrun.connect(end, weak=False)

instrument("before")
app = ssgovern.celery.govern(celery.Celery(broker="memory://"), service="worker")
instrument("after")

@app.task(bind=True, name="work", throws=(KeyError,))
def work(self, how):
    if how in ("wait", "retry"):
        raise self.retry(exc=OSError() if how == "retry" else None)
    if how in ("expected", "fail"):
        raise KeyError() if how == "expected" else ValueError()

for how in "ok", "wait", "retry", "expected", "fail", "before", "after":
    traced[:] = [how]
    request = {"id": how, "headers": {"ssg-caller": "web"}, "args": [how], "kwargs": {}}
    build_tracer("work", work, app=app)(how, [how], {}, request)
    counted = governor_of().counts.drain()
    print(how, *(f"{e.caller}>{e.callee}/{e.route} {e.calls}x{e.status_class}" for e in counted))
"""


def test_a_task_counts_under_its_outcome_unless_opentelemetry_traces_it() -> None:
    """OpenTelemetry's handlers may have been connected before or after those of `govern`."""
    environ = {**os.environ, "SS_GOVERN_OFFLINE": "1"}
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environ, text=True)
    classes = {"ok": 2, "wait": 2, "retry": 5, "expected": 4, "fail": 5}
    counted = [f"{how} web>worker/work 1x{status}" for how, status in classes.items()]
    assert output.splitlines() == [*counted, "before", "after"]
