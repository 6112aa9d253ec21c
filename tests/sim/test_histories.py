"""The model of a service against which client histories are checked."""

from __future__ import annotations

from ssgovern.model import ServiceKey
from ssgovern_sim.judges.histories import Answer, Histories, RecordedRequest, describe
from ssgovern_sim.judges.linearizability import Conclusion

KEY = ServiceKey("default", "default", "recorded")


class Clock:
    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        self.now += 1.0
        return self.now


def _say(
    histories: Histories, request: RecordedRequest, answer: Answer | None, who: str = "a"
) -> None:
    call = histories.begin(who, KEY, request)
    if answer is not None:
        histories.answered(call, answer=answer)


def _conclusion(*said: tuple[RecordedRequest, Answer | None]) -> Conclusion:
    histories = Histories(Clock())
    for request, answer in said:
        _say(histories, request, answer)
    return histories.judge()[KEY].conclusion


def test_reads_reflect_earlier_writes() -> None:
    """Registrations, updates and removals show in the reads after them."""
    assert (
        _conclusion(
            (RecordedRequest("get"), ()),
            (RecordedRequest("register", "x", 1.0), True),
            (RecordedRequest("register", "y", 2.0), True),
            (RecordedRequest("update", "x", 3.0), True),
            (RecordedRequest("get"), (("x", 3.0), ("y", 2.0))),
            (RecordedRequest("deregister", "y"), True),
            (RecordedRequest("deregister", "y"), False),
            (RecordedRequest("update", "y", 9.0), False),
            (RecordedRequest("get"), (("x", 3.0),)),
        )
        is Conclusion.LINEARIZABLE
    )


def test_answers_that_do_not_fit_are_found() -> None:
    """Stale reads, and successful updates or removals of missing instances, are violations."""
    registered = (RecordedRequest("register", "x", 1.0), True)
    for wrong in (
        (RecordedRequest("deregister", "y"), True),
        (RecordedRequest("deregister", "x"), False),
        (RecordedRequest("update", "y", 1.0), True),
        (RecordedRequest("update", "x", 1.0), False),
        (RecordedRequest("get"), ()),
        (RecordedRequest("get"), (("x", 2.0),)),
    ):
        assert _conclusion(registered, wrong) is Conclusion.IMPOSSIBLE, wrong


def test_a_write_without_an_answer_may_show_or_not() -> None:
    """An unanswered write may or may not be visible, but must not appear and then vanish."""
    lost: tuple[RecordedRequest, Answer | None] = (RecordedRequest("register", "x", 1.0), None)
    there, gone = (RecordedRequest("get"), (("x", 1.0),)), (RecordedRequest("get"), ())
    assert _conclusion(lost, gone, there) is Conclusion.LINEARIZABLE
    assert _conclusion(lost, there, gone) is Conclusion.IMPOSSIBLE


def test_a_rejected_write_has_no_effect() -> None:
    """A write known to have failed must not be visible."""
    histories = Histories(Clock())
    histories.begin("a", KEY, RecordedRequest("register", "x", 1.0)).refused()
    _say(histories, RecordedRequest("get"), (("x", 1.0),))
    [judgement] = histories.judge().values()
    assert judgement.conclusion is Conclusion.IMPOSSIBLE
    assert "recorded" in describe(KEY, judgement)
    assert "x" in describe(KEY, judgement)


def test_a_read_without_an_answer_says_nothing() -> None:
    """Unanswered reads are ignored when a history is checked."""
    histories = Histories(Clock())
    histories.begin("a", KEY, RecordedRequest("get"))
    _say(histories, RecordedRequest("register", "x", 1.0), True, who="b")
    [judgement] = histories.judge().values()
    assert judgement.conclusion is Conclusion.LINEARIZABLE
    assert judgement.placed == 1
    assert not describe(KEY, judgement)
