"""Turns Envoy's statistics into the SDK's counts. Pure.

Envoy counts statuses and durations by route, and only successes and failures by instance. So a
route's calls are divided among versions as its cluster's attempts were, and all of them get the
route's durations. Invariant: dividing never changes a sum.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import starmap
from typing import NamedTuple

from ssgovern.gateway.compiling.model import CompiledService, Series, digest
from ssgovern.gateway.reporting.statistics import Abandoned, Hosts, Responses, cell_of
from ssgovern.model import Instance, instance_id
from ssgovern.model.hosts import folded
from ssgovern.model.instance import version_of
from ssgovern.sdk.calls.records.counts import (
    ABANDONED,
    ATTEMPT_SERIES_MAX,
    CALLEE_SIDE,
    CALLER_SIDE,
    NO_ANSWER,
    OTHER,
    RETRIED_SIDE,
    AttemptKey,
    SeriesKey,
)
from ssgovern.sdk.calls.records.state import CalledInstance
from ssgovern.sdk.rules.limits import ROUTE_CHARS_MAX

_FAILED, _GOOD = 5, 2
_AT_ONCE = {cell_of(0.5): 1}


class Called(NamedTuple):
    """A called service, as it is at the end of an interval."""

    compiled: CompiledService
    instances: Sequence[Instance]


class _Member(NamedTuple):
    instance: str
    version: str


class _Cluster(NamedTuple):
    """What is remembered from a cluster's last interval with calls."""

    totals: Counter[tuple[str, bool]]
    members: Mapping[str, _Member]
    ahead: int
    """Attempts that hosts had counted before routes did, because hosts are read later."""


def divided[K](total: int, weights: Mapping[K, int]) -> dict[K, int]:
    """Divide a whole number in proportion to weights, leaving out the parts that are zero."""
    whole, reached, given, parts = sum(weights.values()), 0, 0, {}
    for key, weight in weights.items() if whole else ():
        reached += weight
        if part := (2 * total * reached + whole) // (2 * whole) - given:
            parts[key], given = part, given + part
    return parts


def routes_by_cluster(grown: Mapping[str, Responses]) -> dict[str, dict[str, Responses]]:
    """Return the routes that had calls, by their cluster and their `stat_prefix`."""
    found: dict[str, dict[str, Responses]] = {}
    for cluster, prefix, responses in _routes(grown):
        if responses.classes or responses.retried:
            # A gateway's direct routes share a prefix with the service's own.
            total = found.setdefault(cluster, {}).setdefault(prefix, Responses())
            # A 304 is a success, and no redirect.
            successes = min(responses.not_modified, responses.classes[3])
            total.classes += responses.classes
            total.classes += Counter({_GOOD: successes, 3: -successes})
            total.cells += responses.cells
            total.retried += responses.retried
            total.sent += responses.sent
    return found


def _routes(grown: Mapping[str, Responses]) -> Iterator[tuple[str, str, Responses]]:
    for group, responses in grown.items():
        _, is_route, prefix = group.partition(".vcluster.")[0].partition(".route.")
        if is_route:
            yield prefix.rpartition("_")[0], prefix, responses


class ProxyTally:
    """Counts one Envoy's calls. The owner empties `series`, `attempts` and `watched`."""

    def __init__(self, service: str, version: str) -> None:
        self.series: dict[SeriesKey, Counter[int]] = {}
        self.attempts: dict[AttemptKey, Counter[int]] = {}
        self.watched: Counter[tuple[str, str]] = Counter()
        """The calls under each breaker, by called service and rule id."""
        self._service, self._version = service, version
        self._clusters: dict[str, _Cluster] = {}
        self._called: Mapping[str, Called] = {}
        self._ahead: Counter[int] = Counter()
        self._waiting: Counter[str] = Counter()
        """For each cluster, the attempts that have begun since about the last one ended."""

    def begin_at(self, hosts: Hosts) -> None:
        """Count only the attempts that come after these."""
        self._clusters = {name: _Cluster(totals, {}, 0) for name, totals in hosts.items()}

    def add_received(self, grown: Mapping[str, Responses], entries: Iterable[str]) -> None:
        """Count the requests that the proxy received, under their entry if they were forwarded."""
        every = grown.get("http.gateway") or grown.get("http.inbound") or Responses()
        # An entry with weights is counted at each of its services.
        forwarded: dict[str, list[Responses]] = {}
        for group, responses in grown.items():
            forwarded.setdefault(group.partition(".vcluster.")[2], []).append(responses)
        cells = every.cells.copy()
        for entry in entries if grown else ():
            for found in forwarded.get(digest(entry), ()):
                self._add_received(entry, found.classes, found.cells)
                self._ahead += found.classes
                cells -= found.cells
        # An entry counts a response slightly before the listener does.
        self._add_received("", every.classes - self._ahead, cells)
        self._ahead -= every.classes

    def _add_received(self, route: str, classes: Counter[int], cells: Counter[int]) -> None:
        for status, count in classes.items():
            key = ("", self._service, route, "", status, "", self._version, CALLEE_SIDE)
            _add(self.series, key, count, cells)

    def add_sent(
        self,
        routes: Mapping[str, Mapping[str, Responses]],
        hosts: Hosts,
        called: Mapping[str, Called],
    ) -> None:
        """Count the calls to services. `called` is by the names of their virtual hosts."""
        for cluster, some in routes.items():
            host = cluster.rpartition("_")[0]
            # The calls may have been made before the service's last change.
            known = [table[host] for table in (self._called, called) if host in table]
            series = {k: v for callee in known[::-1] for k, v in callee.compiled.series.items()}
            if mine := [
                (series[name], responses) for name, responses in some.items() if name in series
            ]:
                instances = [instance for callee in known for instance in callee.instances]
                self._add_cluster(cluster, mine, hosts.get(cluster, Counter()), instances)
        for host, before in self._called.items():
            kept = called[host].compiled.series if host in called else {}
            for removed in before.compiled.series.keys() - kept.keys():
                self._clusters.pop(removed, None)
        self._called = called

    def add_abandoned(self, requests: Mapping[Abandoned, int], entries: Collection[str]) -> None:
        """Count the requests without a whole answer. Call this after `add_sent`."""
        own, version = self._service, self._version
        for (listener, cell, cluster, address, entry, is_broken), count in requests.items():
            status = NO_ANSWER if is_broken else ABANDONED
            series: list[SeriesKey] = []
            if listener != "outbound":
                route = entry if listener == "gateway" and entry in entries else ""
                series.append(("", own, route, "", status, "", version, CALLEE_SIDE))
            if found := self._member_at(cluster, address):
                (callee, _, lane, *_), (instance, its) = found
                series.append((own, callee, "", "", status, lane, its, CALLER_SIDE))
                _add(self.attempts, (own, callee, instance, its, status), count, {cell: 1})
                _take(self.attempts.get((own, callee, instance, its, _GOOD)), count * is_broken)
            for key in series:
                _add(self.series, key, count, {cell: 1})
                left = count * is_broken
                for other, cells in self.series.items() if left else ():
                    if (other[:2], other[4:]) == (key[:2], (_GOOD, *key[5:])):
                        left -= _take(cells, left)

    def standing(
        self,
        grown: Mapping[str, Responses],
        abandoned: Mapping[Abandoned, int],
        ejected: Iterable[tuple[str, str]],
    ) -> Iterator[CalledInstance]:
        """Yield the ejected instances, and the calls that wait for a version that ends none."""
        sent, ended = Counter[str](), Counter[str]()
        for cluster, _, responses in _routes(grown):
            sent[cluster] += responses.sent
            ended[cluster] += responses.classes.total() + responses.retried
        for request, count in abandoned.items():
            ended[request.cluster] += count
        before = {k: v for k, v in self._waiting.items() if not ended[k] and self._member_at(k, "")}
        self._waiting = Counter(before) + sent - ended
        for cluster, count in self._waiting.items():
            # Calls in a lane may wait for that lane's instances, which are not named here.
            if not ended[cluster] and (found := self._member_at(cluster, "")) and not found[0].lane:
                yield CalledInstance(found[0].service, *found[1], is_ejected=False, waiting=count)
        for found in dict.fromkeys(filter(None, starmap(self._member_at, ejected))):
            yield CalledInstance(found[0].service, *found[1], is_ejected=True, waiting=0)

    def _member_at(self, cluster: str, address: str) -> tuple[Series, _Member] | None:
        called = self._called.get(cluster.rpartition("_")[0])
        if called is None or (series := called.compiled.series.get(cluster)) is None:
            return None
        listed = (
            instance
            for instance in called.instances
            if address in (instance.address, instance_id(folded(instance.host), instance.port))
        )
        members = (_Member(instance.id, version_of(instance)) for instance in listed)
        return series, next(members, _Member(OTHER, series.version))

    def _add_cluster(
        self,
        name: str,
        routes: Sequence[tuple[Series, Responses]],
        totals: Counter[tuple[str, bool]],
        instances: Sequence[Instance],
    ) -> None:
        callee, _, lane, version, _ = routes[0][0]
        good, bad = self._attempts_at(name, routes, totals, instances, _Member(OTHER, version))
        cells = sum((responses.cells for _, responses in routes), Counter[int]())
        versions = {_GOOD: Counter[str](), _FAILED: Counter[str]()}
        # Hosts do not tell 4xx from 2xx, so they share their cluster's classes.
        answered = sum((responses.classes for _, responses in routes), Counter[int]())
        del answered[_FAILED]
        for status, attempts in ((_FAILED, bad), (_GOOD, good)):
            for (instance, its), count in attempts.items():
                versions[status][its] += count
                # Failures may use more places, since they are what a reader looks for.
                is_full = len(self.attempts) >= ATTEMPT_SERIES_MAX * (1 + (status == _FAILED))
                at = self._service, callee, OTHER if is_full else instance, its
                classes = {status: 1} if status == _FAILED or not +answered else +answered
                for its_class, part in divided(count, classes).items():
                    answered[its_class] -= part
                    _add(self.attempts, (*at, its_class), part, cells)
        if any(member.metadata.get("protocol", "").lower() == "grpc" for member in instances):
            _find_grpc_failures([responses for _, responses in routes], bad.total())
        for series, responses in routes:
            if series.breaker:
                self.watched[callee, series.breaker] += responses.classes.total()
            outcomes = [(status, CALLER_SIDE, count) for status, count in responses.classes.items()]
            for status, side, count in (*outcomes, (_FAILED, RETRIED_SIDE, responses.retried)):
                left = versions[_FAILED if status == _FAILED else _GOOD]
                for its, part in divided(count, +left or {version: 1}).items():
                    left[its] -= part
                    route = series.route[:ROUTE_CHARS_MAX]
                    key = (self._service, callee, route, "", status, lane, its, side)
                    _add(self.series, key, part, responses.cells)

    def _attempts_at(
        self,
        name: str,
        routes: Sequence[tuple[Series, Responses]],
        totals: Counter[tuple[str, bool]],
        instances: Sequence[Instance],
        unknown: _Member,
    ) -> tuple[Counter[_Member], Counter[_Member]]:
        """Return the interval's good and failed attempts at each of a cluster's instances."""
        last = self._clusters.get(name) or _Cluster(Counter(), {}, 0)
        listed = {
            instance_id(instance.host, instance.port): _Member(instance.id, version_of(instance))
            for instance in instances
        }
        members = {at: listed.get(at) or last.members.get(at, unknown) for at, _ in totals}
        good, bad = Counter[_Member](), Counter[_Member]()
        for (address, has_failed), total in totals.items():
            before = last.totals[address, has_failed]
            more = total - before if total >= before else total
            (bad if has_failed else good)[members[address]] += more
        # Envoy forgets a removed host's counts, and a crashed instance is removed at once.
        made = sum(responses.classes.total() + responses.retried for _, responses in routes)
        missing = made - good.total() - bad.total() - last.ahead
        if missing > 0:
            failures = sum(
                responses.classes[_FAILED] + responses.retried for _, responses in routes
            )
            failed = min(missing, max(0, failures - bad.total()))
            gone = {member: 1 for at, member in last.members.items() if at not in members}
            bad.update(divided(failed, gone or {unknown: 1}))
            good.update(divided(missing - failed, gone or {unknown: 1}))
        self._clusters[name] = _Cluster(totals, members, min(max(0, -missing), made))
        return +good, +bad


def _find_grpc_failures(routes: Sequence[Responses], failed_attempts: int) -> None:
    """Correct the routes' classes: a failed gRPC call has the status 200, but fails at its host."""
    good = {index: responses.classes[_GOOD] for index, responses in enumerate(routes)}
    hidden = failed_attempts - sum(
        responses.classes[_FAILED] + responses.retried for responses in routes
    )
    for index, count in divided(min(max(0, hidden), sum(good.values())), good).items():
        routes[index].classes.update({_GOOD: -count, _FAILED: count})


def _take(cells: Counter[int] | None, count: int) -> int:
    """Remove calls that turned out to have failed, unless an earlier interval has them."""
    if not cells:
        return 0
    taken = Counter(divided(min(count, cells.total()), cells))
    cells -= taken
    return taken.total()


def _add[K](into: dict[K, Counter[int]], key: K, count: int, cells: Mapping[int, int]) -> None:
    if count:
        into.setdefault(key, Counter()).update(divided(count, cells or _AT_ONCE))
