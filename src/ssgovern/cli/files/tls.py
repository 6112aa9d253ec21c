"""`tls`: generate test certificates, and inspect certificates."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator
from itertools import chain, count
from pathlib import Path

import click

from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.output import Cell, print_facts, print_json
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.server.node.tls.certificates import (
    CA_DAYS,
    LEAF_DAYS,
    CertificateFields,
    CertifiedKey,
    issue,
    make_ca,
    read_certificates,
    write_pem,
)

_INIT_HELP = """\b
Examples:
  ss-govern tls init --out tls
  ss-govern tls init --out tls --hosts registry-1.example,10.0.0.1 --hosts registry-2.example
  ss-govern server --tls-cert tls/node-1.pem --tls-key tls/node-1.key --tls-ca tls/ca.pem
  ss-govern services --tls-ca tls/ca.pem
\b
Anyone who can read DIR can impersonate any node. For production, use `ss-govern cluster init`
or your own CA (docs/en/operate/tls.md lists the requirements). If DIR has a CA, such as the
folder `operator` of `cluster init`, that CA issues the certificates; there they are named
after their first host.
"""


_SHOW_HELP = """\b
Examples:
  ss-govern tls show tls/node-1.pem
  ss-govern tls show --json /etc/ss-govern/*.pem
"""

_HELP = """\b
Examples:
  ss-govern tls init --out tls
  ss-govern tls show tls/node-1.pem
"""


@click.group(epilog=_HELP)
def tls() -> None:
    """Generate test certificates, and inspect certificates."""


@tls.command(epilog=_INIT_HELP)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    default=Path("tls"),
    show_default=True,
    metavar="DIR",
    help="Directory for the certificates and keys.",
)
@click.option(
    "--hosts",
    multiple=True,
    default=("localhost,127.0.0.1,::1",),
    metavar="HOST,...",
    help="Names and addresses of one node; repeat for each node.  [default: localhost]",
)
@click.option(
    "--days",
    type=click.IntRange(1, CA_DAYS),
    default=LEAF_DAYS,
    show_default=True,
    help="How long the certificates of nodes and of the client are valid.",
)
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def init(out: Path, hosts: tuple[str, ...], days: int, debug: bool) -> int:  # noqa: ARG001
    """Generate a CA, a certificate for each node and one for a client."""
    now = datetime.datetime.now(datetime.UTC)
    made: list[Path] = []
    try:
        authority = _authority(out, now, made)
        for names in hosts:
            listed = [host.strip() for host in names.split(",") if host.strip()]
            if not listed:
                raise InvalidArgumentError(
                    f"--hosts {names!r}: expected at least one host", field="hosts"
                )
            label = _free_label(out, listed[0])
            node = issue(authority, f"node {label}", listed, now, server=True, days=days)
            made.append(_write(out, f"node-{label}", node))
        if not (out / "client.pem").exists():
            client = issue(authority, "client", (), now, server=False, days=days)
            made.append(_write(out, "client", client))
    except OSError as error:
        place = error.filename or out
        raise ConfigError(f"cannot write {place}: {error.strerror or error}") from None
    for path in made:
        click.echo(f"{path}   and its key, {path.with_suffix('.key')}")
    testing = "for testing only: " if out / "ca.pem" in made else ""
    click.echo(f"{testing}anyone who can read this directory can impersonate any node", err=True)
    return EXIT_OK


def _free_label(out: Path, host: str) -> str:
    """Return a number, or in the folder of `cluster init`, where nodes have ids, the host."""
    labels: Iterator[str] = map(str, count(1))
    if (out / "cluster.json").exists():
        name = re.sub(r"[^A-Za-z0-9.-]", "_", host)[:50]
        labels = chain([name], (f"{name}-{number}" for number in count(2)))
    taken = {path.stem for path in out.iterdir() if path.suffix in (".pem", ".key")}
    return next(label for label in labels if f"node-{label}" not in taken)


def _authority(out: Path, now: datetime.datetime, made: list[Path]) -> CertifiedKey:
    cert, key = out / "ca.pem", out / "ca.key"
    if cert.exists() and key.exists():
        return CertifiedKey(cert.read_bytes(), key.read_bytes())
    if out.resolve().name == "operator" or (out / "cluster.json").exists() or cert.exists():
        raise ConfigError(
            f"{(key if cert.exists() else cert).absolute()} does not exist, and a running cluster"
            " would reject the certificates of a new CA: name the folder `operator` that `cluster"
            " init` wrote. If it is lost, see `ss-govern cluster init --help` for --rebuild-from"
        )
    out.mkdir(parents=True, exist_ok=True, mode=0o700)
    click.echo(f"created a NEW CA, which no running node or client trusts: {cert}", err=True)
    authority = make_ca("ss-govern test CA", now)
    made.append(_write(out, "ca", authority))
    return authority


def _write(out: Path, name: str, made: CertifiedKey) -> Path:
    cert = out / f"{name}.pem"
    write_pem(made, cert, out / f"{name}.key")
    return cert


@tls.command(epilog=_SHOW_HELP)
@click.argument("files", nargs=-1, required=True, metavar="FILE...")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def show(files: tuple[str, ...], as_json: bool, debug: bool) -> int:  # noqa: ARG001
    """Show the subject, hosts, issuer and validity of certificates."""
    now = datetime.datetime.now(datetime.UTC)
    found = [(path, facts) for path in files for facts in read_certificates(path)]
    if as_json:
        print_json([_as_json(path, facts) for path, facts in found])
        return EXIT_OK
    for number, (path, facts) in enumerate(found):
        if number:
            click.echo()
        print_facts(_as_facts(path, facts, now))
    return EXIT_OK


def _as_json(path: str, facts: CertificateFields) -> dict[str, object]:
    return {
        "file": path,
        "subject": facts.subject,
        "issuer": facts.issuer,
        "hosts": list(facts.names),
        "not_before": facts.not_before.isoformat(),
        "not_after": facts.not_after.isoformat(),
        "ca": facts.is_ca,
        "usages": list(facts.usages),
        "sha256": facts.sha256,
    }


def _as_facts(path: str, facts: CertificateFields, now: datetime.datetime) -> dict[str, str | Cell]:
    days = (facts.not_after - now).days
    left = f"{days} days left" if facts.not_after > now else "EXPIRED"
    if facts.not_before > now:
        left = "not valid yet"
    kind = "a CA" if facts.is_ca else " and ".join(facts.usages) or "anything"
    return {
        "file": path,
        "for": facts.subject,
        "hosts": ", ".join(facts.names) or "none",
        "use": kind,
        "by": "itself" if facts.subject == facts.issuer else facts.issuer,
        "valid": f"{facts.not_before:%Y-%m-%d} to {facts.not_after:%Y-%m-%d %H:%M} UTC ({left})",
        "sha256": facts.sha256,
    }
