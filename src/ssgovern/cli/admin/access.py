"""`access`: manage the users, tokens and roles of a node or cluster."""

from __future__ import annotations

import asyncio
import re
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, astuple
from datetime import UTC, datetime

import click

from ssgovern.cli.admin.access_init import init, read_password
from ssgovern.cli.admin.pod_secret import PodSecret
from ssgovern.cli.components import CommandComponents
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.namespace_options import check_granted
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import (
    counted,
    duration_text,
    print_facts,
    print_json,
    print_table,
    visible,
)
from ssgovern.cli.saved_logins import token_variable
from ssgovern.components import installed
from ssgovern.core.controller.access import Grant
from ssgovern.core.controller.access_codec import change_from_wire
from ssgovern.core.controller.service_roles import (
    NOTE_CHARS_MAX,
    USES,
    ServiceNeeds,
    grant_lines,
    grants_differ,
    least_role,
    words_in,
)
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.authors import person_of
from ssgovern.sdk.client.admin.access import AccessAdministration, TokenUses
from ssgovern.server.health.restores import restore_marks
from ssgovern.wire.pb import access_pb2

_EXAMPLES = """\b
Examples:
  ss-govern access init --data-dir D                      the first admin, before the first start
  ss-govern access users add ann --role operator          asks for a password
  ss-govern access grant cart --calls stock --uses config  a role and a token for a service
  ss-govern access tokens create --role registrar --note ci --expires 90d
  ss-govern access roles set shop --grant 'prod default/shop-* read,register'
\b
Built-in roles: reader (read), registrar (read, register), operator (read, register, write) and
admin (all), each for all services. Create others with `roles set`. The actions allow:
  read      get, list, watch, status       register  changing your own instances
  write     changing any instance          admin     the cluster, access, audit
  config-…  configuration: read, read-secret, publish, approve
"""
_SESSIONS_PAUSE_S = 0.1
_SPAN = re.compile(r"([1-9][0-9]{0,5})([smhdw])")
_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}


@click.group(epilog=_EXAMPLES)
def access() -> None:
    """Manage access control: users, tokens and roles."""


access.add_command(init)


@access.command("confirm-restore")
@client_command
async def confirm_restore(target: Target) -> int:
    """Confirm that you have repeated the revocations that a restore undid.

    Until then, `doctor` warns that revoked tokens and old passwords work again.
    """
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        marks = restore_marks((await administration.show()).state)
        for mark in marks:
            await administration.remove_role(mark)
    return print_done(target, "the restore is confirmed" if marks else "no restore is unconfirmed")


@access.command()
@client_command
async def whoami(target: Target) -> int:
    """Show your identity, and whether the node enforces access control."""
    async with connected(target) as registry:
        await registry.wait_connected()
        principal = registry._session.principal
    if target.json:
        print_json({"principal": principal, "enforced": bool(principal)})
    else:
        access_is = "controlled" if principal else "not controlled: every client has full access"
        print_facts({"you are": principal or "anybody", "access is": access_is})
    return EXIT_OK


@access.command("grant")
@click.argument("service")
@click.option("--calls", multiple=True, metavar="[GROUP/]NAME", help="Services that it calls.")
@click.option("--uses", multiple=True, metavar="FEATURE", help=f"Any of {', '.join(USES)}.")
@click.option("--reads", multiple=True, metavar="[GROUP/]NAME", help="Shared configuration items.")
@click.option("--profiles", multiple=True, metavar="NAME", help="Its Spring profiles.")
@click.option("--provides", multiple=True, metavar="PACKAGE", help="Its own Dubbo interfaces.")
@click.option("--consumes", multiple=True, metavar="PACKAGE", help="Dubbo interfaces it calls.")
@click.option("--dubbo-group", default="", help="Its dubbo.registry.group, if it sets one.")
@click.option("--grant", "more", multiple=True, help="A further grant, as for `roles set`.")
@click.option("--expires", metavar="SPAN", help="The token's lifetime.  [default: never]")
@click.option("--replace", is_flag=True, help="Replace the role if it has other grants.")
@click.option("--no-token", is_flag=True, help="Only set the role.")
@click.option("--dry-run", is_flag=True, help="Only print the grants.")
@click.option(
    "--kubernetes",
    metavar="SECRET",
    help="Print a Secret of this name with the token and the CA, for `kubectl apply -f -`."
    " The lines for the Deployment go to standard error.",
)
@client_command
async def grant_service(
    target: Target,
    /,
    service: str,
    dubbo_group: str,
    more: Sequence[str],
    expires: str | None,
    replace: bool,
    no_token: bool,
    dry_run: bool,
    kubernetes: str | None,
    **lists: Sequence[str],
) -> int:
    """Give a service a role with its least rights, and a token.

    Prints the grants to standard error, and the token to standard output. Earlier tokens stay
    valid. Separate several names with commas; they may contain `*`.
    """
    if kubernetes is not None and no_token:
        raise click.UsageError("--kubernetes puts a token into the Secret, so omit --no-token")
    key, expires_at_ms = (
        ServiceKey(target.namespace, target.group_name, service),
        _expiry_ms(expires),
    )
    needs = ServiceNeeds(key, dubbo_group=dubbo_group, **{k: words_in(v) for k, v in lists.items()})
    role, token = least_role(needs, [Grant(*_grant(text)) for text in more]), None
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        stored = change_from_wire((await administration.show()).state).roles
        secret = None if kubernetes is None else PodSecret.of(kubernetes, target)
        before = next((other for other in stored if other.name == role.name), None)
        click.echo("\n".join(grant_lines(role, before)), err=True)
        await check_granted(registry, (grant.namespace for grant in role.grants))
        if not dry_run:
            if not replace and grants_differ(role, before):
                raise InvalidArgumentError(
                    f"role {role.name} has other grants, so nothing was done: --replace adds the"
                    " lines with + and removes those with -, for all who have the role"
                )
            click.echo(
                await administration.set_role(role.name, map(astuple, role.grants)), err=True
            )
        if not (dry_run or no_token):
            made = await administration.create_token(
                roles=[role.name], note=service[:NOTE_CHARS_MAX], expires_at_ms=expires_at_ms
            )
            token = made.token
    if secret:
        click.echo("\n".join(secret.pod_lines()), err=True)
    if secret and token:
        print_json(secret.manifest(token))
    elif target.json:
        print_json({"role": role.name, "grants": list(map(asdict, role.grants)), "token": token})
    elif token:
        click.echo(token)
        click.echo("Save this token: it cannot be shown again.", err=True)
    return EXIT_OK


# --- users -----------------------------------------------------------------------------------


@access.group()
def users() -> None:
    """Manage users, who log in to the console with a password or by single sign-on."""


@users.command("list")
@client_command
async def list_users(target: Target) -> int:
    """Show the users."""
    async with connected(target) as registry:
        state = (await AccessAdministration(registry).show()).state
    if target.json:
        print_json(
            [
                {
                    "name": user.name,
                    "roles": list(user.roles),
                    "disabled": user.disabled,
                    "sso": user.sso,
                    "imported": user.imported,
                }
                for user in state.users
            ]
        )
    else:
        marks = ("disabled", "sso", "imported")
        rows = [
            (
                user.name,
                ", ".join(user.roles),
                " ".join(mark for mark in marks if getattr(user, mark)),
            )
            for user in state.users
        ]
        print_table(("USER", "ROLES", ""), rows)
    return EXIT_OK


_password_stdin = click.option(
    "--password-stdin", is_flag=True, help="Read the password from standard input, one line."
)


@users.command("add")
@click.argument("name")
@click.option("--role", "roles", multiple=True, help="Role to give; may be repeated.")
@_password_stdin
@client_command
async def add_user(target: Target, name: str, roles: Sequence[str], password_stdin: bool) -> int:
    """Create a user; prompts for a password."""
    password = read_password(f"Password for {name}", from_stdin=password_stdin)
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        result = await administration.set_user(name, create=True, password=password, roles=roles)
    code = print_done(target, result)
    if target.token is None and not token_variable() and not target.json:
        click.echo(
            "Every client now needs a token. This user can create tokens in the console. If you "
            "are locked out, stop the node and run `ss-govern access init --recover`.",
            err=True,
        )
    return code


@users.command("set")
@click.argument("name")
@click.option("--role", "roles", multiple=True, help="Replace the roles; may be repeated.")
@click.option("--password", "new_password", is_flag=True, help="Ask for a new password.")
@click.option("--disable/--enable", "disabled", default=None, help="Block or allow logging in.")
@_password_stdin
@client_command
async def set_user(
    target: Target,
    name: str,
    roles: Sequence[str],
    new_password: bool,
    disabled: bool | None,
    password_stdin: bool,
) -> int:
    """Change a user's roles, password or state; omitted options are left unchanged."""
    password = None
    if new_password or password_stdin:
        password = read_password(f"New password for {name}", from_stdin=password_stdin)
    async with connected(target) as registry:
        result = await AccessAdministration(registry).set_user(
            name, password=password, roles=roles or None, disabled=disabled
        )
    return print_done(target, result)


@users.command("convert")
@click.argument("names", nargs=-1)
@click.option("--all", "everybody", is_flag=True, help="Convert all users from Nacos.")
@client_command
async def convert_users(target: Target, names: Sequence[str], everybody: bool) -> int:
    """Turn users from Nacos into ordinary ones, who can log in to the console.

    They keep their rights, and gain none to rules or secrets. A user with a weak password must
    choose a new one at the first login.
    """
    if bool(names) == everybody:
        raise click.UsageError("name the users, or pass --all")
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        if everybody:
            names = [
                user.name for user in (await administration.show()).state.users if user.imported
            ]
        results = [await administration.convert_user(name) for name in names]
    return print_done(target, " ".join(results) or "There are no users from Nacos.")


@users.command("remove")
@click.argument("name")
@client_command
async def remove_user(target: Target, name: str) -> int:
    """Remove a user and its tokens."""
    async with connected(target) as registry:
        sentence = await AccessAdministration(registry).remove_user(name)
        try:
            pending = await registry.configuration.all_proposals()
        except SsGovernError as error:
            click.echo(f"warning: could not look for open proposals: {error.message}", err=True)
            pending = []
    if left := [
        f"{proposal.number} for {proposal.namespace}/{proposal.group}/{proposal.name}"
        for proposal in pending
        if person_of(proposal.version.author) == name and proposal.state in ("open", "outdated")
    ]:
        sentence += f" Its proposals can no longer be approved: {visible(', '.join(left))}."
    return print_done(target, sentence)


# --- tokens ----------------------------------------------------------------------------------


@access.group()
def tokens() -> None:
    """Manage the tokens that programs authenticate with."""


@tokens.command("list")
@client_command
async def list_tokens(target: Target) -> int:
    """List tokens and their last use. Token values are not stored and cannot be shown."""
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        state, uses = (await administration.show()).state, await administration.uses()
    if target.json:
        print_json([_token_document(token, uses) for token in state.tokens])
    else:
        rows = [
            (
                token.id,
                ", ".join(token.roles) or f"those of {token.owner}",
                token.owner,
                "revoked" if token.revoked else _when(token.expires_at_ms) or "never",
                _used(token.id, uses),
                token.note,
            )
            for token in state.tokens
        ]
        print_table(("TOKEN", "ROLES", "OWNER", "EXPIRES", "LAST USED", "NOTE"), rows)
    return EXIT_OK


@tokens.command("create")
@click.option("--role", "roles", multiple=True, help="Role to give; may be repeated.")
@click.option("--owner", default="", help="User that the token acts as; removed with that user.")
@click.option("--note", default="", help="A name, shown to all who see the token as an author.")
@click.option("--expires", metavar="SPAN", help="Lifetime, such as 12h, 30d, 8w.  [default: never]")
@client_command
async def create_token(
    target: Target, roles: Sequence[str], owner: str, note: str, expires: str | None
) -> int:
    """Create a token and print it. It cannot be shown again."""
    expires_at_ms = _expiry_ms(expires)
    async with connected(target) as registry:
        answer = await AccessAdministration(registry).create_token(
            owner=owner, roles=roles, note=note, expires_at_ms=expires_at_ms
        )
    if target.json:
        print_json({"token": answer.token})
    else:
        click.echo(answer.token)
        click.echo("Save this token: it cannot be shown again.", err=True)
    return EXIT_OK


@tokens.command("revoke")
@click.argument("id_", metavar="ID")
@click.option("--yes", is_flag=True, help="Skip the confirmation.")
@client_command
async def revoke_token(target: Target, id_: str, yes: bool) -> int:
    """Revoke a token, given its id or its full value.

    Prints when it was last used. If sessions still use it, asks for confirmation on a terminal, and
    waits until they have ended.
    """
    id_ = id_.split("_")[1] if id_.startswith("ssg_") else id_
    async with connected(target) as registry:
        administration = AccessAdministration(registry)
        uses = await administration.uses()
        click.echo(f"Token {id_}, last used: {_used(id_, uses)}.", err=True)
        is_used = id_ in uses.by_token and uses.by_token[id_].sessions > 0
        if is_used:
            click.echo(
                "These sessions will be disconnected within a second and cannot reconnect, so"
                " their instances will leave the registry.",
                err=True,
            )
            if not yes and sys.stdin.isatty() and not click.confirm("Revoke it?", err=True):
                click.echo("Nothing was done.", err=True)
                return EXIT_FAILED
        sentence = await administration.revoke_token(id_)
        left = await _sessions_left(administration, id_, target.timeout_s) if is_used else 0
    print_done(target, sentence)
    if left:
        click.echo(
            f"But {counted(left, 'session')} of this token did not end in time:"
            " `ss-govern doctor` shows whether a node lags.",
            err=True,
        )
    return EXIT_FAILED if left else EXIT_OK


async def _sessions_left(administration: AccessAdministration, id_: str, wait_s: float) -> int:
    """Wait until the nodes have ended a revoked token's sessions; return how many remain."""
    deadline_s = time.monotonic() + wait_s
    while True:
        try:
            use = (await administration.uses()).by_token.get(id_)
        except SsGovernError as error:
            # This is usual if the command has revoked its own token.
            click.echo(f"warning: could not check that its sessions have ended: {error}", err=True)
            return 0
        if use is None or not use.sessions or time.monotonic() >= deadline_s:
            return 0 if use is None else use.sessions
        await asyncio.sleep(_SESSIONS_PAUSE_S)


# --- roles -----------------------------------------------------------------------------------


@access.group()
def roles() -> None:
    """Manage roles, which allow actions on services."""


@roles.command("list")
@client_command
async def list_roles(target: Target) -> int:
    """List built-in and custom roles."""
    async with connected(target) as registry:
        state = (await AccessAdministration(registry).show()).state
    if target.json:
        print_json(
            [
                {
                    "name": role.name,
                    "grants": [
                        {
                            "namespace": grant.namespace,
                            "service": grant.service,
                            "actions": list(grant.actions),
                        }
                        for grant in role.grants
                    ],
                }
                for role in state.roles
            ]
        )
    else:
        rows = [
            (f"{name} (built in)", "*", "*", ", ".join(actions))
            for components in installed(CommandComponents).values()
            for name, actions in components.roles.items()
        ]
        rows += [("admin (built in)", "*", "*", "all")]
        rows += [
            (role.name, grant.namespace, grant.service, ", ".join(grant.actions))
            for role in state.roles
            for grant in role.grants
        ]
        print_table(("ROLE", "NAMESPACE", "SERVICE", "ACTIONS"), rows)
    return EXIT_OK


@roles.command("set")
@click.argument("name")
@click.option(
    "--grant",
    "grants",
    multiple=True,
    required=True,
    metavar="'NAMESPACE GROUP/NAME ACTION,ACTION'",
    help="Actions to allow, and where; `*` is a wildcard. May be repeated.",
)
@client_command
async def set_role(target: Target, name: str, grants: Sequence[str]) -> int:
    """Create or replace a role."""
    parsed = [_grant(text) for text in grants]
    async with connected(target) as registry:
        await check_granted(registry, (namespace for namespace, _, _ in parsed))
        return print_done(target, await AccessAdministration(registry).set_role(name, parsed))


@roles.command("remove")
@click.argument("name")
@client_command
async def remove_role(target: Target, name: str) -> int:
    """Remove a role that no user or token has."""
    async with connected(target) as registry:
        return print_done(target, await AccessAdministration(registry).remove_role(name))


# --- parsing and formatting ------------------------------------------------------------------


def _grant(text: str) -> tuple[str, str, tuple[str, ...]]:
    parts = text.split()
    if len(parts) != 3:
        raise click.UsageError(
            f"--grant {text!r}: expected namespace, service and actions, as in"
            " 'prod default/shop-* read,register'"
        )
    return parts[0], parts[1], tuple(parts[2].split(","))


def _expiry_ms(expires: str | None) -> int:
    return 0 if expires is None else int(time.time() * 1000) + span_ms(expires, "--expires")


def span_ms(text: str, option: str) -> int:
    """Parse an option's length of time, such as `90d`. Raises UsageError."""
    found = _SPAN.fullmatch(text)
    if found is None:
        raise click.UsageError(
            f"{option} {text!r}: expected a number and s, m, h, d or w, as in 90d"
        )
    return int(found[1]) * _SECONDS[found[2]] * 1000


def _when(time_ms: int) -> str:
    if not time_ms:
        return ""
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")


def _used(token_id: str, uses: TokenUses) -> str:
    """Describe a token's last use. A node remembers only the uses since its own start."""
    use = uses.by_token.get(token_id)
    if use is None:
        known = f"not in the last {duration_text(uses.minutes * 60_000)}"
        return known if uses.minutes else "not known"
    if use.sessions:
        return f"now, by {counted(use.sessions, 'session')}"
    return f"{duration_text(use.minutes_ago * 60_000)} ago" if use.minutes_ago else "a moment ago"


def _token_document(token: access_pb2.AccessToken, uses: TokenUses) -> dict[str, object]:
    use = uses.by_token.get(token.id)
    return {
        "id": token.id,
        "roles": list(token.roles),
        "owner": token.owner,
        "note": token.note,
        "created_at_ms": token.created_at_ms,
        "expires_at_ms": token.expires_at_ms,
        "revoked": token.revoked,
        "last_used_minutes_ago": None if use is None else use.minutes_ago,
        "sessions": 0 if use is None else use.sessions,
    }
