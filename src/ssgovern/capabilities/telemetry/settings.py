"""The section `[telemetry]` of a node's configuration, which `ss-govern telemetry` also reads."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal
from urllib.parse import urlsplit

from pydantic import AfterValidator, Field

from ssgovern.capabilities.telemetry import limits
from ssgovern.model.hosts import is_any, without_brackets
from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, Section


def process_directory(directory: Path, number: int) -> Path:
    """Return where one of a collector's processes keeps its data. The first has the number 1."""
    return directory if number == 1 else directory / f"process-{number}"


def _hosts_or_nothing(text: str) -> str:
    return text and values.hosts_to_listen("telemetry.http_port")(text)


def _reachable_host(text: str) -> str:
    host = without_brackets(_hosts_or_nothing(text))
    if "," in host or (host and is_any(host)):
        raise ValueError("name one address that others can connect to")
    return host


def _base_url(text: str) -> str:
    url = values.bare(text).rstrip("/")
    if not url:
        return ""
    parts = urlsplit(url)
    if "@" in parts.netloc:
        raise ValueError("put credentials into the file of headers, as `Authorization: ...`")
    is_plain = url.isascii() and url.isprintable() and not any(sign in url for sign in " ?#")
    if not (is_plain and parts.scheme in ("http", "https") and parts.hostname and parts.port != 0):
        raise ValueError
    if parts.path.endswith(("/v1/traces", "/v1/logs", "/v1/metrics", "/insert/jsonline")):
        raise ValueError("leave out the last two parts of the path, which the collector adds")
    return parts.geturl()


def _signals(text: str) -> str:
    names = [part.strip() for part in values.bare(text).lower().split(",")]
    if not set(names) <= {"traces", "logs", "metrics"}:
        raise ValueError
    return ",".join(names)


BaseUrl = Annotated[str, AfterValidator(_base_url), Allowed("a URL such as http://10.0.0.5:4318")]
HeadersFile = Annotated[str, AfterValidator(values.path_or_nothing), Allowed("the path of a file")]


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
        Field(description="host at which senders reach the collector, if not where it listens"),
    ] = ""
    advertise_port: Annotated[
        int,
        Field(
            ge=0, le=65535, description="port to which a container's http_port is mapped; 0: none"
        ),
    ] = 0
    http_port: Annotated[
        int, Field(ge=0, le=65535, description="port for OTLP/HTTP and the SDK; 0: any free one")
    ] = 4318
    grpc_port: Annotated[
        int, Field(ge=0, le=65535, description="port for OTLP/gRPC; 0: any free one")
    ] = 4317
    skywalking_port: Annotated[
        int, Field(ge=0, le=65535, description="port for SkyWalking's agents, often 11800; 0: off")
    ] = 0
    processes: Annotated[
        int,
        Field(ge=1, le=16, description="if several, each has a port after http_port"),
    ] = 1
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
        int,
        Field(ge=64 << 20, le=1 << 50, description="disk budget; unless set, a new dir sizes it"),
    ] = 4 << 30
    thinning: Annotated[
        bool,
        Field(description="above disk_bytes, delete ordinary records first; false: the oldest"),
    ] = True
    slow_ms: Annotated[
        int, Field(ge=1, le=86_400_000, description="a trace with a span this long is not ordinary")
    ] = 500
    free_bytes: Annotated[
        int, Field(ge=0, le=1 << 50, description="free disk space that the collector leaves alone")
    ] = 256 << 20
    memory_bytes: Annotated[
        int,
        Field(
            ge=256 << 20,
            le=1 << 40,
            description="memory for its databases; at most half of a container's limit",
        ),
    ] = 1 << 30
    series: Annotated[
        int,
        Field(ge=10, le=10_000_000, description="the most series of samples, and kinds of calls"),
    ] = limits.TELEMETRY_SERIES_DEFAULT
    metrics_series: Annotated[
        int, Field(ge=0, le=1_000_000, description="the most series of applications' own metrics")
    ] = 250_000
    metrics_disk_bytes: Annotated[
        int, Field(ge=16 << 20, le=1 << 50, description="disk for those, on top of disk_bytes")
    ] = 2 << 30
    receivers_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="TOML file that defines where alarms and the cluster's findings go"),
    ] = ""
    notice_after_s: Annotated[
        int,
        Field(
            ge=1, le=3_600, description="how long a fault of the cluster lasts before it is sent"
        ),
    ] = 30
    victorialogs_url: Annotated[
        BaseUrl, Field(description="keep spans and logs in this VictoriaLogs; empty: in dir")
    ] = ""
    victorialogs_write_url: Annotated[
        BaseUrl, Field(description="write them to this vlagent; empty: to victorialogs_url")
    ] = ""
    victorialogs_headers_file: Annotated[
        HeadersFile, Field(description="file with HTTP headers for VictoriaLogs, one a line")
    ] = ""
    forward_url: Annotated[
        BaseUrl, Field(description="also send telemetry to this OTLP/HTTP receiver")
    ] = ""
    forward_signals: Annotated[
        str,
        AfterValidator(_signals),
        Allowed("traces, logs or metrics; several with commas", several=True),
        Field(description="the signals to forward"),
    ] = "traces,logs,metrics"
    forward_headers_file: Annotated[
        HeadersFile, Field(description="file with HTTP headers for the receiver, one a line")
    ] = ""

    @property
    def process_ports(self) -> range:
        """The HTTP port of each process, if there are several."""
        return range(self.http_port + 1, self.http_port + self.processes + (self.processes > 1))
