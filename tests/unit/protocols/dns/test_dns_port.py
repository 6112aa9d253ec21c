"""The DNS port on real sockets, judged by dnspython."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from unittest.mock import patch

import dns.asyncquery
import dns.asyncresolver
import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
from hypothesis import given, settings
from hypothesis import strategies as st
from support.foreign import GUARDED, Served, with_protocols
from support.marks import sampled

from ssgovern import Instance, Status
from ssgovern.protocols.dns import messages
from ssgovern.protocols.dns.names import meaning_of
from ssgovern.protocols.dns.records import records_of
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.wire.pb import model_pb2


async def ask(
    served: Served, name: str, kind: str = "A", *, tcp: bool = False, **edns: int
) -> dns.message.Message:
    query = dns.message.make_query(name, kind, **edns)
    send = dns.asyncquery.tcp if tcp else dns.asyncquery.udp
    return await send(query, "127.0.0.1", port=served.ports["dns"], timeout=30)


def texts(section: list) -> set[str]:
    return {record.to_text() for records in section for record in records}


async def until_answer(served: Served, name: str, wanted: set[str]) -> None:
    while texts((await ask(served, name)).answer) != wanted:
        await asyncio.sleep(0.01)


def is_negative(response: dns.message.Message, rcode: int) -> bool:
    [authority] = response.authority
    has_soa = authority.rdtype == dns.rdatatype.SOA and authority[0].minimum == 1
    return response.rcode() == rcode and not response.answer and has_soa


def test_services_are_found_under_all_their_names(tmp_path: Path) -> None:
    """A, AAAA and SRV list the available instances, in any letter case and in both domains."""

    async def body(served: Served) -> None:
        register = served.registry.register
        await register("Orders", host="10.0.0.1", port=80, zone="z1", metadata={"tags": "a,Blue"})
        await register("Orders", host="10.0.0.2", port=81, weight=300, zone="z2")
        await register("Orders", host="fd00::3", port=82)
        await register("Orders", host="10.0.0.4", port=83, status=Status.STARTING)
        await register("Orders", host="10.0.0.5", port=84, weight=0)
        await register("pay.v2", host="pay.example", port=85, group="SHOP")
        both = {"10.0.0.1", "10.0.0.2"}
        for name, wanted in {
            "orders.default.default.ssg": both,
            "oRdErS.DEFault.defAULT.Ssg": both,
            "orders.ssg": both,
            "orders.service.consul": both,
            "orders.service.dc1.consul": both,
            "z2.orders.default.default.ssg": {"10.0.0.2"},
            "blue.orders.service.consul": {"10.0.0.1"},
            "_orders._a.service.consul": {"10.0.0.1"},
            "pay.v2.shop.default.ssg": {"pay.example."},
            "0a000001.addr.ssg": {"10.0.0.1"},
        }.items():
            for tcp in (False, True):
                response = await ask(served, name, tcp=tcp)
                assert texts(response.answer) == wanted, name
                assert response.flags & dns.flags.AA
                assert response.question[0].name.to_text() == f"{name}."
        assert texts((await ask(served, "orders.ssg", "AAAA")).answer) == {"fd00::3"}
        for name in ("_http._tcp.orders.default.default.ssg", "orders.ssg"):
            response = await ask(served, name, "SRV")
            assert texts(response.answer) == {
                "1 100 80 0a000001.addr.ssg.",
                "1 300 81 0a000002.addr.ssg.",
                "1 100 82 fd000000000000000000000000000003.addr.ssg.",
            }
            assert texts(response.additional) == {*both, "fd00::3"}
        response = await ask(served, "pay.v2.shop.default.ssg", "SRV")
        assert texts(response.answer) == {"1 100 85 pay.example."}

    with_protocols(tmp_path, "dns", body)


def test_answers_follow_changes_and_negative_ones_carry_the_soa(tmp_path: Path) -> None:
    """A missing name is NXDOMAIN, a parent or idle service is empty, another domain is refused."""

    async def body(served: Served) -> None:
        name = "web.default.default.ssg"
        for missing in (name, "web.no.where.ssg", "web.service.consul", "x.a\\032b.c\\032d.ssg"):
            assert is_negative(await ask(served, missing), dns.rcode.NXDOMAIN), missing
        for parent in ("ssg", "default.ssg", "default.default.ssg", "service.consul"):
            assert is_negative(await ask(served, parent), dns.rcode.NOERROR), parent
        assert (await ask(served, "example.org")).rcode() == dns.rcode.REFUSED
        assert (await ask(served, "ssg", "SOA")).answer[0].rdtype == dns.rdatatype.SOA
        assert (await ask(served, name, use_edns=1)).rcode() == dns.rcode.BADVERS

        held = await served.registry.register("web", host="10.0.0.1", port=80)
        await until_answer(served, name, {"10.0.0.1"})
        for kind in ("AAAA", "MX"):
            assert is_negative(await ask(served, name, kind), dns.rcode.NOERROR)
        await served.registry.update("web", held.instance.id, enabled=False)
        await until_answer(served, name, set())
        assert is_negative(await ask(served, name), dns.rcode.NOERROR)
        await held.deregister()
        while (await ask(served, name)).rcode() != dns.rcode.NXDOMAIN:
            await asyncio.sleep(0.01)

    with_protocols(tmp_path, "dns", body)


def test_long_answers_are_truncated_to_what_the_client_accepts(tmp_path: Path) -> None:
    """UDP stays within 512 bytes or the EDNS size and says so; TCP has all records."""

    async def body(served: Served) -> None:
        await served.registry.register_all(
            ("big", Instance(f"i{n}", f"10.0.{n // 200}.{n % 200 + 1}", 80)) for n in range(300)
        )
        counts = []
        for most, edns in ((512, {}), (1232, {"use_edns": 0, "payload": 1232})):
            response = await ask(served, "big.ssg", "SRV", **edns)
            assert response.flags & dns.flags.TC
            assert len(response.wire) <= most
            assert (response.edns == 0) == bool(edns)
            counts.append(len(texts(response.answer)))
        assert 10 < counts[0] < counts[1]
        whole = await ask(served, "big.ssg", "SRV", tcp=True)
        assert len(texts(whole.answer)) == len(texts(whole.additional)) == 300
        assert not whole.flags & dns.flags.TC

    with_protocols(tmp_path, "dns", body)


def test_access_control_applies_to_dns(tmp_path: Path) -> None:
    """With access control on, DNS shows only what its anonymous roles may read."""

    async def refused(served: Served) -> None:
        await AccessAdministration(served.registry).set_role(
            "public", [("default", "web", ["read"])]
        )
        for name in ("web", "vault"):
            await served.registry.register(name, host="10.0.0.1", port=80, ephemeral=False)
        assert (await ask(served, "web.ssg")).rcode() == dns.rcode.REFUSED

    async def limited(served: Served) -> None:
        await served.registry.register("web", host="10.0.0.2", port=80)
        await served.registry.register("vault", host="10.0.0.2", port=80)
        assert "10.0.0.2" in texts((await ask(served, "web.ssg")).answer)
        assert is_negative(await ask(served, "vault.service.consul"), dns.rcode.NXDOMAIN)

    with_protocols(tmp_path, "dns", refused, GUARDED)
    with_protocols(tmp_path, "dns", limited, {**GUARDED, "dns.anonymous_roles": "public"})


def test_a_connection_may_split_and_pipeline_its_queries(tmp_path: Path) -> None:
    """Queries that arrive byte by byte or together, among garbage, are all answered."""

    async def body(served: Served) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.ports["dns"])
        queries = [dns.message.make_query("ssg", "SOA", id=number) for number in (1, 2, 3)]
        first, *others = (message.to_wire(prepend_length=True) for message in queries)
        for byte in b"\0\0\0\1x" + first:
            writer.write(bytes([byte]))
            await asyncio.sleep(0)
        writer.write(b"".join(others))
        for query in queries:
            packet = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
            assert query.is_response(dns.message.from_wire(packet))
        writer.close()
        await writer.wait_closed()

    with_protocols(tmp_path, "dns", body)


def test_the_first_address_is_chosen_by_weight() -> None:
    """Over all draws, each host comes first in proportion to the weight of its instances."""
    instances = [
        model_pb2.Instance(host=host, port=port, weight=weight)
        for host, port, weight in (("10.0.0.1", 1, 10), ("10.0.0.2", 1, 60), ("10.0.0.2", 2, 30))
    ]
    records = records_of(instances, messages.A, "ssg", 1)
    firsts = Counter(records.rotated((draw + 0.5) / 100)[0][0][-1] for draw in range(100))
    assert firsts == {1: 10, 2: 90}


VALID = dns.message.make_query("_a._tcp.b.c.d.ssg", "SRV", use_edns=0).to_wire()


@settings(max_examples=sampled(1000))
@given(st.integers(0, len(VALID)), st.integers(0, 4), st.binary(max_size=300), st.booleans())
def test_any_packet_gets_a_valid_response_or_none(
    at: int, cut: int, inserted: bytes, ends: bool
) -> None:
    """No packet raises, and a response is well-formed and fits into a datagram."""
    query = messages.read_query(VALID[:at] + inserted + (b"" if ends else VALID[at + cut :]))
    if query is not None:
        if not query.fault:
            meaning_of(messages.labels_of(query.name), "dc1")
        packet = messages.response(query, query.fault, over_tcp=False)
        assert len(packet) <= 512
        # dnspython gives the sections of other operations a different meaning.
        if query.fault != messages.Rcode.NOTIMP:
            assert dns.message.from_wire(packet).id == query.id


def test_names_of_consul_services(tmp_path: Path) -> None:
    """A service needs no port, a tag may have dots, and another datacenter has no addresses."""

    async def body(served: Served) -> None:
        service = {"Name": "db", "Address": "10.0.0.1", "Tags": ["v1.2"]}
        await served.http["consul"].put("/v1/agent/service/register", json=service)
        for name in ("db.service", "v1.2.db.service", "db.service.east", "_db._tcp.east"):
            await until_answer(served, f"{name}.consul", {"10.0.0.1"})
        [record] = texts((await ask(served, "db.service.consul", "SRV")).answer)
        assert record.split()[2] == "0"
        assert not (await ask(served, "2.db.service.consul")).answer
        assert is_negative(await ask(served, "db.service.dc1.consul"), dns.rcode.NXDOMAIN)
        await served.http["consul"].put("/v1/agent/service/maintenance/db?enable=true")
        await until_answer(served, "db.service.consul", set())

    with_protocols(tmp_path, "consul dns", body, {"consul.datacenter": "East"})


def test_by_default_a_cut_off_node_answers_its_only_resolver(tmp_path: Path) -> None:
    """Silence would fail every lookup of dnspython, which changes its id at each attempt."""

    async def body(served: Served) -> None:
        await served.registry.register("web", host="127.0.0.1", port=80)
        with patch.object(ServingStatus, "may_miss_changes", True):
            port = served.ports["dns"]
            answer = await dns.asyncresolver.resolve_at("127.0.0.1", "web.ssg.", port=port)
        assert str(answer[0]) == "127.0.0.1"

    with_protocols(tmp_path, "dns", body)
