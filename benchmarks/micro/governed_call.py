"""The processor time of the core of a governed call, without any HTTP library.

`python -m benchmarks.micro.governed_call`. A fixed pure-Python workload is timed too, so that runs
on different machines can be compared.
"""

import time
from collections import deque
from collections.abc import Callable
from random import Random

from ssgovern.model import Instance
from ssgovern.sdk.calls.context import CURRENT, CallerIdentity
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.calls.records.counts import CallCounts, CallSpan
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules.language.model import RuleSet
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.request import PlainRequest

CALLS = 2_000
ROUNDS = 25
SPLIT = [{"to": {"version": "v0"}, "weight": 90}, {"to": {"version": "v1"}, "weight": 10}]
AT_CALLER: dict[str, list[object]] = {
    "route": [{"split": SPLIT}],
    "call": [{"match": {"path": "/orders/*"}, "timeout": "800ms"}],
    "breaker": [{"level": "service"}],
}
AT_CALLEE: dict[str, list[object]] = {
    "limit": [
        {"concurrency": 100},
        {"match": {"caller": "web"}, "rate": "10000000/s"},
        {"by": ["header:x-user"], "rate": "10000000/s"},
    ]
}
CARRIED = {
    "traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00",
    "ssg-caller": "web",
    "ssg-timeout": "800",
}


def _rules(by_kind: dict[str, list[object]]) -> RuleSet:
    documents = [{"kind": k, "service": "orders", "rules": rules} for k, rules in by_kind.items()]
    return RuleSet.of(map(parse_document, documents), 0.0)


def _cases() -> dict[str, Callable[[], object]]:
    runtime = GovernorRuntime(
        clock=time.monotonic,
        wall_s=time.time,
        rng=Random(0),
        log=lambda _level, text: print(text),
        loop_lag_s=float,
        counts=CallCounts(),
        identity=CallerIdentity("web"),
    )
    facts = PlainRequest(method="GET", path="/orders/17", headers={"x-user": "ann"})

    def caller(rules: RuleSet) -> Callable[[], None]:
        target = CallTarget("orders", runtime)
        target.set_rules(rules)
        target.set_instances(
            tuple(Instance(str(n), "127.0.0.1", 80 + n, version=f"v{n % 2}") for n in range(10))
        )

        def one() -> None:
            call = target.begin(facts)
            call.headers()
            call.answered(200)
            call.end()

        return one

    def callee(rules: RuleSet) -> Callable[[], None]:
        guard = ServiceGuard(CallerIdentity("orders"), runtime)
        guard.set_rules(rules)

        def one() -> None:
            admission = guard.admit(facts, CARRIED)
            CURRENT.reset(CURRENT.set(admission.context))
            admission.end(200, "/orders/{id}")

        return one

    def hop(*, reports: bool) -> Callable[[], None]:
        guard, call = ServiceGuard(CallerIdentity("web"), runtime), caller(RuleSet())
        sink = deque[CallSpan](maxlen=1).append if reports else None

        def one() -> None:
            runtime.counts.span_sink = sink
            admission = guard.admit(facts, CARRIED)
            token = CURRENT.set(admission.context)
            call()
            CURRENT.reset(token)
            admission.end(200, "/orders/{id}")
            runtime.counts.span_sink = None

        return one

    return {
        "caller, no rule": caller(RuleSet()),
        "caller, three rules": caller(_rules(AT_CALLER)),
        "callee, no rule": callee(RuleSet()),
        "callee, three rules": callee(_rules(AT_CALLEE)),
        "both": hop(reports=False),
        "both, reporting": hop(reports=True),
        "yardstick": lambda: sum(number * number for number in range(100)),
    }


def main() -> None:
    """Print the least processor time of each case over several alternating rounds."""
    cases = _cases()
    best = dict.fromkeys(cases, float("inf"))
    for _ in range(ROUNDS):
        for name, case in cases.items():
            started = time.process_time()
            for _ in range(CALLS):
                case()
            best[name] = min(best[name], (time.process_time() - started) / CALLS)
    for name, seconds in best.items():
        print(f"{name:22} {seconds * 1e6:5.2f} us")


if __name__ == "__main__":
    main()
