"""Real Kafka and RabbitMQ brokers, which listen only on loopback."""

from __future__ import annotations

import os
import subprocess

from harness.spring_programs import START_S, Program, SpringSite
from installers.spring_shop import BUILT, RABBITMQ
from support.ports import free_port
from support.waiting import wait_until

_KAFKA = """\
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
log.dirs={folder}
log.cleaner.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"""


def started(program: Program, mark: str) -> Program:
    """Wait until a program has written a text."""
    process = program.process
    wait_until(lambda: mark in program.said() or process.poll() is not None, program.said, START_S)
    assert process.poll() is None, program.said()
    return program


def start_kafka(spring: SpringSite) -> Program:
    port, folder = free_port(), spring.site.path / "kafka"
    settings = folder.with_suffix(".properties")
    settings.write_text(_KAFKA.format(port=port, controller=free_port(), folder=folder))
    jars = f"{BUILT}/broker/target/dependency/*"
    java = "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx300m", "-cp", jars
    tool = "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "w", "-c", str(settings)
    subprocess.run([*java, *tool], check=True, capture_output=True)
    return started(spring.start(port, *java, "kafka.Kafka", settings), "Kafka Server started")


def start_rabbitmq(spring: SpringSite) -> Program:
    port, mapper, folder = free_port(), free_port(), spring.site.path / "rabbitmq"
    folder.mkdir()
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
    )
    env = {
        "HOME": str(folder),
        "PATH": f"{RABBITMQ}/bin:{os.environ['PATH']}",
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(folder),
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1:1",
        # With this, the script becomes the broker, so that killing the process leaves nothing.
        "RUNNING_UNDER_SYSTEMD": "1",
    }
    # Erlang would start its port mapper as a daemon, which outlives the test.
    started(spring.start(mapper, RABBITMQ / "bin/epmd", "-d", **env), "epmd running")
    server = RABBITMQ / "lib/rabbitmq/sbin/rabbitmq-server"
    return started(spring.start(port, server, **env), "Starting broker... completed")
