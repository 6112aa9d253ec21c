"""Loads the configuration from file, environment and flags.

Flags win over the environment, the environment over the file, the file over the defaults. A
variable that is set but empty counts as not set. Invariant: if the configuration is invalid, every
fault is reported, each with its source, key, value and what is allowed.
"""

from __future__ import annotations

import difflib
import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

from pydantic import ValidationError

from ssgovern.errors import ConfigError
from ssgovern.server.node.config.check import (
    ConfigFault,
    SourcedValue,
    contradictions,
    fault_of,
    open_nacos_port,
)
from ssgovern.server.node.config.keys import (
    ENV_PREFIX,
    HTTP_PORT,
    LISTEN_PORT,
    ConfigKey,
    ServerConfig,
    config_keys,
    numbered_name,
    with_all_sections,
)
from ssgovern.server.node.config.topology import is_loopback
from ssgovern.server.node.config.values import BACKSLASHES, coerce, why_typographic
from ssgovern.server.node.membership.cluster_secrets import read_file
from ssgovern.text import decode_text

DEFAULT_FILE = "ss-govern.toml"

_CLIENT_VARIABLES = frozenset(
    ENV_PREFIX + name
    for name in (
        *("CONFIG", "SERVER", "NAMESPACE", "GROUP", "TIMEOUT", "DEBUG", "CACHE_DIR"),
        *("FAILPOINTS", "TLS", "TOKEN", "TOKEN_FILE", "PURE_PYTHON"),
        *("REPORT", "REPORT_INTERVAL", "REPORT_TRACE_SHARE", "REPORT_SAMPLES"),
        *("REPORT_LOG_LEVEL", "REPORT_LOG_SHARE", "RUN_PIPE", "MIGRATE_CREDENTIALS"),
        *("ENVOY", "STATE_DIR", "OFFLINE", "SERVICES", "CONSOLE", "RUN_SERVICE", "RUN_PORT"),
        *("RUN_LABELS", "PROBE_FILE", "MIGRATE_TOKEN_KEY", "DATABASE_URL", "GRACE_PERIOD"),
        *("EDGE", "REPORT_STATEMENTS", "RUN_INSTANCE"),
    )
)
"""Environment variables that are meant for the command line or the SDK, not for a node.

They may be set in a node's environment too.
"""

_SERVICE_LINK = re.compile(
    r".*_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)$"
)
"""Variables that Kubernetes injects for a Service named `ss-govern…`."""
_LINKED_PORT = re.compile(r"(tcp|udp|sctp)://")
"""Matches the URL that Kubernetes injects as a Service's `…_PORT` variable.

For a Service named `ss-govern-http`, that variable is `SS_GOVERN_HTTP_PORT`, which would otherwise
be mistaken for the setting `http.port`.
"""


class ConfigFaultsError(ConfigError):
    """All faults of one configuration, listed in `faults` and in the message."""

    def __init__(self, faults: tuple[ConfigFault, ...]) -> None:
        head = "1 fault" if len(faults) == 1 else f"{len(faults)} faults"
        lines = "".join(f"\n  {fault}" for fault in faults)
        super().__init__(f"{head} in the configuration:{lines}", faults=len(faults))
        self.faults = faults


def load_config(
    file: Path | None,
    environ: Mapping[str, str],
    flags: Mapping[str, str | bool | None],
) -> ServerConfig:
    """Return the configuration of a node, or raise ConfigError with every fault found.

    `flags` maps keys (`session.ttl_ms`) to their values, or to None if not given.
    """
    keys = {key.name: key for key in config_keys()}
    faults: list[ConfigFault] = []
    given: dict[str, SourcedValue] = {}
    if file is not None:
        given.update(_from_file(file, keys, faults))
    given.update(_from_environment(environ, keys, faults))
    for name, value in flags.items():
        if value is not None:
            given[name] = SourcedValue(value, f"flag {keys[name].flag}")

    given = {name: _coerced(item, keys[name]) for name, item in given.items()}
    for key in keys.values():
        if key.is_secret:
            _read_secret(key, keys[f"{key.name}_file"], given, faults)
    _open_http(given)
    config, wrong = _validated(given)
    faults.extend(
        fault_of(name, given[name], why or f"allowed: {keys[name].allowed}")
        for name, why in wrong.items()
    )
    effective = {
        name: given.get(name, SourcedValue(key.default, "default"))
        for name, key in keys.items()
        if name not in wrong
    }
    faults.extend(contradictions(effective))
    faults.extend(open_nacos_port(effective, environ))
    if faults or config is None:
        raise ConfigFaultsError(tuple(faults))
    if config.in_container:
        config = _with_reachable_ports(config)
    if "node.name" not in given and _shares_machine(config):
        named = config.node.model_copy(update={"name": numbered_name(config.node.id)})
        config = config.model_copy(update={"node": named})
    return config


def _with_reachable_ports(config: ServerConfig) -> ServerConfig:
    """Let ports listen where the native port does, unless that would give strangers rights."""
    opened = {
        name: section.model_copy(update={"host": config.listen.host})
        for name, section in config.protocols.items()
        if "host" not in section.model_fields_set and not section.anonymous_roles
    }
    return config.model_copy(update=opened)


def _coerced(item: SourcedValue, key: ConfigKey) -> SourcedValue:
    """Convert a value from any source to its key's type, if possible."""
    return SourcedValue(
        coerce(item.value, key.kind, key.choices, several=key.several, secret=key.is_secret),
        item.source,
    )


def _shares_machine(config: ServerConfig) -> bool:
    """Return whether another node of the cluster runs on this machine.

    If one does, both nodes would get the same default name.
    """
    mine = config.advertised(config.listen.port).rpartition(":")[0].strip("[]").lower()
    others = [seed.folded.host for seed in config.seeds]
    return mine.removesuffix(".") in others or any(map(is_loopback, others))


def _from_file(
    file: Path, keys: Mapping[str, ConfigKey], faults: list[ConfigFault]
) -> dict[str, SourcedValue]:
    try:
        text = decode_text(file.read_bytes())
    except OSError as error:
        reason = error.strerror or type(error).__name__
        faults.append(ConfigFault(str(file), "", None, f"cannot be read: {reason}"))
        return {}
    except UnicodeDecodeError as error:
        problem = f"is not UTF-8 text (byte {error.start}): save it as UTF-8"
        faults.append(ConfigFault(str(file), "", None, problem))
        return {}
    try:
        tables = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        problem = f"is not valid TOML: {error}{_cause(text, str(error))}"
        faults.append(ConfigFault(str(file), "", None, problem))
        return {}

    lines = _lines_of(text)
    sections = {name.partition(".")[0] for name in keys if "." in name}
    given: dict[str, SourcedValue] = {}
    for name, value in _leaves(tables, ""):
        source = f"{file}:{line}" if (line := _line(name, lines)) else str(file)
        if name in keys:
            given[name] = SourcedValue(value, source)
        elif name in sections:
            if value != {}:
                faults.append(ConfigFault(source, name, value, f"is a table: write [{name}]"))
        else:
            faults.append(ConfigFault(source, name, value, _unknown(name, list(keys))))
    return given


_ERROR_LINE = re.compile(r"at line (\d+)")


def _cause(text: str, error: str) -> str:
    """Return a hint if the line with the TOML error shows a common mistake."""
    found = _ERROR_LINE.search(error)
    lines = text.splitlines()
    line = lines[min(int(found[1]), len(lines)) - 1] if found and lines else ""
    if "\0" in text:
        return " (is it UTF-16 without a byte order mark? Save it as UTF-8)"
    why = why_typographic(line)
    if not why and "\\" in line and '"' in line:
        why = BACKSLASHES
    return f" ({why})" if why else ""


def _from_environment(
    environ: Mapping[str, str], keys: Mapping[str, ConfigKey], faults: list[ConfigFault]
) -> dict[str, SourcedValue]:
    variables = {key.variable: key for key in keys.values()}
    given: dict[str, SourcedValue] = {}
    for variable in sorted(environ):
        text = environ[variable]
        if not variable.startswith(ENV_PREFIX) or not text:
            continue
        key = variables.get(variable)
        if key is not None:
            if not (variable.endswith("_PORT") and _LINKED_PORT.match(text)):
                given[key.name] = SourcedValue(text, f"environment {variable}")
        elif not (
            variable in _CLIENT_VARIABLES
            or _SERVICE_LINK.match(variable)
            or _LINKED_PORT.match(text)
        ):
            problem = _unknown(variable, list(variables))
            faults.append(ConfigFault("environment", variable, text, problem))
    return given


def _read_secret(
    key: ConfigKey, file: ConfigKey, given: dict[str, SourcedValue], faults: list[ConfigFault]
) -> None:
    """Set a secret from the content of its file."""
    item = given.get(file.name)
    if item is None or not isinstance(item.value, str) or not item.value:
        return
    beside = given.get(key.name)
    if beside is not None and beside.value:
        problem = f"{key.name} is set as well ({beside.source}): keep one of the two"
        faults.append(fault_of(file.name, item, problem))
        return
    try:
        secret = read_file(item.value)
    except OSError as error:
        reason = error.strerror or type(error).__name__
        faults.append(fault_of(file.name, item, f"cannot be read: {reason}"))
    except UnicodeDecodeError, ValueError:
        faults.append(fault_of(file.name, item, f"must contain {key.allowed}"))
    else:
        # An empty file counts as an invalid secret, not as an absent one.
        given[key.name] = SourcedValue(secret or " ", f"{item.source}: {item.value}")


def _open_http(given: dict[str, SourcedValue]) -> None:
    """Enable HTTP on its default port if the native protocol also uses its default port.

    A non-default native port suggests that several nodes share the machine. HTTP then stays off
    unless configured, because a port chosen automatically might belong to another node.
    """
    native = given.get("listen.port")
    if "http.port" not in given and (native is None or native.value == LISTEN_PORT):
        given["http.port"] = SourcedValue(HTTP_PORT, "default")


def _validated(given: Mapping[str, SourcedValue]) -> tuple[ServerConfig | None, dict[str, str]]:
    """Validate the settings; return the configuration and the faults that were found.

    If any key is invalid, the configuration is None. The faults map each invalid key to an
    explanation, where one is available.
    """
    nested: dict[str, object] = {}
    for name, item in given.items():
        section, dot, leaf = name.rpartition(".")
        if dot:
            table = nested.setdefault(section, {})
            assert isinstance(table, dict), "sections and keys have different names"
            table[leaf] = item.value
        else:
            nested[name] = item.value
    try:
        return with_all_sections().model_validate(nested), {}
    except ValidationError as error:
        wrong = {
            ".".join(map(str, fault["loc"])): str(fault.get("ctx", {}).get("error", ""))
            for fault in error.errors()
        }
        return None, {
            name: why_typographic(item.value) or wrong[name]
            for name, item in given.items()
            if name in wrong
        }


def _unknown(name: str, known: list[str]) -> str:
    """Return the message for an unknown key, with suggestions."""
    leaf = name.rpartition(".")[2]
    meant = [key for key in known if key.rpartition(".")[2] == leaf]
    if len(meant) > 1:
        meant = difflib.get_close_matches(name, meant, n=1, cutoff=0.7) or meant
    if not meant:
        meant = difflib.get_close_matches(name, known, n=1, cutoff=0.7)
    if not meant:
        leaves = {key.rpartition(".")[2]: key for key in known}
        close = difflib.get_close_matches(leaf, list(leaves), n=1, cutoff=0.7)
        meant = [leaves[found] for found in close]
    if not meant:
        return "unknown key; `ss-govern server --help` lists all"
    return f"unknown key; did you mean {' or '.join(meant)}?"


def _leaves(table: Mapping[str, object], prefix: str) -> Iterator[tuple[str, object]]:
    for name, value in table.items():
        if isinstance(value, dict) and value:
            yield from _leaves(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


_TABLE_LINE = re.compile(r"\s*\[\[?([^\[\]]+)\]\]?\s*(?:#.*)?")
_KEY_LINE = re.compile(r"\s*([\w\s.\"'-]+?)\s*=")


def _lines_of(text: str) -> dict[str, int]:
    """Return each key's line number, for error messages. Parses only a subset of TOML."""
    lines: dict[str, int] = {}
    table = ""
    for number, line in enumerate(text.splitlines(), start=1):
        if found := _TABLE_LINE.fullmatch(line):
            table = _bare(found[1]) + "."
            lines.setdefault(table[:-1], number)
        elif found := _KEY_LINE.match(line):
            lines.setdefault(table + _bare(found[1]), number)
    return lines


def _bare(dotted: str) -> str:
    return re.sub(r"[\s\"']", "", dotted)


def _line(name: str, lines: Mapping[str, int]) -> int | None:
    while name not in lines and "." in name:
        name = name.rpartition(".")[0]
    return lines.get(name)
