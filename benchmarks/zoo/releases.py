"""The releases of the zoo, and how each should end. `service.py` acts them out."""

from __future__ import annotations

from typing import Literal, NamedTuple


class Release(NamedTuple):
    """A new version. It should be `caught`, or be promoted as `good`, or leaves no trace."""

    name: str
    text: str
    kind: Literal["caught", "good", "unseen"] = "caught"
    arguments: tuple[str, ...] = ()
    """Those of the Spring application."""


RELEASES = (
    Release("fails", "Answers 500, and is restarted after the rollback"),
    Release("one-route", "Answers 500 on one route of five"),
    Release("rare-route", "Answers 500 on a route that has 3 % of the calls"),
    Release("lost-route", "No longer has that route"),
    Release("slow-route", "Takes 100 ms instead of 20 on a route with a fifth of the calls"),
    Release("refuses-posts", "Answers 403 to every POST, 7 % of the calls"),
    Release("logs-out", "Redirects 40 % of the calls to a log-in page"),
    Release("wears-out", "Fails from its 60th call on, as with a leaking pool"),
    Release("cut-off", "Breaks off every answer"),
    Release("hangs", "Hangs; callers give up after 2 s"),
    Release("deadlocks", "Hangs; four callers wait for ever"),
    Release("wrong-path", "Answers 404"),
    Release("redirects", "Redirects every call to a log-in page"),
    Release("wrong-key", "Answers 401 to half of the users"),
    Release("logs-error", "Answers 200 with an error code, and logs an error"),
    Release("marks-span", "The same, but only marks its span as failed"),
    Release("hides-sql", "The same, and only its SQL fails"),
    Release("slow", "Takes 150 ms longer"),
    Release("trips-breaker", "Takes 1.2 s, which a breaker counts as a failure"),
    Release("crashes", "Exits after 20 calls, and is restarted"),
    Release("never-ready", "Never listens"),
    Release("spoils", "Spoils a shared cache, so that both versions fail 40 % of their calls"),
    Release(
        "in-place-bad", "Replaces the old instance in the first step, and fails half its calls"
    ),
    Release("deployed-bad", "The same, but the rollout starts after the deployment"),
    Release("unrolled-bad", "The same, without any rollout"),
    Release("shared-item", "Is a configuration item that breaks another service that reads it"),
    Release("caller-broken", "Changes a third of its answers, on which its caller then fails"),
    Release("caller-unrolled", "The same, without any rollout"),
    Release("worker-bad", "Is a Celery worker that fails a third of its tasks, without a rollout"),
    Release("otel-bad", "Fails half its calls without a rollout; only its spans have a version"),
    Release("worker", "Is a Celery worker, without a rollout", "good"),
    Release("caller-outage", "Its caller fails for 60 s by itself", "good"),
    Release("caller-deploys", "Its caller starts a bad version at the same time", "good"),
    Release("caller-noisy", "Its caller fails 3 % of its calls, and 30 % in bursts", "good"),
    Release("cold-cache", "Caches 50 keys, and a miss takes 150 ms", "good"),
    Release("unrolled", "Replaces the old instance, without any rollout", "good"),
    Release("front-end", "Has a page whose script only this version serves", "good"),
    Release("in-place", "Replaces the old instance in the first step", "good"),
    Release("wrong-price", "Answers with a wrong price", "unseen"),
    Release("cold-start", "Is slow for its first 10 s of calls", "good"),
    Release("new-endpoint", "Has an endpoint for which the old version answers 404", "good"),
    Release("caches", "Answers half of the calls with 304", "good"),
    Release("chatty", "Logs five lines at INFO for each call", "good"),
    Release("scanned", "A scanner asks every instance for unknown paths", "good"),
    Release("outage", "The database of both versions is down for 30 s", "good"),
    Release("long-polls", "Some users are impatient, and some end long polls", "good"),
)
SPRING_RELEASES = {
    "spring": (
        Release(
            "sql-200", "Turns SQL errors into status 200, and logs them", "caught", ("--table=x",)
        ),
        Release(
            "context", "Has another context path", "caught", ("--server.servlet.context-path=/x",)
        ),
        Release("sleeps", "Hangs", "caught", ("--pause=3600000",)),
        Release("same", "Is unchanged", "good"),
    ),
    "heap": (
        Release(
            "leaks",
            "Keeps 24 kB for each call, which fills its heap in about 18 minutes",
            "caught",
            ("--kept-bytes=24000", "--kept-entries=1000000"),
        ),
        Release(
            "fills-cache",
            "Grows as fast, but stops at 110 MB",
            "good",
            ("--kept-bytes=24000", "--kept-entries=4600"),
        ),
    ),
    "traced": (
        Release(
            "sql-quiet",
            "Turns SQL errors into status 200, and logs nothing",
            "caught",
            ("--table=x", "--logs=false"),
        ),
    ),
}
