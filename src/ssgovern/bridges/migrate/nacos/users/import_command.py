"""`ss-govern migrate import-users`.

Invariant: everything is read and checked before the first change. The changes are made one by one,
and running the command again completes an interrupted import.
"""

from __future__ import annotations

import os
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from ssgovern.bridges.migrate.group_bridge import fail
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.users import tokens
from ssgovern.bridges.migrate.nacos.users.accounts import NacosAccounts, read_dump, read_server
from ssgovern.bridges.migrate.nacos.users.plan import ImportPlan, plan_import
from ssgovern.bridges.migrate.options import NACOS_DEFAULTS, login_options, open_old
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.cli.admin.access import span_ms
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.old_tokens import TokenKey, is_old_token
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.service.access_audit import grants_text
from ssgovern.text import decode_text
from ssgovern.wire.pb import access_pb2

KEY_VARIABLE = "SS_GOVERN_MIGRATE_TOKEN_KEY"
_KEY_FILE_BYTES_MAX = 1 << 20
_WELL_KNOWN_DAYS_MAX = 30
_SHOWN_MAX = 20
_NO_KEY = (
    "running clients hold a token of Nacos for up to five hours, and most do not log in again when"
    " it is refused. Pass Nacos's application.properties, or a file with its key, as"
    " --token-key-file. Or pass --without-tokens, and restart the applications at each switch."
    " Nothing was changed"
)


@dataclass(frozen=True, slots=True)
class _Options:
    url: str | None
    dump: Path | None
    dry_run: bool
    token_key_file: Path | None
    accept_well_known_key: str | None
    without_tokens: bool
    credentials_file: str | None
    old_ca: str | None


@click.command("import-users")
@click.argument("url", required=False)
@click.option(
    "--dump",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Read the tables users, roles and permissions from this MySQL dump. With a URL, the server"
    " only confirms the key.",
)
@click.option("--dry-run", is_flag=True, help="Show the difference and change nothing.")
@click.option(
    "--token-key-file",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="Nacos's application.properties, or a file with only the key that signs its tokens."
    f"  [env with the value: {KEY_VARIABLE}]",
)
@click.option(
    "--accept-well-known-key",
    metavar="SPAN",
    help="Accept tokens that anybody can forge, for a time such as 12h or 2d; at most"
    f" {_WELL_KNOWN_DAYS_MAX}d.",
)
@click.option(
    "--without-tokens",
    is_flag=True,
    help="Import no key. Running clients may then be refused for hours after each switch.",
)
@login_options
@client_command
async def import_users(target: Target, /, **given: Any) -> int:
    """Import Nacos's users, roles and grants, so that applications keep their logins.

    An imported user keeps its password, and works only at the Nacos port. With Nacos's token key,
    the tokens that clients hold are valid on both sides until `migrate finish`. --namespace is the
    nodes' nacos.namespace, which stands for `public`.

    Run it again after users change in Nacos. It removes no user, and never changes one of our own.
    It exits with 1 if it leaves out a user or a grant.

    \b
    Examples:
      ss-govern migrate import-users http://nacos:8848 --credentials-file nacos.login \\
          --token-key-file /opt/nacos/conf/application.properties --dry-run
      ss-govern migrate import-users --dump nacos.sql --token-key-file token.key
    """
    options = _Options(**given)
    key_text, well_known_ms = _key_options(options)
    try:
        accounts = await _read(options, target.timeout_s)
    except OldRegistryError as error:
        return fail(error, as_json=target.json)
    async with connected(target) as registry:
        access, now_ms = AccessAdministration(registry), RealRuntime().wall_ms()
        ours = await _stored_users(access)
        plan = plan_import(accounts, ours, target.namespace)
        key, version = await tokens.read_key(registry)
        stored = key
        if not options.without_tokens:
            choice = tokens.KeyChoice(key_text, accounts.token, stored, well_known_ms)
            key = tokens.choose_key(choice, now_ms)
            if key is None and (options.dump or is_old_token(accounts.token)):
                raise InvalidArgumentError(_NO_KEY)
        if not options.dry_run:
            # The key comes first, because a cluster without keys for secrets refuses it.
            if key is not None and key != stored:
                await tokens.store_key(registry, key, version)
            await _store(access, plan, ours)
    _report(plan, _about_tokens(key, accounts, now_ms), target, is_dry=options.dry_run)
    return EXIT_FAILED if any(remark.is_refusal for remark in plan.remarks) else EXIT_OK


def _key_options(options: _Options) -> tuple[str, int]:
    """Check the options; return the text with the key, and how long a well-known key may last."""
    if not (options.url or options.dump):
        raise click.UsageError("name the URL of the running Nacos, or a --dump of its database")
    path, span = options.token_key_file, options.accept_well_known_key
    if options.without_tokens and (path or span):
        raise click.UsageError("--without-tokens cannot go with the options for a key")
    well_known_ms = 0 if span is None else span_ms(span, "--accept-well-known-key")
    if well_known_ms > _WELL_KNOWN_DAYS_MAX * 86_400_000:
        raise click.UsageError(f"--accept-well-known-key may be at most {_WELL_KNOWN_DAYS_MAX}d")
    if path is None:
        return os.environ.get(KEY_VARIABLE, "").strip(), well_known_ms
    try:
        with path.open("rb") as file:
            raw = file.read(_KEY_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise click.UsageError(f"--token-key-file {path}: {error.strerror}") from None
    try:
        text = decode_text(raw)
    except UnicodeError:
        # Java's properties are in this encoding, and only their comments need it.
        text = raw.decode("latin-1")
    if not text.strip() or len(raw) > _KEY_FILE_BYTES_MAX:
        raise click.UsageError(f"--token-key-file {path}: write {tokens.KEY_SETTING} into it")
    return text, well_known_ms


async def _read(options: _Options, timeout_s: float) -> NacosAccounts:
    dumped = None if options.dump is None else read_dump(options.dump)
    if not options.url:
        assert dumped is not None, "one of the two was given"
        return dumped
    http, credentials = open_old(
        "Nacos", options.url, NACOS_DEFAULTS, timeout_s, options.credentials_file, options.old_ca
    )
    client = OldNacosClient(http, credentials)
    try:
        if dumped is None:
            return await read_server(client)
        await client.find_context_path()
        return replace(dumped, token=await client.log_in())
    finally:
        await http.close()


async def _stored_users(access: AccessAdministration) -> access_pb2.AccessChanged:
    """Return the cluster's users with their hashes, if it can take imported ones."""
    answer = await access.for_backup()
    if not answer.enforced:
        raise InvalidArgumentError(
            "this cluster has no access control, so it accepts every login. To require Nacos's"
            " logins, first create an admin with `ss-govern access init`"
        )
    return answer.state


async def _store(
    access: AccessAdministration, plan: ImportPlan, ours: access_pb2.AccessChanged
) -> None:
    for role, step in plan.roles:
        if step != "keep":
            await access.set_role(
                role.name,
                [(grant.namespace, grant.service, grant.actions) for grant in role.grants],
            )
    hashes = {access_user.name: access_user.password_hash for access_user in ours.users}
    changed = [planned_user for planned_user in plan.users if planned_user.step != "keep"]
    for number, user in enumerate(changed, 1):
        await access.import_user(user.name, user.password_hash, user.roles, hashes.get(user.name))
        if number % 100 == 0:
            click.echo(f"stored {number} of {len(changed)} users", err=True)


def _about_tokens(key: TokenKey | None, accounts: NacosAccounts, now_ms: int) -> str:
    if key is None:
        return "Nacos's tokens are refused here, and ours there: the cluster lacks Nacos's key."
    unchecked = " The key was not compared with a running Nacos: give its URL to do that."
    is_unchecked = key.is_issuing(now_ms) and not key.verifies(accounts.token)
    return tokens.state_of(key, now_ms) + (unchecked if is_unchecked else "")


def _report(plan: ImportPlan, about_tokens: str, target: Target, *, is_dry: bool) -> None:
    if target.json:
        roles = [
            {"name": role.name, "grants": grants_text(role.grants), "step": s}
            for role, s in plan.roles
        ]
        users = [{"name": user.name, "roles": user.roles, "step": user.step} for user in plan.users]
        remarks = [remark._asdict() for remark in plan.remarks]
        print_json(
            {
                "dry_run": is_dry,
                "roles": roles,
                "users": users,
                "remarks": remarks,
                "tokens": about_tokens,
            }
        )
        return
    _print_some(
        [
            f"{s} role {role.name}: {grants_text(role.grants)}"
            for role, s in plan.roles
            if s != "keep"
        ]
    )
    changed = [user for user in plan.users if user.step != "keep"]
    _print_some(
        [f"{user.step} user {user.name}: {', '.join(user.roles) or 'no roles'}" for user in changed]
    )
    for word, is_refusal in (("note", False), ("refused", True)):
        some = [remark for remark in plan.remarks if remark.is_refusal == is_refusal]
        _print_some(
            [f"{word}: {remark.subject} {remark.text}; {remark.remedy}." for remark in some]
        )
    steps = Counter(user.step for user in plan.users)
    click.echo(
        f"{'Would import' if is_dry else 'Imported'} {counted(len(plan.users), 'user')}:"
        f" {steps['add']} new, {steps['change']} changed, {steps['keep']} unchanged."
    )
    click.echo(f"After the import: {about_tokens}" if is_dry else about_tokens)


def _print_some(lines: list[str]) -> None:
    for line in lines[:_SHOWN_MAX]:
        click.echo(visible(line))
    if len(lines) > _SHOWN_MAX:
        click.echo(f"... and {len(lines) - _SHOWN_MAX} more; --json lists all.")
