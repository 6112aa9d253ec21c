"""Each process of a machine gets its own id, ports and directory, or the start is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssgovern import limits
from ssgovern.cli.processes.child import values_of
from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import ServerConfig, with_all_sections
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.config.processes import ProcessDirectories, find_directories, plan

FRESH = ProcessDirectories((), ())
MEMBER = {
    "node.id": "2",
    "node.name": "b",
    "listen.host": "0.0.0.0",
    "cluster.candidates": "1@a:7420,2@b:7420,3@c:7420",
    "cluster.secret": "abcdefghijklmnopqrstuvwxyz",
}


def configured(processes: int, given: dict[str, str]) -> ServerConfig:
    return load_config(None, {}, {"processes": str(processes), **given})


def test_the_first_process_is_the_configured_node() -> None:
    """A machine gains processes without its node changing id, ports, directory or vote."""
    config = configured(3, {**MEMBER, "eureka.port": "8761"})
    first, second, third = plan(config, FRESH).values()
    assert first.model_dump(exclude={"node", "processes"}) == config.model_dump(
        exclude={"node", "processes"}
    )
    assert [node_config.node.id for node_config in (first, second, third)] == [2, 10_002, 20_002]
    assert {node_config.node.machine for node_config in (first, second, third)} == {"b/2"}
    assert (third.node.name, third.advertised(0), third.http.port) == ("b-p2", "b:7424", 7425)
    assert third.data_dir == "ss-govern-data/process-2"
    assert (third.is_candidate, third.protocols) == (False, {})
    assert [str(seed) for seed in third.seeds] == ["b:7420", "a:7420", "c:7420"]


def test_machines_with_one_host_name_stay_apart() -> None:
    """If cloned machines counted as one, the controller would drop all but one copy of a shard."""
    name = "n" * limits.CLIENT_NAME_BYTES_MAX
    clones = [configured(2, {**MEMBER, "node.name": name, "node.id": id_}) for id_ in "123"]
    nodes = [node for clone in clones for node in plan(clone, FRESH).values()]
    received = [with_all_sections().model_validate(values_of(node)) for node in nodes]
    assert len({config.node.machine for config in received}) == 3


def test_a_single_machine_founds_a_cluster_with_one_copy() -> None:
    """Without peers, the first process is the only candidate and the others join it."""
    first, second = plan(configured(2, {}), FRESH).values()
    assert (first.cluster.candidates, first.copies_at_founding) == ("1@127.0.0.1:7420", 1)
    assert second.cluster.join == "127.0.0.1:7420"


def test_a_node_receives_its_configuration_whole() -> None:
    """The values that the supervisor sends include the secrets."""
    second = plan(configured(2, {**MEMBER, "config.keys": "ab" * 32}), FRESH)[1]
    received = with_all_sections().model_validate(values_of(second))
    assert received.model_dump() == second.model_dump()
    assert (received.cluster.secret, received.section("config").keys) == (
        MEMBER["cluster.secret"],
        "ab" * 32,
    )


def test_the_id_of_a_process_that_left_is_not_used_again(tmp_path: Path) -> None:
    """The cluster would reject it, so the next number replaces it."""
    for name in ("process-1.left", "process-2", "process-x", "wal"):
        (tmp_path / name).mkdir()
    assert list(plan(configured(3, {}), find_directories(tmp_path))) == [0, 2, 3]


def test_fewer_processes_than_directories_are_refused() -> None:
    """Their shards would be unavailable, so the message names the way to remove them."""
    with pytest.raises(ConfigError, match=r"processes = 4, run `.* leave 20001 30001 --wait`"):
        plan(configured(2, {}), ProcessDirectories((1, 2, 3), ()))


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"http.port": "7422"}, "both listen.port of process 1 and http.port of process 0"),
        ({"eureka.port": "7423"}, "both eureka.port and http.port of process 1"),
        ({"listen.port": "65534"}, "would be 65536"),
        ({"listen.port": "0"}, "listen.port cannot be 0"),
        ({"listen.host": "0.0.0.0"}, "set listen.advertise"),
        ({"node.id": "10000"}, "node.id must be below 10000"),
        ({"durability": "interval(100ms)"}, 'durability must be "sync"'),
    ],
)
def test_what_cannot_work_is_refused_before_the_start(given: dict[str, str], message: str) -> None:
    """Each conflict is named."""
    with pytest.raises(ConfigError, match=message):
        plan(configured(2, given), FRESH)
