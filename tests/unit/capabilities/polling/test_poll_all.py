"""`pollAll` on one simulated node: what it sends, renews and refuses."""

from __future__ import annotations

import asyncio
import json

from support.foreign import ADMIN, GUARDED
from support.pollers import PolledCluster, Poller, ask, until, with_polled_cluster

import ssgovern
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.configuration.limits import CONFIG_INLINE_BYTES_MAX


def copies_of(cluster: PolledCluster) -> PolledTopics:
    [found] = cluster.nodes[1].push.applied.relay
    assert isinstance(found, PolledTopics)
    return found


async def findings(cluster: PolledCluster) -> dict[str, str]:
    health = await cluster.in_node(1, cluster.nodes[1].health.health(is_admin=True, age_s_max=0))
    return {finding.check: f"{finding.problem}: {finding.remedy}" for finding in health.findings}


def test_programs_share_the_nodes_subscriptions() -> None:
    """A hundred programs cost the node the connections and subscriptions of one."""

    async def body(cluster: PolledCluster) -> None:
        node = cluster.nodes[1]
        await cluster.admin.register("orders", host="h", port=1)
        await cluster.admin.configuration.publish("web.yaml", "n: 1")
        fleet = [Poller(f"web-{n}", 1, "orders", items=("web.yaml",)) for n in range(100)]
        await fleet[0].catch_up()
        of_one = len(node.server), node.push.subscriptions.count, len(copies_of(cluster))
        tasks = cluster.start(*fleet)
        await until(lambda: all(poller.is_served for poller in fleet))
        assert (len(node.server), node.push.subscriptions.count, len(copies_of(cluster))) == of_one
        assert len((await cluster.admin.subscribers("orders")).subscribers) == 100
        for task in tasks:
            task.cancel()
        await until(lambda: not node.push.subscriptions.count, 120)
        assert (cluster.programs_at(1), len(copies_of(cluster))) == (0, 0)

    with_polled_cluster(body)


def test_a_large_list_arrives_as_its_changes() -> None:
    """The result of the deltas is the whole list, also for a program that has missed several."""

    async def body(cluster: PolledCluster) -> None:
        admin = cluster.admin
        held = [await admin.register("big", host="h", port=port) for port in range(1, 41)]
        quick, slow = [await Poller(name, 1, "big").catch_up() for name in ("quick", "slow")]
        cluster.start(quick)
        await admin.register("big", host="h", port=100)
        await until(lambda: "h:100" in quick.ids("big"))
        await held[0].deregister()
        await until(lambda: "h:1" not in quick.ids("big"))
        [delta] = (await slow.poll())["services"]
        assert ([instance["id"] for instance in delta["instances"]], delta["removed"]) == (
            ["h:100"],
            ["h:1"],
        )
        whole = (await Poller("new", 1, "big").catch_up()).services["big"]
        for poller in (quick, slow):
            assert poller.services["big"]["instances"] == whole["instances"]
            assert poller.services["big"]["tag"] == whole["tag"]

    with_polled_cluster(body)


def test_only_further_instances_wait_for_each_other() -> None:
    """Each arrives within a second; a first instance and a removal are sent at once."""

    async def body(cluster: PolledCluster) -> None:
        admin, program = cluster.admin, await Poller("web", 1, "orders").catch_up()
        cluster.start(program)
        first = await admin.register("orders", host="h", port=1)
        await until(lambda: program.ids("orders"), 0.1)
        answers = len(program.answers)
        for port in range(2, 7):
            await admin.register("orders", host="h", port=port)
            await asyncio.sleep(0.05)
        await until(lambda: len(program.ids("orders")) == 6, 0.7)
        assert len(program.answers) == answers + 1
        await first.deregister()
        await until(lambda: len(program.ids("orders")) == 5, 0.1)

    with_polled_cluster(body)


def test_a_program_at_rest_sends_no_state() -> None:
    """The node asks for a state that it lacks, and ignores one that has been overtaken."""

    async def body(cluster: PolledCluster) -> None:
        program = Poller("web", 1, "orders")
        assert (await program.send({"serial": 1}))[1]["resend"]
        await program.send({"serial": 5, "state": program.state()})
        for asked in ({"serial": 6}, {"serial": 4, "state": Poller("web", 1, "late").state()}):
            assert (await program.send(asked))[1]["resend"]
        # The answer to serial 5 may have been lost, so its list is sent again.
        [again] = (await program.send({"serial": 5}))[1]["services"]
        assert again["service"] == "orders"
        await program.send({"serial": 7, "state": {}})
        assert cluster.programs_at(1) == 0

    with_polled_cluster(body)


def test_polls_keep_a_lease_and_nothing_else_does() -> None:
    """The instance stays while its program polls, and expires a TTL after the last poll."""

    async def body(cluster: PolledCluster) -> None:
        program = Poller("web", 1, "orders")
        await program.register("web")
        [task] = cluster.start(program)
        await asyncio.sleep(60)
        assert len(await cluster.admin.get("web")) == 1
        assert 0 < program.answers[-1]["lease_age_ms"] <= 5_000
        task.cancel()
        await asyncio.sleep(16)
        assert not await cluster.admin.get("web")
        cluster.start(program)
        await until(lambda: program.answers[-1]["lease_lost"], 1)

    with_polled_cluster(body)


def test_a_list_in_flight_confirms_nothing() -> None:
    """A program that may be applying an instance holds up its drain, even with the right tag."""

    async def body(cluster: PolledCluster) -> None:
        admin = cluster.admin
        await admin.register("orders", host="h", port=1)
        program = await Poller("web", 1, "orders").catch_up()
        await admin.register("orders", host="h", port=2)
        program.is_stuck = True
        assert (await program.poll())["services"]
        drain = "services/default/orders/instances/h:2/drain"
        _, late = await ask(1, "POST", drain, {"timeout_ms": 1_000})
        assert [subscriber["client_name"] for subscriber in late["lacking"]] == ["web"]
        await program.poll("0")
        assert (await ask(1, "POST", drain, {"timeout_ms": 1_000}))[1]["applied"]

    with_polled_cluster(body)


def test_each_program_gets_its_own_trial_and_is_named_for_its_rejection() -> None:
    """Programs share an item's copy, but not its version, and a long content is no exception."""

    async def body(cluster: PolledCluster) -> None:
        items, long = cluster.admin.configuration, "#" * (CONFIG_INLINE_BYTES_MAX + 1)
        await items.publish("web.txt", "old")
        fleet = [await Poller(name, 1, items=("web.txt",)).catch_up() for name in ("a", "b")]
        tasks = cluster.start(*fleet)
        await items.publish("web.txt", long, audience=ssgovern.Audience(names=("b",)))
        assert (await items.wait_applied("web.txt")).subscribers == 2
        assert [poller.items["web.txt"]["content"] for poller in fleet] == ["old", long]
        tasks[1].cancel()
        await items.publish("web.txt", "bad", force=True)
        await fleet[1].poll()
        fleet[1].items["web.txt"]["version"], fleet[1].report = 2, {"rejection": "no number"}
        cluster.start(fleet[1])
        delivery = await items.wait_applied("web.txt")
        assert [
            (subscriber.client_name, subscriber.rejection) for subscriber in delivery.rejected
        ] == [("b", "no number")]
        assert not delivery.complete

    with_polled_cluster(body)


def test_a_right_ends_and_begins_for_its_holder_alone() -> None:
    """A revoked right stops that program's lists and items, and neither its lease nor others."""

    async def body(cluster: PolledCluster) -> None:
        admin, access = cluster.admin, AccessAdministration(cluster.admin)
        await access.create_token(roles=["admin"])
        own = ("default", "default/web", ["register"])
        rights = [("default", "default/orders", ["read"]), ("default", "*/a.txt", ["config-read"])]
        await access.set_role("web", [own, *rights])
        token = (await access.create_token(roles=["web"])).token
        web = Poller("web", 1, "orders", items=("a.txt",), token=token)
        other = Poller("other", 1, "orders", items=("a.txt",), token=ADMIN.text)
        await web.register("web")
        cluster.start(await web.catch_up(), await other.catch_up())
        await access.set_role("web", [own])
        await admin.register("orders", host="hidden", port=1)
        await admin.configuration.publish("a.txt", "hidden")
        await asyncio.sleep(30)
        assert "hidden" not in json.dumps(web.answers)
        assert web.answers[-1]["items_problem"] or web.answers[-2]["items_problem"]
        assert "'read'" in web.services["orders"]["problem"]
        assert (other.ids("orders"), other.items["a.txt"]["content"]) == (["hidden:1"], "hidden")
        assert len(await admin.get("web")) == 1
        listed = (await admin.subscribers("orders")).subscribers
        assert [subscriber.client_name for subscriber in listed] == ["other"]
        await access.set_role("web", [own, *rights])
        await until(lambda: web.ids("orders") and web.items["a.txt"]["version"], 15)

    with_polled_cluster(body, settings=GUARDED, token=ADMIN.text)


def test_a_poll_renews_no_lease_that_its_token_may_not() -> None:
    """Knowing a lease's token does not replace the right `register`."""

    async def body(cluster: PolledCluster) -> None:
        access = AccessAdministration(cluster.admin)
        await access.create_token(roles=["admin"])
        program = Poller("web", 1, "orders", token=ADMIN.text)
        await program.register("web")
        program.authorization = f"Bearer {(await access.create_token(roles=['reader'])).token}"
        cluster.start(program)
        await asyncio.sleep(20)
        assert program.answers[-1]["lease_age_ms"] is None
        assert not await cluster.admin.get("web")

    with_polled_cluster(body, settings=GUARDED, token=ADMIN.text)


def test_a_full_node_is_loud_and_locks_no_other_token_out() -> None:
    """`doctor` warns before the first refusal, and a refused program keeps its lease."""

    async def body(cluster: PolledCluster) -> None:
        access = AccessAdministration(cluster.admin)
        second = (await access.create_token(roles=["admin"])).token
        fleet = [Poller(f"web-{n}", 1, "orders", token=ADMIN.text) for n in range(17)]
        cluster.start(*[await poller.catch_up() for poller in fleet[:14]])
        assert "polling-room" not in await findings(cluster)
        cluster.start(*[await poller.catch_up() for poller in fleet[14:16]])
        assert "fill 88 %" in (await findings(cluster))["polling-room"]
        await fleet[16].register("web")
        cluster.start(fleet[16])
        await asyncio.sleep(30)
        assert not fleet[16].answers
        assert "raise limits.polling_programs_max" in fleet[16].refusals[-1]
        assert "refuses new Spring starters" in (await findings(cluster))["polling-room"]
        assert len(await cluster.admin.get("web")) == 1
        assert not any(poller.refusals for poller in fleet[:16])
        await Poller("other", 1, "orders", token=second).catch_up()

    settings = GUARDED | {"limits.polling_programs_max": "18"}
    with_polled_cluster(body, settings=settings, token=ADMIN.text)


def test_a_burst_of_programs_is_admitted_in_turns() -> None:
    """Programs that arrive together wait in the admission queue, and all are served."""

    async def body(cluster: PolledCluster) -> None:
        fleet = [Poller(f"web-{n}", 1, "orders") for n in range(300)]
        cluster.start(*fleet)
        await until(lambda: cluster.programs_at(1))
        await asyncio.sleep(0.04)
        assert cluster.programs_at(1) < 100
        await until(lambda: all(poller.is_served for poller in fleet), 5)

    with_polled_cluster(body)


def test_too_many_topics_refuse_only_the_poll_that_adds_one() -> None:
    """The error names the setting, and the program leaves nothing behind."""

    async def body(cluster: PolledCluster) -> None:
        served = await Poller("served", 1, "a", "b").catch_up()
        refused = Poller("refused", 1, "a", "c")
        assert await refused.poll() is None
        assert "limits.followed_max" in refused.refusals[0]
        assert await served.poll("0")
        listed = (await cluster.admin.subscribers("a")).subscribers
        assert [subscriber.client_name for subscriber in listed] == ["served"]

    with_polled_cluster(body, settings={"limits.followed_max": "2"})


def test_polls_show_when_the_report_settings_have_changed() -> None:
    """The tag stays while nothing changes, so the program need not ask again."""

    async def body(cluster: PolledCluster) -> None:
        program = Poller("web", 1, "web")
        program.own = "web"
        cluster.start(program)
        first = (await ask(1, "GET", "reporting/web"))[1]["tag"]
        await asyncio.sleep(120)
        assert {answer["reporting"] for answer in program.answers[-20:]} == {first}
        await cluster.admin.configuration.publish("@web/ssg-report.properties", "log_level=info")
        await until(lambda: program.answers[-1]["reporting"] != first, 15)
        assert (await ask(1, "GET", "reporting/web"))[1]["tag"] == program.answers[-1]["reporting"]

    with_polled_cluster(body)
