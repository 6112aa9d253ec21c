"""`services` and `get`: list services and their instances."""

from __future__ import annotations

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.namespaces import print_namespace_advice
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, print_json, print_table
from ssgovern.cli.services.formatting import instance_document, print_instances
from ssgovern.cli.services.groups import for_reading

_SERVICES_HELP = """\b
Examples:
  ss-govern services                      all groups of the namespace
  ss-govern services pay                  those whose names start with pay
  ss-govern services list list            those whose names start with list
  ss-govern services -n prod -g shop
  ss-govern services --json | jq '.services[] | select(.available == 0)'
"""

_GET_HELP = """\b
Examples:
  ss-govern get orders
  ss-govern get orders --available --json | jq -r '.instances[].host'
Exit code 1 if the service has no instance to show.
"""


def _prefix(_ctx: click.Context, _param: click.Parameter, words: tuple[str, ...]) -> str:
    prefixes = words[1:] if words[:1] == ("list",) else words
    if len(prefixes) > 1:
        raise click.UsageError(f"give one prefix, not {' and '.join(prefixes)}")
    return "".join(prefixes)


@click.command(epilog=_SERVICES_HELP)
@click.argument("prefix", nargs=-1, metavar="[list] [PREFIX]", callback=_prefix)
@client_command
async def services(target: Target, prefix: str) -> int:
    """List services that have instances, or those whose names start with PREFIX."""
    async with connected(target) as registry:
        found = await registry.services(prefix, group=target.group)
        if not (found or target.json):
            where = f" that start with {prefix!r}" if prefix else ""
            click.echo(
                f"No services{where} in namespace {target.namespace}. Register one:"
                " ss-govern register orders --port 8080",
                err=True,
            )
            await print_namespace_advice(
                target,
                registry,
                lambda other: other.services(prefix, group=target.group),
                "Another namespace has such services.",
            )
            return EXIT_OK
    if target.json:
        rows = [
            {
                "namespace": summary.key.namespace,
                "group": summary.group,
                "service": summary.service,
                "instances": summary.instances,
                "available": summary.available,
                "revision": summary.revision,
            }
            for summary in found
        ]
        print_json({"services": rows})
        return EXIT_OK
    print_table(
        ("SERVICE", "GROUP", "INSTANCES", "AVAILABLE", "REVISION"),
        [
            (
                Cell(summary.service, "strong"),
                summary.group,
                str(summary.instances),
                _available(summary.available, summary.instances),
                str(summary.revision),
            )
            for summary in found
        ],
        right=("INSTANCES", "AVAILABLE", "REVISION"),
    )
    return EXIT_OK


def _available(available: int, instances: int) -> Cell:
    tone = "good" if available == instances else "warn" if available else "bad"
    return Cell(str(available), tone)


@click.command(epilog=_GET_HELP)
@click.argument("service")
@click.option("--available", is_flag=True, help="Only instances that can receive traffic.")
@client_command
async def get(target: Target, service: str, available: bool) -> int:
    """Show the instances of SERVICE."""
    async with connected(target) as registry:
        target = await for_reading(target, registry, service)
        instances = await registry.get(service, group=target.group_name)
    if available:
        instances = tuple(instance for instance in instances if instance.available)
    code = EXIT_OK if instances else EXIT_FAILED
    if target.json:
        document = {
            "namespace": target.namespace,
            "group": target.group_name,
            "service": service,
            "instances": [instance_document(instance) for instance in instances],
        }
        print_json(document)
        return code
    if not instances:
        click.echo(
            f"No {'available ' if available else ''}instances of {service} in namespace "
            f"{target.namespace}, group {target.group_name}; check the name with `ss-govern "
            "services`.",
            err=True,
        )
        return code
    print_instances(instances)
    return code
