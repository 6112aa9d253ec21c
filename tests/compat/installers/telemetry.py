"""Install VictoriaLogs, and other languages' senders of telemetry, gRPC and HTTP, in .compat/."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness.pages import INSTALLED, ROOT

SENDERS = Path(__file__).parents[1] / "senders"
TOOLS = INSTALLED / "telemetry"

_VICTORIA = "github.com/VictoriaMetrics/VictoriaLogs/app"
_AGENT = "io.opentelemetry.javaagent:opentelemetry-javaagent:2.34.0"
_NODE = " ".join(
    f"@opentelemetry/{name}@0.222.0" for name in ("sdk-node", "api-logs", "instrumentation-http")
)
_GO = " ".join(
    f"go.opentelemetry.io/{modules}"
    for modules in (
        "contrib/instrumentation/{net/http/otelhttp,runtime}@v0.72.0",
        "otel/exporters/otlp/otlptrace/otlptrace{grpc,http}@v1.47.0",
        "otel/exporters/otlp/otlpmetric/otlpmetric{grpc,http}@v1.47.0",
        "otel/exporters/otlp/otlplog/otlplog{grpc,http}@v0.23.0",
    )
)
_SKYWALKING_JAVA = "org.apache.skywalking:apm-agent:9.0.0"
# The agent does not install on Python 3.15.
_SKYWALKING_PYTHON = "apache-skywalking==1.4.0 flask==3.1.3 requests==2.34.2"
_XDS = "google.golang.org/grpc/xds@v1.83.2"
_APACHE = (
    "org.apache.httpcomponents.client5:httpclient5:5.4.4",
    "org.apache.httpcomponents.core5:httpcore5:5.3.4",
    "org.apache.httpcomponents.core5:httpcore5-h2:5.3.4",
    "org.slf4j:slf4j-api:1.7.36",
)
_MICROMETER = (
    *(
        f"io.micrometer:micrometer-{name}:1.15.4"
        for name in ("registry-otlp", "core", "commons", "observation")
    ),
    "io.opentelemetry.proto:opentelemetry-proto:1.5.0-alpha",
    "com.google.protobuf:protobuf-java:4.28.3",
    "org.hdrhistogram:HdrHistogram:2.2.2",
    "org.latencyutils:LatencyUtils:2.0.3",
)
_TOMCAT = (
    "org.apache.tomcat.embed:tomcat-embed-core:10.1.55",
    "org.apache.tomcat:tomcat-annotations-api:10.1.55",
)
_, _GO_OF_PAGE, _NODE_OF_PAGE = re.findall(
    r"(?s)```sh\n(.*?)```", (ROOT / "docs/en/guides/services/grpc.md").read_text("utf-8")
)


def _copying(artifacts: tuple[str, ...], goal: str = "dependency:copy") -> tuple[str, str]:
    copies = (
        f"mvn -q -B {goal} -Dartifact={artifact} -DoutputDirectory=." for artifact in artifacts
    )
    return "mvn", " && ".join(copies)


_COMMANDS = {
    "victorialogs": (
        "go",
        (
            f"go mod init build && go get {_VICTORIA}/{{victoria-logs,vlagent}}@v1.52.2"
            f" && CGO_ENABLED=0 go build -o . {_VICTORIA}/{{victoria-logs,vlagent}}"
        ),
    ),
    "node": ("npm", f"npm install --prefix . --no-audit --no-fund --ignore-scripts {_NODE}"),
    "java": (
        "mvn",
        f"mvn -q -B dependency:copy -Dartifact={_AGENT} -DoutputDirectory=. -Dmdep.stripVersion",
    ),
    # The build fills Go's cache, so that the tests compile only the program itself.
    "go": ("go", f"go mod init build && go get {_GO} && go build '{SENDERS}/cart.go'"),
    "go-xds": ("go", f"go mod init build && go get {_XDS} && go build '{SENDERS}/dial.go'"),
    "go-grpc-page": ("go", _GO_OF_PAGE),
    "node-grpc-page": ("npm", f"export npm_config_ignore_scripts=true; {_NODE_OF_PAGE}"),
    "undici": ("npm", "npm install --prefix . --no-audit --no-fund --ignore-scripts undici@6"),
    "java-xds": (
        "mvn",
        f"cp '{SENDERS}/pom.xml' . && mvn -q -B dependency:copy-dependencies -DoutputDirectory=.",
    ),
    "unanswered": (
        "mvn",
        f"cp -r '{SENDERS}/unanswered/.' . && mvn -q -B compile dependency:copy-dependencies",
    ),
    "redis": ("python3", f"'{sys.executable}' -m pip install -q --target . redis==6.4.0"),
    "apache": _copying(_APACHE),
    "micrometer": _copying(_MICROMETER),
    "tomcat": _copying(_TOMCAT),
    # Later versions of the plugin need the agent's parent POM, which was never published.
    "skywalking-java": _copying((_SKYWALKING_JAVA,), "dependency:2.8:copy"),
    "skywalking-node": (
        "npm",
        "npm install --prefix . --no-audit --no-fund --ignore-scripts skywalking-backend-js@0.9.0",
    ),
    "skywalking-python": (
        "micromamba",
        (
            "micromamba create -q -y -p ./env --override-channels -c conda-forge python=3.14"
            f" && env/bin/python -m venv . && bin/pip install -q {_SKYWALKING_PYTHON}"
        ),
    ),
}
"""The tool that each installation needs, and its command."""


def is_installed(name: str) -> bool:
    stamp = TOOLS / name / ".installed"
    return stamp.exists() and stamp.read_text() == _COMMANDS[name][1]


def main() -> None:
    for name, (tool, command) in _COMMANDS.items():
        if is_installed(name):
            continue
        if not shutil.which(tool):
            print(f"==> compat: leaving out telemetry with {name}: {tool} not found")
            continue
        print(f"==> compat: installing {name} for telemetry", flush=True)
        target = TOOLS / name
        if target.exists():
            shutil.rmtree(target)
        target.mkdir(parents=True)
        if subprocess.run(["bash", "-ec", command], cwd=target, check=False).returncode:
            sys.exit(f"This failed in {target}; is the package registry reachable?\n{command}")
        (target / ".installed").write_text(command)


if __name__ == "__main__":
    main()
