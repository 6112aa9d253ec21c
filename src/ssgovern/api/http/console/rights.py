"""Changes of users, tokens and roles, as the access page asks for them.

Knows forms and the client that carries them out, no HTTP. Invariants: a new secret is in the answer
to who asked for it and nowhere else, not in what is written down either; nobody takes from
themselves what they administer with, so somebody is always left who can log in and do it.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.api.http.console.look import Look, clock
from ssgovern.client.operating.access import AccessAdministration
from ssgovern.controller.access import ADMIN, AccessState, Grant
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.service.access import check_password, role_names
from ssgovern.service.audit import Changed

Form = Mapping[str, Sequence[str]]
"""What a form says: each field may be there several times."""

FIELDS_MAX = 8 + limits.ACCESS_GRANTS_MAX * 6
LIFETIMES_DAYS = (7, 30, 90, 365, 0)
"""What a token may be given; 0: it does not expire."""
_DAY_MS = 86_400_000
_PASSWORD_BYTES = 15


class Wanted(NamedTuple):
    """A change that was asked for."""

    kind: str
    """users, tokens or roles."""
    name: str
    """Of what there is; empty for what is to be made."""
    action: str
    form: Form
    me: str
    """The user who asks; empty if it is none."""

    def said(self, field: str) -> str:
        """Return what a field says that is there once."""
        return next(iter(self.form.get(field, ())), "").strip()


class Done(NamedTuple):
    """What is answered."""

    told: str
    secret: str = ""
    """A token or password that was made: shown this once."""


class Sheet(NamedTuple):
    """What a form is to show: what there is now, and what there is to choose from."""

    kind: str
    name: str
    action: str
    roles: list[str]
    """All there are."""
    chosen: tuple[str, ...]
    users: list[str]
    grants: tuple[Grant, ...]
    is_first: bool
    """Nobody is set up yet."""


def sheet_of(state: AccessState, kind: str, name: str, action: str) -> Sheet:
    """Return what a form shows. Raises NotFoundError if there is no such form, or nobody."""
    user, role = state.users.get(name), state.role(name)
    is_new = kind in ("users", "tokens", "roles") and not name and action == "add"
    if not (
        is_new
        or (kind == "users" and user is not None and action in ("roles", "password"))
        or (kind == "roles" and role is not None and action == "set")
    ):
        raise NotFoundError(f"there is no form for {kind[:20]} {name}", field="name")
    return Sheet(
        kind,
        name,
        action,
        role_names(state),
        user.roles if user is not None else () if state else (ADMIN,),
        sorted(each.name for each in state.users.values() if not each.disabled),
        role.grants if role is not None and kind == "roles" else (Grant("", "", ("read",)),),
        not state,
    )


def noted(wanted: Wanted, state: AccessState) -> list[Changed]:
    """Return what the audit is told of a change: no secret."""
    roles = ", ".join(wanted.form.get("roles", ()))
    match wanted.kind, wanted.action:
        case "users", "add":
            named = [("name", "", wanted.said("name"))]
            return [*named, ("roles", "", roles)] if roles else named
        case "users", "roles":
            user = state.users.get(wanted.name)
            return [("roles", ", ".join(user.roles) if user else "", roles)]
        case "users", "password":
            return [("password", "", "a new one")]
        case "tokens", "add":
            fields = (("note", wanted.said("note")), ("owner", wanted.said("owner")))
            return [(name, "", said) for name, said in (("roles", roles), *fields) if said]
        case "roles", "add" | "set":
            name = wanted.name or wanted.said("name")
            before = state.roles.get(name)
            return [
                ("name", "", name),
                ("grants", _in_words(before.grants) if before else "", _in_words(_grants(wanted))),
            ]
        case _:
            return []


async def change(
    wanted: Wanted,
    administration: AccessAdministration,
    look: Look,
    now_ms: int,
    random_bytes: Callable[[int], bytes],
) -> Done:
    """Have a change carried out. Raises what is wrong with it, naming the field."""
    _check_not_oneself(wanted, look)
    kind, name, action, form, _ = wanted
    roles = form.get("roles", ())
    match kind, action:
        case "users", "add" | "password":
            password = next(iter(form.get("password", ())), "")
            made = "" if password else urlsafe_b64encode(random_bytes(_PASSWORD_BYTES)).decode()
            is_new = action == "add"
            name = name or wanted.said("name")
            await administration.set_user(
                name, create=is_new, password=password or made, roles=roles if is_new else None
            )
            return Done(look.say(f"did_user_{action}", name=name), made)
        case "users", "roles":
            await administration.set_user(name, roles=roles)
        case "users", "disable" | "enable":
            await administration.set_user(name, disabled=action == "disable")
        case "users", "remove":
            await administration.remove_user(name)
        case "tokens", "add":
            return await _new_token(wanted, administration, look, now_ms)
        case "tokens", "revoke":
            await administration.revoke_token(name)
        case "roles", "add" | "set":
            name = name or wanted.said("name")
            grants = _grants(wanted)
            await administration.set_role(
                name, [(each.namespace, each.service, each.actions) for each in grants]
            )
        case "roles", "remove":
            await administration.remove_role(name)
        case _:
            raise NotFoundError(look.say("not_found_text"))
    return Done(look.say(f"did_{kind[:-1]}_{action}", name=name))


async def change_own_password(
    wanted: Wanted,
    confirm: Callable[[str], Awaitable[str]],
    administration: AccessAdministration,
    look: Look,
) -> None:
    """Change the password of who asks and knows the one that holds: `confirm` returns its hash.

    All log-ins made with that one end. Raises what is wrong, naming the field.
    """
    current, new = (next(iter(wanted.form.get(name, ())), "") for name in ("current", "password"))
    check_password(new)
    hashed = await confirm(current)
    if not hashed:
        raise InvalidArgumentError(look.say("current_wrong"), field="current")
    # This node may have heard late of another one: then the controller refuses.
    await administration.set_user(wanted.me, password=new, if_password_hash=hashed)


async def _new_token(
    wanted: Wanted, administration: AccessAdministration, look: Look, now_ms: int
) -> Done:
    days = wanted.said("days")
    if days not in map(str, LIFETIMES_DAYS):
        raise InvalidArgumentError(look.say("choose_days"), field="days")
    roles, owner = wanted.form.get("roles", ()), wanted.said("owner")
    if not roles and not owner:
        raise InvalidArgumentError(look.say("choose_roles"), field="roles")
    expires_at_ms = now_ms + int(days) * _DAY_MS if int(days) else 0
    answer = await administration.create_token(
        owner=owner, roles=roles, note=wanted.said("note"), expires_at_ms=expires_at_ms
    )
    until = clock(expires_at_ms) if expires_at_ms else look.say("never")
    return Done(look.say("did_token_add", until=until), answer.token)


def _check_not_oneself(wanted: Wanted, look: Look) -> None:
    """Refuse what would lock out who asks. Another admin can do it."""
    if wanted.kind != "users" or not wanted.me or wanted.name != wanted.me:
        return
    keeps = ADMIN in wanted.form.get("roles", ())
    if wanted.action in ("disable", "remove") or (wanted.action == "roles" and not keeps):
        raise InvalidArgumentError(look.say("not_yourself"), field="roles")


def _grants(wanted: Wanted) -> list[Grant]:
    """Return the rows of the form in which anything is allowed; an empty pattern is all."""
    found = []
    for at in range(limits.ACCESS_GRANTS_MAX):
        actions = wanted.form.get(f"actions.{at}", ())
        if actions:
            namespace, service = wanted.said(f"namespace.{at}"), wanted.said(f"service.{at}")
            found.append(Grant(namespace or "*", service or "*", tuple(actions)))
    return found


def _in_words(grants: Sequence[Grant]) -> str:
    return "; ".join(f"{each.namespace} {each.service} {','.join(each.actions)}" for each in grants)
