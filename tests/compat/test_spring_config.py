"""The Spring Cloud Config port, judged by the original Config Server and by its real clients."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.pages import ROOT
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.spring_config import BUILT, RELEASES
from support.forked import run_forked
from support.ports import free_port
from support.waiting import wait_until

from ssgovern.server.service.access import new_token

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="the Config Server is not built"),
    pytest.mark.timeout(900),
]

_REPOSITORY = Path(__file__).parent / "spring_config/repository"
_PORT = free_port()
_OURS = f"http://127.0.0.1:{_PORT}"
_KEY = "encrypt.key=only-for-this-test"
_FILE = re.compile(r"[\w-]+\.(?:ya?ml|properties)")
_APPLICATIONS = ("orders", "stock", "pay", "unknown", "application", "orders,stock", "stock,orders")
_PROFILES = (
    *("default", "prod", "eu", "prod,eu", "eu,prod", "cloud", "cloud,us", "us,prod", "test"),
    *("2024", "default,prod", "prod,default", "prod,eu,prod"),
)


def get(url: str) -> httpx.Response:
    return httpx.get(url, trust_env=False, timeout=120.0)


def started(program: Program) -> Program:
    def is_over() -> bool:
        return "Started " in program.said() or program.process.poll() is not None

    wait_until(is_over, program.said, START_S)
    assert program.process.poll() is None, program.said()
    return program


@pytest.fixture(scope="module")
def spring() -> Iterator[SpringSite]:
    with spring_site("--spring-config-port", str(_PORT)) as found:
        found.site.run(f"config import {_REPOSITORY} -n shop-prod")
        yield found


@pytest.fixture(scope="module")
def original(spring: SpringSite) -> str:
    """Return the URL of a Config Server that serves the same files."""
    server = spring.spring(
        ["-cp", f"{BUILT}/server/classes:{BUILT}/server/lib/*", "original.ConfigServer"],
        "spring.profiles.active=native",
        _KEY,
        f"spring.cloud.config.server.native.search-locations=file:{_REPOSITORY}/",
    )
    return f"http://127.0.0.1:{started(server).port}"


def client(spring: SpringSite, release: str, *settings: str, having: str = "") -> Program:
    """Start an application, with `starter` or `bootstrap` if `having` names them."""
    jars = sorted((BUILT / release / "lib").iterdir())
    jars = [jar for jar in jars if "starter-bootstrap" not in jar.name or "bootstrap" in having]
    jars += (ROOT / "java/target").glob("ss-govern-*.jar") if "starter" in having else []
    path = ":".join(map(str, [BUILT / release / "classes", *jars]))
    quiet = "spring.cloud.inetutils.ignored-interfaces=.*"
    return started(spring.spring(["-cp", path, "probe.Settings"], quiet, *settings))


def sources(url: str) -> list[tuple[str, dict[str, str]]]:
    """Return each source's file and properties. Values are JSON, so that 1 and true differ."""
    response = get(url)
    assert response.status_code == 200, response.text
    found: list[dict[str, Any]] = response.json()["propertySources"]
    return [
        (_FILE.findall(source["name"])[0], {k: json.dumps(v) for k, v in source["source"].items()})
        for source in found
        if "config.client.watch" not in source["source"]
    ]


@pytest.mark.parametrize("application", _APPLICATIONS)
def test_the_sources_are_those_of_the_original(original: str, application: str) -> None:
    """The same files give the same documents in the same order, with the same keys and values."""
    for profiles in _PROFILES:
        path = f"{application}/{profiles}"
        assert (wanted := sources(f"{original}/{path}"))
        assert sources(f"{_OURS}/ns/shop-prod/{path}") == wanted, path


def test_both_refuse_a_profile_that_includes_another(original: str) -> None:
    """Spring forbids that, so neither server guesses what it means."""
    for url in (original, f"{_OURS}/ns/shop-prod"):
        assert get(f"{url}/late/prod").status_code == 500


def test_an_application_gets_the_same_properties(spring: SpringSite, original: str) -> None:
    """This includes the rank of each source against the application's own file for a profile."""
    (local := spring.site.path / "local").mkdir(exist_ok=True)
    (local / "application-prod.yml").write_text("shop: {local: own file, profile: own file}\n")
    found = []
    for url in (original, f"{_OURS}/ns/shop-prod"):
        (local / "application.properties").write_text(
            f"spring.application.name=orders\nspring.config.import=configserver:{url}\n"
        )
        settings = f"spring.config.location=file:{local}/", "spring.profiles.active=cloud"
        with spring.programs_of_a_test():
            program = client(spring, "boot3", *settings)
            found.append(get(f"http://127.0.0.1:{program.port}/shop").json())
    assert found[0]["shop.source"] == "orders-prod.yml"
    assert found[1] == found[0]


@pytest.mark.parametrize(
    ("release", "having"),
    [*((release, "starter") for release in RELEASES), ("boot2", "starter bootstrap")],
)
def test_the_starter_refreshes_the_application(
    spring: SpringSite, release: str, having: str
) -> None:
    """Changed, new and deleted items take effect, and `--wait` reports what really happened."""
    name = f"{release}{len(having)}"

    def publish(item: str, content: str, *options: str) -> Any:
        (file := spring.site.path / item).write_text(content)
        return run_forked("config", "publish", str(file), *options, env=spring.site.env)

    def title() -> str:
        return get(f"http://127.0.0.1:{program.port}/title").text

    publish(f"{name}.yml", "shop.title: first")
    settings = [f"spring.application.name={name}", "spring.profiles.active=prod"]
    settings += [f"spring.cloud.config.uri=http://127.0.0.1:{free_port()},{_OURS}"]
    settings += ["spring.config.import=configserver:"] * ("bootstrap" not in having)
    with spring.programs_of_a_test():
        program = client(spring, release, *settings, having=having)
        assert title() == "first"
        followers = f"config followers {name}.yml"
        wait_until(lambda: f"{name} (Spring" in spring.site.run(followers), program.said, START_S)

        assert "1 program has it" in publish(f"{name}.yml", "shop.title: two", "--wait=60").stdout
        assert title() == "two"
        assert not publish(f"{name}-prod.yml", "shop.title: three", "--wait=60").returncode
        assert title() == "three"
        spring.site.run(f"config delete {name}-prod.yml")
        wait_until(lambda: title() == "two", program.said, START_S)

        publish(f"{name}.yml", "{shop.title: four, pool.size: many}")
        wait_until(lambda: "refresh failed" in spring.site.run(followers), program.said, START_S)
        assert title() == "two"
        spring.restart_node("--spring-config-port", str(_PORT))
        publish(f"{name}.yml", "{shop.title: five, pool.size: 5}")
        wait_until(lambda: title() == "five", program.said, START_S)
        wait_until(lambda: "failed" not in spring.site.run(followers), program.said, START_S)

        # Regression: Spring Cloud 2025.1 erased a value that code had set.
        assert get(f"http://127.0.0.1:{program.port}/owner").text == "code"
        publish(f"{name}.yml", "shop.title: six")
        wait_until(lambda: "removal of pool.size" in spring.site.run(followers), str, START_S)


def test_a_client_with_the_documented_role_and_key(original: str) -> None:
    """Under access control, it loads and refreshes, and decrypts what Config Server encrypted."""
    admin, port = new_token(lambda count: b"\x07" * count), free_port()
    plain = {"content-type": "text/plain"}
    cipher = httpx.post(f"{original}/encrypt", content="one", headers=plain, trust_env=False).text
    with spring_site() as spring:
        site = spring.site
        site.env["SS_GOVERN_TOKEN"] = admin.text
        spring.restart_node(
            *("--spring-config-port", str(port)),
            *("--access-admin-token-hash", f"{admin.id}:{admin.hash.hex()}"),
        )
        site.run("access tokens create --role admin")
        page = (ROOT / "docs/en/migrate/spring-config.md").read_text()
        for command in re.findall("^ss-govern (access .*)", page, re.MULTILINE):
            token = run_forked(*shlex.split(command), env=site.env).stdout.strip()
        (file := site.path / "orders.yml").write_text(f"shop.title: '{{cipher}}{cipher}'")
        site.run(f"config publish {file} -n prod")
        settings = (
            "spring.application.name=orders",
            f"spring.config.import=configserver:http://127.0.0.1:{port}/ns/prod/",
            f"spring.cloud.config.password={token}",
            "ssgovern.register=false",
        )
        with pytest.raises(AssertionError, match="No decryption"):
            client(spring, "boot3", *settings)
        program = client(spring, "boot3", *settings, _KEY, having="starter")
        title = f"http://127.0.0.1:{program.port}/title"
        assert get(title).text == "one"
        file.write_text(f"{file.read_text()}\nshop.other: 1")
        site.run(f"config publish {file} -n prod")
        wait_until(lambda: "properties: [shop.other]" in program.said(), program.said, 120)
        assert get(title).text == "one"
        file.write_text("shop.title: two")
        site.run(f"config publish {file} -n prod")
        wait_until(lambda: get(title).text == "two", program.said, 120)
