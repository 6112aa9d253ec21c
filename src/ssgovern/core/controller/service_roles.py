"""The least role of a service, for the command `access grant` and for the console. Pure.

Invariant: the role can change only the service's own names, and the names that its needs state.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.access import ANY, Grant, Role
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name

USES = (
    *("config", "spring-config", "consul-config", "zookeeper-config", "secrets"),
    *("dubbo", "dubbo-zookeeper", "sentinel", "seata", "transactions", "telemetry"),
)
NOTE_CHARS_MAX = limits.ACCESS_NOTE_BYTES_MAX // 4
"""So much of any service's name fits into the note of its token."""
_READ, _PUBLISH = "config-read", "config-read,config-publish"
_Rights = Iterator[tuple[str, str]]
"""Patterns of the form `GROUP/NAME`, each with its comma-separated actions."""


class ServiceNeeds(NamedTuple):
    """A service, and the options of `access grant` that describe it."""

    key: ServiceKey
    calls: Sequence[str] = ()
    uses: Sequence[str] = ()
    reads: Sequence[str] = ()
    profiles: Sequence[str] = ()
    provides: Sequence[str] = ()
    consumes: Sequence[str] = ()
    dubbo_group: str = ""


def words_in(texts: Iterable[str]) -> list[str]:
    """Split lists whose words are separated by commas or spaces."""
    return re.findall(r"[^,，、\s]+", " ".join(texts))


def least_role(needs: ServiceNeeds, more: Iterable[Grant] = ()) -> Role:
    """Return a service's role, whatever the order of its needs. Raises InvalidArgumentError."""
    _check(needs)
    actions: dict[tuple[str, str], set[str]] = {}
    for pattern, rights in _rights(needs):
        actions.setdefault((needs.key.namespace, pattern), set()).update(rights.split(","))
    for grant in more:
        actions.setdefault((grant.namespace, grant.service), set()).update(grant.actions)
    if len(actions) > (most := limits.ACCESS_GRANTS_MAX):
        raise InvalidArgumentError(
            f"the service needs {len(actions)} grants, and a role may have {most}: name several"
            " services or packages with one pattern, such as shop-*",
            field="calls",
        )
    grants = (Grant(*place, tuple(sorted(actions[place]))) for place in sorted(actions))
    return Role(_role_name(needs.key), tuple(grants))


def needs_of(key: ServiceKey, role: Role) -> ServiceNeeds:
    """Return needs that a stored role covers. Grants that no need explains are left out."""
    granted = {grant.service: {*grant.actions} for grant in role.grants}

    def packages(side: str) -> list[str]:
        found = (re.fullmatch(rf"[^/]+/{side}:(.+)\.\*", pattern) for pattern in granted)
        return [match[1] for match in found if match and "register" in granted[match[0]]]

    def is_covered(needs: ServiceNeeds) -> bool:
        return all(
            {*actions.split(",")} <= granted.get(name, set()) for name, actions in _rights(needs)
        )

    def rest(needs: ServiceNeeds, action: str) -> list[str]:
        explained = dict(_rights(needs))
        names = (
            name for name, actions in granted.items() if action in actions and name not in explained
        )
        return [name.removeprefix(f"{key.group}/") for name in names]

    needs = ServiceNeeds(key, provides=packages("providers"), consumes=packages("consumers"))
    # These uses add no grant by themselves, so every role would seem to cover them.
    idle = (
        set()
        if any("config-read-secret" in actions for actions in granted.values())
        else {"secrets"}
    )
    if not (needs.provides or needs.consumes):
        idle |= {"dubbo", "dubbo-zookeeper"}
    uses = [use for use in USES if use not in idle and is_covered(needs._replace(uses=[use]))]
    needs = needs._replace(uses=uses)
    needs = needs._replace(calls=rest(needs, "read"))
    return needs._replace(reads=rest(needs, _READ))


def grant_lines(role: Role, before: Role | None) -> list[str]:
    """Spell a role's grants as `--grant` does; `+` and `-` mark the changes to an existing role."""
    new, old = (
        [
            f"{grant.namespace} {grant.service} {','.join(sorted(grant.actions))}"
            for grant in variant.grants
        ]
        for variant in (role, before or role)
    )
    kept_or_added = [f"{' ' if line in old else '+'} {line}" for line in new]
    return [*kept_or_added, *(f"- {line}" for line in old if line not in new)]


def grants_differ(role: Role, before: Role | None) -> bool:
    """Whether storing a role would change the rights of an existing one."""
    return not all(line.startswith(" ") for line in grant_lines(role, before))


def _role_name(key: ServiceKey) -> str:
    name = ".".join(("service", *key))
    if (
        re.fullmatch(r"\w+(\.[\w-]+){3}", name)
        and len(name.encode()) <= limits.ACCESS_NAME_BYTES_MAX
    ):
        return name
    digest = hashlib.sha256(" ".join(key).encode()).hexdigest()[:12]
    return f"service.{re.sub(r'[^A-Za-z0-9-]', '_', key.service)[:40]}.{digest}"


def _check(needs: ServiceNeeds) -> None:
    names = {**needs.key._asdict(), "dubbo_group": needs.dubbo_group or DEFAULT_GROUP}
    for field, name in names.items():
        check_name(field, name)
        # In a grant, such a name would mean another group, or another service's rules.
        if "/" in name or name.startswith("@"):
            raise InvalidArgumentError(
                f"{field} {name!r} may not contain '/' or begin with '@'", field=field
            )
    if unknown := [use for use in needs.uses if use not in USES]:
        raise InvalidArgumentError(
            f"uses {unknown[0]!r:.60}: choose from {', '.join(USES)}", field="uses"
        )
    if any(use.startswith("dubbo") for use in needs.uses) != bool(needs.provides or needs.consumes):
        raise InvalidArgumentError(
            "for Dubbo, state both that the service uses dubbo or dubbo-zookeeper, and the Java"
            " packages that it provides or consumes",
            field="provides",
        )


def _in(group: str, name: str) -> str:
    return name if "/" in name else f"{group}/{name}"


def _rights(needs: ServiceNeeds) -> _Rights:
    (_, group, name), uses = needs.key, needs.uses
    yield f"{group}/{name}", "read,register"
    for callee in needs.calls:
        yield _in(group, callee), "read"
    for item in _items(needs):
        yield _in(group, item), f"{_READ},config-read-secret" if "secrets" in uses else _READ
    if "sentinel" in uses:
        yield f"SENTINEL_GROUP/{name}-*", _READ
    if "seata" in uses:
        # Seata's default group differs between its registries and releases.
        yield "*/seata-server", "read"
    if "telemetry" in uses:
        yield f"{DEFAULT_GROUP}/{name}", "telemetry-write"
    for suffix in ("", ".*") if "transactions" in uses else ():
        yield f"{DEFAULT_GROUP}/{name}{suffix}", "transactions-begin,transactions-serve"
        for callee in needs.calls:
            yield f"{DEFAULT_GROUP}/{callee.rpartition('/')[2]}{suffix}", "transactions-begin"
    if needs.provides or needs.consumes:
        yield from _rights_of_dubbo(needs)


def _items(needs: ServiceNeeds) -> Iterator[str]:
    """Yield the configuration items. `orders*` would also cover those of `orders-admin`."""
    name, uses = needs.key.service, needs.uses
    yield from needs.reads
    if "config" in uses:
        yield name
    for stem in (name, "application"):
        if "spring-config" in uses or ("config" in uses and stem == name):
            yield from (f"{stem}.*", *(f"{stem}-{profile}.*" for profile in needs.profiles))
        if "consul-config" in uses:
            yield from (f"consul/config/{stem}/*", f"consul/config/{stem},*")
        if "zookeeper-config" in uses:
            yield from (f"zookeeper-config/{stem}/*", f"zookeeper-config/{stem},*")


def _rights_of_dubbo(needs: ServiceNeeds) -> _Rights:
    name, given = needs.key.service, needs.dubbo_group
    given = DEFAULT_GROUP if given == "DEFAULT_GROUP" else given
    group, group_of_items = given or DEFAULT_GROUP, given or "dubbo"
    yield f"{group}/{name}", "read,register"
    for callee in needs.calls if needs.consumes else ():
        yield _in(group, callee), "read"
    yield "dubbo/*", _READ
    # The group is MIGRATION in Dubbo 2.7, and DUBBO_SERVICEDISCOVERY_MIGRATION in Dubbo 3.
    yield f"*MIGRATION/{name}.*", _READ
    for application in filter(None, (name, given)):
        yield f"{application}/dubbo.properties", _READ
    for package in (*needs.provides, *needs.consumes):
        interfaces = package if ANY in package else f"{package}.*"
        is_own = package in needs.provides
        yield f"{group}/providers:{interfaces}", "read,register" if is_own else "read"
        yield f"mapping/{interfaces}", _PUBLISH if is_own else _READ
        if package in needs.consumes:
            yield f"{group}/consumers:{interfaces}", "read,register"
        if "dubbo" in needs.uses:
            yield f"{group_of_items}/{interfaces}:{name}", "config-publish"
        if "dubbo-zookeeper" in needs.uses:
            yield f"dubbo2-mapping/{interfaces}", _PUBLISH if is_own else _READ
            # A consumer also describes itself there, and first creates each parent folder.
            yield f"dubbo-metadata/{interfaces}", _PUBLISH
    if "dubbo-zookeeper" in needs.uses:
        yield from ((f"dubbo-metadata/{name}{below}", _PUBLISH) for below in ("", "/*"))
        for callee in needs.calls:
            yield f"dubbo-metadata/{callee.rpartition('/')[2]}/*", _READ
