"""The name of an item in the log has a bounded size."""

from __future__ import annotations

from support.builders import ORDERS
from support.node_cores import Rig

from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


def test_unknown_fields_of_an_item_name_do_not_reach_the_log() -> None:
    """No limit applies to them, and a proposal would keep them in memory."""
    name = encode(key_to_wire(ORDERS))
    request = pb.PublishConfigRequest(version=pb.ConfigVersion(type="text", content=b"x"))
    request.item.MergeFromString(name + b"\x7a\x64" + bytes(100))
    draft = Rig().configuration.draft(request, "", 0.0)
    assert encode(draft.entry.published.item) == name
