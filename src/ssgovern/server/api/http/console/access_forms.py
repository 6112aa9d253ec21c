"""The forms of the access page, which change users, tokens and roles.

Invariants: a new secret appears only in the response to the requester, never in the audit log;
admins cannot remove their own admin rights, so at least one admin can always log in.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from difflib import get_close_matches
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.access import (
    ADMIN,
    EMPTY_ACCESS,
    AccessState,
    Grant,
    Role,
    check_access_name,
)
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model.namespaces import may_be_mistaken
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.api.http.console.calls import typed_group
from ssgovern.server.api.http.console.namespace_labels import namespace_label
from ssgovern.server.api.http.console.preconditions import check_seen, fingerprint
from ssgovern.server.api.http.console.presets import PRESETS, role_of
from ssgovern.server.api.http.console.rendering import Renderer, clock
from ssgovern.server.service import access_audit as guards
from ssgovern.server.service.access import check_password, role_names
from ssgovern.server.service.guards import Actor, Guard
from ssgovern.server.service.roles import role_named
from ssgovern.wire.pb import native_pb2

Form = Mapping[str, Sequence[str]]
"""Submitted values by field name. A field may have several values."""

FIELDS_MAX = 10 + limits.ACCESS_GRANTS_MAX * 6
LIFETIMES_DAYS = (7, 30, 90, 365, 0)
"""The token lifetimes on offer; 0 means no expiry."""
_DAY_MS = 86_400_000
_PASSWORD_BYTES = 15


class AccessForm(NamedTuple):
    """A submitted access form."""

    kind: str
    """What the form edits: "users", "tokens" or "roles"."""
    name: str
    """The existing user, token or role; empty when creating one."""
    action: str
    form: Form
    me: str
    """The requesting user; empty if the caller is not a user."""

    def value(self, field: str) -> str:
        """Return the stripped value of a single-valued field."""
        return next(iter(self.form.get(field, ())), "").strip()


class FormResult(NamedTuple):
    """The result of an access change."""

    message: str
    secret: str = ""
    """A generated token or password, shown only once."""


class FormValues(NamedTuple):
    """The current values and the choices that a form dialog shows."""

    kind: str
    name: str
    action: str
    roles: list[str]
    """All role names."""
    chosen: tuple[str, ...]
    users: list[str]
    grants: tuple[Grant, ...]
    is_first: bool
    """Whether access control has not been set up yet."""
    seen: str


class RightsChange(NamedTuple):
    """A user's actions on one pattern of services, before and after a form is saved."""

    namespace: str
    service: str
    before: list[str]
    after: list[str]


def sheet_of(state: AccessState, kind: str, name: str, action: str) -> FormValues:
    """Return a form's content. Raises NotFoundError for an unknown form, user or role."""
    user, role = state.users.get(name), role_named(state, name)
    is_new = kind in ("users", "tokens", "roles") and not name and action == "add"
    if not (
        is_new
        or (kind == "users" and user is not None and action in ("roles", "password"))
        or (kind == "roles" and role is not None and action == "set")
    ):
        raise NotFoundError(f"there is no form for {kind[:20]} {name}", field="name")
    return FormValues(
        kind,
        name,
        action,
        sorted(
            role_names(state), key=lambda role_name: user is None or role_name not in user.roles
        ),
        user.roles if user is not None else () if state else (ADMIN,),
        sorted(account.name for account in state.users.values() if not account.disabled),
        role.grants if role is not None and kind == "roles" else (Grant("", "", ("read",)),),
        not state,
        _seen(state, kind, name),
    )


def _seen(state: AccessState, kind: str, name: str) -> str:
    if kind == "users" and (user := state.users.get(name)):
        return fingerprint(user.roles, user.login_stamp)
    return fingerprint(state.roles.get(name) if kind == "roles" else None)


def rights_changes(wanted: AccessForm, state: AccessState) -> list[RightsChange]:
    """Return all rights that a user has now, or would have after the form of its roles."""
    user, presets = (
        state.users.get(wanted.name),
        {preset_role.name: preset_role for preset_role in _preset_roles(wanted)},
    )
    actions: dict[tuple[str, str], tuple[set[str], set[str]]] = {}
    for side, names in enumerate((user.roles if user else (), _roles(wanted))):
        for role in filter(None, (role_named(state, name) or presets.get(name) for name in names)):
            for grant in role.grants:
                place = grant.namespace, grant.service
                actions.setdefault(place, (set(), set()))[side].update(grant.actions)
    return [
        RightsChange(*place, sorted(before), sorted(after))
        for place, (before, after) in sorted(actions.items())
    ]


class AccessFor(AccessAdministration):
    """Administers users, tokens and roles for a caller of the console, through their guards."""

    def __init__(self, registry: Registry, actor: Actor) -> None:
        super().__init__(registry)
        self._actor = actor

    async def _ask(
        self, request: native_pb2.AccessRequest, *, repeatable: bool = False
    ) -> native_pb2.AccessResponse:
        if request.HasField("question"):
            self._actor.check(ADMIN, None)
            return await super()._ask(request, repeatable=repeatable)
        with guards.admit_to_access(self._actor, request) as permit:
            response = await super()._ask(request, repeatable=repeatable)
            permit.subject = permit.subject or response.sentence
        return response


def guard_of(kind: str, action: str) -> Guard:
    """Return the guard of a form."""
    if kind == "tokens":
        return guards.REVOKE_TOKEN if action == "revoke" else guards.CREATE_TOKEN
    if kind == "roles":
        return guards.REMOVE_ROLE if action == "remove" else guards.SET_ROLE
    return guards.REMOVE_USER if action == "remove" else guards.SET_USER


async def change(
    wanted: AccessForm,
    administration: AccessAdministration,
    renderer: Renderer,
    now_ms: int,
    random_bytes: Callable[[int], bytes],
    state: AccessState = EMPTY_ACCESS,
) -> FormResult:
    """Apply a change. Validation errors name the offending field."""
    _check_not_oneself(wanted, renderer)
    kind, name, action, form, _ = wanted
    check_seen(renderer, wanted.value("seen"), _seen(state, kind, name))
    roles = _roles(wanted)
    if action == "add" and kind != "tokens":
        _check_new(wanted, renderer, state)
    if kind == "users" and action in ("add", "roles") and wanted.value("preset") in PRESETS:
        await _make_roles(wanted, administration, renderer, state)
    match kind, action:
        case "users", "add" | "password":
            password = next(iter(form.get("password", ())), "")
            made = "" if password else urlsafe_b64encode(random_bytes(_PASSWORD_BYTES)).decode()
            is_new = action == "add"
            name = name or wanted.value("name")
            await administration.set_user(
                name, create=is_new, password=password or made, roles=roles if is_new else None
            )
            return FormResult(renderer.say(f"did_user_{action}", name=name), made)
        case "users", "roles":
            await administration.set_user(name, roles=roles)
        case "users", "disable" | "enable":
            await administration.set_user(name, disabled=action == "disable")
        case "users", "remove":
            await administration.remove_user(name)
        case "tokens", "add":
            return await _new_token(wanted, administration, renderer, now_ms)
        case "tokens", "revoke":
            await administration.revoke_token(name)
        case "roles", "add" | "set":
            name = name or wanted.value("name")
            grants = _grants(wanted)
            if not all(grant.namespace and grant.service for grant in grants):
                raise InvalidArgumentError(renderer.say("grant_incomplete"), field="grants")
            await administration.set_role(
                name, [(grant.namespace, grant.service, grant.actions) for grant in grants]
            )
        case "roles", "remove":
            await administration.remove_role(name)
        case _:
            raise NotFoundError(renderer.say("not_found_text"))
    return FormResult(renderer.say(f"did_{kind[:-1]}_{action}", name=name))


def _check_new(wanted: AccessForm, renderer: Renderer, state: AccessState) -> None:
    """Reject a new user or role before anything is stored, such as the roles of a preset."""
    name, is_user = wanted.value("name"), wanted.kind == "users"
    check_access_name("user" if is_user else "role", name)
    if name in (state.users if is_user else state.roles):
        raise InvalidArgumentError(renderer.say("name_taken", name=name), field="name")
    if password := next(iter(wanted.form.get("password", ())), ""):
        check_password(password)
    if wanted.value("is_first") and ADMIN not in _roles(wanted):
        raise InvalidArgumentError(renderer.say("first_user_admin"), field="roles")


def _roles(wanted: AccessForm) -> list[str]:
    presets = _preset_roles(wanted)
    of_preset = [preset.name for preset in presets]
    # A user has one job in a namespace, so the new one replaces the others.
    replaced = {
        role_of(job, preset.grants[0].namespace).name for preset in presets for job in PRESETS
    }
    # With a preset, the form for a new user hides its ticks, so they must give nothing.
    ticked = () if of_preset and wanted.action == "add" else wanted.form.get("roles", ())
    return list(dict.fromkeys([*(name for name in ticked if name not in replaced), *of_preset]))


def _preset_roles(wanted: AccessForm) -> list[Role]:
    preset, names = wanted.value("preset"), re.split(r"[,，、\s]+", wanted.value("namespaces"))
    return [role_of(preset, name) for name in dict.fromkeys(names) if name and preset in PRESETS]


async def with_ids(wanted: AccessForm, id_of: Callable[[str], Awaitable[str]]) -> AccessForm:
    """Replace the names of namespaces in a form by ids, and Nacos's default group by ours."""
    form = dict(wanted.form)
    for field in wanted.form:
        text = wanted.value(field)
        if field == "namespaces" or field.startswith("namespace."):
            # A name may contain spaces, which otherwise separate ids too.
            typed = [part.strip() for part in re.split("[,，、]", text)]
            form[field] = [",".join([await id_of(namespace) for namespace in typed])]
        elif field.startswith("service.") and "/" in text:
            group, _, name = text.partition("/")
            form[field] = [f"{typed_group(group)}/{name}"]
    return wanted._replace(form=form)


def granted_namespaces(wanted: AccessForm) -> list[str]:
    """Return the namespaces for which a form gives rights by their ids."""
    grants = [*_grants(wanted), *(role.grants[0] for role in _preset_roles(wanted))]
    return sorted(filter(may_be_mistaken, {grant.namespace for grant in grants}))


def check_namespaces(wanted: AccessForm, known: Collection[str], renderer: Renderer) -> None:
    """Reject a preset's unknown namespace that resembles a known one, unless it is confirmed."""
    for role in () if wanted.value("new_namespace") else _preset_roles(wanted):
        name = role.grants[0].namespace
        if name not in known and "*" not in name and (meant := get_close_matches(name, known, 1)):
            sentence = renderer.say("preset_meant", name=name, meant=namespace_label(meant[0]))
            raise InvalidArgumentError(sentence, field="namespace")


async def _make_roles(
    wanted: AccessForm, administration: AccessAdministration, renderer: Renderer, state: AccessState
) -> None:
    """Create the missing roles of a form's preset."""
    roles = _preset_roles(wanted)
    if not 0 < len(roles) <= limits.ACCESS_ROLES_EACH_MAX:
        sentence = renderer.say("name_namespaces", n=limits.ACCESS_ROLES_EACH_MAX)
        raise InvalidArgumentError(sentence, field="namespace")
    for role in roles:
        # An admin may have changed the role, which would then give other rights than the form says.
        if state.roles.get(role.name, role) != role:
            sentence = renderer.say("preset_differs", name=role.name)
            raise InvalidArgumentError(sentence, field="namespace")
    for role in roles:
        if role.name not in state.roles:
            grants = [(grant.namespace, grant.service, grant.actions) for grant in role.grants]
            await administration.set_role(role.name, grants)


async def change_own_password(
    wanted: AccessForm,
    confirm: Callable[[str], Awaitable[str]],
    administration: AccessAdministration,
    renderer: Renderer,
) -> None:
    """Change the caller's password. `confirm` verifies the current one and returns its hash.

    All logins made with the old password end. Validation errors name the offending field.
    """
    current, new = (next(iter(wanted.form.get(name, ())), "") for name in ("current", "password"))
    check_password(new)
    hashed = await confirm(current)
    if not hashed:
        raise InvalidArgumentError(renderer.say("current_wrong"), field="current")
    # Change the password only if its hash is still the one that was just verified. This node may
    # not know yet of a more recent password change; in that case the controller rejects this
    # request.
    await administration.set_user(wanted.me, password=new, if_password_hash=hashed)


def expiry_ms(days: str, renderer: Renderer, now_ms: int) -> int:
    """Return when a token with a chosen lifetime expires, or 0 for never."""
    if days not in map(str, LIFETIMES_DAYS):
        raise InvalidArgumentError(renderer.say("choose_days"), field="days")
    return now_ms + int(days) * _DAY_MS if int(days) else 0


async def _new_token(
    wanted: AccessForm, administration: AccessAdministration, renderer: Renderer, now_ms: int
) -> FormResult:
    expires_at_ms = expiry_ms(wanted.value("days"), renderer, now_ms)
    roles, owner = wanted.form.get("roles", ()), wanted.value("owner")
    if not roles and not owner:
        raise InvalidArgumentError(renderer.say("choose_roles"), field="roles")
    answer = await administration.create_token(
        owner=owner, roles=roles, note=wanted.value("note"), expires_at_ms=expires_at_ms
    )
    until = clock(expires_at_ms) if expires_at_ms else renderer.say("never")
    return FormResult(renderer.say("did_token_add", until=until), answer.token)


def _check_not_oneself(wanted: AccessForm, renderer: Renderer) -> None:
    """Reject a change that would lock out the caller; only another admin may make such a change."""
    if wanted.kind != "users" or not wanted.me or wanted.name != wanted.me:
        return
    keeps = ADMIN in wanted.form.get("roles", ())
    if wanted.action in ("disable", "remove") or (wanted.action == "roles" and not keeps):
        raise InvalidArgumentError(renderer.say("not_yourself"), field="roles")


def _grants(wanted: AccessForm) -> list[Grant]:
    """Return a grant for each form row that has an action."""
    found = []
    for at in range(limits.ACCESS_GRANTS_MAX):
        actions = wanted.form.get(f"actions.{at}", ())
        if actions:
            namespace, service = wanted.value(f"namespace.{at}"), wanted.value(f"service.{at}")
            found.append(Grant(namespace, service, tuple(actions)))
    return found
