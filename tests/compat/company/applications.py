"""The programs that several parts use. Each caller passes `/to/SERVICE/PAGE` on to that service."""

from __future__ import annotations

import shlex
from functools import partial

from installers.stock import BUILT
from installers.telemetry import TOOLS

from company.site import NODES, PROGRAMS, CompanySite, expect, get

GATEWAY = 8080
PORTS = {"spring": 8001, "fastapi": 8002, "flask": 8003, "legacy": 8004}
CALLERS = {**PORTS, "gateway": GATEWAY}
ORDERS = {"v1": 9001, "v2": 9002, "v3": 9003, "gray": 9004}
JAVA = "java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
_CALLEES = ("orders", "ledger", "bank", "sms", "maps", "search")
_CALLS = f"--calls {','.join(_CALLEES)},good,bad,stock,redis,api.pay.example"
_NEEDS = f"{_CALLS} --uses config,secrets,telemetry --reads shop.properties,net.yaml,gross.yaml"


def _start_gateway(site: CompanySite) -> None:
    """Its entries are imported from the routes of a Spring Cloud Gateway and of a Zuul."""
    routes = (
        f"- {{id: {name}, uri: 'lb://{name}', predicates: [Path=/{name}/**],"
        " filters: [StripPrefix=1]}\n"
        for name in PORTS
    )
    spring = "".join(("spring.cloud.gateway.routes:\n", *routes))
    zuul = "".join(f"zuul.routes.{name}: /to/{name}/**\n" for name in _CALLEES)
    site.apply(site.imported("spring-cloud-gateway", spring, "--no-login-filter"))
    site.apply(site.imported("zuul", zuul, "--no-login-filter") + "part: zuul")
    site.start("gateway", f"sh {site.root}/cluster/gateway/start.sh")


def start_spring(site: CompanySite, name: str, port: int) -> None:
    settings = (
        f"--server.port={port}",
        f"--spring.application.name={name}",
        "--spring.config.import=ssgovern:shop.properties",
        f"--ssgovern.server={','.join(f'{node}:7421' for node in NODES)}",
    )
    java = f"{JAVA} -Duser.home=. -cp '{BUILT}/front/classes:{BUILT}/front/lib/*' com.shop.Shop"
    site.start(name, f"{java} {shlex.join(settings)}", site.grant(name, _NEEDS))


def _start_legacy(site: CompanySite) -> None:
    port = PORTS["legacy"]
    run = f"ss-govern run legacy --port {port} --version v1 --proxy --otel --no-output"
    java = f"{JAVA} -javaagent:{TOOLS}/java/opentelemetry-javaagent.jar Legacy {port}"
    command = f"javac -d . {PROGRAMS}/Legacy.java; {run} -- {java}"
    site.start("legacy", command, site.grant("legacy", _CALLS))


def _start_python(site: CompanySite) -> None:
    site.start("redis", "redis-server --bind 127.0.0.1")
    commands = {
        "fastapi": f"uvicorn with_fastapi:app --host 0.0.0.0 --port {PORTS['fastapi']}",
        "flask": f"gunicorn with_flask:app --bind 0.0.0.0:{PORTS['flask']}",
        "worker": "celery --app with_celery worker --concurrency 1",
    }
    for name, command in commands.items():
        site.start(name, command, site.grant(name, _NEEDS), PYTHONPATH=f"{PROGRAMS}:{TOOLS}/redis")


def start_applications(site: CompanySite) -> None:
    publish = site.registry.configuration.publish
    publish("shop.properties", "title=title-0", secret=True)
    for name in ("net", "gross"):
        publish(f"{name}.yaml", f"{name}: 0")
    servers = (f"server {{ listen {port}; return 200 {name}; }}" for name, port in ORDERS.items())
    site.start("orders", site.nginx("orders", "\n".join(servers)))
    for name, port in ORDERS.items():
        metadata = {"lane": name} if name == "gray" else {}
        site.register("orders", port, version=name, metadata=metadata)
    start_spring(site, "spring", PORTS["spring"])
    for start in (_start_legacy, _start_python, _start_gateway):
        start(site)
    for name in PORTS:
        expect(partial(status_of, GATEWAY, f"{name}/to/orders/1"), 200)


def status_of(port: int, path: str, **headers: str) -> int:
    return get(port, path, **headers)[0]
