"""Computes `refused-ratio` from the counts of the SDK, proxies and Sentinel. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping

from ssgovern.capabilities.telemetry.rule_counts import INBOUND, RuleCounts

_WHOLE_HOST = re.compile(r"[A-Z]+:https?://[^/]+")
"""RestTemplate's adapter counts a call under this resource, and again under its path."""


def refused_ratios(
    calls: Mapping[str, int],
    sampled: Mapping[str, float],
    counts: Iterable[RuleCounts],
    calls_min: int,
) -> dict[str, float]:
    """Return the share of refused calls of each service that has enough calls.

    `calls` are those that telemetry measured. `sampled` are the refusals in the SDK's samples,
    which include those of routes and lanes.
    """
    by_sdk, refused, unsent, sent, received = (Counter[str]() for _ in range(5))
    for rule_counts in counts:
        service, total = rule_counts.service, rule_counts.total
        if rule_counts.source == "sdk":
            by_sdk[service] += total.refused
            continue
        if rule_counts.resource != INBOUND:
            refused[service] += total.refused
        if rule_counts.at == "caller":
            # Unlike the SDK, a proxy or Sentinel does not report a call that never left it.
            unsent[service] += total.refused
            if rule_counts.resource and not _WHOLE_HOST.fullmatch(rule_counts.resource):
                sent[service] += total.passed
        else:
            # One call may enter several resources or rules, so these are not added up.
            received[service] = max(received[service], total.passed + total.refused)
    ratios = {}
    for service in dict.fromkeys((*calls, *refused, *received)):
        every = max(calls.get(service, 0), received[service], sent[service]) + unsent[service]
        if every >= calls_min:
            of_sdk = max(sampled.get(service, 0.0), by_sdk[service])
            ratios[service] = min(1.0, (of_sdk + refused[service]) / every)
    return ratios
