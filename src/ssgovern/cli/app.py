"""The top-level command group and its error handling.

A command's module is imported only when it runs, to keep `--help` and completion fast. Every user
or server error becomes one sentence with a next step, and a documented exit code. Tracebacks appear
only with `--debug` and for bugs.
"""

from __future__ import annotations

import io
import os
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from pkgutil import resolve_name
from typing import Any, NoReturn

import click
from click.shell_completion import CompletionItem

from ssgovern.cli.components import CommandComponents
from ssgovern.cli.early_options import moved_behind_command
from ssgovern.cli.exits import (
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_OK,
    EXIT_UNREACHABLE,
    EXIT_USAGE,
)
from ssgovern.cli.output import print_json
from ssgovern.cli.overview import EXAMPLES, under_headings
from ssgovern.components import installed
from ssgovern.errors import ErrorCode, Retry, SsGovernError
from ssgovern.version import __version__

_FIRST_COMMANDS = {
    "server": ("ssgovern.cli.server:server", "Run a node."),
    "demo": ("ssgovern.cli.demo.command:demo", "Run a demonstration with real processes."),
    "help": ("ssgovern.cli.help:help_", "Show a command's help, or how to complete with Tab."),
}
_OPERATOR_COMMANDS = {
    "sessions": ("ssgovern.cli.admin.activity:sessions", "List client sessions and leases."),
    "events": (
        "ssgovern.cli.admin.activity:events",
        "Show or follow recent events.",
    ),
    "audit": (
        "ssgovern.cli.admin.audit:audit",
        "Show the audit log of changes and denied requests.",
    ),
    "status": ("ssgovern.cli.admin.status:status", "Show a node's state and counters."),
    "doctor": (
        "ssgovern.cli.doctor.command:doctor",
        "Check a cluster; say what is wrong and what to do.",
    ),
    "access": ("ssgovern.cli.admin.access:access", "Manage users, tokens and roles."),
    "login": ("ssgovern.cli.admin.login:login", "Log in, and save a token for later commands."),
    "logout": ("ssgovern.cli.admin.login:logout", "End the login that `login` has saved."),
    "cluster": ("ssgovern.cli.cluster.command:cluster", "Set up, inspect and change a cluster."),
    "backup": ("ssgovern.cli.files.backup:backup", "Back up a node or cluster to one file."),
    "restore": ("ssgovern.cli.files.backup:restore", "Create a data directory from a backup."),
    "fsck": (
        "ssgovern.cli.files.fsck:fsck",
        "Check and repair the data directory of a stopped node.",
    ),
    "tls": (
        "ssgovern.cli.files.tls:tls",
        "Generate test certificates; inspect certificates.",
    ),
    "wal": ("ssgovern.cli.files.wal:wal", "Inspect a node's write-ahead log."),
    "bench": ("ssgovern.cli.bench.command:bench", "Measure throughput and latency."),
}


@cache
def _commands(*, built_in: bool = False) -> Mapping[str, tuple[Callable[[], click.Command], str]]:
    """Map each command name to the function that imports it, and to its short help."""

    def lazily(table: Mapping[str, tuple[str, str]]) -> dict[str, tuple[Callable[[], Any], str]]:
        return {name: (partial(resolve_name, path), text) for name, (path, text) in table.items()}

    provided = [
        components.commands
        for components in installed(CommandComponents, built_in=built_in).values()
    ]
    return {
        **lazily(_FIRST_COMMANDS),
        **{name: provider for some in provided for name, provider in some.items()},
        **lazily(_OPERATOR_COMMANDS),
    }


_EXITS_HELP = """\b
Exit codes:
  0    done
  1    not found, or refused
  2    wrong usage or configuration
  3    no server could be reached, or none answered in time
  130  interrupted
"""

_NEXT = {
    ErrorCode.UNAVAILABLE: (
        "start a node with `ss-govern server`, or name one with --server or SS_GOVERN_SERVER"
    ),
    ErrorCode.DEADLINE_EXCEEDED: "try again, with a longer --timeout if the node is far or busy",
    ErrorCode.NOT_FOUND: (
        "check the name with `ss-govern services`, `get`, `config list` or `cluster nodes`"
    ),
    ErrorCode.OVERLOADED: "the node is busy; try again in a moment",
    ErrorCode.DISK_FULL: "free space in the node's data directory; writes then work again",
    ErrorCode.SHUTTING_DOWN: "the node is stopping; try again after it restarts",
    ErrorCode.REVISION_CONFLICT: "check the current revision with `ss-govern get` before retrying",
    ErrorCode.UNSUPPORTED_VERSION: "upgrade the older of client and server",
    ErrorCode.UNSUPPORTED_TYPE: "the server is older than this command; upgrade it",
    ErrorCode.PROTOCOL: "is there an ss-govern server at this address?",
    ErrorCode.SHARD_UNAVAILABLE: "`ss-govern cluster status` shows what is missing",
    ErrorCode.NOT_CONTROLLER: "the cluster has no controller; check `ss-govern cluster status`",
    ErrorCode.OUTCOME_UNKNOWN: "check whether the change was applied before retrying",
    ErrorCode.UNAUTHENTICATED: (
        "an admin can create a token with `ss-govern access tokens create`; if you have a user, "
        "run `ss-govern login` with the same --server"
    ),
    ErrorCode.CORRUPTION: "run `ss-govern fsck` for a diagnosis and next steps; nothing was "
    "changed",
}
_EXIT_OF = {
    ErrorCode.UNAVAILABLE: EXIT_UNREACHABLE,
    ErrorCode.DEADLINE_EXCEEDED: EXIT_UNREACHABLE,
    ErrorCode.INVALID_ARGUMENT: EXIT_USAGE,
    ErrorCode.LIMIT_EXCEEDED: EXIT_USAGE,
    ErrorCode.CONFIG: EXIT_USAGE,
}


class _ReaderGoneError(Exception):
    """The reader of standard output closed the pipe, as `head` does."""


def _keep_summaries_whole(command: click.Command) -> None:
    """Make a group's help wrap the first sentence of each command, which click would cut off."""
    for subcommand in command.commands.values() if isinstance(command, click.Group) else ():
        subcommand.short_help = subcommand.get_short_help_str(limit=sys.maxsize)
        _keep_summaries_whole(subcommand)


class LazyGroup(click.Group):
    """The top-level group; imports each command on first use."""

    def list_commands(self, _ctx: click.Context) -> list[str]:
        return list(_commands())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        # Looking for the commands of other packages reads the metadata of every installed one.
        if (found := _commands(built_in=True).get(cmd_name) or _commands().get(cmd_name)) is None:
            return None
        command = found[0]()
        assert isinstance(command, click.Command), f"{cmd_name} is not a command"
        _keep_summaries_whole(command)
        if ctx.resilient_parsing:
            from ssgovern.cli.completion import complete_names

            complete_names(command, cmd_name)
        return command

    def shell_complete(self, _ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        # click's own would import every command, for its short help.
        found = (entry for entry in _commands().items() if entry[0].startswith(incomplete))
        return [CompletionItem(name, help=text) for name, (_, text) in found]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, moved_behind_command(ctx, args))

    def format_commands(self, _ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, _commands()))
        for heading, names in under_headings(_commands()).items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), _commands()[name][1]) for name in names])

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError as error:
            # Raise a different exception, because click would treat a broken pipe as a failure.
            raise _ReaderGoneError from error

    def main(self, args: Sequence[str] | None = None, *rest: Any, **extra: Any) -> NoReturn:
        """Run the command and exit, turning errors into a message and an exit code."""
        given = list(sys.argv[1:] if args is None else args)
        # Scan the arguments directly, because errors can occur before click has parsed them.
        # Arguments after `--` belong to the program that `run` starts.
        ours = given[: given.index("--")] if "--" in given else given
        debug = "--debug" in ours or bool(os.environ.get("SS_GOVERN_DEBUG"))
        extra["standalone_mode"] = False
        if isinstance(sys.stdout, io.TextIOWrapper):
            # Names may contain characters that the terminal cannot encode.
            sys.stdout.reconfigure(errors="backslashreplace")
        try:
            result = super().main(given, *rest, **extra)
            sys.stdout.flush()
        except _ReaderGoneError, BrokenPipeError:
            # Redirect standard output, so that the flush at exit does not hit the closed pipe.
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            sys.exit(EXIT_OK)
        except KeyboardInterrupt, click.Abort:
            sys.exit(EXIT_INTERRUPTED)
        except click.UsageError as error:
            error.show()
            sys.exit(EXIT_USAGE)
        except click.ClickException as error:
            error.show()
            sys.exit(EXIT_FAILED)
        except ModuleNotFoundError as error:
            if (error.name or "").partition(".")[0] == "ssgovern":
                raise
            advice = "pip install '.[server]' in a checkout"
            click.echo(f"Error: this command needs the package {error.name}: {advice}", err=True)
            sys.exit(EXIT_FAILED)
        except SsGovernError as error:
            if debug:
                traceback.print_exc()
            print_error(error, as_json="--json" in ours)
            sys.exit(_EXIT_OF.get(error.code, EXIT_FAILED))
        sys.exit(result if isinstance(result, int) else EXIT_OK)


def print_error(error: SsGovernError, *, as_json: bool) -> None:
    """Print an error and the suggested next step to standard error, as text or JSON."""
    next_step = _NEXT.get(error.code, "")
    if "rollout" in error.fields or "command" in error.fields:
        # These messages name their own next step.
        next_step = ""
    if error.code is ErrorCode.CORRUPTION and "backup" in error.fields:
        next_step = "copy the file again, or use another backup; nothing was changed"
    if error.code is ErrorCode.DISK_FULL and "path" in error.fields:
        # The full disk is this machine's, and the message names it.
        next_step = ""
    if "unreached_node" in error.fields:
        next_step = (
            "check `ss-govern cluster status`. The command must reach every node directly,"
            " so one forwarded port is not enough; in Kubernetes, run it with `kubectl exec`"
        )
    if error.code is ErrorCode.UNAVAILABLE and error.retry is Retry.NEVER:
        # Suggest no next step: a node answered, and its message names the real cause.
        next_step = ""
    if as_json:
        body = {
            "code": error.code.name,
            "message": error.message,
            "next": next_step,
            "fields": dict(error.fields),
        }
        print_json({"error": body}, stream=sys.stderr)
        return
    message = error.message.rstrip(".")
    if error.code is ErrorCode.NOT_FOUND and message.endswith("?"):
        # Suggest no next step: the message already offers the name that was probably meant.
        next_step = ""
    sentence = f"{message}{'; ' if next_step else ''}{next_step}"
    end = "" if "\n" in message or sentence.endswith("?") else "."
    click.echo(f"Error: {sentence}{end}", err=True)


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog=f"{EXAMPLES}\n\n{_EXITS_HELP}",
)
@click.version_option(__version__, "-V", "--version", message="ss-govern %(version)s")
def app() -> None:
    """Service governance in one program: registry, configuration, traffic rules, gateway,
    rollouts, transactions and telemetry.

    Options such as -s HOST:PORT, -n NAMESPACE and --json may stand before or after a command.
    """
