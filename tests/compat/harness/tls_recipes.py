"""The manual's TLS recipes, as shell scripts that are put together from its pages.

A script runs in a folder with `ca.pem`. It dials `node1`, which the test replaces, with the token
in `$ORDERS_TOKEN`. A reader prints what it has read, and a sender reports as the service `$NAME`.
"""

from __future__ import annotations

import re
import shlex
import sys
import textwrap
from collections.abc import Iterator
from typing import NamedTuple

from installers.telemetry import SENDERS, TOOLS
from installers.tls import BUILT, NACOS

from harness.pages import INSTALLED, ROOT

PROOF = "only-for-friends"
"""A service, a value in an item, and metadata: only a client with a token can print it."""
_STARTER = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
_NACOS, _ZOOKEEPER, _TLS = "migrate/nacos", "migrate/zookeeper", "operate/tls"
_METRICS, _SKYWALKING = "guides/monitoring/metrics", "guides/monitoring/skywalking"
_GRPC_PYTHON = f"{INSTALLED}/python/.venv-grpc/bin/python"
_HTTP_PYTHON = f"{INSTALLED}/python/.venv/bin/python"
_GRPC_LOG = "GRPC_VERBOSITY=info GRPC_TRACE=connectivity_state"
"""Without these, grpcio does not log why it refuses a host."""


class Recipe(NamedTuple):
    name: str
    script: str
    sends: str = ""
    """For a sender, the collector's list in which it appears. A sender runs until it is killed."""
    proof: str = PROOF
    """What a reader prints once the node has answered, or what the collector's list shows."""
    warning: str = ""
    """If the library cannot refuse a certificate, the manual's sentence that says so."""
    needs_host_name: bool = False
    """Whether the library cannot use TLS with an IP address."""


def quoted(page: str, words: str) -> str:
    """Return the one code block or code span that contains `words`, alike in both languages."""
    found = set()
    for language in ("en", "zh"):
        text = (ROOT / f"docs/{language}/{page}.md").read_text("utf-8")
        pieces = re.findall(r"(?s)```\w*\n(.*?) *```|`([^`\n]+)`", text)
        (piece,) = {block or span for block, span in pieces if words in (block or span)}
        found.add(re.sub(r" +#.*", "", textwrap.dedent(piece)).strip())
    (piece,) = found
    return piece


def _line(page: str, words: str) -> str:
    (line,) = (row for row in quoted(page, words).splitlines() if words in row)
    return line.removeprefix("$ ")


def _python(*parts: str, python: str = sys.executable) -> str:
    return f"{python} -c " + shlex.quote("\n".join(("import asyncio, os", *parts)))


def _in_loop(*parts: str) -> str:
    body = textwrap.indent("\n".join(parts), "    ")
    return f"async def main():\n{body}\nasyncio.run(main())"


def _java(commands: str, libraries: str, main: str) -> str:
    """Run a probe in place of the jar in the manual's commands."""
    path = f"{BUILT}/classes:{BUILT}/{libraries}"
    return re.sub(r"-jar \w+\.jar", f"-cp '{path}' {main}", commands)


def _ours() -> Iterator[Recipe]:
    token = "export SS_GOVERN_TOKEN=$ORDERS_TOKEN SS_GOVERN_SERVER=node1:7420\n"
    yield Recipe("command", token + _line(_TLS, "ss-govern services"))
    variables = _line("operate/production", "export SS_GOVERN_TLS_CA")
    saved = "echo $ORDERS_TOKEN > orders.token"
    yield Recipe("command-variables", f"{saved}\n{variables}\nss-govern services -s node1:7420")
    connect = quoted(_TLS, "ssgovern.connect(").replace("localhost", "node1")
    program = _in_loop(connect.replace("orders", "stock"))
    yield Recipe("sdk", token + _python("import ssgovern", program))
    for name, option in (
        ("blocking", quoted(_TLS, 'tls="ca.pem"')),
        ("system-cas", quoted(_TLS, "tls=True")),
    ):
        program = f'with ssgovern.blocking.connect({option}) as r: print(r.get("stock"))'
        system = "SSL_CERT_FILE=ca.pem " if name == "system-cas" else ""
        yield Recipe(f"sdk-{name}", token + system + _python("import ssgovern", program))
    curl = _line(_TLS, "curl --cacert").replace("localhost", "node1")
    curl = curl.replace("healthz/ready", "api/v1/namespaces/default/services/default/stock")
    yield Recipe("curl", f'{curl} -H "Authorization: Bearer $ORDERS_TOKEN"')


def _nacos() -> Iterator[Recipe]:
    options = "\n".join(quoted(_NACOS, word) for word in ("spas_accessKey", "rpc.tls.enable"))
    store = quoted(_TLS, "keytool")
    for release in NACOS:
        if release >= "2":
            commands, arguments = options, "config serverAddr=node1:8848"
        else:
            login = "username=any password=$ORDERS_TOKEN"
            commands, arguments = store, f"naming serverAddr=https://node1:8848 {login}"
        if release == "2.2.1":
            commands = commands.replace("java", f"java {quoted(_NACOS, 'tls.provider')}", 1)
        script = _java(commands, f"nacos-{release}/*", f"NacosProbe {arguments}")
        # The oldest client cannot log in, so it only gets as far as the node's refusal.
        proof = "no credentials were sent" if release == "1.1.4" else PROOF
        yield Recipe(f"nacos-java-{release}", script, proof=proof)

    variables = quoted(_NACOS, "rpc_tls_enable")
    yield Recipe("nacos-go", f"{variables}\n{BUILT}/nacos-go node1 $ORDERS_TOKEN")

    with_key = quoted(_NACOS, "ClientConfigBuilder")
    with_password = with_key.replace("access_key", "password").replace("secret_key", "username")
    read = _in_loop(
        "config = await nacos.NacosConfigService.create_config_service(settings)",
        'item = nacos.ConfigParam(data_id="orders.properties", group="DEFAULT_GROUP")',
        "print(await config.get_config(item), flush=True)",
        "os._exit(0)",
    )
    for name, settings in (
        ("key", with_key),
        ("password", re.sub(r"(node\d)", r"https://\1", with_password)),
    ):
        script = _python("from v2 import nacos", settings, read, python=_GRPC_PYTHON)
        yield Recipe(f"nacos-python-{name}", f"{_GRPC_LOG} {script}")
    program = (
        'client = nacos.NacosClient("https://node1:8848", username="any",'
        ' password=os.environ["ORDERS_TOKEN"])\n'
        'print(client.get_config("orders.properties", "DEFAULT_GROUP"))'
    )
    warning = "The HTTP client, `nacos.NacosClient`, cannot verify a certificate."
    script = _python("import nacos", program, python=_HTTP_PYTHON)
    yield Recipe("nacos-python-http", script, warning=warning)


def _spring() -> Iterator[Recipe]:
    store = quoted(_TLS, "keytool")
    switches = {"eureka": "eureka.client", "consul": "spring.cloud.consul"}
    switches |= {"config": "spring.cloud.config"}
    blocks = dict(zip(switches, quoted(_TLS, "defaultZone").split("\n\n"), strict=True))
    blocks["config"] += "\nspring.config.import=configserver:"
    page = "reference/spring-starter"
    starter = "ssgovern.server=node1:7421\nssgovern.token=${ORDERS_TOKEN}\nssgovern."
    blocks["starter-ca"] = f"{starter}{quoted(page, 'tls-ca')}=ca.pem"
    blocks["starter-bundle"] = f"{starter}{quoted(page, 'ssl-bundle')}=nodes"
    blocks["starter-bundle"] += "\n" + quoted(page, "spring.ssl.bundle")
    for release in ("boot3", "boot4"):
        for name, block in blocks.items():
            lines = [f"{key}.enabled=false" for other, key in switches.items() if other != name]
            lines += ["spring.application.name=orders", "spring.main.web-application-type=none"]
            written = "cat > application.properties <<'END'\n" + "\n".join((*lines, block, "END\n"))
            commands, libraries = store, f"{release}/*"
            if name not in switches:
                commands = "java -jar orders.jar"
                libraries += f":{ROOT}/java/target/ss-govern-spring-boot-starter-{_STARTER}.jar"
            script = _java(commands, libraries, "probe.SpringProbe")
            yield Recipe(f"spring-{name}-{release}", written + script)


def _consul_and_zookeeper() -> Iterator[Recipe]:
    yield Recipe("consul-go", f"{quoted(_TLS, 'CONSUL_CACERT')}\n{BUILT}/consul-go")
    program = "import consul", quoted(_TLS, "consul.Consul("), "print(client.catalog.services())"
    yield Recipe("consul-python", _python(*program, python=_HTTP_PYTHON))

    options = quoted(_ZOOKEEPER, "-Dzookeeper.client.secure").replace("\n", " ")
    main = "ZooKeeperProbe node1:2181 $ORDERS_TOKEN"
    yield Recipe("zookeeper-java", _java(f"java {options} -jar orders.jar", "zookeeper/*", main))
    start = (
        "from kazoo.client import KazooClient",
        'login, ca = [("digest", "any:" + os.environ["ORDERS_TOKEN"])], "ca.pem"',
    )
    read = 'new.start()\nprint(new.get_children("/services"), flush=True)\nos._exit(0)'
    options = quoted(_ZOOKEEPER, "use_ssl=True")
    for name, client in (
        ("kazoo", f'new = KazooClient("node1:2181", auth_data=login, {options})'),
        ("kazoo-copying", _line(_ZOOKEEPER, "new = KazooClient")),
    ):
        yield Recipe(name, _python(*start, client, read))


def _senders() -> Iterator[Recipe]:
    metrics = "app-metrics?service=$NAME", "orders.placed"
    start = "TOKEN=$ORDERS_TOKEN\n" + quoted(_METRICS, "OTLP_CERTIFICATE")
    start += "\nexport OTEL_EXPORTER_OTLP_ENDPOINT=https://node1:4318 OTEL_SERVICE_NAME=$NAME"
    start += " OTEL_METRIC_EXPORT_INTERVAL=1000\n"
    program = _python(quoted(_METRICS, "set_meter_provider"), "import signal; signal.pause()")
    yield Recipe("opentelemetry-python", start + program, *metrics)
    compiled = f"javac -proc:none -cp '{TOOLS}/micrometer/*' -d . '{SENDERS}/Meters.java'\n"
    main = f"-cp '.:{TOOLS}/micrometer/*' Meters https://node1:4318/v1/metrics $NAME cumulative"
    run = quoted(_METRICS, "keytool").replace("-jar shop.jar", main)
    yield Recipe("micrometer", f"{start}{compiled}{run} < <(echo; sleep infinity)", *metrics)

    start = "export SW_AGENT_NAME=$NAME SW_AGENT_AUTHENTICATION=$ORDERS_TOKEN"
    start += " SW_AGENT_COLLECTOR_BACKEND_SERVICES=node1:11800\n"
    script = f"""
        mkdir config ca plugins activations && cp ca.pem {quoted(_SKYWALKING, "ca/ca.crt")}
        cp {TOOLS}/skywalking-java/*.jar agent.jar && cp '{BUILT}/agent.config' config
        javac -proc:none -cp agent.jar -d . '{SENDERS}/skywalking/Pay.java'
        java -javaagent:agent.jar Pay 0"""
    yield Recipe("skywalking-java", start + script, "runtimes", "$NAME")
    start += f"export {_GRPC_LOG} {quoted(_SKYWALKING, 'ROOTS_FILE_PATH')}=ca.pem\n"
    script = f"""
        export PATH={TOOLS}/skywalking-python/bin:$PATH
        export {quoted(_SKYWALKING, "FORCE_TLS")}
        sw-python run python -c 'if True:
            import time
            from skywalking.trace.context import get_context
            while True:
                with get_context().new_entry_span(op="/orders"):
                    time.sleep(0.5)'"""
    yield Recipe("skywalking-python", start + script, "services", "$NAME")
    script = f"""
        export NODE_PATH={TOOLS}/skywalking-node/node_modules GRPC_TRACE=transport
        export GRPC_VERBOSITY=debug {quoted(_SKYWALKING, "SW_AGENT_SECURE")}
        node -e 'require("skywalking-backend-js").default.start();
            const http = require("http");
            http.createServer((_, response) => response.end()).listen(0, "127.0.0.1", function () {{
                setInterval(() => http.get({{host: "127.0.0.1", port: this.address().port}}), 500);
            }});'"""
    yield Recipe("skywalking-node", start + script, "services", "$NAME", needs_host_name=True)


RECIPES = [*_ours(), *_nacos(), *_spring(), *_consul_and_zookeeper(), *_senders()]
