"""Turns approval on or off for a namespace, for the command and the console.

The switch has no state of its own: approval is on wherever a role grants `config-approve`. It makes
and removes one such role, and never changes a role that an administrator has written.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from ssgovern.bilingual import Catalog, Text
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Reach, ServiceKey, check_name
from ssgovern.model.namespaces import REVIEWER_ACTIONS, role_name
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.pb import access_pb2

_APPROVE = "config-approve"


class SwitchProblem(Catalog):
    """Why the switch cannot be changed."""

    NO_ACCESS_CONTROL = Text(
        "approval needs users, so turn on access control first",
        "审批需要区分用户，请先开启访问控制",
    )
    PATTERN = Text("name one namespace, without *", "请指定一个命名空间，不能包含 *")
    OTHER_ROLE = Text(
        "the role {} exists with other rights: remove it, or give it config-approve yourself",
        "角色 {} 已存在且权限不同：请删除它，或自行为它添加 config-approve",
    )
    NO_REVIEWER = Text(
        "{} cannot be chosen as a reviewer: it is no active user with a password. For single"
        " sign-on, give the role to a group in sso.roles",
        "{} 不是已启用的密码用户，不能选为审批人。"
        "单点登录的用户请在 sso.roles 中按用户组授予该角色",
    )
    HELD_BY_TOKEN = Text(
        "the token {token} has the role {role}: revoke the token first",
        "令牌 {token} 拥有角色 {role}：请先吊销该令牌",
    )


class Approval(NamedTuple):
    """The switch of one namespace."""

    role: str
    is_on: bool
    reviewers: list[str]
    other_roles: list[str]
    """The other roles that require approval for some or all items of the namespace."""


def approval_of(state: access_pb2.AccessChanged, namespace: str) -> Approval:
    """Read a namespace's switch from the users and roles."""
    own = _role(namespace)
    others = [
        role.name
        for role in state.roles
        if role != own and any(_requires_approval(grant, namespace) for grant in role.grants)
    ]
    is_on = own in state.roles
    reviewers = [user.name for user in state.users if is_on and own.name in user.roles]
    return Approval(own.name, is_on, reviewers, others)


def may_review(user: access_pb2.AccessUser) -> bool:
    """Whether a user can be given the role. A sign-on would take it away again."""
    return not (user.sso or user.imported or user.disabled)


async def set_approval(
    administration: AccessAdministration,
    namespace: str,
    now_ms: float,
    *,
    on: bool,
    reviewers: Collection[str] | None = None,
) -> Approval:
    """Set the switch, and the reviewers unless they are None. Repeat it after a failure."""
    check_name("namespace", namespace)
    shown, role = await administration.show(), _role(namespace)
    before, users = approval_of(shown.state, namespace), shown.state.users
    wanted = (before.reviewers if reviewers is None else reviewers) if on else ()
    if on:
        _check_on(shown.state, role, {*wanted} - {*before.reviewers}, is_enforced=shown.enforced)
    elif not before.is_on:
        return before
    for token in () if on else shown.state.tokens:
        is_valid = not (token.revoked or 0 < token.expires_at_ms <= now_ms)
        if is_valid and role.name in token.roles:
            problem = SwitchProblem.HELD_BY_TOKEN(token=token.id, role=role.name)
            raise InvalidArgumentError(problem, field="approval")
    if not before.is_on:
        await administration.set_role(role.name, [(namespace, "*", REVIEWER_ACTIONS)])
    for user in users:
        if (user.name in wanted) != (user.name in before.reviewers):
            kept = [other_role for other_role in user.roles if other_role != role.name]
            roles = [*kept, role.name] if user.name in wanted else kept
            await administration.set_user(user.name, roles=roles)
    if not on:
        await administration.remove_role(role.name)
    return before._replace(is_on=on, reviewers=sorted(wanted))


def _check_on(
    state: access_pb2.AccessChanged,
    role: access_pb2.AccessRole,
    added: set[str],
    *,
    is_enforced: bool,
) -> None:
    if not is_enforced:
        raise InvalidArgumentError(SwitchProblem.NO_ACCESS_CONTROL(), field="approval")
    if "*" in role.grants[0].namespace:
        raise InvalidArgumentError(SwitchProblem.PATTERN(), field="id")
    if any(other.name == role.name and other != role for other in state.roles):
        raise InvalidArgumentError(SwitchProblem.OTHER_ROLE(role.name), field="approval")
    if unfit := added - {user.name for user in state.users if may_review(user)}:
        raise InvalidArgumentError(SwitchProblem.NO_REVIEWER(min(unfit)), field="reviewer")


def _role(namespace: str) -> access_pb2.AccessRole:
    grant = access_pb2.AccessGrant(namespace=namespace, service="*", actions=REVIEWER_ACTIONS)
    return access_pb2.AccessRole(name=role_name(namespace, "reviewer"), grants=[grant])


def _requires_approval(grant: access_pb2.AccessGrant, namespace: str) -> bool:
    return _APPROVE in grant.actions and Reach([ServiceKey(grant.namespace, "*", "*")]).matches(
        ServiceKey(namespace, "any", "any")
    )
