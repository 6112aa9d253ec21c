"""Explains a failed call to a name that the registry does not know, and names similar services.

The registry is asked only after such a call has failed, so a host that works costs nothing.
Invariants: a name is asked about, and logged, once in `REMEMBERED_S`; a call waits `PATIENCE_S` at
most.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import Iterable
from concurrent.futures import Future, wait
from functools import partial
lazy from difflib import get_close_matches

from ssgovern.errors import PermissionDeniedError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.calls.context import monotonic_s
from ssgovern.sdk.calls.names import GROUP_SEPARATOR, CalledName, parse_name
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules import limits

_logger = logging.getLogger("ssgovern.calls")

PATIENCE_S = 1.0
REMEMBERED_S = 60.0
GATEWAY_STATUSES = (502, 503)
"""The statuses with which a proxy, or gRPC, reports a name that it cannot reach."""
_SIMILAR_MAX = 3


class UnknownNames:
    """The explanations of one governor. Any thread may use it."""

    def __init__(self, link: RegistryLink) -> None:
        self.registry: Registry | None = None
        """The governor's client, once it is open."""
        self._link = link
        self._lock = threading.Lock()
        self._asked: dict[str, tuple[float, Future[str]]] = {}

    async def explain(self, host: str) -> str:
        """Return a sentence for the error of a call to `host`; "" if there is nothing to add."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                return await asyncio.wrap_future(self._ask(host))
        return ""

    def explain_blocking(self, host: str) -> str:
        """Like `explain`, from a thread."""
        answer = self._ask(host)
        wait([answer], 0.0 if self._link.is_own_thread else PATIENCE_S)
        return answer.result() if answer.done() else ""

    def warn_soon(self, host: str) -> None:
        """Log the explanation without waiting for it."""
        self._ask(host)

    def _ask(self, host: str) -> Future[str]:
        now_s = monotonic_s()
        with self._lock:
            asked = self._asked.get(host)
            if asked is not None and now_s - asked[0] < REMEMBERED_S:
                return asked[1]
            if len(self._asked) >= limits.EXTERNAL_HOSTS_MAX:
                self._asked.clear()
            answer: Future[str] = Future()
            # A running future cannot be cancelled by one of the calls that wait for it.
            answer.set_running_or_notify_cancel()
            self._asked[host] = now_s, answer
        name = parse_name(host)
        if self.registry is None or not name.service:
            answer.set_result("")
        else:
            work = partial(self._answer, self.registry, name, answer)
            self._link.soon(self._link.spawn, work, f"names like {host}")
        return answer

    async def _answer(self, registry: Registry, name: CalledName, answer: Future[str]) -> None:
        text, is_new = "", True
        try:
            watches = registry.capability("rules").watches
            if obstacle := watches.obstacle:
                text = _unanswered(name, obstacle)
            else:
                # The list omits a service that the client may not read; this raises for it.
                await registry.get(name.service, group=name.group, timeout=PATIENCE_S)
                listed = await registry.services(timeout=PATIENCE_S)
                text = unknown_text(name, registry.namespace, (service.key for service in listed))
        except PermissionDeniedError as error:
            text, is_new = _unanswered(name, error.message), watches.note_refusal(error.message)
        except SsGovernError as error:
            text = _unanswered(name, error.message)
        finally:
            if text and is_new:
                _logger.warning("%s", text)
            answer.set_result(text)


def unknown_text(name: CalledName, namespace: str, known: Iterable[ServiceKey]) -> str:
    """Say that the registry does not know a name. A host on the internet needs no such remark."""
    by_spelling: dict[str, list[ServiceKey]] = {}
    for key in known:
        if (key.group, key.service) == (name.group, name.service):
            return ""
        by_spelling.setdefault(key.service.lower(), []).append(key)
    spellings = get_close_matches(name.service.lower(), by_spelling, _SIMILAR_MAX, cutoff=0.7)
    if "." in name.service and (first := name.service.partition(".")[0]) in by_spelling:
        spellings = list(dict.fromkeys([first, *spellings]))
    similar = [_written(key) for spelling in spellings for key in by_spelling[spelling]][
        :_SIMILAR_MAX
    ]
    if not similar and name.form != "label":
        return ""
    text = (
        f"the registry has no instance of {name.service!r} in the namespace {namespace} and the "
        f"group {name.group}, so the call went to DNS"
    )
    if not similar:
        return f"{text}; `ss-govern services` lists the names that it knows"
    text += f"; did you mean {' or '.join(map(repr, similar))}?"
    if not similar[0].islower() or GROUP_SEPARATOR in similar[0]:
        text += f" A URL cannot spell that: pass services={ ({name.service: similar[0]}) }"
    return text


def _written(key: ServiceKey) -> str:
    return key.service if key.group == DEFAULT_GROUP else key.group + GROUP_SEPARATOR + key.service


def _unanswered(name: CalledName, reason: str) -> str:
    if name.form != "label":
        return ""
    return f"the registry could not look up {name.service!r} ({reason}), so the call went to DNS"
