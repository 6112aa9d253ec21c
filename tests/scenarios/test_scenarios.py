"""Node scenarios: client actions above the separator, the expected output below it.

Each file drives the core of a node, without a loop or a disk: one verb per line, one handler per
verb. `pytest tests/scenarios --rewrite` updates the expected output; review the diff.

Clients: `hello a`, `heartbeat a`, `disconnect a`, `goodbye a`, `alive a b` (these clients send
heartbeats while time passes), `register a orders x y [persistent] [weight=5]`,
`deregister a orders x [any]`, `update a orders x [any] [out=yes|no] [weight=5]`, `get orders`.

Subscribers: `subscribe f orders` (or `ord*`), `leave f`, `resume f`, `stall f`, `read f`.

The node: `time 5000`, `log hold|commit [n]|full|free`, `sessions`, `restart`.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from support.builders import instance, session_of
from support.node_cores import Follower, RetryEnds, Rig, Wire
from support.scenes import Stage, check, play, scenarios

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.subscriptions import Target
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome, Pattern, ServiceKey, SessionId, shard_of
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2


def key_of(service: str) -> ServiceKey:
    return ServiceKey("prod", "default", service)


def target_of(text: str) -> Target:
    if text.endswith("*"):
        return Pattern("prod", "default", text.removesuffix("*"))
    return key_of(text)


class Waiting:
    """A pending request that prints its outcome under the client's name."""

    def __init__(self, stage: NodeStage, what: str) -> None:
        self._stage = stage
        self._what = what

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        record = proposal.record
        if outcome.error is not None:
            self._stage.say(f"{self._what}: {type(outcome.error).__name__}")
        elif (
            isinstance(record, log_pb2.Record)
            and record.WhichOneof("change") == "deregistered"
            and not outcome.removed
        ):
            self._stage.say(f"{self._what}: there was none")
        else:
            self._stage.say(f"{self._what}: {proposal.epoch}/{proposal.revision}")


class Ending(Waiting):
    """A session end that is retried if the log rejects it."""

    def __init__(self, stage: NodeStage, what: str) -> None:
        super().__init__(stage, what)
        self._retry = RetryEnds(stage.rig)

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        super().on_outcome(proposal, outcome)
        self._retry.on_outcome(proposal, outcome)


class NodeStage(Stage):
    """A node's core and its clients."""

    def __init__(self) -> None:
        super().__init__()
        self.rig = Rig(share=0.5, sessions_min=4, hold_ms=10_000)
        self.holding = False
        self.names: dict[SessionId, str] = {}
        self.wires: dict[str, Wire] = {}
        self.alive: list[str] = []
        self.followers: dict[str, tuple[Follower, Target]] = {}
        self.heard: dict[str, int] = {}

    def run(self, line: str) -> None:
        try:
            super().run(line)
        except SsGovernError as error:
            self.say(f"{type(error).__name__}: {error}")
        self.settle()
        self.rig.validate()

    def settle(self) -> None:
        """Commit unless held, push, catch subscribers up, and record the pushes they received."""
        if not self.holding:
            self.rig.commit()
        self.rig.tell()
        for name, (follower, _) in self.followers.items():
            follower.catch_up()
            for line in follower.story[self.heard.get(name, 0) :]:
                self.say(f"{name} hears: {line}")
            self.heard[name] = len(follower.story)
        for name, wire in self.wires.items():
            for error in wire.refused:
                self.say(f"{name}'s connection {wire.name} is closed: {type(error).__name__}")
            wire.refused.clear()

    # --- clients ---------------------------------------------------------------------------

    def do_hello(self, name: str) -> None:
        number = int(self.wires[name].name) + 1 if name in self.wires else 1
        wire = Wire(str(number))
        self.names[session_of(name)] = name
        _, before, resumed = self.rig.hello(name, wire)
        self.say(f"{name} {'resumed' if resumed else 'is new'}")
        if before is not None:
            self.say(f"{name}'s connection {before.name} is superseded")
        self.wires[name] = wire

    def _session(self, name: str) -> ServerSession:
        session = self.rig.sessions.find(session_of(name))
        assert session is not None, f"{name} has no session"
        return session

    def do_heartbeat(self, name: str) -> None:
        self.rig.sessions.touch(self._session(name), self.rig.now_ms)

    def do_alive(self, *names: str) -> None:
        self.alive = list(names)

    def do_disconnect(self, name: str) -> None:
        self.rig.sessions.detach(self._session(name), self.wires[name], self.rig.now_ms)

    def do_goodbye(self, name: str) -> None:
        session = self._session(name)
        ending = Ending(self, f"end of {name}")
        self.rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, ending)

    def do_register(self, name: str, service: str, *rest: str, weight: str = "100") -> None:
        for instance_id in [word for word in rest if word != "persistent"]:
            request = native_pb2.RegisterRequest()
            request.registrations.add(
                service=key_to_wire(key_of(service)),
                instance=instance(
                    instance_id, persistent="persistent" in rest, weight=float(weight)
                ),
            )
            waiting = Waiting(self, f"{name} registers {instance_id}")
            self.rig.register(self._session(name), request, waiting)

    def do_deregister(self, name: str, service: str, instance_id: str, *rest: str) -> None:
        request = native_pb2.DeregisterRequest(
            service=key_to_wire(key_of(service)), instance_id=instance_id, any_owner="any" in rest
        )
        waiting = Waiting(self, f"{name} deregisters {instance_id}")
        self.rig.registry.deregister(self._session(name), request, waiting)

    def do_update(
        self, name: str, service: str, instance_id: str, *rest: str, out: str = "", weight: str = ""
    ) -> None:
        change = native_pb2.InstanceChange()
        if out:
            change.out_of_service = out == "yes"
        if weight:
            change.weight = float(weight)
        request = native_pb2.UpdateRequest(
            service=key_to_wire(key_of(service)),
            instance_id=instance_id,
            any_owner="any" in rest,
            change=change,
        )
        waiting = Waiting(self, f"{name} updates {instance_id}")
        self.rig.registry.update(self._session(name), request, waiting)

    def do_get(self, service: str) -> None:
        key = key_of(service)
        found = self.rig.states[shard_of(*key)].services.get(key)
        for entry in [] if found is None else found.instances.values():
            message = model_pb2.Instance.FromString(entry.encoded)
            marks = [
                "unhealthy" if message.unhealthy else "",
                "out of service" if message.out_of_service else "",
                "persistent" if message.persistent else "",
                f"of {self.names[entry.session_id]}" if entry.session_id else "of nobody",
            ]
            self.say(f"{service}/{entry.id} {', '.join(mark for mark in marks if mark)}")
        if found is None or not found.instances:
            self.say(f"{service} is empty")

    # --- subscribers -----------------------------------------------------------------------

    def do_subscribe(self, name: str, target: str) -> None:
        follower = Follower(self.rig)
        self.followers[name] = follower, target_of(target)
        follower.subscribe(target_of(target))

    def do_leave(self, name: str) -> None:
        follower, target = self.followers[name]
        self.rig.push.forget(follower, [target])

    def do_resume(self, name: str) -> None:
        follower, target = self.followers[name]
        follower.resume(target)

    def do_stall(self, name: str) -> None:
        self.followers[name][0].takes = False

    def do_read(self, name: str) -> None:
        self.followers[name][0].takes = True

    # --- the node --------------------------------------------------------------------------

    def do_time(self, ms: str) -> None:
        until = self.rig.now_ms + float(ms)
        while self.rig.now_ms < until:
            if self.rig.now_ms % 1000 == 0:
                for name in self.alive:
                    self.do_heartbeat(name)
            for session_id in self.rig.tick(self.rig.now_ms + 250):
                self.say(f"{self.names[session_id]} expires at {self.rig.now_ms / 1000:g} s")
        if self.rig.sessions.held:
            self.say(f"protection holds {self.rig.sessions.held}")

    def do_log(self, what: str, count: str = "") -> None:
        if what == "hold":
            self.holding = True
        elif what == "commit":
            self.rig.commit(int(count) if count else None)
        else:
            assert what in ("full", "free"), what
            self.holding = False
            self.rig.full = what == "full"

    def do_sessions(self) -> None:
        names = [self.names[session] for session in self.rig.sessions._sessions]
        self.say(f"sessions: {' '.join(names) or 'none'}")

    def do_restart(self) -> None:
        for follower, target in self.followers.values():
            self.rig.push.forget(follower, [target])
        self.rig.restart()


@scenarios(__file__)
def test_scenario(path: Path, pytestconfig: pytest.Config) -> None:
    """The scenario produces its expected output."""
    check(path, NodeStage(), pytestconfig)


def test_a_verb_that_does_not_exist() -> None:
    """An unknown verb fails the scenario instead of being ignored."""
    with pytest.raises(AssertionError, match="no verb"):
        play("hullo a\n", NodeStage())
