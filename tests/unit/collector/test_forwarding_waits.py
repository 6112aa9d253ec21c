"""The forwarder's pauses when its receiver asks to wait."""

from __future__ import annotations

import time
from contextlib import closing
from email.utils import formatdate

import pytest
from support.alarm_receivers import receiving
from support.waiting import wait_until

from ssgovern.collector.forwarding import ForwardedRequest, OtlpForwarder
from ssgovern.collector.store.remote import RemoteSystem


class HastyForwarder(OtlpForwarder):
    """Notes its pauses instead of making them."""

    paused_s: tuple[float, ...] = ()

    def _closes_within(self, seconds: float) -> bool:
        self.paused_s += (seconds,)
        return False


@pytest.mark.parametrize("is_date", [False, True])
def test_retry_after_is_obeyed(is_date: bool) -> None:
    """A long wait is not shortened, and also holds for the request after a dropped one."""
    with receiving() as mock:
        wait = formatdate(time.time() + 900, usegmt=True) if is_date else "900"
        mock.answers, mock.headers = [(429, ""), (503, "")], [("retry-after", wait)]
        receiver = RemoteSystem(f"http://{mock.address}")
        with closing(HastyForwarder(receiver, ["traces"], pauses_s=[1])) as forwarder:
            forwarder.offer([ForwardedRequest("traces", "default", 1, 1, bytes)])
            wait_until(lambda: len(forwarder.paused_s) == 2)
    assert forwarder.paused_s == pytest.approx((900, 900), abs=120)
