"""Controller scenarios: node events above the separator, the controller's decisions below it.

`pytest tests/scenarios/controller --rewrite` updates the expected output; review the diff.

Verbs: `cluster shards=2 copies=3 min=2 moves=8 initial=3`, `join 1 [zone=a]`,
`start 1 [damaged=0,1]` (restart the process), `silent 1 2`, `time 5000` (nodes that are not silent
then send a heartbeat), `pass`, `obey` (nodes catch up and hand over as the map requires), `settle`
(repeat both until stable), `take_over` (another candidate replays the log and becomes controller),
`in_sync 0 1,2 [sessions=1,1] [version=3]` (a request by shard 0's primary), `leave 1`, `stay 1`,
`transfer 0 2`, `unclean 0 2`, `gone 1` (silent and known to be dead), `stuck 1` (stops catching up
and handing over), `well 1` (undoes `stuck`), `shards`, `nodes`.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from support.scenes import Stage, check, scenarios

from ssgovern.core.controller.codec import decode_record, encode_record
from ssgovern.core.controller.controller import Controller
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.replicas import InSyncRequest
from ssgovern.core.controller.requests import Leave, Stay, Transfer, Unclean
from ssgovern.core.controller.safety import Decision
from ssgovern.core.controller.state import ClusterSettings, ClusterState
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ShardId
from ssgovern_sim.cores.controller_scale import TameCluster


class LoggedCluster(TameCluster):
    """A model cluster that keeps its log, so that another controller can replay it."""

    def __init__(self, settings: ClusterSettings, shards: int) -> None:
        super().__init__(settings, shards)
        self.founded = self.controller.state.copy()
        self.log: list[bytes] = []
        self.told = 0

    def commit(self, decision: Decision) -> None:
        self.log += [encode_record(record) for record in decision.records]
        super().commit(decision)

    def take_over(self) -> None:
        state: ClusterState = self.founded.copy()
        for body in self.log:
            state.replay(decode_record(body))
        self.controller = Controller(state, self.now_ms)


def ids(text: str) -> list[NodeId]:
    return [NodeId(int(number)) for number in text.split(",") if number]


def joined(nodes: tuple[NodeId, ...]) -> str:
    return ",".join(str(node) for node in nodes) or "-"


class ControllerStage(Stage):
    """A controller, and nodes that follow its decisions."""

    def __init__(self) -> None:
        super().__init__()
        self.cluster = LoggedCluster(ClusterSettings(), 2)

    def run(self, line: str) -> None:
        try:
            super().run(line)
        except SsGovernError as error:
            self.say(f"{type(error).__name__}: {error}")
        self.said += self.cluster.sentences
        self.cluster.sentences.clear()
        self.cluster.state.validate()

    def do_cluster(self, **options: str) -> None:
        settings = ClusterSettings(
            copies=int(options.get("copies", 3)),
            min_in_sync=int(options.get("min", 1)),
            moves_max=int(options.get("moves", 8)),
            nodes_initial=int(options.get("initial", 1)),
        )
        self.cluster = LoggedCluster(settings, int(options.get("shards", 2)))

    def do_join(self, number: str, zone: str = "") -> None:
        self.cluster.join(int(number), zone)

    def do_start(self, number: str, damaged: str = "", address: str = "") -> None:
        node = self.cluster.state.nodes[NodeId(int(number))]
        asked = NodeRegistration(
            node.id,
            node.name,
            address or node.address,
            node.zone,
            node.directory_id,
            b"boot after %d" % node.session,
            damaged=tuple(ShardId(shard) for shard in ids(damaged)),
        )
        decision = self.cluster.decide(asked)
        self.cluster.away.pop(node.id, None)
        self.cluster.commit(decision)

    def do_silent(self, *numbers: str) -> None:
        self.cluster.away |= dict.fromkeys(NodeId(int(number)) for number in numbers)

    def do_gone(self, number: str) -> None:
        self.do_silent(number)
        self.cluster.controller.note_gone(NodeId(int(number)), gone=True)

    def do_stuck(self, number: str) -> None:
        self.cluster.stuck[NodeId(int(number))] = None

    def do_well(self, number: str) -> None:
        del self.cluster.stuck[NodeId(int(number))]

    def do_unclean(self, shard: str, number: str) -> None:
        cluster = self.cluster
        request = Unclean(ShardId(int(shard)), NodeId(int(number)))
        cluster.commit(cluster.decide(request))

    def do_time(self, ms: str) -> None:
        self.cluster.wait(float(ms))

    def do_pass(self) -> None:
        if not self.cluster.run_pass().records and not self.cluster.sentences:
            self.say("nothing to do")

    def do_obey(self) -> None:
        self.cluster._follow_map()

    def do_settle(self) -> None:
        self.cluster.settle()

    def do_take_over(self) -> None:
        self.cluster.take_over()

    def do_in_sync(self, shard: str, nodes: str, sessions: str = "", version: str = "") -> None:
        state = self.cluster.state
        row = state.rows[int(shard)]
        members = ids(nodes)
        named = ids(sessions) or [NodeId(state.nodes[node].session) for node in members]
        asked = InSyncRequest(
            ShardId(int(shard)),
            row.primary,
            state.nodes[row.primary].session,
            row.epoch,
            int(version or row.version),
            tuple(zip(members, named, strict=True)),
        )
        self.cluster.commit(self.cluster.decide(asked))

    def do_leave(self, number: str) -> None:
        self.cluster.commit(self.cluster.decide(Leave(NodeId(int(number)))))

    def do_stay(self, number: str) -> None:
        self.cluster.commit(self.cluster.decide(Stay(NodeId(int(number)))))

    def do_transfer(self, shard: str, to: str) -> None:
        decision = self.cluster.decide(Transfer(ShardId(int(shard)), NodeId(int(to))))
        self.cluster.commit(decision)

    def do_shards(self) -> None:
        self.say(f"map version {self.cluster.state.map_version}")
        for shard, row in enumerate(self.cluster.state.rows):
            parts = [
                f"shard {shard} epoch {row.epoch} version {row.version}",
                f"primary {row.primary or '-'}",
                f"holders {joined(row.holders)}",
                f"in sync {joined(row.in_sync)}",
            ]
            parts += [f"eligible {joined(row.eligible)}"] if row.eligible else []
            parts += [f"{row.incoming} comes"] if row.incoming else []
            parts += [f"{row.outgoing} goes"] if row.outgoing else []
            parts += [f"{row.successor} follows"] if row.successor else []
            self.say("; ".join(parts))

    def do_nodes(self) -> None:
        for node in self.cluster.state.sorted_nodes():
            marks = ["live" if node.live else "fenced"]
            marks += ["leaving"] if node.leaving else []
            marks += ["given up"] if node.lost else []
            self.say(f"node {node.id} session {node.session} {', '.join(marks)}")


@scenarios(__file__)
def test_controller_scenario(path: Path, pytestconfig: pytest.Config) -> None:
    """The controller's decisions match the scenario's expected output."""
    check(path, ControllerStage(), pytestconfig)
