"""How a rule's status names processes."""

from __future__ import annotations

from ssgovern.capabilities.rules.enforcement.status import named


def test_a_chinese_status_has_no_english_around_an_address() -> None:
    processes = "web at a:1 or a:2", "2 of the 3 instances of pay at a/b", "gateway"
    assert named(processes) == ", ".join(processes)
    assert named(processes, "zh") == "web（a:1 或 a:2）、pay（a/b）的 3 个实例中的 2 个、gateway"
