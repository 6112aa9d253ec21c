"""A company that runs on a real Nacos behind HAProxy, and the shell of its operator.

Each server and application has a machine of its own, so the tutorial's commands and its HAProxy
configuration need only another network number.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import httpx
from faults.stock_applications import Application
from faults.stock_site import Process
from faults.stock_watch import CALLS, repeat
from harness.programs import Program
from installers.tls import BUILT
from servers.real_nacos import ADMIN_PASSWORD, real_nacos, token_of
from support.hosts import Hosts
from support.tutorials import blocks
from support.waiting import wait_until

from benchmarks.company.plan import COMMON_ITEM, NAMESPACES, Company, item_content
from leaving.lists import BalancedCompany, ListWatch, Service, run_in_background

NODES, OPERATOR, NACOS = (1, 2, 3), 10, 11
"""The machines. The balancer, the company and the Seata server share the operator's."""
JAVA_14 = Application("java14", "", group="shop")
WAIT_S_MAX = float(os.environ.get("WAIT_S", "240"))
_PAGE = "en/tutorials/nacos.md"
_FIRST_APPLICATION = 4
_PASSWORD = "shop"
"""Shorter than any password that we would accept for a user of our own."""
_SEATA = (
    "ss-govern server --data-dir data --telemetry-start=never --seata-host=0.0.0.0"
    " --seata-port=8091 --seata-anonymous-roles=transactions-client"
    f" --seata-allowed-networks=10.99.0.0/24 --access-admin-token-hash={'0' * 10}:{'0' * 64}"
)
"""Stands for the company's Seata server, which does not move."""
_LIMIT = '[{"resource":"/search","count":1,"grade":1,"limitApp":"default"}]'


class Operator:
    """Runs the tutorial's commands, and writes them and their output to `story.log`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        page = [(kind, text.replace("10.0.0.", "10.99.0.")) for kind, text in blocks(_PAGE)]
        (folder / "haproxy.cfg").write_text(next(text for kind, text in page if kind == "haproxy"))
        shown = "".join(text for kind, text in page if kind == "console")
        self._commands = re.findall(r"^\$ (.*)", shown.replace("\\\n", ""), re.MULTILINE)
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self.variables = {"PATH": path, "HOME": str(folder)}
        self._prelude = [self.command("NACOS=")]

    def command(self, part: str) -> str:
        """Return the tutorial's first command that has this part."""
        return next(command for command in self._commands if part in command)

    def enter_cluster(self) -> None:
        self._prelude.append(self.command("operator/env"))

    def script(self, command: str) -> str:
        return "\n".join((*self._prelude, command))

    def attempt(self, command: str) -> tuple[int, str]:
        """Return the exit code and the output of a command."""
        began_s = time.monotonic()
        done = subprocess.run(
            ["bash", "-c", self.script(command)],
            cwd=self.folder,
            env=self.variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        with (self.folder / "story.log").open("a") as story:
            ended = f"[exit {done.returncode} after {time.monotonic() - began_s:.0f} s]"
            story.write(f"$ {command}\n{done.stdout}{ended}\n")
        return done.returncode, done.stdout

    def run(self, part: str) -> str:
        """Run one of the tutorial's commands, which must succeed."""
        code, said = self.attempt(self.command(part).replace("PASSWORD", ADMIN_PASSWORD))
        assert not code, said
        return said


class LeavingSite:
    """Create and use it on the operator's machine. `stack` ends everything that it starts."""

    def __init__(
        self,
        hosts: Hosts,
        root: Path,
        applications: list[Application],
        company: Company,
        stack: ExitStack,
    ) -> None:
        self.hosts, self.root, self.stack = hosts, root, stack
        self.operator = Operator(root)
        self.applications = applications
        # Without this default of Nacos, each request would query its database.
        cached = {"nacos.core.auth.caching.enabled": "true"}
        server = real_nacos(root, auth=True, settings=cached, machine=(hosts, NACOS))
        self.nacos = stack.enter_context(server)
        self.token = self.nacos.http.headers["accessToken"]
        self.ours, self.balanced = map(self._client, (NODES[0], OPERATOR))
        self.operator.run("haproxy -D")
        stack.callback(lambda: os.kill(int((root / "haproxy.pid").read_text()), signal.SIGKILL))
        tokens = self._fill_nacos(company)
        for log in self.nacos.access_logs:
            # What this test has sent to set Nacos up is no caller's traffic.
            log.write_text("")
        self.processes = {
            application.name: self._start(application) for application in applications
        }
        self.spawn = run_in_background(stack)
        self.company = BalancedCompany(company, tokens)
        self._playing = self.spawn(self.company.run())
        for process in self.processes.values():
            process.watch.wanted["title"] = "title-0"
            for subject in process.watch.shown:
                repeat(stack, partial(process.observe, subject), 1.0 if subject in CALLS else 3.0)
        if "python" in self.processes:
            repeat(stack, self._keep_python_busy_at_nacos, 8.0)
        self.lists: dict[int, ListWatch] = {}
        self.until_well()
        self.running = self._find_running()
        self.stop_watching_nacos = self.watch_lists(NACOS)

    def _keep_python_busy_at_nacos(self) -> None:
        """Avoid two faults that need no switch, and together drop the instance for good.

        After any cut, Python's client may send no more health checks. Nacos 2.5.1 then probes the
        idle connection, and may eject it although it has answered.
        """
        if "default_backend nacos" in (self.root / "haproxy.cfg").read_text():
            self.processes["python"].fetch("services")

    def _client(self, machine: int) -> httpx.Client:
        """Return a client that has only the token from Nacos, and keeps no connection."""
        url = f"http://{self.hosts.address(machine)}:8848/nacos"
        headers = {"accessToken": self.token, "Connection": "close"}
        client = httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=60)
        return self.stack.enter_context(client)

    def _fill_nacos(self, company: Company) -> dict[str, str]:
        """Add the namespaces, users, items and persistent instances; return the users' tokens."""

        def post(path: str, **form: str) -> None:
            self.nacos.http.post(f"/v1/{path}", data=form).raise_for_status()

        users = ["shop", *dict.fromkeys(service.team for service in company.services)]
        for user in users:
            post("auth/users", username=user, password=_PASSWORD)
        tokens = {
            name: token_of(self.nacos.http, "/v1/auth/login", name, _PASSWORD) for name in users
        }
        for user in users:
            post("auth/roles", username=user, role="programs")
        for namespace in ("", "public", *NAMESPACES[1:]):
            post("auth/permissions", role="programs", resource=f"{namespace}:*:*", action="rw")
        for namespace in NAMESPACES[1:]:
            post("console/namespaces", customNamespaceId=namespace, namespaceName=namespace)
        for application in self.applications:
            publish(self.nacos.http, *application.item("title-0"))
            if application.is_alibaba:
                publish(
                    self.nacos.http, "SENTINEL_GROUP", f"{application.service}-flow-rules", _LIMIT
                )
        items = [(name, COMMON_ITEM) for name in NAMESPACES]
        items += [
            (service.namespace, name) for service in company.services for name in service.items
        ]

        def add(namespace: str, name: str) -> None:
            tenant = namespace.removeprefix("default")
            publish(self.nacos.http, "DEFAULT_GROUP", name, item_content(0), tenant)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(add, *zip(*items, strict=True)))
        self.start("seata", _SEATA, OPERATOR)
        there = {"ip": self.hosts.address(OPERATOR), "ephemeral": "false"}
        post("ns/instance", serviceName="shop@@catalog", port="8091", **there)
        # The default group depends on the version of Seata's client.
        for group in ("SEATA_GROUP", "DEFAULT_GROUP"):
            seata = {"serviceName": f"{group}@@seata-server", "clusterName": "default"}
            post("ns/instance", port="8091", **seata, **there)
        url, probe = f"{self.nacos.url}/v1/ns/instance/list", {"serviceName": "catalog"}
        for token in tokens.values():
            # Nacos caches roles as well.
            get = partial(self.nacos.http.get, url, params=probe, headers={"accessToken": token})
            wait_until(lambda get=get: get().is_success)
        return tokens

    def start(self, name: str, command: str, machine: int, **variables: str) -> Program:
        """Start a program in the folder `name`."""
        (home := self.root / name).mkdir(exist_ok=True)
        command = f"exec {shlex.join(self.hosts.launcher(machine))} {command}"
        variables |= {**self.operator.variables, "HOME": str(home)}
        program = Program(command, home, variables, home / "output.log")
        self.stack.callback(program.kill)
        return program

    def _start(self, application: Application) -> Process:
        machine = _FIRST_APPLICATION + self.applications.index(application)
        host, balancer = self.hosts.address(machine), self.hosts.address(OPERATOR)
        (home := self.root / application.name).mkdir()
        if application is JAVA_14:
            java = f"java -Xmx96m -XX:TieredStopAtLevel=1 -Duser.home={home}"
            source = Path(__file__).parents[1] / "leaving/OldShop.java"
            callees = " ".join(app.service for app in self.applications)
            command = f"{java} -cp '{BUILT}/nacos-1.4.2/*' {source} {callees}"
        else:
            command = application.install(home, [balancer] * 3)
        variables = {"HOST": host, "NODES": balancer, "SHOP_TOKEN": _PASSWORD}
        if application.is_alibaba:
            variables["password"] = _PASSWORD

        def attempt() -> Process | None:
            program = self.start(application.name, command, machine, **variables)
            process = Process(application, machine, host, program)

            def has_started() -> bool:
                time.sleep(0.5)
                return process.fetch("title")[0] == 200 or not program.is_running

            wait_until(has_started, lambda: f"see {program.log}", 2 * WAIT_S_MAX)
            return process if program.is_running else None

        # On a busy machine, the first login at Nacos can time out. The story has not begun yet.
        process = attempt() or attempt() or attempt()
        assert process is not None, f"it has exited: see {home}"
        return process

    def _find_running(self) -> dict[Service, set[str]]:
        """Return the addresses of all instances that accept calls, as Nacos lists them."""
        running = {}
        for namespace in ("public", *NAMESPACES[1:]):
            query = {"namespaceId": namespace, "withInstances": "true"}
            query |= {"pageNo": "1", "pageSize": "10000"}
            for service in self.nacos.http.get("/v1/ns/catalog/services", params=query).json():
                hosts = [host for some in service["clusterMap"].values() for host in some["hosts"]]
                if addresses := {f"{host['ip']}:{host['port']}" for host in hosts if host["port"]}:
                    running[Service(namespace, service["groupName"], service["serviceName"])] = (
                        addresses
                    )
        # Tomcat logs a request after its response.
        logs = self.nacos.access_logs
        wait_until(
            lambda: sum(log.read_text().count("withInstances") for log in logs) >= len(NAMESPACES)
        )
        for log in logs:
            log.write_text(re.sub(r".*withInstances.*\n", "", log.read_text()))
        return running

    def watch_lists(self, machine: int) -> Callable[[], object]:
        """Watch a server's lists from the moment that they are whole; return a function to stop."""
        watch = ListWatch(self.hosts.address(machine), self.token, self.running)
        watch.running = self.running
        watching = self.spawn(watch.run())
        wait_until(lambda: not watch.missing(), lambda: (watch.missing()[:9], watching), WAIT_S_MAX)
        watch.left.clear()
        self.lists[machine] = watch
        return watching.cancel

    def until_well(self) -> None:
        """Wait until all clients are served and have the latest items, and all lists are whole."""

        def lacking() -> dict[object, object]:
            assert not self._playing.done(), self._playing.exception()
            fleet, lacks = self.company.fleet, dict[object, object]()
            lacks["company"] = fleet.unserved and (len(fleet.unserved), fleet.last_failure)
            for name, process in self.processes.items():
                assert process.program.is_running, f"it has exited: see {process.program.log}"
                lacks[name] = process.watch.behind() | process.watch.failing()
            lacks |= {machine: watch.missing()[:5] for machine, watch in self.lists.items()}
            time.sleep(0.5)
            return {name: lack for name, lack in lacks.items() if lack}

        wait_until(lambda: not lacking(), lacking, WAIT_S_MAX)
        for name, process in self.processes.items():
            if process.application.is_alibaba:
                wait_until(process.is_limited, lambda name=name: f"{name} has lost its limit")


def publish(http: httpx.Client, group: str, name: str, content: str, tenant: str = "") -> None:
    form = {"group": group, "dataId": name, "content": content, "tenant": tenant}
    assert http.post("/v1/cs/configs", data=form).raise_for_status().text == "true"


def content_of(http: httpx.Client, group: str, name: str) -> str | None:
    answer = http.get("/v1/cs/configs", params={"group": group, "dataId": name})
    return answer.text if answer.is_success else None
