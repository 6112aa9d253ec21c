"""Users and tokens from a Nacos server, at the Nacos port and everywhere else."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.nacos_clients import connected, nacos_port, with_nacos
from support.nacos_users import PASSWORDS, SECRET, accounts, hashed, old_token
from support.ports import free_port

import ssgovern
from ssgovern.bridges.migrate.nacos.users.grants import OF_ADMIN
from ssgovern.bridges.migrate.nacos.users.plan import plan_import
from ssgovern.bridges.migrate.nacos.users.tokens import stop_issuing, store_key
from ssgovern.capabilities.clients.listing import list_clients
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.model.copies import FROM_NACOS_LABEL
from ssgovern.protocols.nacos.old_tokens import TokenKey
from ssgovern.sdk.client.admin.access import AccessAdministration

SETTINGS = {**GUARDED, "config.keys": "ab" * 32}
LIST, CONFIGS = "/nacos/v1/ns/instance/list", "/nacos/v1/cs/configs"
OWN = "a password of our own user"


async def _import(served: Served) -> None:
    access, plan = AccessAdministration(served.registry), plan_import(accounts())
    await store_key(served.registry, TokenKey(SECRET), None)
    for role, _ in plan.roles:
        await access.set_role(
            role.name, [(grant.namespace, grant.service, grant.actions) for grant in role.grants]
        )
    for user in plan.users:
        await access.import_user(user.name, user.password_hash, user.roles, None)
    await access.set_user("ann", create=True, password=OWN, roles=["reader"])
    while await _status(served, old_token("shop")) != 200:
        await asyncio.sleep(0.02)


def _with_users(tmp_path: Path, body: Callable[[Served], Coroutine[Any, Any, None]]) -> None:
    async def whole(served: Served) -> None:
        await _import(served)
        await body(served)

    with_nacos(tmp_path, whole, SETTINGS)


async def _status(served: Served, token: str) -> int:
    fields = {"serviceName": "orders", "accessToken": token}
    return (await served.http["nacos"].get(LIST, params=fields)).status_code


async def _log_in(served: Served, user: str, password: str = "") -> httpx.Response:
    form = {"username": user, "password": password or PASSWORDS[user]}
    return await served.http["nacos"].post("/nacos/v1/auth/login", data=form)


async def _ticket(served: Served, user: str, password: str = "") -> str:
    return str((await _log_in(served, user, password)).raise_for_status().json()["accessToken"])


async def _item(served: Served, method: str, name: str, **more: str) -> httpx.Response:
    fields = {"dataId": name, "group": "DEFAULT_GROUP", "content": "{}", **more}
    fields.setdefault("accessToken", old_token("nacos"))
    return await served.http["nacos"].request(method, CONFIGS, params=fields)


def test_old_tokens_work_only_for_imported_users_and_until_the_finish(tmp_path: Path) -> None:
    """Tokens of the old kind are accepted and issued during the move, and then only run out."""

    async def body(served: Served) -> None:
        for bits in (256, 384, 512):
            assert await _status(served, old_token("shop", bits=bits)) == 200
        async with connected(served.ports["nacos"], token=old_token("nacos")) as client:
            await client.register("orders", 80)
        good = old_token("shop")
        for bad in (
            *(old_token("ann"), old_token("nobody"), old_token("shop", -5), good[:-2] + "é"),
            *(old_token("shop", secret=b"x" * 48), good.rpartition(".")[0] + "."),
        ):
            assert await _status(served, bad) == 403
        issued = await _ticket(served, "nacos")
        claim = TokenKey(SECRET).claim_in(issued)
        assert claim is not None
        assert (claim.user, claim.has_weak_password) == ("nacos", True)
        assert (await _ticket(served, "ann", OWN)).startswith("sst.")

        assert "our own tickets" in await stop_issuing(served.registry)
        while not (ticket := await _ticket(served, "nacos")).startswith("sst."):
            await asyncio.sleep(0.02)
        assert [await _status(served, token) for token in (ticket, issued, good)] == [200] * 3
        assert await _status(served, old_token("shop", 86_400)) == 403

    async def after_restart(served: Served) -> None:
        assert await _status(served, old_token("shop", 60)) == 200
        assert (await _ticket(served, "shop")).startswith("sst.")

    _with_users(tmp_path, body)
    with_nacos(tmp_path, after_restart, SETTINGS)


def test_a_new_password_or_disabling_ends_old_tokens(tmp_path: Path) -> None:
    """A user stays imported with a new password, and Nacos's tokens no longer stand for it."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_user("shop", disabled=True)
        await access.set_user("nacos", password="a much better one")
        assert [await _status(served, old_token(password)) for password in PASSWORDS] == [403, 403]
        assert [(await _log_in(served, password)).status_code for password in PASSWORDS] == [
            403,
            403,
        ]
        ticket = await _ticket(served, "nacos", "a much better one")
        assert await _status(served, ticket) == 200
        assert (await _item(served, "POST", "@a/b", accessToken=ticket)).status_code == 403

    _with_users(tmp_path, body)


def test_an_imported_user_works_only_at_the_nacos_port(tmp_path: Path) -> None:
    """No other port takes its password, ticket or token, and it gets no token and no admin."""
    console = free_port()

    async def body(served: Served) -> None:
        await _import(served)
        await stop_issuing(served.registry)
        while not (ticket := await _ticket(served, "nacos")).startswith("sst."):
            await asyncio.sleep(0.02)
        eureka = served.http["eureka"]
        assert (await eureka.get("/eureka/apps", auth=("ann", OWN))).status_code == 200
        assert (await eureka.get("/eureka/apps", auth=("nacos", "nacos"))).status_code == 401
        for token in (ticket, old_token("nacos")):
            bearer = {"authorization": f"Bearer {token}"}
            assert (await eureka.get("/eureka/apps", headers=bearer)).status_code == 401
        for user, password, status in (("ann", OWN, 303), ("nacos", "nacos", 401)):
            form = {"user": user, "password": password}
            answer = await eureka.post(f"http://127.0.0.1:{console}/login", data=form)
            assert answer.status_code == status
        access = AccessAdministration(served.registry)
        for refused in (
            lambda: access.create_token(owner="nacos"),
            lambda: access.create_token(roles=["from-nacos.ROLE_ADMIN"]),
            lambda: access.set_user("nacos", roles=["admin"]),
            lambda: access.set_user("ann", roles=["from-nacos.ROLE_ADMIN"]),
            lambda: access.import_user("ann", f"nacos:{hashed('x')}", [], None),
            lambda: access.import_user("eve", hashed("x"), [], None),
            lambda: access.import_user(
                "eve", f"nacos:{hashed('x')}".replace("$04$", "$31$"), [], None
            ),
        ):
            with pytest.raises(InvalidArgumentError):
                await refused()

    ports = {"nacos.port": str(nacos_port()), "http.port": str(console)}
    with_protocols(tmp_path, "nacos eureka", body, {**SETTINGS, **ports})


def test_nacos_admin_has_only_ordinary_items_and_nacos_secrets(tmp_path: Path) -> None:
    """Our rules, our secrets and the key stay closed, whatever roles the user is given."""

    async def body(served: Served) -> None:
        items, access = served.registry.configuration, AccessAdministration(served.registry)
        await items.publish("@orders/notes", "ours")
        await items.publish("own", "ours", secret=True)
        await items.publish("cipher-db", "theirs", secret=True, labels={FROM_NACOS_LABEL: "true"})
        await access.set_role("all", [("*", "*/*", ["admin", "config-read-secret"])])
        await access.set_user("nacos", roles=["from-nacos.ROLE_ADMIN", "all"])
        for method in ("POST", "GET", "DELETE"):
            assert (await _item(served, method, "orders.json")).status_code == 200
            for name in ("@orders/notes", "@orders/ssg-rules.route", "own"):
                assert (await _item(served, method, name)).status_code == 403, (method, name)
            key = await _item(served, method, "ssg-migrate/nacos-token-key", tenant="ssg-system")
            assert key.status_code == 403
        assert (await _item(served, "POST", "own.schema.json")).status_code == 403
        assert (await _item(served, "POST", "orders.schema.json")).status_code == 200
        search = await _item(served, "GET", "@*", search="blur", pageNo="1", pageSize="9")
        assert search.json()["pageItems"] == []
        instance = {"serviceName": "a", "ip": "10.0.0.1", "port": "1"}
        instance |= {"accessToken": old_token("nacos")}
        for namespace, status in (("prod", 200), ("ssg-system", 403)):
            for method in ("POST", "PUT"):
                fields = {**instance, "namespaceId": namespace}
                answer = await served.http["nacos"].request(method, LIST[:-5], params=fields)
                assert answer.status_code == status

        shop = old_token("shop")
        assert (await _item(served, "GET", "cipher-db", accessToken=shop)).text == "theirs"
        assert (await _item(served, "POST", "cipher-db", accessToken=shop)).status_code == 403
        await _item(served, "DELETE", "cipher-db")
        await _item(served, "POST", "cipher-db", content="again")
        assert (await items.get("cipher-db")).secret
        async with connected(served.ports["nacos"], token=shop) as client:
            names = {"dataId": "cipher-db", "group": "DEFAULT_GROUP"}
            assert (await client.ok("ConfigQueryRequest", **names))["content"] == "again"
            listened = [{**names, "md5": "old"}]
            changed = await client.ok(
                "ConfigBatchListenRequest", configListenContexts=listened, listen=True
            )
            assert len(changed["changedConfigs"]) == 1

    _with_users(tmp_path, body)


def test_a_wrong_password_locks_out_no_other_client_at_its_address(tmp_path: Path) -> None:
    """Repeats of a wrong password cost nothing, also at a cold node; new guesses are throttled."""

    async def body(served: Served) -> None:
        async def statuses(passwords: list[str]) -> list[int]:
            answers = await asyncio.gather(
                *(_log_in(served, "nacos", password) for password in passwords)
            )
            return [response.status_code for response in answers]

        for wrong in ("stale", "mistyped"):
            assert await statuses([wrong, wrong, "nacos"] * 10) == [403, 403, 200] * 10
        assert set(await statuses(["stale"] * 110)) == {403}
        assert await statuses(["nacos"]) == [200]
        assert (await _log_in(served, "shop")).status_code == 200
        assert 429 in await statuses([f"guess {n}" for n in range(8)])

    _with_users(tmp_path, body)


def test_a_port_for_a_nacos_without_logins_ignores_the_logins_that_clients_send(
    tmp_path: Path,
) -> None:
    """Such clients have the anonymous role, which covers no `@` item. Our users need passwords."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_role("from-nacos-anonymous", [("*", "*/*", OF_ADMIN.actions)])
        await access.set_user("ann", create=True, password=OWN, roles=["reader"])
        for token in ("", "AUTH_DISABLED", old_token("nacos"), await _ticket(served, "nacos")):
            assert (await _item(served, "POST", "a.json", accessToken=token)).status_code == 200
            assert (await _item(served, "POST", "@a/b", accessToken=token)).status_code == 403
        assert (await _log_in(served, "ann", "wrong")).status_code == 403
        assert await _status(served, "ssg_00_00") == 403

    with_nacos(tmp_path, body, {**SETTINGS, "nacos.anonymous_roles": "from-nacos-anonymous"})


def test_the_list_of_clients_names_weak_passwords(tmp_path: Path) -> None:
    """A token of the old server shows no password, until its user logs in here."""

    async def body(served: Served) -> None:
        async def weaknesses() -> dict[str, tuple[str, ...]]:
            groups = (await list_clients(served.node.cluster_client, 30.0)).groups
            return {group.user: group.weaknesses for group in groups}

        await _status(served, old_token("nacos"))
        assert await weaknesses() == dict.fromkeys(PASSWORDS, ("unknown_password", "no_tls"))
        for user, password in PASSWORDS.items():
            form = {"username": user, "password": password}
            await served.http["nacos"].post("/nacos/v1/auth/login", data=form)
        assert await weaknesses() == {"nacos": ("weak_password", "no_tls"), "shop": ("no_tls",)}

    _with_users(tmp_path, body)


def _with_console(tmp_path: Path, body: Callable[..., Coroutine[Any, Any, None]]) -> None:
    """Pass the node, and a function that logs in to its console."""
    console = free_port()

    async def whole(served: Served) -> None:
        async def log_in(user: str, password: str, **more: str) -> httpx.Response:
            form, page = {"user": user, "password": password, **more}, {"accept": "text/html"}
            url = f"http://127.0.0.1:{console}/login"
            return await served.http["nacos"].post(url, data=form, headers=page)

        await _import(served)
        await body(served, log_in)

    ports = {"nacos.port": str(nacos_port()), "http.port": str(console)}
    with_protocols(tmp_path, "nacos eureka", whole, {**SETTINGS, **ports})


def test_a_converted_user_logs_in_and_replaces_a_weak_password(tmp_path: Path) -> None:
    """Until then, all failed logins have one hint, and applications keep their logins."""

    async def body(served: Served, log_in: Callable[..., Coroutine[Any, Any, Any]]) -> None:
        access, eureka = AccessAdministration(served.registry), served.http["eureka"]
        tries = ("shop", PASSWORDS["shop"]), ("shop", "wrong"), ("ann", "nacos"), ("eve", "x")
        # The form keeps the name that was entered.
        [page] = {
            (await log_in(*attempt)).text.replace(f'value="{attempt[0]}"', "", 1)
            for attempt in tries
        }
        assert "access users convert" in page
        assert "转为普通用户" in page
        ticket = await _ticket(served, "nacos")
        for name in ("shop", "nacos", "nacos"):
            await access.convert_user(name)
        assert "convert" not in (await log_in("eve", "y")).text
        assert (await log_in("shop", PASSWORDS["shop"])).status_code == 303
        for token in (ticket, old_token("nacos"), await _ticket(served, "nacos")):
            assert await _status(served, token) == 200
        assert (await eureka.get("/eureka/apps", auth=("nacos", "nacos"))).status_code == 401
        for new in ("", "short", "12345678901"):
            refused = await log_in("nacos", "nacos", new=new)
            assert (refused.status_code, refused.headers.get("set-cookie")) == (403, None)
        assert (await log_in("nacos", "wrong", new=OWN)).status_code == 401
        assert (await log_in("nacos", "nacos", new=OWN)).status_code == 200
        assert (await log_in("nacos", OWN)).status_code == 303
        assert await _status(served, old_token("nacos")) == 403
        state = (await access.show()).state
        assert not any(remark.is_refusal for remark in plan_import(accounts(), state).remarks)

    _with_console(tmp_path, body)


def test_a_converted_user_gains_no_rules_and_no_secrets(tmp_path: Path) -> None:
    """That holds with a token of its own, and for a role that it had held without effect."""

    async def body(served: Served) -> None:
        items, access = served.registry.configuration, AccessAdministration(served.registry)
        rules = "@orders/ssg-rules.switch.yaml"
        await items.publish(rules, "{kind: switch, service: orders, rules: [{name: a, on: false}]}")
        await items.publish("own", "ours", secret=True)
        await items.publish("cipher-db", "theirs", secret=True, labels={FROM_NACOS_LABEL: "true"})
        await access.set_role(
            "all", [("*", "*", ["admin", "config-publish", "config-read-secret"])]
        )
        await access.set_user("nacos", roles=["from-nacos.ROLE_ADMIN", "all"])
        await access.convert_user("nacos")
        token = (await access.create_token(owner="nacos")).token
        address = f"127.0.0.1:{served.node.server.address[1]}"
        async with (
            ssgovern.connect(address, token=token) as person,
            ssgovern.connect(address, token=token, namespace="ssg-system") as system,
        ):
            theirs = person.configuration
            await theirs.publish("orders.yaml", "a: 1")
            await person.register("orders", host="10.0.0.1", port=1)
            assert [item.name for item in await theirs.items()] == [
                "cipher-db",
                "orders.yaml",
                "own",
            ]
            for refused in (
                lambda: theirs.get(rules),
                lambda: theirs.delete(rules),
                lambda: theirs.publish("@orders/notes", "x"),
                lambda: theirs.publish("orders-flow-rules", "[]", group="SENTINEL_GROUP"),
                lambda: theirs.get("own"),
                lambda: theirs.publish("own", "x"),
                lambda: theirs.publish("own.schema.json", "{}"),
                lambda: system.register("collectors", host="10.0.0.1", port=1),
                lambda: AccessAdministration(person).create_token(roles=["admin"]),
            ):
                with pytest.raises(PermissionDeniedError):
                    await refused()
        assert (await _item(served, "GET", "cipher-db")).text == "theirs"
        assert (await _item(served, "POST", "own")).status_code == 403
        # A token is never exchanged for one that stands for its whole owner.
        assert (await _ticket(served, "nacos", token)).count(".") != 2
        # With a further role, neither Nacos's key nor a weak password opens the user.
        await access.set_user("nacos", roles=["ex-nacos.ROLE_ADMIN", "all"])
        assert await _status(served, old_token("nacos")) == 403
        assert (await _log_in(served, "nacos")).status_code == 403

    _with_users(tmp_path, body)


@pytest.mark.parametrize(
    ("group", "name"), [("SENTINEL_GROUP", "orders-flow-rules"), ("dubbo", "orders.tag-router")]
)
def test_an_imported_user_hides_derived_rules_only_if_allowed(
    tmp_path: Path, group: str, name: str
) -> None:
    """An item that it had in Nacos stays its own, until that item is deleted."""

    async def body(served: Served) -> None:
        items, access = served.registry.configuration, AccessAdministration(served.registry)

        async def publish(**more: str) -> int:
            return (await _item(served, "POST", name, group=group, **more)).status_code

        assert (await publish(), await publish(betaIps="10.0.0.1")) == (403, 403)
        await items.publish(name, "[]", group=group)
        assert await publish() == 200
        await items.delete(name, group=group)
        assert await publish() == 403
        await access.set_role("dashboard", [("default", f"{group}/*", ["config-publish"])])
        await access.set_user("nacos", roles=["from-nacos.ROLE_ADMIN", "dashboard"])
        assert await publish() == 200

    _with_users(tmp_path, body)


def test_old_tokens_stay_ended_when_the_user_returns(tmp_path: Path) -> None:
    """Enabling a user, or importing it again, revives no login, and new logins work."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        theirs, ours = old_token("shop"), await _ticket(served, "shop")
        await access.set_user("shop", disabled=True)
        await access.set_user("shop", disabled=False)
        later = old_token("shop", 18_005), await _ticket(served, "shop")
        statuses = [await _status(served, token) for token in (theirs, ours, *later)]
        assert statuses == [403, 403, 200, 200]

        user = served.node.access.state.users["shop"]
        await access.remove_user("shop")
        await access.import_user("shop", user.password_hash, user.roles, None)
        assert await _status(served, later[1]) == 403
        assert await _status(served, await _ticket(served, "shop")) == 200

    _with_users(tmp_path, body)
