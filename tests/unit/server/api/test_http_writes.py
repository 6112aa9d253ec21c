"""Changing instances over HTTP: leases, conditions, patches and ownership."""

from __future__ import annotations

import asyncio
import json
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from support.builders import ORDERS
from support.node_cores import Answer, Wire
from support.web import Site

from ssgovern import limits
from ssgovern.errors import ErrorCode, OutcomeUnknownError
from ssgovern.model import LogPosition, session_id_of, shard_of
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.server.api.http import bodies
from ssgovern.server.api.http.endpoints import leases
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

SERVICE = "/api/v1/namespaces/prod/services/default/orders"
A = f"{SERVICE}/instances/a"
BODY = {"host": "10.0.0.1", "port": 8080}


@pytest.fixture
def site() -> Site:
    return Site()


def refused(response: Any, status: int, code: ErrorCode) -> dict[str, Any]:
    """Check that a response is a problem document of this kind, and return its fields."""
    assert response.headers["content-type"] == "application/problem+json", response.text
    found = bodies.Problem.model_validate_json(response.content)
    assert (response.status_code, found.status, found.code) == (status, status, int(code))
    return found.fields


def lease_in(response: Any) -> dict[str, str]:
    """Return the request header for the lease granted in a response."""
    return {"lease": response.json()["lease"]["token"]}


# --- registering --------------------------------------------------------------------------


def test_a_put_instance_reads_back(site: Site) -> None:
    """A PUT instance reads back with all fields, the requested lease time and an ETag."""
    body = {
        **BODY,
        "weight": 2.5,
        "status": "starting",
        "zone": "east",
        "version": "7",
        "metadata": {"lane": "gray"},
        "ttl_ms": 60_000,
    }
    made = site.ask(A, "PUT", json=body)
    assert made.status_code == 201
    registered = bodies.Registered.model_validate_json(made.content)
    assert registered.lease is not None
    assert registered.lease.ttl_ms == 60_000
    read = site.ask(A)
    found = read.json()["instance"]
    assert {name: found[name] for name in body.keys() - {"ttl_ms"}} == {
        name: body[name] for name in body.keys() - {"ttl_ms"}
    }
    assert (found["ephemeral"], found["lease_ms"]) == (True, 60_000)
    assert made.headers["etag"] == read.headers["etag"] == f'"{found["revision"]}"'
    lease = site.rig.sessions.find(session_id_of(leases.secret_of(registered.lease.token)))
    assert lease is not None
    assert lease.is_lease


@pytest.mark.parametrize("service", ["orders", "o" * 512, "订" * 512])
def test_ids_and_names_of_other_registries_are_parts_of_a_path(service: str, site: Site) -> None:
    """Paths accept ids containing `#` and `@@`, and Unicode names of 512 characters."""
    name = f"10.0.0.5#8080#DEFAULT#DEFAULT_GROUP@@{service}"
    path = f"/api/v1/namespaces/prod/services/default/{quote(service)}/instances/{quote(name)}"
    made = site.ask(path, "PUT", json=BODY)
    assert (made.status_code, made.json()["id"]) == (201, name)
    assert site.ask(path).json()["instance"]["id"] == name
    assert site.ask(path, "DELETE", headers=lease_in(made)).json()["removed"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_body_parsing_is_lenient(encoding: str, site: Site) -> None:
    """A body may have quoted numbers, upper-case keywords and a byte order mark."""
    text = """{"host": "[2001:db8::1]", "port": "8080", "weight": "2.5", "status": "UP",
        "version": 7, "ephemeral": "false", "metadata": {"town": "Köln"}, "zone": null,
        "ttl_ms": 60000.0}"""
    headers = {"content-type": "application/json"}
    assert site.ask(A, "PUT", content=text.encode(encoding), headers=headers).status_code == 201
    found = site.ask(f"{A}?fresh=TRUE").json()["instance"]
    assert (found["host"], found["port"], found["weight"]) == ("2001:db8::1", 8080, 2.5)
    assert (found["status"], found["version"], found["ephemeral"]) == ("up", "7", False)
    assert found["metadata"] == {"town": "Köln"}


def test_a_number_may_have_a_point(site: Site) -> None:
    """An integer may be written with a decimal point."""
    assert site.ask(A, "PUT", json={"host": "10.0.0.1", "port": 8080.0}).status_code == 201
    assert site.ask(A).json()["instance"]["port"] == 8080


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"host": "0.0.0.0", "port": 8080}, "host"),
        ({"host": "http://web-1:8080/", "port": 8080}, "host"),
        ({"host": "web-1", "port": True}, "port"),
        ({"host": "web-1", "port": 8080, "version": 1.10}, "version"),
    ],
)
def test_an_invalid_body_is_rejected(body: dict[str, Any], field: str, site: Site) -> None:
    """An invalid body is rejected with an error that names the field."""
    answer = site.ask(A, "PUT", json=body)
    assert refused(answer, 400, ErrorCode.INVALID_ARGUMENT)["field"] == field


def test_a_body_in_a_legacy_encoding_is_called_that(site: Site) -> None:
    """A body in a legacy encoding is rejected as not being UTF-8."""
    text = '{"host": "web-1", "port": 80, "zone": "Köln"}'.encode("latin-1")
    headers = {"content-type": "application/json"}
    answer = site.ask(A, "PUT", content=text, headers=headers)
    assert "not UTF-8" in answer.json()["detail"]


def test_a_registration_that_is_repeated_changes_nothing_more(site: Site) -> None:
    """Repeating a registration with its lease keeps the lease and creates no duplicate."""
    made = site.ask(A, "PUT", json=BODY)
    again = site.ask(A, "PUT", lease_in(made), json=BODY)
    assert (again.status_code, again.json()["lease"]["token"]) == (
        200,
        made.json()["lease"]["token"],
    )
    assert site.rig.ids(ORDERS) == ["a"]
    assert len(site.rig.sessions) == 2  # the site's own, and one lease


def test_a_persistent_instance_has_no_lease(site: Site) -> None:
    """A persistent instance has no owner, and registering it with a lease is an error."""
    made = site.ask(A, "PUT", json={**BODY, "ephemeral": False})
    assert made.json()["lease"] is None
    assert not site.ask(A).json()["instance"]["ephemeral"]
    lease = {"lease": leases.token_of(b"x" * 16)}
    again = site.ask(A, "PUT", lease, json={**BODY, "ephemeral": False})
    refused(again, 400, ErrorCode.INVALID_ARGUMENT)


def test_the_id_is_given_or_derived(site: Site) -> None:
    """A POST without an id derives one from host and port."""
    assert site.ask(f"{SERVICE}/instances", "POST", json=BODY).json()["id"] == "10.0.0.1:8080"
    named = site.ask(f"{SERVICE}/instances", "POST", json={**BODY, "id": "x"})
    assert (named.status_code, named.json()["id"]) == (201, "x")
    assert site.rig.ids(ORDERS) == ["10.0.0.1:8080", "x"]


def test_conditions_of_a_registration(site: Site) -> None:
    """A conditional registration changes nothing unless its precondition holds."""
    nobody = {"if-match": "*"}
    refused(site.ask(A, "PUT", nobody, json=BODY), 412, ErrorCode.REVISION_CONFLICT)
    only_new = {"if-none-match": "*"}
    made = site.ask(A, "PUT", only_new, json=BODY)
    assert made.status_code == 201
    again = site.ask(A, "PUT", only_new, json={**BODY, "port": 9})
    fields = refused(again, 412, ErrorCode.REVISION_CONFLICT)
    assert fields["revision"] == made.headers["etag"].strip('"')
    assert site.ask(A).json()["instance"]["port"] == 8080
    assert site.ask(A, "PUT", {"if-match": made.headers["etag"]}, json=BODY).status_code == 200
    stale = site.ask(A, "PUT", {"if-match": made.headers["etag"]}, json=BODY)
    refused(stale, 412, ErrorCode.REVISION_CONFLICT)
    both = site.ask(A, "PUT", {**nobody, **only_new}, json=BODY)
    refused(both, 400, ErrorCode.INVALID_ARGUMENT)


def test_a_repeated_registration_keeps_its_tag(site: Site) -> None:
    """Repeating an identical PUT leaves the ETag valid."""
    tag = site.ask(A, "PUT", json=BODY).headers["etag"]
    assert site.ask(A, "PUT", json=BODY).headers["etag"] == tag
    assert site.ask(A).headers["etag"] == tag


def test_an_operator_override_can_be_reset(site: Site) -> None:
    """An override survives re-registration, and a reset restores the instance's own values."""
    site.ask(A, "PUT", json=BODY)
    site.ask(A, "PATCH", json={"weight": 7, "metadata": {"lane": "gray"}})
    site.ask(A, "PUT", json=BODY)
    found = site.ask(A).json()["instance"]
    assert (found["weight"], found["metadata"]) == (7, {"lane": "gray"})
    assert found["own"] == {"weight": 100, "metadata": {}}
    found = site.ask(A, "PATCH", json={"reset": True}).json()["instance"]
    assert (found["weight"], found["metadata"], found["own"]) == (100, {}, None)


@pytest.mark.parametrize(
    ("method", "condition", "is_there"),
    [
        ("PUT", "if-none-match", False),
        ("PUT", "if-match", True),
        ("PATCH", "if-match", True),
        ("DELETE", "if-match", True),
    ],
)
def test_one_of_two_racing_writes_wins(
    method: str, condition: str, is_there: bool, site: Site
) -> None:
    """Exactly one of two concurrent writes with the same precondition succeeds."""
    value = site.ask(A, "PUT", json=BODY).headers["etag"] if is_there else "*"
    answers: list[httpx.Response] = []

    async def program() -> None:
        site.cluster_client.together = asyncio.Barrier(2)
        transport = httpx.ASGITransport(app=site.front)
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:

            async def edit(weight: int) -> None:
                body = {"PUT": {**BODY, "weight": weight}, "PATCH": {"weight": weight}}.get(method)
                headers = {condition: value}
                answers.append(await client.request(method, A, headers=headers, json=body))

            async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
                tasks.create_task(edit(1))
                tasks.create_task(edit(2))

    asyncio.run(program())
    won, lost = sorted(answers, key=lambda answer: answer.status_code)
    assert won.status_code in (200, 201)
    assert lost.status_code == 412


@pytest.mark.parametrize(
    "change",
    [
        {"port": 0},
        {"port": "http"},
        {"port": 1.5},
        {"host": ""},
        {"host": "a b"},
        {"weight": -1},
        {"weight": "NaN"},
        {"status": "gone"},
        {"nonsense": 1},
        {"ttl_ms": limits.LEASE_TTL_MS_MIN - 1},
        {"ttl_ms": limits.LEASE_TTL_MS_MAX + 1},
        {"metadata": {str(n): "" for n in range(limits.METADATA_PAIRS_MAX + 1)}},
        {"metadata": {"k" * (limits.METADATA_KEY_BYTES_MAX + 1): "v"}},
        {"metadata": {"": "v"}},
        {"metadata": {"k": 1}},
        {"zone": "z" * 200},
    ],
    ids=str,
)
def test_a_body_that_is_not_understood_is_refused(change: dict[str, Any], site: Site) -> None:
    """An invalid body registers nothing, and the error names the field."""
    response = site.ask(A, "PUT", json={**BODY, **change})
    assert response.status_code == 400
    assert response.json()["fields"]
    assert site.rig.ids(ORDERS) == []


def test_errors_list_the_valid_names(site: Site) -> None:
    """Errors list the valid parameters and fields, and describe formats without regular
    expressions."""
    for answer, words in (
        (site.ask(f"{SERVICE}?zon=east"), "zon is not known here; there are: page_size"),
        (site.ask(A, "PUT", json={**BODY, "weigth": 1}), "weigth is not known here; there are: h"),
        (site.ask(f"{SERVICE}?after=7&wait=1s"), "after is not understood: epoch.revision"),
        (site.ask(A, "PUT", content=b"{}"), "send the header `content-type: application/json`"),
    ):
        assert words in answer.json()["detail"]


@pytest.mark.parametrize(
    ("content", "media_type", "status"),
    [
        (b"{", "application/json", 400),
        (b"[]", "application/json", 400),
        (b'{"host": "h", "port": NaN}', "application/json", 400),
        (b'{"host": "\xff", "port": 1}', "application/json", 400),
        (b"[" * 20_000, "application/json", 400),
        (json.dumps(BODY).encode(), "text/plain", 415),
        (json.dumps(BODY).encode(), "", 415),
    ],
)
def test_a_non_json_body_is_rejected(
    content: bytes, media_type: str, status: int, site: Site
) -> None:
    """A non-JSON body is rejected, including plain text, which browsers send without a
    preflight."""
    response = site.ask(A, "PUT", {"content-type": media_type}, content=content)
    assert response.status_code == status
    assert response.headers["content-type"] == "application/problem+json"


# --- leases -------------------------------------------------------------------------------


@pytest.mark.parametrize("where", ["primary", "elsewhere"])
def test_a_lease_lives_as_long_as_it_is_renewed(where: str, site: Site) -> None:
    """Renewing a lease restores its full TTL; without renewal the instance is removed."""
    made = site.ask(A, "PUT", json={**BODY, "ttl_ms": 4000})
    site.rig.places.set(shard_of(*ORDERS), where)
    session = {"lease": made.json()["lease"]["token"]}
    lease = site.rig.sessions.find(session_id_of(leases.secret_of(session["lease"])))
    assert lease is not None
    heard_ms = lease.last_heard_ms
    renewed = site.ask(f"{A}/lease", "PUT", session)
    assert (renewed.status_code, renewed.json()["ttl_ms"]) == (200, 4000)
    assert lease.last_heard_ms >= heard_ms
    assert (MessageType.RENEW in site.cluster_client.asked) == (where == "elsewhere")


def test_a_lease_that_ended_says_register_again(site: Site) -> None:
    """Renewing an expired lease asks for re-registration, which works with the same lease."""
    made = site.ask(A, "PUT", json=BODY)
    assert site.ask(A, "DELETE", lease_in(made)).json()["removed"]
    fields = refused(site.ask(f"{A}/lease", "PUT", lease_in(made)), 404, ErrorCode.SESSION_UNKNOWN)
    assert fields["field"] == "lease"
    assert site.ask(A, "PUT", lease_in(made), json=BODY).status_code == 201
    assert site.ask(f"{A}/lease", "PUT", lease_in(made)).status_code == 200


def test_a_lease_that_was_replaced_says_by_whom(site: Site) -> None:
    """Renewing a lease fails and names the successor if another address has taken over the id."""
    old = site.ask(A, "PUT", json=BODY)
    site.ask(A, "PUT", json={**BODY, "port": 9})
    fields = refused(site.ask(f"{A}/lease", "PUT", lease_in(old)), 404, ErrorCode.SESSION_UNKNOWN)
    assert fields["reason"] == "taken"
    assert (fields["host"], fields["port"]) == ("10.0.0.1", "9")


def test_processes_at_one_address_share_an_instance(site: Site) -> None:
    """An instance shared by several leases remains as long as one of them is renewed."""
    first, second = (site.ask(A, "PUT", json=BODY) for _ in range(2))
    for made in (first, second):
        assert site.ask(f"{A}/lease", "PUT", lease_in(made)).status_code == 200
    assert site.ask(A, "DELETE", lease_in(second)).json()["removed"]
    assert site.ask(A).status_code == 200
    assert site.ask(A, "DELETE", lease_in(first)).json()["removed"]
    assert site.ask(A).status_code == 404


@pytest.mark.parametrize("path", [f"{A}/lease", "/api/v1/leases/renew"])
def test_a_node_that_starts_or_stops_renews_later(path: str, site: Site) -> None:
    """A starting or stopping node rejects a renewal as retryable."""
    lease = lease_in(site.ask(A, "PUT", json=BODY))
    site.is_starting = True
    if path.endswith("renew"):
        each = {"namespace": "prod", "group": "default", "service": "orders", **lease}
        response = site.ask(path, "POST", json={"leases": [each]})
    else:
        response = site.ask(path, "PUT", lease)
    refused(response, 503, ErrorCode.UNAVAILABLE)


def test_many_leases_are_renewed_at_once(site: Site) -> None:
    """A batch renewal returns results in order, and an expired lease does not affect the others."""
    places = []
    for number in range(20):
        name = f"s{number}"
        target = f"/api/v1/namespaces/prod/services/default/{name}/instances/a"
        token = lease_in(site.ask(target, "PUT", json=BODY))["lease"]
        places.append({"namespace": "prod", "group": "default", "service": name, "lease": token})
    places[7]["lease"] = leases.token_of(b"?" * 16)
    site.rig.places.set(shard_of("prod", "default", "s3"), "elsewhere")
    answer = site.ask("/api/v1/leases/renew", "POST", json={"leases": places})
    results = answer.json()["results"]
    assert [number for number, result in enumerate(results) if not result["renewed"]] == [7]
    assert results[7]["problem"]["code"] == ErrorCode.SESSION_UNKNOWN
    too_many = {"leases": places * 26}
    assert site.ask("/api/v1/leases/renew", "POST", json=too_many).status_code in (400, 413)


@pytest.mark.parametrize("token", ["", "x", "ssl_", "ssl_" + "!" * 22, "ssl_" + "a" * 23, "é" * 9])
def test_a_malformed_lease_is_rejected(token: str, site: Site) -> None:
    """A malformed lease is rejected before it reaches a node."""
    response = site.ask(f"{A}/lease", "PUT", {"lease": token.encode()})
    refused(response, 400, ErrorCode.INVALID_ARGUMENT)
    refused(site.ask(f"{A}/lease", "PUT"), 400, ErrorCode.INVALID_ARGUMENT)
    assert site.cluster_client.asked == []


def test_a_lease_cannot_change_another_owners_instance(site: Site) -> None:
    """A request with a lease cannot change an instance that has another owner."""
    site.ask(A, "PUT", json=BODY)
    other = lease_in(site.ask(f"{SERVICE}/instances/b", "PUT", json=BODY))
    for method, body in (("DELETE", None), ("PATCH", {"weight": 1})):
        refused(site.ask(A, method, other, json=body), 403, ErrorCode.NOT_OWNER)
    assert site.rig.ids(ORDERS) == ["a", "b"]


# --- changing -----------------------------------------------------------------------------


def test_a_patch_changes_what_it_names(site: Site) -> None:
    """A patch merges metadata by key, removes null values and keeps the rest (RFC 7396)."""
    site.ask(A, "PUT", json={**BODY, "metadata": {"a": "1", "b": "2"}, "zone": "east"})
    patched = site.ask(A, "PATCH", json={"weight": 7, "metadata": {"b": None, "c": "3"}})
    found = patched.json()["instance"]
    assert (found["weight"], found["metadata"], found["zone"]) == (7, {"a": "1", "c": "3"}, "east")
    assert patched.headers["etag"] == f'"{found["revision"]}"'
    found = site.ask(A, "PATCH", json={"metadata": None, "status": "stopping"}).json()["instance"]
    assert (found["metadata"], found["status"], found["weight"]) == ({}, "stopping", 7)
    found = site.ask(A, "PATCH", json={"enabled": False}).json()["instance"]
    assert (found["enabled"], found["available"]) == (False, False)


def test_a_stale_patch_is_rejected(site: Site) -> None:
    """A conditional patch is rejected if the instance has changed."""
    made = site.ask(A, "PUT", json=BODY)
    tag = {"if-match": made.headers["etag"]}
    assert site.ask(A, "PATCH", tag, json={"weight": 1}).status_code == 200
    refused(site.ask(A, "PATCH", tag, json={"weight": 2}), 412, ErrorCode.REVISION_CONFLICT)
    refused(site.ask(A, "DELETE", tag), 412, ErrorCode.REVISION_CONFLICT)
    assert site.ask(A).json()["instance"]["weight"] == 1


@pytest.mark.parametrize("tag", ["", "x", "1", '"x"', '"0"', '"1", "2"', 'W/"1"', f'"{1 << 64}"'])
def test_a_malformed_etag_is_rejected(tag: str, site: Site) -> None:
    """A malformed precondition is rejected, not treated as satisfied."""
    site.ask(A, "PUT", json=BODY)
    refused(site.ask(A, "PATCH", {"if-match": tag}, json={"weight": 1}), 400, ErrorCode(1))
    refused(site.ask(A, "PUT", {"if-none-match": tag}, json=BODY), 400, ErrorCode(1))


@pytest.mark.parametrize(
    "body", [{}, {"weight": None}, {"weight": -1}, {"id": "b"}, {"status": "x"}, {"metadata": 1}]
)
def test_a_patch_that_is_not_understood_is_refused(body: dict[str, Any], site: Site) -> None:
    """An invalid patch is rejected and changes nothing."""
    made = site.ask(A, "PUT", json=BODY)
    refused(site.ask(A, "PATCH", json=body), 400, ErrorCode.INVALID_ARGUMENT)
    assert site.ask(A).headers["etag"] == made.headers["etag"]


def test_patch_and_delete_of_a_missing_instance(site: Site) -> None:
    """Patching a missing instance fails; deleting it succeeds unless a precondition requires it."""
    refused(site.ask(A, "PATCH", json={"weight": 1}), 404, ErrorCode.NOT_FOUND)
    refused(site.ask(A, "PATCH", {"if-match": "*"}, json={"weight": 1}), 412, ErrorCode.NOT_FOUND)
    assert site.ask(A, "DELETE").json()["removed"] is False
    refused(site.ask(A, "DELETE", {"if-match": "*"}), 412, ErrorCode.NOT_FOUND)
    refused(site.ask(A), 404, ErrorCode.NOT_FOUND)


def test_an_unknown_outcome_is_reported(site: Site) -> None:
    """A write with an unknown outcome is reported as such."""
    site.cluster_client.fails = OutcomeUnknownError("the primary lost its office")
    refused(site.ask(A, "PUT", json=BODY), 504, ErrorCode.OUTCOME_UNKNOWN)


# --- draining -----------------------------------------------------------------------------


def test_a_drain_waits_for_all_subscribers(site: Site) -> None:
    """A drain takes an instance out of service and removes it once all subscribers have applied
    that."""
    site.ask(A, "PUT", json=BODY)
    drained = site.ask(f"{A}/drain", "POST", json={"deregister": True}).json()
    assert (drained["applied"], drained["removed"]) == (True, True)
    asked = site.cluster_client.asked
    assert asked.index(MessageType.UPDATE) < asked.index(MessageType.AWAIT_APPLIED)
    assert asked.index(MessageType.AWAIT_APPLIED) < asked.index(MessageType.DEREGISTER)
    assert site.rig.ids(ORDERS) == []


def test_too_many_drains_change_nothing(site: Site) -> None:
    """A drain over the concurrency limit is rejected before the instance is taken out of
    service."""
    site.ask(A, "PUT", json=BODY)
    while site.cluster_client.drains.may_acquire("127.0.0.1"):
        site.cluster_client.drains.acquire("127.0.0.1")
    refused(site.ask(f"{A}/drain", "POST", json={}), 503, ErrorCode.OVERLOADED)
    assert site.ask(A).json()["instance"]["enabled"]
    site.cluster_client.drains.release("127.0.0.1")
    assert site.ask(f"{A}/drain", "POST", json={}).json()["applied"]


@pytest.mark.parametrize("by_owner", [True, False])
def test_the_successor_of_a_drained_instance_is_up(by_owner: bool, site: Site) -> None:
    """A new process that reuses a drained instance's id is up, whoever drained it."""
    registered = site.ask(A, "PUT", json=BODY)
    lease = lease_in(registered) if by_owner else {}
    assert site.ask(f"{A}/drain", "POST", lease, json={"deregister": True}).json()["removed"]
    site.ask(A, "PUT", json=BODY)
    assert site.ask(A).json()["instance"]["available"]


def test_a_lagging_subscriber_blocks_the_removal(site: Site) -> None:
    """If a subscriber lags, a drain leaves the instance out of service and names the subscriber."""
    site.ask(A, "PUT", json=BODY)
    site.cluster_client.lacking = (Subscriber("07", "slow", "10.0.0.9:1", 2, True, None, 0.5),)
    drained = site.ask(f"{A}/drain", "POST", json={"deregister": True}).json()
    assert (drained["applied"], drained["removed"], drained["subscribers"]) == (False, False, 3)
    assert drained["lacking"][0]["client_name"] == "slow"
    assert not site.ask(A).json()["instance"]["enabled"]


@pytest.mark.parametrize("by_owner", [True, False])
def test_who_comes_while_an_instance_is_drained_stays(by_owner: bool, site: Site) -> None:
    """A drain does not remove a process that took over the id in the meantime."""
    registered = site.ask(A, "PUT", json=BODY)
    lease = lease_in(registered) if by_owner else {}

    def follow() -> None:
        site.rig.wall_ms += 5
        site.register("a", port=9)

    site.cluster_client.meanwhile = follow
    drained = site.ask(f"{A}/drain", "POST", lease, json={"deregister": True}).json()
    assert (drained["applied"], drained["removed"]) == (True, False)
    assert site.ask(A).json()["instance"]["port"] == 9


def test_an_instance_that_changes_while_it_is_drained_leaves(site: Site) -> None:
    """An instance that is updated during its drain is still removed."""
    site.ask(A, "PUT", json=BODY)

    def change() -> None:
        session, _, _ = site.rig.hello("operator", Wire("operator"))
        request = native_pb2.UpdateRequest(
            service=key_to_wire(ORDERS),
            instance_id="a",
            any_owner=True,
            change=native_pb2.InstanceChange(weight=3.0),
        )
        site.rig.registry.update(session, request, Answer())
        site.rig.commit()

    site.cluster_client.meanwhile = change
    assert site.ask(f"{A}/drain", "POST", json={"deregister": True}).json()["removed"]
    assert site.rig.ids(ORDERS) == []


def test_subscribers_are_listed_with_their_positions(site: Site) -> None:
    """Subscribers of all nodes are listed with their position and node."""
    position = LogPosition(1, 9)
    site.cluster_client.subscribers = (
        Subscriber("07", "app", "10.0.0.9:1", 2, True, position, 0.0),
    )
    found = bodies.Subscribers.model_validate_json(site.ask(f"{SERVICE}/subscribers").content)
    assert [
        (subscriber.session_id, subscriber.node_id, subscriber.revision)
        for subscriber in found.subscribers
    ] == [("07", 2, 9)]
    assert found.complete
    for lacking, count in (("1.9", 0), ("1.10", 1)):
        answer = site.ask(f"{SERVICE}/subscribers?lacking={lacking}").json()
        assert (len(answer["subscribers"]), answer["complete"]) == (count, True)


# --- the cluster --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "body"),
    [
        ("leave", {"node": 2}),
        ("stay", {"node": 2}),
        ("transfer", {"shard": 255, "to": 2}),
        ("transfer-controller", {"node": 2}),
        ("settings", {"copies": 3}),
    ],
)
def test_commands_reach_the_controller(command: str, body: dict[str, int], site: Site) -> None:
    """A cluster command returns the controller's decision, and a wrong body is rejected."""
    target = f"/api/v1/cluster/{command}"
    assert "decided" in site.ask(target, "POST", json=body).json()["sentence"]
    for bad in ({}, {"node": 0, "shard": 0}, {**body, "more": 1}):
        refused(site.ask(target, "POST", json=bad), 400, ErrorCode.INVALID_ARGUMENT)


# --- other origins ------------------------------------------------------------------------


@pytest.mark.parametrize("origin", ["http://evil.example", "null", "http://127.0.0.1:1"])
def test_pages_of_other_origins_change_nothing(origin: str, site: Site) -> None:
    """Cross-origin writes are rejected, even those that need no preflight."""
    site.ask(A, "PUT", json=BODY)
    for method, target in (("POST", f"{A}/drain"), ("DELETE", A), ("PUT", f"{A}/lease")):
        refused(site.ask(target, method, {"origin": origin}), 403, ErrorCode.PERMISSION_DENIED)
    assert site.ask(A).json()["instance"]["enabled"]


@pytest.mark.parametrize("origin", ["http://[", "http://[::1", "http://a]b"])
def test_a_malformed_origin_is_rejected(origin: str, site: Site) -> None:
    """A malformed Origin header is rejected as a client error."""
    refused(site.ask(A, "DELETE", {"origin": origin}), 400, ErrorCode.INVALID_ARGUMENT)


def test_our_own_pages_may_change_things(site: Site) -> None:
    """Same-origin writes are accepted."""
    origin = {"origin": "http://127.0.0.1:7421"}
    assert site.ask(A, "PUT", origin, json=BODY).status_code == 201
