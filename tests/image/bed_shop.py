"""An installation of the chart on the test bed, with the manual's applications and their calls."""

from __future__ import annotations

import json
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import yaml
from bed_hosts import RUN, WAIT_S, Terminal, recipe
from support.waiting import wait_until

operating = partial(recipe, "operate/kubernetes.md")
deploying = partial(recipe, "guides/services/pods.md")

UPGRADE = "helm upgrade ss-govern deploy/helm/ss-govern --reset-then-reuse-values"
ADMIN = "kubectl exec -i ss-govern-0 -- ss-govern"
CALLS = ("POST /stock/", "GET /cart/", "POST /stock/cart")
"""Gateway to Python; gateway to Spring to Python; gateway to Python to Spring to Python."""
WRITES = ("POST /stock/write",)


class Installation(Terminal):
    """The terminal of an operator, with a kubeconfig of its own."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        super().__init__("lan", folder, KUBECONFIG=str(folder / "kubeconfig"))
        if not (folder / "kubeconfig").exists():
            shutil.copy(RUN / "lan/kubeconfig", folder)

    def get(self, what: str) -> Any:
        return json.loads(self.run(f"kubectl get -o json {what}"))

    def pods(self, name: str, label: str = "app.kubernetes.io/name") -> list[Any]:
        """Return the pods that are not being deleted, in the order of their names."""
        found = self.get(f"pods -l {label}={name}")["items"]
        return [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]

    def hosts_of(self, name: str) -> list[str]:
        return [pod["spec"]["nodeName"] for pod in self.pods(name)]

    def node_uids(self) -> list[str]:
        return [pod["metadata"]["uid"] for pod in self.pods("ss-govern")]

    def settle(self) -> None:
        """Wait until all pods are ready, and the replaced ones have ended."""
        self.run("kubectl rollout status statefulset; kubectl rollout status deployment")
        self.until("! kubectl get pods | grep Terminating")

    def members(self) -> list[Any]:
        """Wait until the cluster is healthy, and return its nodes."""
        self.until(f'{ADMIN} cluster status --json | tee status | grep \'"health": "good"\'')
        return list(json.loads((self.folder / "status").read_text())["nodes"])

    def install(self, steps: str) -> None:
        """Run `cluster init`, fit the requests in its values to hosts of two cores, and go on."""
        first, _, others = steps.strip().partition("\n")
        self.run(first)
        file = self.folder / "cluster/kubernetes/values.yaml"
        values = yaml.safe_load(file.read_text())
        for section in (values, values["collector"], values["gateway"]):
            section["resources"] = {"requests": {"cpu": "250m"}}
        file.write_text(yaml.safe_dump(values))
        self.run(others)

    def open_shop(self) -> None:
        """Start the gateway and both applications, as the manual says."""
        files = "--cert cluster/kubernetes/node.pem --key cluster/kubernetes/node.key"
        self.run(f"kubectl create secret tls shop-tls {files}")
        self.run(operating("gateway.enabled=true"))
        printed = self.run(deploying("access grant"))
        for name, lines in zip(("stock", "cart"), printed.split("\nenv:")[1:], strict=True):
            manifest = deploying(f"# {name}.yaml")
            (self.folder / f"{name}.yaml").write_text(manifest)
            wanted = yaml.safe_load("env:" + lines.partition("secret/")[0])
            pod = yaml.safe_load(manifest)["spec"]["template"]["spec"]
            # The first two variables are the application's version and its grace period.
            shown = {**pod, **pod["containers"][0], "env": pod["containers"][0]["env"][2:]}
            assert wanted == {key: shown[key] for key in wanted}
        rules = [
            {"name": name, "match": {"path": f"/{name}/*"}, "forward": name, "strip": f"/{name}"}
            for name in ("stock", "cart")
        ]
        self.run(
            "kubectl exec -i ss-govern-0 -- sh -e",
            f"""cd /dev/shm
            echo '{json.dumps({"kind": "entry", "service": "gateway", "rules": rules})}' > shop.yaml
            ss-govern rules apply shop.yaml
            echo cart.title=basket > cart.properties
            ss-govern config publish cart.properties
            ss-govern access grant stock --calls cart --replace --no-token \\
                --grant 'default default/note-* register'
            """,
        )
        listed = self.run(deploying("kubectl apply -f stock.yaml")).split()
        assert {"stock", "cart"} <= set(listed)

    def gateway(self) -> str:
        return str(self.get("service ss-govern-gateway")["spec"]["clusterIP"])

    def call(self, gateway: str, request: str) -> str:
        """Send a request, without any retry. Return its status and body, or else the error."""
        with self.network(), closing(HTTPConnection(gateway, timeout=30)) as connection:
            try:
                connection.request(*request.split())
                response = connection.getresponse()
                return f"{response.status} {response.read().decode()}"
            except (OSError, HTTPException) as error:
                return repr(error)

    @contextmanager
    def losing_none(self, event: str, requests: tuple[str, ...] = CALLS + WRITES) -> Iterator[None]:
        """Send each request up to three times a second, and require that all of them succeed."""
        call, ended = partial(self.call, self.gateway()), threading.Event()
        wait_until(
            lambda: all(call(request).startswith("200") for request in requests * 4),
            lambda: list(map(call, requests)),
            WAIT_S,
        )

        def repeat(request: str) -> list[tuple[str, str]]:
            answers = []
            while not ended.wait(1 / 3):
                answers.append((time.strftime("%X"), call(request)))
            return answers

        with ThreadPoolExecutor(len(requests)) as threads:
            sent = {request: threads.submit(repeat, request) for request in requests}
            try:
                yield
            finally:
                ended.set()
        counts = {request: len(future.result()) for request, future in sent.items()}
        failed = [
            f"{at} {request}: {answer:.200}"
            for request, future in sent.items()
            for at, answer in future.result()
            if not answer.startswith("200")
        ]
        print(f"\n{event}: {len(failed)} failed of {counts}", flush=True)
        assert all(counts.values())
        assert not failed, "\n".join(sorted(failed))
