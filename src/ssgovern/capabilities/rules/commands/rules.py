"""The `rules` group, and its commands that change nothing."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from importlib import import_module

import click

from ssgovern.capabilities.configuration.commands.output import describe, document, published_at
from ssgovern.capabilities.configuration.commands.warnings import (
    check_review,
    strict_options,
)
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.harm import exposures
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.checking.warnings import (
    near_services,
    of_document,
    of_documents,
    unknown_service,
)
from ssgovern.capabilities.rules.commands import apply, edits
from ssgovern.capabilities.rules.commands.files import read_documents, read_text
from ssgovern.capabilities.rules.commands.groups import store_for_reading
from ssgovern.capabilities.rules.commands.statuses import print_statuses
from ssgovern.capabilities.rules.enforcement.followers import (
    followers_of,
)
from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.explaining import Explanation, explain, request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry, explain_forwarding
from ssgovern.capabilities.rules.importers.conversion import convert
from ssgovern.capabilities.rules.java.coverage import java_notes, java_summary, left_out
from ssgovern.capabilities.rules.store import RuleStore, rules_for
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command, pairs
from ssgovern.cli.output import Cell, counted, print_json, print_table, visible
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.model import Instance
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.enforcers.reports import gaps_in
from ssgovern.sdk.rules.language.items import DocumentName, check_service
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, RuleDocument, RuleSet
from ssgovern.sdk.rules.language.request import PlainRequest

_EXAMPLES = """\b
A file of rules, orders.yaml:
  kind: route
  service: orders
  rules:
  - name: canary
    split:
    - {to: {version: v1}, weight: 90}
    - {to: {version: v2}, weight: 10}
\b
Examples:
  ss-govern rules check orders.yaml
  ss-govern rules apply orders.yaml --wait
  ss-govern rules explain --from web --to orders --path /orders/17
  ss-govern rules restore orders.route 1        roll back
"""
_GATEWAYS = ("spring-cloud-gateway", "zuul")
_json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")


@click.group(epilog=_EXAMPLES)
def rules() -> None:
    """Check, publish and explain lanes, routes, time-outs, limits, breakers and switches."""


for each_command in (apply.apply, edits.delete, apply.diff, edits.restore):
    rules.add_command(each_command)


@rules.command()
@apply.paths_argument
@click.option(
    "--java", is_flag=True, help="List what Java cannot obey, and which items it must read."
)
@click.option("--proxy", is_flag=True, help="List what Envoy, or gRPC with xDS, cannot obey.")
@strict_options
@_json_option
def check(
    paths: tuple[str, ...],
    java: bool,
    proxy: bool,
    strict: bool,
    accept: tuple[str, ...],
    as_json: bool,
) -> int:
    """Check files and folders of rules, without a server."""
    found = read_documents(paths)
    unshown = left_out(
        (local_document.checked.document for local_document in found.values()), time.time()
    )
    resources = java_notes(
        (local_document.checked.document for local_document in found.values()), time.time()
    )
    gaps = list(gaps_in(local_document.checked.document for local_document in found.values()))
    documents = [local_document.checked.document for local_document in found.values()]
    warnings = [
        ChangeWarning(code, message, name.item)
        for name, local in found.items()
        for code, message in of_document(local.checked.document, time.time())
    ]
    warnings += of_documents(documents, ())
    for gateway in dict.fromkeys(
        rule_document.service for rule_document in documents if rule_document.kind == "entry"
    ):
        exposed = exposures(
            (),
            [rule_document for rule_document in documents if rule_document.service == gateway],
            time.time(),
        )
        warnings += (
            hazard.warning(needs_acceptance=True) for hazard, _ in exposed if not hazard.is_noted
        )
    check_review(warnings, accept, strict=strict)
    notes = defaultdict[str, list[str]](list)
    for warning in warnings:
        notes[warning.item].append(warning.message)
    if as_json:
        rows = [
            {
                "document": name.title,
                "file": local.file,
                "rules": len(local.checked.document.rules),
                "notes": notes[name.item],
            }
            for name, local in found.items()
        ]
        for_java = [
            {"rule": omission.rule.id, "library": omission.library, "reason": omission.reason}
            for omission in unshown
        ]
        for_proxies = [
            {"rule": rule.id, "proxy": name, "feature": gap.name, "instead": gap.effect}
            for rule, name, gap in gaps
        ]
        print_json(
            {
                "documents": rows,
                "review": [change_warning._asdict() for change_warning in warnings],
                "not_shown_to_java": for_java,
                "java_notes": resources,
                "not_obeyed_by_proxies": for_proxies,
            }
        )
        return EXIT_OK
    for name, local in found.items():
        count = counted(len(local.checked.document.rules), "rule")
        click.echo(visible(f"{local.file}: {name.title} is valid, {count}"))
        for note in notes[name.item]:
            click.echo(f"  note: {visible(note)}")
    if java:
        for line in map(str, unshown) if unshown else java_summary(documents):
            click.echo(visible(line))
        for resource in resources:
            click.echo(f"note: {visible(resource)}")
    elif unshown:
        count = counted(len({omission.rule.id for omission in unshown}), "rule")
        click.echo(f"Only for Java: Sentinel or Dubbo cannot express {count}: --java says why.")
    if proxy:
        lines = (visible(f"{rule.id}: {name} cannot obey {gap}") for rule, name, gap in gaps)
        click.echo("\n".join(lines) or "Envoy and gRPC obey every rule.")
    return EXIT_OK


@rules.command("list")
@click.argument("service", required=False)
@client_command
async def list_rules(target: Target, service: str | None) -> int:
    """List all documents, or those that apply to SERVICE."""
    async with connected(target) as registry:
        store = await store_for_reading(target, registry, service or "")
        found = await store.stored(*((service, EVERY_SERVICE) if service else ()))
        authors = await shown_authors(
            registry, (stored_document.version.author for stored_document in found)
        )
    if target.json:
        rows = [
            document(stored_document.name.item, stored_document.version)
            | {"document": stored_document.name.title, "trial": stored_document.trial or None}
            for stored_document in found
        ]
        print_json({"documents": rows})
    elif not found:
        where = f"namespace {target.namespace}, group {store.group}"
        click.echo(f"No rules in {where}. `ss-govern rules --help` shows a first one.", err=True)
    else:
        lines = [
            (
                Cell(name.title, "strong"),
                f"{version.version}, {trial} on trial" if trial else str(version.version),
                published_at(version),
                authors[version.author] or "-",
                _summary(parsed),
            )
            for name, version, trial, parsed in found
        ]
        print_table(("DOCUMENT", "VERSION", "PUBLISHED", "BY", "RULES"), lines, right=("VERSION",))
    return EXIT_OK


def _summary(parsed: RuleDocument | None) -> str:
    if parsed is None:
        return "(this version of ss-govern cannot read it)"
    now_s = time.time()
    return ", ".join(
        (rule.name or f"#{rule.position}")
        + ("" if rule.in_force(now_s) else " (ended)" if rule.on else " (off)")
        for rule in parsed.rules
    )


@rules.command()
@click.argument("what", metavar="SERVICE|DOCUMENT")
@click.argument("version", type=click.IntRange(min=1), required=False)
@client_command
async def show(target: Target, what: str, version: int | None) -> int:
    """Print the YAML of a service's documents, or of one document such as orders.route."""
    async with connected(target) as registry:
        try:
            name = DocumentName.from_title(what)
        except InvalidArgumentError:
            if version:
                raise
            store = await store_for_reading(target, registry, what)
            found = {
                stored_document.name: stored_document.version
                for stored_document in await store.stored(what)
            }
        else:
            store = await store_for_reading(target, registry, name.service)
            found = {name: await store.get(name, version or 0)}
    if not found:
        raise NotFoundError(f"there are no rules for {what}", name=what)
    if target.json:
        rows = [
            document(name.item, config_version)
            | {"document": name.title, "content": config_version.text}
            for name, config_version in found.items()
        ]
        print_json({"documents": rows})
    else:
        click.echo(
            "\n---\n".join(config_version.text.rstrip() for config_version in found.values())
        )
    return EXIT_OK


@rules.command()
@click.argument("title", metavar="DOCUMENT")
@client_command
async def history(target: Target, title: str) -> int:
    """List the versions of a document, such as orders.route."""
    name = DocumentName.from_title(title)
    async with connected(target) as registry:
        group = (await store_for_reading(target, registry, name.service)).group_of(name)
        found = await registry.configuration.history(name.item, group=group)
        authors = await shown_authors(registry, (version.author for version in found))
    if target.json:
        print_json({"versions": [document(name.item, version) for version in found]})
    else:
        rows = [
            (str(v.version), published_at(v), authors[v.author] or "-", describe(v)) for v in found
        ]
        print_table(("VERSION", "PUBLISHED", "BY", "COMMENT"), rows, right=("VERSION",))
    return EXIT_OK


@rules.command()
@click.argument("service")
@client_command
async def followers(target: Target, service: str) -> int:
    """Show whether each rule of SERVICE is enforced, and which versions its clients have.

    A rule is enforced, partly enforced, not enforced, overridden by a rollout, or unknown. The
    processes that do not enforce it are named, with the remedy.
    """
    async with connected(target) as registry:
        store = await store_for_reading(target, registry, service)
        found = await followers_of(store, service)
        statuses = await RuleSurvey(store, time.time()).of_service(service)
    if target.json:
        rows = [
            {
                "session_id": client.session_id,
                "client_name": client.client_name,
                "address": client.address,
                "versions": versions,
                "features": client.features,
                "problem": problem or None,
            }
            for client, versions, problem in found
        ]
        print_json({"followers": rows, "statuses": [status.document() for status in statuses]})
        return EXIT_OK
    print_statuses(statuses)
    if not found and any(status.enforcing for status in statuses):
        # Sentinel and collectors enforce rules without being among these clients.
        return EXIT_OK
    click.echo("\n" * bool(statuses), nl=False)
    if not found:
        click.echo(f"No client follows {visible(service)} or its rules.", err=True)
    else:
        lines = [
            (
                client.client_name,
                client.address,
                " ".join(f"{title}={number or '-'}" for title, number in versions.items()) or "-",
                Cell(problem, "warn"),
            )
            for client, versions, problem in found
        ]
        print_table(("CLIENT", "ADDRESS", "VERSIONS", "PROBLEM"), lines)
    return EXIT_OK


@rules.command(
    "explain",
    epilog="""\b
Examples:
  ss-govern rules explain --from web --to orders --path /orders/17 --header x-user=42
  ss-govern rules explain --to orders --rules rules/ --instance version=v1 --instance version=v2
  ss-govern rules explain --to orders --rules rules/ --live     as it would be after `apply`
  ss-govern rules explain --from gateway --host shop.example.com --path /api/orders/17
""",
)
@click.option("--from", "caller", default="", metavar="SERVICE", help="The calling service.")
@click.option(
    "--to", "service", default="", metavar="SERVICE", help="The called service; none for a gateway."
)
@click.option("--host", default="", help="The host that a request to a gateway names.")
@click.option("--method", default="GET", show_default=True, help="HTTP method.")
@click.option("--path", default="/", show_default=True, help="Path, with any query.")
@click.option("--rpc", default="", metavar="SERVICE/METHOD", help="For gRPC, instead of a path.")
@click.option(
    "--header", "headers", multiple=True, callback=pairs, metavar="NAME=VALUE", help="Repeatable."
)
@click.option(
    "--label", "labels", multiple=True, callback=pairs, metavar="KEY=VALUE", help="Of the caller."
)
@click.option("--ip", default="", help="The caller's address.")
@click.option("--lane", default="", help="The lane that the request is in already.")
@click.option(
    "--rules",
    "paths",
    multiple=True,
    type=click.Path(exists=True, allow_dash=True),
    help="Use these files or folders, and no server.",
)
@click.option("--live", is_flag=True, help="With --rules: add the server's rules and instances.")
@click.option(
    "--instance",
    "instances",
    multiple=True,
    metavar="KEY=VALUE,...",
    help="With --rules: the labels of an imagined instance. Repeatable.",
)
@client_command
async def explain_call(
    target: Target,
    caller: str,
    service: str,
    host: str,
    method: str,
    path: str,
    rpc: str,
    headers: dict[str, str],
    labels: dict[str, str],
    ip: str,
    lane: str,
    paths: tuple[str, ...],
    live: bool,
    instances: tuple[str, ...],
) -> int:
    """Show how a call is decided: each step, its rule, and the instances that are left."""
    if not (service or caller) or (service and host):
        raise click.UsageError(
            "name the called service with --to; for a request from outside, write --from gateway "
            "and --host instead"
        )
    check_service(service or caller)
    if instances and (live or not paths):
        raise click.UsageError("--instance needs --rules, without --live")
    request = request_from(
        caller=caller,
        caller_labels=labels,
        method=method,
        path=path,
        rpc=rpc,
        headers=headers,
        ip=ip,
        lane=lane,
    )
    local = (
        [local_document.checked.document for local_document in read_documents(paths).values()]
        if paths
        else []
    )
    statuses: list[RuleStatus] = []
    if not service:
        host = host or request.header("host") or ""
        offline = _imagined(instances) if paths and not live else None
        found, statuses = await _from_outside(target, host, request, local, offline)
    elif paths and not live:
        in_force = rules_for(service, local, time.time())
        found = explain(in_force, service, request, _imagined(instances) or None)
    else:
        async with connected(target) as registry:
            store = await store_for_reading(target, registry, service)
            found = await store.explain(service, request, time.time(), instead=local)
            statuses = await RuleSurvey(store, time.time()).of_explained(service, found, local)
            if warning := await _why_unknown(registry, store.group, service):
                click.echo(f"warning: {visible(warning)}", err=True)
    if target.json:
        steps, documents = (
            [step._asdict() for step in found.steps],
            [status.document() for status in statuses],
        )
        print_json({"steps": steps, "result": found.result, "statuses": documents})
        return EXIT_OK
    rows = [
        (Cell(step.step, "strong"), step.rule or "-", _left(step.instances), step.outcome)
        for step in found.steps
    ]
    print_table(("STEP", "RULE", "INSTANCES", "OUTCOME"), rows)
    click.echo(f"Result: {visible(found.result)}.")
    print_statuses(statuses)
    return EXIT_OK


async def _from_outside(
    target: Target,
    host: str,
    request: PlainRequest,
    local: Sequence[RuleDocument],
    imagined: Sequence[Instance] | None,
) -> tuple[Explanation, list[RuleStatus]]:
    """Explain a request to the gateway `request.caller`. With `imagined`, no server is asked."""
    now_s, gateway = time.time(), request.caller
    async with AsyncExitStack() as stack:
        registry = await stack.enter_async_context(connected(target)) if imagined is None else None

        async def rules_of(service: str) -> RuleSet:
            if registry is None:
                return rules_for(service, local, now_s)
            return await RuleStore(registry, target.group_name).in_force(service, now_s, local)

        if not (own := await rules_of(gateway)).entries:
            raise NotFoundError(
                f"{gateway} has no entries, so it exposes nothing; for a call that it makes, name "
                "the called service with --to",
                name=gateway,
            )
        entrance = explain_entry(own, gateway, host, request)
        found = entrance.explanation
        if service := entrance.service:
            instances = imagined or None
            if registry is not None:
                instances = await registry.get(service, group=target.group_name)
            found = explain_forwarding(entrance, await rules_of(service), instances)
        if registry is None:
            return found, []
        survey = RuleSurvey(RuleStore(registry, target.group_name), now_s)
        statuses: dict[str, RuleStatus] = {}
        for name in filter(None, (gateway, service)):
            statuses |= {
                status.rule: status for status in await survey.of_explained(name, found, local)
            }
        return found, [*statuses.values()]


def _imagined(instances: Sequence[str]) -> list[Instance]:
    found = []
    for given in instances:
        labels = [part.partition("=") for part in given.split(",") if part]
        if not all(name and equals for name, equals, _ in labels):
            raise click.BadParameter(f"{given!r} is not KEY=VALUE,...", param_hint="--instance")
        metadata = {name.strip(): value.strip() for name, _, value in labels}
        found.append(Instance(given or "unlabelled", "", 0, metadata=metadata))
    return found


def _left(ids: Sequence[str] | None, most: int = 3) -> str:
    if not ids:
        return "" if ids is None else "none"
    return " ".join(ids[:most]) + (f" +{len(ids) - most}" if len(ids) > most else "")


@rules.command(
    "import",
    epilog="""\b
Examples:
  ss-govern rules import --from sentinel orders-flow-rules.json --service orders > orders.yaml
  ss-govern rules import --from sentinel gw-flow.json application.yml --service gateway
  ss-govern rules import --from polaris routings.json ratelimits.json > rules.yaml
  kubectl get vs,dr,se -n prod -o yaml | ss-govern rules import --from istio -
  ss-govern rules import --from spring-cloud-gateway application.yml --no-login-filter
""",
)
@click.option(
    "--from",
    "tool",
    required=True,
    type=click.Choice(["sentinel", "polaris", "istio", *_GATEWAYS], case_sensitive=False),
    help="The tool that wrote the files.",
)
@click.option(
    "--service",
    default="",
    help="The service of Sentinel rules that name no app, or the gateway's name.",
)
@click.option(
    "--namespace", default="", help="Only the rules for this namespace of Istio or Polaris."
)
@click.option(
    "--lb-scheme",
    "schemes",
    metavar="SCHEME",
    multiple=True,
    help="A scheme of your own, such as grayLb, that names a service as Spring's lb:// does.",
)
@click.option(
    "--no-login-filter",
    "is_public",
    is_flag=True,
    help="State that the old gateway's code checks no logins. Otherwise every entry is closed.",
)
@click.argument(
    "files",
    metavar="FILE...",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, dir_okay=False, allow_dash=True),
)
@_json_option
def import_rules(
    tool: str,
    service: str,
    namespace: str,
    schemes: tuple[str, ...],
    is_public: bool,
    files: tuple[str, ...],
    as_json: bool,
) -> int:
    """Convert another tool's rules and print them as YAML. Nothing is published.

    Rules and fields that are left out or act differently here are listed on standard error, and in
    YAML comments. Read them before you apply the result.
    """
    if namespace and tool in ("sentinel", *_GATEWAYS):
        raise click.UsageError(f"{tool.title()}'s rules have no namespace: leave out --namespace")
    if schemes and tool != "spring-cloud-gateway":
        raise click.UsageError("--lb-scheme is only for --from spring-cloud-gateway")
    if is_public and tool not in _GATEWAYS:
        raise click.UsageError("--no-login-filter is only for the routes of a gateway")
    texts = {}
    for file in files:
        try:
            texts[file] = read_text(file)
        except SsGovernError as error:
            raise InvalidArgumentError(f"{file}: {error.message}", field="FILE") from None
    importer = import_module(f"ssgovern.capabilities.rules.importers.{tool.replace('-', '_')}")
    reader = {"values_in": importer.values_in} if tool in _GATEWAYS else {}
    own: dict[str, object] = {"is_public": True} if is_public else {}
    if schemes:
        own["schemes"] = [scheme.rstrip(":/") for scheme in schemes]
    found = convert(partial(importer.carry_over, **own), texts, service, namespace, **reader)
    if as_json:
        print_json({"yaml": found.text, "rules": found.rules, "notes": found.notes})
    else:
        click.echo(found.text, nl=False)
        for note in found.notes:
            click.echo(visible(note), err=True)
        if tool == "sentinel" and found.rules:
            _warn_of_lost(found.text)
        summary = f"{counted(found.rules, 'rule')} written, {counted(len(found.notes), 'note')}"
        click.echo(summary, err=True)
    return EXIT_OK if found.rules else EXIT_FAILED


def _warn_of_lost(text: str) -> None:
    """Name the imported rules that an application with Sentinel would not get back."""
    documents = [check_text(document_text).document for _, document_text in split_documents(text)]
    for omission in left_out(documents, time.time()):
        if omission.library == "Sentinel":
            click.echo(f"only if you keep Sentinel: {visible(str(omission))}", err=True)


async def _why_unknown(registry: Registry, group: str, service: str) -> str:
    """Return a warning if a name has no instances and looks like no outside host, or else ""."""
    if service == EVERY_SERVICE or await registry.get(service, group=group):
        return ""
    try:
        near = near_services(service, group, [summary.key for summary in await registry.services()])
    except PermissionDeniedError:
        near = []
    return "" if "." in service and not near else unknown_service(service, near)
