"""Which requests without a member's key may name their lane and caller."""

from __future__ import annotations

import pytest
from support.call_cores import Ruled

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.calls.membership import cluster_key, member_key
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy

CARRIED = {"ssg-caller": "web", "ssg-labels": "a=1", "tx_xid": "x", "traceparent": "t"}
PRIVATE = "10.1.2.3 127.0.0.6 172.31.0.1 192.168.0.1 100.64.0.1 ::1 fd00::1 ::ffff:10.0.0.1"
PUBLIC = "203.0.113.9 172.32.0.1 100.128.0.1 101.0.0.1 2001:db8::1 ::ffff:8.8.8.8 ::12"


@pytest.mark.parametrize("peer", ["", "testclient", *PRIVATE.split(), *PUBLIC.split()])
def test_a_public_peer_names_no_caller(peer, caplog):
    """It keeps its trace and its transaction, and the service warns once."""
    policy, is_public = HeaderTrustPolicy(), peer in PUBLIC.split()
    for _ in range(2):
        trusted = policy.trusted(CARRIED, peer, {}.get, "1.1")
        assert trusted == ({"tx_xid": "x", "traceparent": "t"} if is_public else CARRIED)
    assert caplog.text.count("SS_GOVERN_EDGE") == is_public


def test_a_key_fits_one_service_of_one_cluster():
    """No key fits while the cluster is unknown. The starter's test has the same values."""
    ruled, key = Ruled(), member_key(b"c" * 16, "orders")

    def is_member(sent):
        return HeaderTrustPolicy().is_member(ruled.guard, {"ssg-member": sent})

    assert not any(map(is_member, ("", key)))
    ruled.runtime.cluster_id = lambda: b"c" * 16
    assert is_member(member_key(b"c" * 16, "shop@@ORDERS"))
    assert not any(
        map(is_member, (member_key(b"d" * 16, "orders"), member_key(b"c" * 16, "a"), "é"))
    )
    assert (cluster_key(b"c" * 16), key) == (
        "f82681b6a0e142d4546347ffc3002730",
        "99e3859ce5b6f2ee8675cab8776dd632",
    )


def test_a_misspelt_setting_is_refused(monkeypatch):
    """Otherwise the service would silently believe more than its operator meant."""
    monkeypatch.setenv("SS_GOVERN_EDGE", "ture")
    with pytest.raises(InvalidArgumentError, match="true or false"):
        HeaderTrustPolicy()
