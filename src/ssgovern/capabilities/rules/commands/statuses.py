"""Prints whether rules are enforced."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence

import click

from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.cli.output import visible
from ssgovern.sdk.rules.language.model import RuleDocument

NOT_ENFORCED = "not-enforced"
"""A rule's status, and the code by which `rules apply --wait` accepts it."""

_CONFIRM_S = 3.0
"""The time that any process gets to confirm a change, after a wait for our own clients."""
_RELEASE_S = 3.0
"""The further time in which an ended rollout gives a changed route its calls back."""
_PAUSE_S = 0.25
_RULES_MAX = 5
_ALIKE_MAX, _EXAMPLES = 5, 2
"""If more documents than this share a status and its causes, only examples are printed."""


async def statuses_after_change(
    store: RuleStore, documents: Sequence[RuleDocument], *, is_waited_for: bool, until_s: float
) -> list[RuleStatus]:
    """Return the statuses of changed rules: as they are after a wait, or else as they will be.

    A wait includes Sentinel's data sources and a collector that is starting, until the monotonic
    time `until_s`.
    """
    deadline_s = time.monotonic() + _CONFIRM_S
    while True:
        survey = RuleSurvey(store, time.time())
        found = await survey.of_documents(documents, is_delivered=is_waited_for)
        causes = {shortfall.cause for status in found for shortfall in status.shortfalls}
        awaited = causes & {"overridden", "collector-down"} if is_waited_for else set()
        is_behind = "behind" in causes or awaited
        is_slow = "collector-down" in awaited or unread_by_sentinel(found)
        ends_s = max(deadline_s, until_s) if is_slow else deadline_s
        ends_s += _RELEASE_S if "overridden" in causes else 0.0
        if not is_behind or time.monotonic() > ends_s:
            return found
        await asyncio.sleep(_PAUSE_S)


def unread_by_sentinel(statuses: Iterable[RuleStatus]) -> dict[str, str]:
    """Return the title of each document that a connected data source lacks, with the reason."""
    return {
        status.rule.partition("#")[
            0
        ]: f"Sentinel in {shortfall.named} has not read {shortfall.detail}"
        for status in statuses
        for shortfall in status.shortfalls
        if shortfall.cause == "behind" and shortfall.detail
    }


def unenforced(statuses: Iterable[RuleStatus]) -> dict[str, str]:
    """Return the title of each document with a rule that running programs ignore, and why."""
    return {
        status.rule.partition("#")[0]: (
            f"no running program enforces {status.rule}. It is published; if you intend it for"
            f" later, add --accept {NOT_ENFORCED}"
        )
        for status in statuses
        if status.status == NOT_ENFORCED
    }


def print_after_change(statuses: Iterable[RuleStatus], *, is_waited_for: bool) -> None:
    """Warn of the rules that some process does not enforce. Only a wait can confirm the others."""
    statuses = list(statuses)
    _print_examples((status for status in statuses if status.is_faulty), is_warning=True)
    rest = (status for status in statuses if not status.is_faulty)
    _print_examples(
        status for status in rest if is_waited_for or (status.shortfalls and not status.is_idle)
    )


def _print_examples(statuses: Iterable[RuleStatus], *, is_warning: bool = False) -> None:
    alike: dict[tuple[str, frozenset[str]], list[RuleStatus]] = {}
    for status in statuses:
        alike.setdefault(
            (status.words, frozenset(shortfall.cause for shortfall in status.shortfalls)), []
        ).append(status)
    for (words, _), some in alike.items():
        is_few = len({status.rule.partition("#")[0] for status in some}) <= _ALIKE_MAX
        print_statuses(some if is_few else some[:_EXAMPLES], is_warning=is_warning)
        if not is_few:
            more = f"{len(some) - _EXAMPLES} more rules are {words} likewise: --json lists them all"
            click.echo(f"warning: {more}" if is_warning else more, err=is_warning)


def print_statuses(statuses: Iterable[RuleStatus], *, is_warning: bool = False) -> None:
    """Print each status with its reasons. Rules of a document with the same one share a line."""
    groups: dict[tuple[str, RuleStatus], list[str]] = {}
    for rule_status in statuses:
        groups.setdefault(
            (rule_status.rule.partition("#")[0], rule_status._replace(rule="")), []
        ).append(rule_status.rule)
    for (title, status), rules in groups.items():
        names = ", ".join(rule.partition("#")[2] for rule in rules[:_RULES_MAX])
        more = f" (+{len(rules) - _RULES_MAX})" if len(rules) > _RULES_MAX else ""
        line = f"{'warning: ' * is_warning}{title}#{names}{more}: {status.words}"
        if status.enforcing and not status.shortfalls:
            line += f" by {status.enforcers}"
        elif status.enforcing:
            line += f"; enforced by {status.enforcers}"
        for text in (line, *(f"  {shortfall}" for shortfall in status.shortfalls)):
            click.echo(visible(text), err=is_warning)
