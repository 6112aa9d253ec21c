"""A simulated client that publishes and follows configuration.

It checks that acknowledged versions are in the log, that followed versions never go backwards and
converge on the newest after faults end, and that releases appear atomically.
"""

from __future__ import annotations

import asyncio

from ssgovern.errors import ErrorCode, RevisionConflictError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.sdk.configuration.config import Config
from ssgovern.sdk.configuration.prefix import ConfigPrefix
from ssgovern.sdk.configuration.values import Audience, ConfigVersion
from ssgovern_sim.clients.raw import RawClient
from ssgovern_sim.clients.workload import EXCUSES, Stage
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.workloads.configuration.ledger import ItemsLedger
from ssgovern_sim.world.runtime import SimRuntime

TRIAL_AUDIENCE = Audience(percent=50)
"""The audience of every trial."""
ITEMS = ("orders.txt", "@orders/rules.txt", "shop/limits.txt")


class Publisher(RawClient):
    """Follows a few items, and publishes, restores and deletes them, sometimes conditionally."""

    def __init__(self, plan: ClientPlan, stage: Stage, runtime: SimRuntime) -> None:
        super().__init__(plan, stage, runtime)
        self._registry = connect(
            stage.addresses, client_name=plan.name, timeout=2.0, runtime=runtime
        )
        self._number = 0
        self._followed: dict[str, Config[str]] = {}
        self._newest: dict[str, int] = {}
        self._all: ConfigPrefix[str] | None = None
        self.acknowledged = 0

    async def run(self) -> None:
        async with self._registry:
            while True:
                await asyncio.sleep(self.rng.expovariate(1.0 / self.plan.pace_s))
                name = self.rng.choice(ITEMS)
                try:
                    if self._all is None:
                        self._all = await self._registry.config_prefix(
                            "", str, key=self.plan.name, timeout=10.0
                        )
                        self._all.on_change(lambda _change: self._check_atomic())
                        self._check_atomic()
                    elif name not in self._followed:
                        await self._follow(name)
                    elif self.stage.is_writing:
                        await self._change(name)
                except SsGovernError as error:
                    known = (ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT)
                    if error.code not in (*EXCUSES, *known):
                        self.checker.fail(f"{self.plan.name} was refused: {error!r}")

    async def _follow(self, name: str) -> None:
        config = await self._registry.config(name, str, default="", key=self.plan.name)
        self._followed[name] = config
        self._on_value(name)
        config.on_change(lambda _old, _new: self._on_value(name))

    def _on_value(self, name: str) -> None:
        version = self._followed[name].version
        number = 0 if version is None else version.version
        before = self._newest.get(name, 0)
        if version is not None and version.audience is not None:
            # Exempt trial versions from the check that versions never go backwards: a program may
            # leave a trial and return to an older version.
            number = 0
        if 0 < number < before and not self.checker.ledger.losses:
            self.checker.fail(f"W1: {self.plan.name} had {name} {before} and then {number}")
        self._newest[name] = number

    async def _change(self, name: str) -> None:
        configuration, draw = self._registry.configuration, self.rng.random()
        if self.rng.random() < 0.3:
            await self._release()
            return
        known = self._followed[name].version
        number = 0 if known is None else known.version
        losses = self.checker.ledger.losses
        if draw < 0.1:
            await configuration.delete(name)
            return
        if draw < 0.15:
            await configuration.promote(name)
            return
        if draw < 0.2:
            await configuration.abandon(name)
            return
        if draw < 0.25 and number:
            await configuration.restore(name, self.rng.randint(1, number))
            return
        self._number += 1
        content = f"{self.plan.name}.{self.runtime.process.incarnation} {self._number}"
        condition = number if draw < 0.6 else None
        audience = TRIAL_AUDIENCE if draw > 0.8 and number else None
        try:
            version = await configuration.publish(
                name, content, if_version=condition, audience=audience
            )
        except RevisionConflictError:
            if losses == self.checker.ledger.losses:
                self._check_conflict(name, condition)
            raise
        self.acknowledged += 1
        self.checker.acknowledged += 1
        self.stage.counts["published"] += 1
        if losses == self.checker.ledger.losses:
            self._check_published(name, content, version, condition)

    async def _release(self) -> None:
        """Publish a release, and sometimes cancel it midway to imitate a crash."""
        configuration, rng = self._registry.configuration, self.rng
        losses = self.checker.ledger.losses
        self._number += 1
        name = f"{self.plan.name}-{self.runtime.process.incarnation}-{self._number}"
        contents: dict[str, str | bytes | None] = {}
        conditions: dict[str, int] = {}
        for item in rng.sample(ITEMS, rng.randint(1, len(ITEMS))):
            known = None if self._all is None else self._all.versions.get(item)
            contents[item] = None if known is not None and rng.random() < 0.1 else f"{name} {item}"
            if known is not None and rng.random() < 0.2:
                conditions[item] = known.version
        cancel_after_s = None if self.stage.is_calm or rng.random() < 0.7 else rng.expovariate(50.0)
        try:
            async with asyncio.timeout(cancel_after_s):
                release = await configuration.release(name, contents, if_versions=conditions)
        except TimeoutError:
            self.stage.counts["releases left"] += 1
            return
        self.acknowledged += 1
        self.checker.acknowledged += 1
        self.stage.counts["released"] += 1
        if losses != self.checker.ledger.losses:
            return
        for member in release.members:
            versions = self._items(member.item).items.get(_key(member.item), [])
            found = versions[member.version - 1] if member.version <= len(versions) else None
            content = contents[member.item]
            expected = content.encode() if isinstance(content, str) else content
            if found is None or found.content != expected:
                self.checker.fail(
                    f"D1: {self.plan.name} was acknowledged release {name} with {member}; there is "
                    f"{found!r}"
                )

    def _check_atomic(self) -> None:
        """Check that releases appear atomically (invariant W3).

        If the client sees one item of a release, it must see every other item at that release's
        version or later.
        """
        assert self._all is not None, "the prefix is open"
        if self.checker.ledger.losses:
            return
        seen = self._all.versions
        for name, version in seen.items():
            versions = self._items(name).items.get(_key(name), [])
            logged = versions[version.version - 1] if version.version <= len(versions) else None
            if logged is None or logged.content != version.content:
                self.checker.fail(f"W3: {self.plan.name} sees {name} {version!r}, not {logged!r}")
            elif logged.release:
                release = self._items(logged.release).releases.get(_key(logged.release))
                members = {} if release is None else release.versions
                if members.get(name) != version.version:
                    self.checker.fail(f"W3: {name} {version!r} is of a release that is {release!r}")
                for other, number in members.items():
                    self._check_part(logged.release, other, number, seen.get(other))

    def _check_part(self, release: str, item: str, number: int, seen: ConfigVersion | None) -> None:
        if seen is None:
            later = self._items(item).items.get(_key(item), [])[number - 1 :]
            is_applied = any(publication.content is None for publication in later)
        else:
            is_applied = seen.version >= number
        if not is_applied:
            self.checker.fail(
                f"W3: {self.plan.name} sees a part of release {release}: {item} is {seen!r}, not "
                f"version {number}"
            )

    def _check_published(
        self, name: str, content: str, version: ConfigVersion, condition: int | None
    ) -> None:
        """Check that an acknowledged version is in the log (invariant D1).

        If the publish had an `if_version`, the new version must directly follow that one.
        """
        versions = self._items(name).items.get(_key(name), [])
        found = versions[version.version - 1] if version.version <= len(versions) else None
        if found is None or found.content != content.encode():
            self.checker.fail(
                f"D1: {self.plan.name} was acknowledged {name} {version.version} as {content!r}; "
                f"there is {found!r}"
            )
        elif condition and version.version != condition + 1:
            self.checker.fail(
                f"D1: {self.plan.name} published {name} after version {condition} alone, and it "
                f"became {version.version}"
            )

    def _check_conflict(self, name: str, condition: int | None) -> None:
        """Check that a publish which was rejected as a conflict really had an outdated condition.

        Together with `_check_published`, this makes conditional publishes linearizable.
        """
        self.stage.counts["conflicts"] += 1
        versions = self._items(name).items.get(_key(name), [])
        if condition == len(versions) and (not versions or versions[-1].content is not None):
            self.checker.fail(
                f"D1: {self.plan.name} got a conflict, although {name} is at {condition}"
            )

    def _items(self, name: str) -> ItemsLedger:
        shard = self.checker.ledger.shards[shard_of(*topic_of("config", _key(name)))]
        ledger = shard.part("config")
        assert isinstance(ledger, ItemsLedger)
        return ledger

    def check_converged(self) -> None:
        """Check that the client has converged and all releases have ended (invariants W2, W4)."""
        for shard in self.checker.ledger.shards:
            ledger = shard.parts.get("config")
            if isinstance(ledger, ItemsLedger):
                undecided = [
                    key for key, release in ledger.releases.items() if not release.versions
                ]
                if ledger.waiting or undecided:
                    self.checker.fail(f"W4: {ledger.waiting} wait, {undecided} are undecided")
        if self._all is not None:
            self._check_atomic()
        for name, config in self._followed.items():
            ledger = self._items(name)
            versions = ledger.items.get(_key(name), [])
            if not versions or versions[-1].content is None:
                continue
            identity = AudienceIdentity(self.plan.name, (), "", {})
            is_in_trial = versions[-1].is_trial and is_in(TRIAL_AUDIENCE, identity, name)
            number = len(versions) if is_in_trial else ledger.present(_key(name))
            version = config.version
            if version is None or version.version != number:
                self.checker.fail(
                    f"W2: {self.plan.name} runs with {config!r}, and not with version {number}"
                )


def _key(name: str) -> ServiceKey:
    return ServiceKey(DEFAULT_NAMESPACE, DEFAULT_GROUP, name)
