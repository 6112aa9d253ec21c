"""Auditing of HTTP requests, and the details that write responses reveal."""

from __future__ import annotations

import httpx
import pytest
from support.access_site import BODY, HASH, ORDERS, Guarded, bearer

from ssgovern import limits
from ssgovern.core.controller.access import AccessState, Grant, Role, Token
from ssgovern.errors import UnavailableError
from ssgovern.sdk.client.admin.audit import AuditPage
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.server.api.http.port.auth import CSRF_HEADER
from ssgovern.server.service.access import INTERNAL, Principal
from ssgovern.wire.pb import native_pb2


@pytest.fixture
def site() -> Guarded:
    return Guarded()


def test_an_instance_may_be_called_lease(site: Guarded) -> None:
    """Changes to an instance named `lease` are audited, although lease renewals are not."""
    body = {"host": "h", "port": 1}
    path = f"{ORDERS}/instances/lease"
    made = site.ask(path, "PUT", headers=bearer("operator"), json=body)
    lease = {"lease": made.json()["lease"]["token"]}
    renewed = site.ask(f"{path}/lease", "PUT", headers={**bearer("operator"), **lease})
    assert renewed.status_code == 200, renewed.text
    site.ask(path, "DELETE", headers=bearer("operator"))
    page = site.audit.page(native_pb2.AuditRequest())
    assert [entry.action for entry in page.entries] == ["delete", "put"]


def test_logins_and_failed_logins_are_audited(site: Guarded) -> None:
    """Logins and failures are audited, omitting unknown names because they may be passwords."""
    site.log_in()
    for user in ("ann", "my password"):
        form = {"accept": "text/html", "content-type": "application/x-www-form-urlencoded"}
        said = httpx.QueryParams(user=user, password="not this one").__str__().encode()
        assert site.ask("/login", "POST", headers=form, content=said).status_code == 401
    page = site.audit.page(native_pb2.AuditRequest())
    seen = [
        (entry.who, entry.action, entry.target, entry.outcome) for entry in reversed(page.entries)
    ]
    assert seen == [
        ("ann", "log in", "ann", "ok"),
        ("anybody", "log in", "ann", "unauthenticated"),
        ("anybody", "log in", "", "unauthenticated"),
    ]


def test_a_write_only_caller_sees_no_instance_details(site: Guarded) -> None:
    """A write-only caller sees only id, revision, lease and the number of subscribers."""
    blind = Role("blind", (Grant("prod", "*", ("register", "write")),))
    token = Token("blind", HASH, roles=("blind",))
    state = site.access.state
    site.access.replace(
        AccessState(state.users, {**state.tokens, "blind": token}, {**state.roles, "blind": blind})
    )
    target = f"{ORDERS}/instances/a"
    address = {"host": "10.0.0.1", "port": 80, "metadata": {"team": "x"}}
    site.ask(target, "PUT", headers=bearer("operator"), json=address)
    site.cluster_client.lacking = (Subscriber("07", "slow", "10.0.0.9:1", 2, True, None, 0.5),)
    seen = {}
    for role in ("blind", "operator"):
        changed = site.ask(target, "PATCH", headers=bearer(role), json={"weight": 7}).json()
        assert (changed["id"], changed["lease_ms"], changed["revision"] > 0) == ("a", 15_000, True)
        drained = site.ask(f"{target}/drain", "POST", headers=bearer(role), json={}).json()
        assert drained["lacking_total"] == 1
        seen[role] = (changed["instance"], drained["lacking"])
    assert seen["blind"] == (None, [])
    assert seen["operator"][0]["host"] == "10.0.0.1"
    assert seen["operator"][1][0]["address"] == "10.0.0.9:1"


def test_request_bodies_are_audited_without_secrets(site: Guarded) -> None:
    """Body fields are audited without secrets whatever the outcome, except for lease renewals."""
    target = f"{ORDERS}/instances/a"
    body = {"weight": 7, "enabled": False, "metadata": {"team": "x", "old": None}}
    for role in ("operator", "reader"):
        site.ask(target, "PATCH", headers={**bearer(role), **BODY}, json=body)
    renewal = {"namespace": "prod", "group": "default", "service": "orders", "lease": "hush"}
    site.ask("/api/v1/leases/renew", "POST", headers=bearer("reader"), json={"leases": [renewal]})
    site.ask(
        f"{target}/drain",
        "POST",
        headers={**bearer("reader"), "lease": "hush"},
        json={"deregister": True},
    )
    page = site.audit.page(native_pb2.AuditRequest())
    wanted = [
        (entry.outcome, [(field.name, field.before, field.after) for field in entry.changes])
        for entry in reversed(page.entries)
    ]
    fields = [
        ("weight", "", "7"),
        ("enabled", "", "no"),
        ("metadata.team", "", "x"),
        ("metadata.old", "", ""),
    ]
    assert wanted == [
        ("not_found", fields),
        ("permission_denied", fields),
        ("permission_denied", []),
        ("permission_denied", [("deregister", "", "yes")]),
    ]
    assert b"hush" not in page.SerializeToString()


def test_the_audit_records_previous_values(site: Guarded) -> None:
    """Every change to an existing instance is audited with the previous values.

    Registering again changes only the owner's fields, not an operator's overrides.
    """
    target = f"{ORDERS}/instances/a"
    address = {"host": "10.0.0.1", "port": 80}

    def change(method: str, body: dict[str, object] | None = None, path: str = target) -> None:
        assert site.ask(path, method, headers=bearer("operator"), json=body).status_code < 300

    change("PUT", {**address, "metadata": {"team": "x"}})
    change("PATCH", {"weight": 7, "enabled": False, "metadata": {"team": "y"}})
    change("PATCH", {"weight": 7})
    change("PUT", {"host": "10.0.0.2", "port": 80, "weight": 7, "ttl_ms": 20_000})
    change("POST", {"deregister": True}, f"{target}/drain")
    change("DELETE")
    page = site.audit.page(native_pb2.AuditRequest())
    changes = [
        {field.name: (field.before, field.after) for field in entry.changes}
        for entry in reversed(page.entries)
    ]
    assert changes == [
        {"host": ("", "10.0.0.1"), "port": ("", "80"), "metadata.team": ("", "x")},
        {"weight": ("100", "7"), "enabled": ("yes", "no"), "metadata.team": ("x", "y")},
        {},
        {
            "host": ("10.0.0.1", "10.0.0.2"),
            "weight": ("100", "7"),
            "lease_ms": ("15000", "20000"),
            "metadata.team": ("x", ""),
        },
        {"address": ("10.0.0.2:80", "")},
        {},
    ]


def test_the_audit_names_a_user_who_logged_out(site: Guarded) -> None:
    """The audit names the user of a logout, and of a drain that finished after the logout."""
    target = f"{ORDERS}/instances/a"
    site.ask(target, "PUT", headers=bearer("operator"), json={"host": "h", "port": 1})
    cookie = {"cookie": site.cookie()}
    shown = {**cookie, CSRF_HEADER: site.gate.csrf(cookie)}
    site.cluster_client.meanwhile = lambda: site.gate._log_out(shown)
    assert site.ask(f"{target}/drain", "POST", headers=shown, json={}).status_code == 200
    cookie = {"cookie": site.cookie()}
    shown = {**cookie, CSRF_HEADER: site.gate.csrf(cookie)}
    assert site.ask("/logout", "POST", headers=shown).status_code == 204
    page = site.audit.page(native_pb2.AuditRequest(limit=4))
    seen = [(entry.who, entry.target.rpartition("/")[2]) for entry in page.entries]
    assert seen == [("ann", "logout"), ("ann", "ann"), ("ann", "drain"), ("ann", "ann")]
    assert site.ask("/logout", "POST", headers={"authorization": "Bearer none"}).status_code == 401


def test_an_unsupported_method_is_audited_as_a_failure(site: Guarded) -> None:
    """An unsupported method is audited as a failure, and the response lists the allowed methods."""
    answer = site.ask(ORDERS, "DELETE")
    assert (answer.status_code, answer.headers["allow"]) == (405, "GET, HEAD")
    entry = site.audit.page(native_pb2.AuditRequest()).entries[0]
    assert (entry.outcome, entry.who) == ("unsupported_type", "anybody")


def test_an_admin_reads_the_audit_of_all_nodes(site: Guarded) -> None:
    """Only admins can page through the cluster's audit, which names unresponsive nodes."""
    entry = native_pb2.AuditEntry(node_id=2, number=7, who="ann", action="patch", outcome="ok")
    entry.changes.add(name="weight", before="1", after="2")
    site.cluster_client.audited = AuditPage((entry,), "2.7", ((3, "it is down"),))
    answer = site.ask("/api/v1/audit?who=ann&page_size=1&page_token=2.8", headers=bearer("admin"))
    found = answer.json()
    assert site.cluster_client.audit_asked == ("ann", "2.8", 1)
    assert (found["entries"][0]["who"], found["entries"][0]["number"]) == ("ann", 7)
    assert found["entries"][0]["changes"] == [{"name": "weight", "before": "1", "after": "2"}]
    assert found["next_page_token"] == "2.7"
    assert found["failed_nodes"] == [{"node_id": 3, "detail": "it is down"}]
    assert site.ask("/api/v1/audit", headers=bearer("operator")).status_code == 403


def test_bookkeeping_is_listed_only_on_request(site: Guarded) -> None:
    """It evicts nothing. A person's write to the same item is listed, and so is a failure."""
    node, ledger = Principal("node 2", INTERNAL), "ssg-system/default/ssg-alarms/ledger"
    site.audit.note(Principal("ann", "user:ann"), "", "native", "publish", ledger)
    site.audit.note(node, "", "native", "publish", "prod/default/@orders/rules")
    site.audit.note(node, "", "native", "publish", ledger, error=UnavailableError("down"))
    for _ in range(limits.AUDIT_ENTRIES_KEPT):
        site.audit.note(node, "", "native", "publish", ledger)
    assert [entry.number for entry in site.audit.page(native_pb2.AuditRequest()).entries] == [
        3,
        2,
        1,
    ]
    asked = native_pb2.AuditRequest(bookkeeping=True, before=6)
    assert [entry.number for entry in site.audit.page(asked).entries] == [5, 4, 3, 2, 1]
