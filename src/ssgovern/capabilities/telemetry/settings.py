"""The section `[telemetry]` of a node's configuration, which `ss-govern telemetry` also reads."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from ssgovern.model.hosts import without_brackets
from ssgovern.node.config import values
from ssgovern.node.config.keys import Allowed, Section
from ssgovern.node.config.topology import is_any


def _hosts_or_nothing(text: str) -> str:
    return text and values.hosts_to_listen("telemetry.http_port")(text)


def _reachable_host(text: str) -> str:
    host = without_brackets(_hosts_or_nothing(text))
    if "," in host or (host and is_any(host)):
        raise ValueError("name one address that others can connect to")
    return host


class TelemetrySettings(Section):
    """`[telemetry]`: the collector of calls, traces, logs and samples."""

    start: Annotated[
        Literal["auto", "always", "never"],
        Field(description="run a collector as a child; auto: if installed and no peers are named"),
    ] = "auto"
    host: Annotated[
        str,
        AfterValidator(_hosts_or_nothing),
        Allowed("an address or host name of this machine; several with commas", several=True),
        Field(description="address that the collector listens on; empty: as listen.host"),
    ] = ""
    advertise: Annotated[
        str,
        AfterValidator(_reachable_host),
        Allowed("a host name or address, without a port"),
        Field(description="host at which others reach the collector, if not where it listens"),
    ] = ""
    http_port: Annotated[
        int, Field(ge=0, le=65535, description="port for OTLP/HTTP and the SDK; 0: any free one")
    ] = 4318
    grpc_port: Annotated[
        int, Field(ge=0, le=65535, description="port for OTLP/gRPC; 0: any free one")
    ] = 4317
    dir: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a directory"),
        Field(description="where the collector keeps its data; empty: telemetry in data_dir"),
    ] = ""
    records_hours: Annotated[
        int, Field(ge=1, le=2_160, description="how long spans and logs are kept")
    ] = 72
    counts_days: Annotated[
        int, Field(ge=1, le=3_650, description="how long counts of calls and samples are kept")
    ] = 90
    disk_bytes: Annotated[
        int, Field(ge=64 << 20, le=1 << 50, description="size above which the oldest data goes")
    ] = 4 << 30
    free_bytes: Annotated[
        int, Field(ge=0, le=1 << 50, description="free disk space that the collector leaves alone")
    ] = 256 << 20
    memory_bytes: Annotated[
        int, Field(ge=256 << 20, le=1 << 40, description="memory for the collector's databases")
    ] = 1 << 30
    receivers_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="TOML file that defines where the messages of alarms go"),
    ] = ""
