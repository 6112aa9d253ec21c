"""`access init`: create the first admin before any node is running.

For a single node, writes the `access` file in its data directory. For a cluster, prints or writes a
setting for every node's configuration, because the metadata log, which would store the admin, does
not exist yet.
"""

from __future__ import annotations

import asyncio
import getpass
import secrets
import sys
from pathlib import Path

import click

from ssgovern.cli.cluster.join import toml_of, write_new
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.new_secret import new_secret
from ssgovern.cli.output import print_json
from ssgovern.errors import ConfigError
from ssgovern.runtime.container import check_writable

_HELP = """\b
Examples:
  ss-govern access init --data-dir /var/lib/ss-govern
  ss-govern access init --cluster        for a cluster: prints a token, and a line for every node
  ss-govern access init --cluster --write shared
\b
--write creates two files that only their owner can read: cluster.toml, the configuration
that all nodes share, with a new cluster secret; and admin.token.
\b
The token and any generated password are printed once; only their hashes are stored.
Programs send the token (SS_GOVERN_TOKEN, --token, Authorization: Bearer); people log
in to the console with the name and the password. If you have lost all admin credentials,
stop the node and use --recover to add another admin.
"""


@click.command(epilog=_HELP)
@click.option(
    "-d",
    "--data-dir",
    type=click.Path(path_type=Path, readable=False),
    help="Data directory of a stopped node.",
)
@click.option("--cluster", is_flag=True, help="Print a setting for all nodes of a cluster.")
@click.option(
    "--write",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="With --cluster: write a shared configuration and the token to DIR.",
)
@click.option("--user", default="admin", show_default=True, help="Name of the first user.")
@click.option(
    "--password-stdin", is_flag=True, help="Read its password from standard input, one line."
)
@click.option("--recover", is_flag=True, help="Add an admin even if access is already set up.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def init(
    data_dir: Path | None,
    cluster: bool,
    write: Path | None,
    user: str,
    password_stdin: bool,
    recover: bool,
    as_json: bool,
) -> int:
    """Set up the first admin: a token, and a user with a password."""
    if cluster == (data_dir is not None):
        raise click.UsageError("pass either --data-dir (for a single node) or --cluster")
    if write is not None and not cluster:
        raise click.UsageError(
            "--write requires --cluster; for a single node, use --data-dir alone"
        )
    if data_dir is None:
        return _for_cluster(write, as_json=as_json)
    password, generated = _password(user, from_stdin=password_stdin)
    token = asyncio.run(_write(data_dir, user, password, recover=recover))
    if as_json:
        made = {"user": user, "password": password if generated else None, "token": token}
        print_json(made)
        return EXIT_OK
    click.echo(f"user      {user}")
    if generated:
        click.echo(f"password  {password}")
    click.echo(f"token     {token}")
    click.echo("Save these credentials: they cannot be shown again.", err=True)
    return EXIT_OK


def read_password(prompt: str, *, from_stdin: bool) -> str:
    """Read a password from standard input, or prompt for it twice on the terminal."""
    if from_stdin:
        # PowerShell pipes add a byte order mark and use CRLF.
        return sys.stdin.readline().removeprefix("\ufeff").rstrip("\r\n")
    first = getpass.getpass(f"{prompt}: ")
    if getpass.getpass(f"{prompt}, again: ") != first:
        raise click.UsageError("the passwords do not match; try again")
    return first


def _password(user: str, *, from_stdin: bool) -> tuple[str, bool]:
    if not from_stdin and sys.stdin.isatty():
        given = getpass.getpass(f"Password for {user} (leave empty to generate one): ")
        if given:
            if getpass.getpass("Again: ") != given:
                raise click.UsageError("the passwords do not match; try again")
            return given, False
    elif from_stdin:
        return read_password("", from_stdin=True), False
    return secrets.token_urlsafe(15), True


def _for_cluster(directory: Path | None, *, as_json: bool) -> int:
    from ssgovern.server.service.access import new_token

    token = new_token(secrets.token_bytes)
    line = f"{token.id}:{token.hash.hex()}"
    if directory is not None:
        shared, token_file = _write_shared(directory, token.text, line)
        if as_json:
            print_json({"config_file": str(shared), "token_file": str(token_file)})
            return EXIT_OK
        click.echo(f"{shared}: for every node, as `ss-govern server --config`")
        click.echo(f"{token_file}: the token of the first admin, for SS_GOVERN_TOKEN_FILE")
        return EXIT_OK
    if as_json:
        print_json({"token": token.text, "admin_token_hash": line})
        return EXIT_OK
    click.echo(f"token  {token.text}")
    click.echo()
    click.echo("# add to every node's configuration (unlike the token, the hash is not secret)")
    click.echo("[access]")
    click.echo(f'admin_token_hash = "{line}"')
    click.echo(
        "Save this token: it cannot be shown again. Use it to create an admin (`ss-govern "
        "access users add NAME --role admin`); you can then remove the line from the "
        "configuration.",
        err=True,
    )
    return EXIT_OK


def _write_shared(directory: Path, token: str, admin_token_hash: str) -> tuple[Path, Path]:
    """Write the shared configuration and the token; return both paths. Raises ConfigError."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"cannot create {directory}: {error.strerror}") from error
    given = {"access.admin_token_hash": admin_token_hash, "cluster.secret": new_secret()}
    shared, token_file = directory / "cluster.toml", directory / "admin.token"
    if token_file.exists():
        raise ConfigError(f"{token_file} already exists; choose another directory")
    write_new(shared, "# The same for every node. Keep it secret.\n" + toml_of(given), mode=0o600)
    write_new(token_file, token + "\n", mode=0o600)
    return shared, token_file


async def _write(data_dir: Path, user: str, password: str, *, recover: bool) -> str:
    from ssgovern.runtime.real import RealRuntime
    from ssgovern.server.node.access.first_users import with_admin
    from ssgovern.server.node.access.store import load, save
    from ssgovern.server.node.membership.identity import FILE, read

    check_writable(data_dir)
    runtime = RealRuntime()
    try:
        disk = runtime.open_disk(str(data_dir))
    except BlockingIOError as error:
        raise ConfigError(
            f"a node is running on {data_dir}: use `ss-govern access users add`, or stop the "
            "node first"
        ) from error
    except OSError as error:
        raise ConfigError(f"cannot use {data_dir}: {error.strerror}") from error
    try:
        if FILE in disk.names() and read(disk).clustered:
            raise ConfigError(
                f"{data_dir} belongs to a node of a cluster, which stores users and tokens in "
                "its metadata log: use `ss-govern access init --cluster`"
            )
        state = load(disk)
        if state and not recover:
            raise ConfigError(
                f"access is already set up in {data_dir}; --recover adds another admin"
            )
        state, token = with_admin(state, user, password, runtime)
        await save(disk, state)
    finally:
        await disk.close()
    return token
