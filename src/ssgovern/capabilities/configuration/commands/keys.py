"""`config new-key` and `config rotate-key`: manage the keys that encrypt secret items."""

from __future__ import annotations

import secrets
import sys
from pathlib import Path

import click

from ssgovern.cli.cluster.join import write_new
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json

_KEY_BYTES = 32
_HELP = """\b
To change the key of running nodes, which reload their key files automatically:
  1. Create a new key and append its line to the file on every node.
  2. Move the line to the top of the file on every node: new content is encrypted with it.
  3. ss-govern config rotate-key
  4. Remove the old line. Older backups still need it.
"""


@click.command("new-key", epilog=_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
def new_key(file: Path) -> int:
    """Write a new key for secret items to FILE, readable only by its owner."""
    write_new(file, f"{secrets.token_hex(_KEY_BYTES)}\n", mode=0o600)
    click.echo(
        f"{file}: copy it to every node and set config.keys_file. Keep a backup: without it secret"
        " items cannot be decrypted"
    )
    return EXIT_OK


@click.command("rotate-key", epilog=_HELP)
@client_command
async def rotate_key(target: Target) -> int:
    """Re-encrypt all secret items, in all namespaces, with the nodes' first key."""

    def tell(done: int) -> None:
        if not target.json and sys.stderr.isatty():
            click.echo(f"\r{done} done", nl=False, err=True)

    async with connected(target) as registry:
        done = await registry.configuration.rotate_key(on_progress=tell)
    if target.json:
        print_json({"versions": done})
    elif done:
        click.echo(f"\r{counted(done, 'version')} re-encrypted. Other keys are no longer needed.")
    else:
        click.echo(
            "Nothing to do: everything is encrypted with the first key. Others are not needed."
        )
    return EXIT_OK
