"""`run`: start a program, keep it registered while it is ready, and drain it before it stops."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.files import ConfigFile, ConfigFiles, config_files
from ssgovern.cli.connection import ConnectionReport
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.run import opentelemetry
from ssgovern.cli.run.checks import CheckSchedule, Readiness, parse_check
from ssgovern.cli.run.lifetime import announcer, first, keep_registered
from ssgovern.cli.run.program import Program
from ssgovern.cli.run.servers import is_wsgi_server
from ssgovern.cli.saved_logins import token_variable
from ssgovern.cli.services.instances import instance_options
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.gateway.commands.options import proxy_options
from ssgovern.gateway.commands.sidecar import ProgramProxy, ProxyChoice
from ssgovern.sdk.client.connections.credentials import token_of
from ssgovern.sdk.client.registrations.auto_registration import DRAIN_S, AutoRegistration, Place
from ssgovern.sdk.telemetry.programs.reporter import LogSources, ProgramReporter

_EXIT_NOT_EXECUTABLE = 126
_TERMINATE_S = 10.0
_EXIT_NOT_FOUND = 127

_RUN_HELP = """\b
Examples:
  ss-govern run payments --port 8000 -- gunicorn app:app
  ss-govern run payments -p 8000 --check /healthz --meta lane=gray -- java -jar payments.jar
  ss-govern run payments -p 8000 --config payments.yaml:/etc/payments.yaml -- ./payments
  ss-govern run payments -p 443 --check https://localhost:8443/healthz -- ./payments
  ss-govern run web -p 80 --log-file '/var/log/nginx/*.log' -- nginx -g 'daemon off;'
  ss-govern run web --port 8080 --proxy -- java -jar web.jar
  ss-govern run web -p 8080 --otel -- java -javaagent:opentelemetry-javaagent.jar -jar web.jar
It is registered when the port answers and the check succeeds. SIGTERM, SIGQUIT and Ctrl-C first
take it out of traffic; the program gets the signal once all subscribers have applied that.
A second signal skips the wait. Other signals are forwarded immediately.
\b
Its output, its log files and the figures of its process and machine go to the telemetry
collector, if there is one. The output also passes through unchanged.
\b
The exit code is the program's; 128 + N if signal N killed it; 127 if there is no
such program, 126 if it cannot be run. With systemd set KillMode=mixed, or the program gets the
signal before it is drained.
"""


class _RunCommand(click.Command):
    """Adds a hint about `--` to errors for unknown options."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            hint = (
                f"{error.option_name} is not an option of `ss-govern run`: if it is the program's,"
            )
            example = "ss-govern run payments --port 8000 -- gunicorn app:app --workers 4"
            raise click.UsageError(f"{hint} put `--` before the program: {example}", ctx) from error


def _encoding(_context: click.Context, _option: click.Parameter, name: str) -> str:
    with suppress(LookupError, UnicodeError):
        if not name or b"a\n".decode(name) == "a\n":
            return name
    raise click.BadParameter(
        f"use a name such as gbk, big5 or latin-1, not {name!r}. UTF-16 with a byte order mark"
        " needs no option"
    )


@click.command(cls=_RunCommand, epilog=_RUN_HELP)
@click.argument("service")
@click.argument("command", metavar="-- PROGRAM [ARGUMENT]...", nargs=-1, type=click.UNPROCESSED)
@instance_options
@click.option(
    "--check",
    metavar="PATH|URL",
    help="HTTP health check; no traffic while it fails.  [default: only wait for the port]",
)
@click.option(
    "--check-interval",
    "interval_s",
    type=click.FloatRange(min=0.1),
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="Interval between checks, and the timeout of each.",
)
@click.option(
    "--check-failures",
    "failures",
    type=click.IntRange(min=1),
    default=3,
    show_default=True,
    help="Failures in a row that take it out of traffic. One success puts it back.",
)
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    default=DRAIN_S,
    show_default=True,
    metavar="SECONDS",
    help="Time for subscribers to learn of the stop, before the program gets the signal.",
)
@click.option(
    "--grace",
    "grace_s",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Extra time after --wait for requests in flight and callers' caches.  [default: 1, or up"
    " to 70 while callers use another registry's port]",
)
@click.option(
    "--config",
    "files",
    multiple=True,
    callback=config_files,
    metavar="ITEM:FILE",
    help="Write a configuration item to FILE before the start and on every change. Repeatable.",
)
@click.option(
    "--config-signal",
    "signal_name",
    type=click.Choice(["HUP", "USR1", "USR2"]),
    help="Signal to send to the program when a --config file changes.",
)
@click.option(
    "--log-file",
    "log_files",
    multiple=True,
    metavar="PATTERN",
    help="Collect the lines that are added to these files; quote a `*`. Repeatable.",
)
@click.option(
    "--log-encoding",
    default="",
    callback=_encoding,
    metavar="NAME",
    help="Encoding of the output and the log files.  [default: UTF-8 or GBK, line by line]",
)
@click.option(
    "--output/--no-output",
    default=None,
    help="Collect the program's output.  [default: unless OpenTelemetry exports its logs]",
)
@click.option(
    "--otel",
    "has_otel",
    is_flag=True,
    help="Set OpenTelemetry's variables: a collector, the CA, this command's token, name, version.",
)
@click.option(
    "--proxy",
    "has_proxy",
    is_flag=True,
    help="Govern the program's calls to http://SERVICE/ through a local Envoy.",
)
@click.option(
    "--xds", "has_xds", is_flag=True, help="Steer its gRPC calls to xds:///SERVICE, with no proxy."
)
@proxy_options
@client_command
async def run(
    target: Target,
    service: str,
    command: tuple[str, ...],
    port: int,
    place: Place,
    check: str | None,
    interval_s: float,
    failures: int,
    wait_s: float,
    grace_s: float | None,
    files: list[ConfigFile],
    signal_name: str | None,
    log_files: tuple[str, ...],
    log_encoding: str,
    output: bool | None,
    has_otel: bool,
    has_proxy: bool,
    has_xds: bool,
    proxy_port: int | None,
    envoy: str | None,
    state_dir: Path | None,
    upstream_ca: Path | None,
) -> int:
    """Run PROGRAM as an instance of SERVICE; exit with its exit code."""
    if not command:
        raise click.UsageError(
            "which program? It comes last, after two dashes:"
            f" ss-govern run {service} --port {port} -- gunicorn app:app"
        )
    if has_otel:
        opentelemetry.check_environment(os.environ)
    parsed = None if check is None else parse_check(check, port)
    readiness = Readiness(port, place.get("host"), parsed, timeout_s=interval_s)
    announce = announcer(target)
    _warn_of_inherited_token(target)
    report = ConnectionReport("the program keeps running", announce)
    place["group"] = target.group_name
    if is_wsgi_server(command):
        # The gateway gives the bodies of requests to such an instance their length.
        place["metadata"] = {"wsgi": "true", **(place.get("metadata") or {})}
    choice = ProxyChoice(
        has_envoy=has_proxy or proxy_port is not None,
        has_xds=has_xds,
        program_port=port,
        proxy_port=proxy_port,
        envoy=envoy,
        state_dir=state_dir,
        upstream_ca=upstream_ca,
    )
    beside = ProgramProxy(choice, target, service, place, report)
    registry = beside.registry
    rejected, rejections = asyncio.Event(), list[SsGovernError]()

    def on_rejected(error: SsGovernError) -> None:
        announce(f"{service} cannot register with this token, so the program is stopped")
        rejections.append(error)
        rejected.set()

    auto_registration = AutoRegistration(
        registry,
        service,
        proxy_port or port,
        lambda _, sentence: announce(sentence),
        replace(readiness, port=proxy_port or port).listens_at,
        on_rejected=on_rejected,
        **place,
    )

    def on_written() -> None:
        program.send_signal(signal.Signals[f"SIG{signal_name}"])

    signalling = on_written if signal_name else None
    items = ConfigFiles(registry, target.group_name, files, announce, signalling)
    sources = LogSources(output, log_files, log_encoding)
    reporter = ProgramReporter(registry, service, port, place, command, sources, announce)
    # The reporter is left last, so that its last report does not delay the deregistration.
    with beside.held():
        async with (
            reporter,
            Program(command) as program,
            auto_registration,
            items,
            beside.running(program.stop_requested.wait),
        ):
            if not await replace(readiness, check=None).fault():
                announce(
                    f"warning: another process already listens on port {port}, and its answers will"
                    " count as the program's. If it is left from an earlier run, stop it"
                )
            variables = reporter.variables | beside.variables
            if has_otel:
                variables |= await opentelemetry.variables(
                    registry, target, service, port, place, announce
                )
            try:
                pid = program.start(reporter.descriptors, variables)
            except OSError as error:
                announce(f"cannot run {command[0]}: {error.strerror}")
                missing = isinstance(error, FileNotFoundError)
                return _EXIT_NOT_FOUND if missing else _EXIT_NOT_EXECUTABLE
            async with reporter.watching(pid):
                schedule = CheckSchedule(interval_s, failures)
                following = keep_registered(
                    auto_registration, service, readiness, schedule, announce, registry
                )
                warning = [opentelemetry.warn_of_renewals(registry, announce)] if has_otel else []
                ends = program.ended.wait(), program.stop_requested.wait(), rejected.wait()
                await first(following, *warning, *ends)
                if rejected.is_set():
                    await _terminate(program)
                    raise rejections[0]
                if not program.ended.is_set():
                    draining = auto_registration.drain(timeout=wait_s, grace=grace_s)
                    await first(draining, program.ended.wait(), program.stop_forced.wait())
                    program.end()
                    await program.ended.wait()
    return program.code


async def _terminate(program: Program) -> None:
    program.send_signal(signal.SIGTERM)
    await first(program.ended.wait(), asyncio.sleep(_TERMINATE_S))
    program.send_signal(signal.SIGKILL)
    await program.ended.wait()


def _warn_of_inherited_token(target: Target) -> None:
    # If the variable is unusable, the program reports that itself.
    with suppress(InvalidArgumentError):
        if target.token and token_of(None, b"") not in ("", target.token.strip()):
            variable = token_variable()
            click.echo(
                f"warning: the program inherits {variable}, and has the rights of that token:"
                f" --token and --token-file apply only to this command. Unset {variable}, or set it"
                " to the program's own.",
                err=True,
            )
