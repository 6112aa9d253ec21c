"""Passes the lane, the trace and the caller from the code that queues a Celery task to that task.

app = Celery("shop")
ssgovern.celery.govern(app, service="shop-worker", version="v1")
"""

from __future__ import annotations

from contextlib import ExitStack
from importlib import import_module
from typing import Any
from weakref import WeakKeyDictionary

from ssgovern.model import check_name
from ssgovern.sdk.calls.context import CURRENT, opentelemetry_parent
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.calls.guard import Admission
from ssgovern.sdk.calls.records.counts import TASK_METHOD
from ssgovern.sdk.hooks.messages import (
    TRAVELLING,
    carried_by,
    message_context,
    message_headers,
)
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.sdk.telemetry.reporter import flush_reports

__all__ = ["govern"]


_signals = import_module("celery.signals")
_services: WeakKeyDictionary[Any, str] = WeakKeyDictionary()
_versions: WeakKeyDictionary[Any, str] = WeakKeyDictionary()
_RUNNING = "ssgovern_running"


def govern[App](app: App, *, service: str = "", version: str = "") -> App:
    """Run an application's tasks in the context of the request that queued them; return `app`.

    Call it where the application is created, so that both the sender and the worker run it.
    `service` names the worker in its calls and logs, and each task is counted as a call of that
    service. A worker is not registered, and no rule limits a task. With a `version`, each
    deployment of the worker is listed, and judged by its tasks.
    """
    if service:
        check_name("service", service)
    elif version:
        raise TypeError("govern() needs the service whose version this is")
    _services[app], _versions[app] = service, version
    _signals.before_task_publish.connect(_on_publish)
    _signals.worker_init.connect(_on_worker_started)
    _signals.worker_ready.connect(_on_worker_ready)
    _signals.worker_process_shutdown.connect(_on_process_ended)
    _signals.task_prerun.connect(_on_task_started)
    _signals.task_postrun.connect(_on_task_ended)
    _signals.task_failure.connect(_on_task_failed)
    return app


def _on_publish(headers: dict[str, Any] | None = None, **_: object) -> None:
    if headers is not None:
        # A task that is retried keeps the headers of its first sender.
        headers.update({**message_headers(), **headers})


def _on_worker_started(sender: Any, **_: object) -> None:
    if service := _services.get(sender.app):
        governor_of().identify(service, {"version": _versions[sender.app]})


def _on_worker_ready(sender: Any, **_: object) -> None:
    # The main process runs no task, but it logs the tasks that were killed or timed out.
    if _services.get(sender.app):
        governor_of().start_reporting()


def _on_process_ended(**_: object) -> None:
    # A process of the pool ends without `atexit`.
    flush_reports()


def _on_task_started(task: Any, **_: object) -> None:
    request = task.request
    # An eager task runs inside its sender, whose context it already has.
    if task.app not in _services or request.is_eager:
        return
    sent, service, stack = request.headers or {}, _services[task.app], ExitStack()
    headers = {name: sent.get(name) or request.get(name) for name in TRAVELLING}
    admission = None
    if service:
        # Each process of the pool reports for itself, and its task may log before any call.
        governor_of().start_reporting()
    if service and opentelemetry_parent() is None:
        admission = _admit(service, headers)
        stack.callback(CURRENT.reset, CURRENT.set(admission.context))
    else:
        stack.enter_context(message_context(headers, service=service))
    setattr(request, _RUNNING, (stack, admission))


def _on_task_ended(task: Any, state: str | None = None, retval: object = None, **_: object) -> None:
    if (running := vars(task.request).pop(_RUNNING, None)) is None:
        return
    stack, admission = running
    with stack:
        # OpenTelemetry's `CeleryInstrumentor` counts the task itself. Its span is current either
        # here or at the task's start, depending on whose signal handlers were connected first.
        if admission is not None and opentelemetry_parent() is None:
            admission.end(_status_of(task, state, retval), task.name)


def _on_task_failed(sender: Any, **_: object) -> None:
    # The main process sends this signal for a task whose own process has died.
    service, request = _services.get(sender.app), sender.request
    if service and not request.is_eager and _RUNNING not in vars(request):
        _admit(service, {}).end(500, sender.name)


def _admit(service: str, headers: dict[str, Any]) -> Admission:
    guard = governor_of().counting_guard(service)
    return guard.admit(PlainRequest(method=TASK_METHOD), carried_by(headers))


def _status_of(task: Any, state: str | None, retval: object) -> int:
    """Return the HTTP status that stands for a task's outcome in the counts."""
    if state == "RETRY":
        # Without an exception, the task only waits for something.
        return 200 if getattr(retval, "exc", None) is None else 500
    if state == "FAILURE" and isinstance(retval, tuple(task.throws)):
        return 400
    return 200 if state in ("SUCCESS", "IGNORED") else 500
