"""Once an item is secret, no interface gives a plain reader what it held before."""

from __future__ import annotations

import json
import os
import zipfile
from itertools import count
from pathlib import Path

import httpx
import pytest
from support.forked import run_forked
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.roles import token_with
from support.waiting import wait_until

import ssgovern

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

WORD = "Hush-of-orders"


@pytest.mark.parametrize("way", ["publish", "release", "approval"])
def test_a_plain_reader_finds_the_old_password_nowhere(tmp_path: Path, way: str) -> None:
    token = json.loads(run_forked("access", "init", "-d", str(tmp_path / "data"), "--json").stdout)[
        "token"
    ]
    (keys := tmp_path / "keys").write_text("0a" * 32)
    http_port, nacos = free_port(), nacos_port()
    options = f"--http-port={http_port}", f"--nacos-port={nacos}", f"--config-keys-file={keys}"
    node = NodeProcess(tmp_path / "data", *options, "--telemetry-start=never")
    admin = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": token}

    def run(*words: object, token: str = token) -> str:
        done = run_forked(*map(str, words), env=admin | {"SS_GOVERN_TOKEN": token})
        return done.stdout + done.stderr

    def places_with_the_word(numbers: list[int]) -> set[str]:
        item = f"http://127.0.0.1:{http_port}/api/v1/namespaces/default/config/default/db.yaml"
        page = f"http://127.0.0.1:{http_port}/config/default/default/db.yaml"
        old = f"http://127.0.0.1:{nacos}/nacos/v1/cs/history?dataId=db.yaml&group=DEFAULT_GROUP"
        urls = {
            "http": f"{item}?version=1",
            "console": f"{page}?version=1",
            "nacos": f"{old}&nid=1&accessToken={reader}",
            **{f"http {n}": f"{item}/proposal?closed=true&number={n}" for n in numbers},
            **{f"console {n}": f"{page}?proposal={n}" for n in numbers},
        }
        headers = {"authorization": f"Bearer {reader}"}
        shown = {
            k: httpx.get(url, headers=headers, trust_env=False, timeout=60).text
            for k, url in urls.items()
        }
        shown["get"] = run("config", "get", "db.yaml", 1, token=reader)
        shown["diff"] = run("config", "diff", "db.yaml", 1, 2, token=reader)
        shown["proposals"] = run("config", "proposals", "db.yaml", token=reader)
        run("config", "export", export := tmp_path / f"{len(shown)}{next(files)}.zip", token=reader)
        with zipfile.ZipFile(export) as archive:
            shown["export"] = str([*map(archive.read, archive.namelist())])
        run("backup", backup := tmp_path / f"{next(files)}.ssgb")
        shown["backup"] = str(backup.read_bytes())
        return {place for place, text in shown.items() if WORD in text}

    files = count()
    node.start()
    try:
        with ssgovern.blocking.connect(node.address, token=token, timeout=60) as registry:
            items, reader = registry.configuration, token_with(admin, "config-reader")
            items.publish("other", "1")
            for version in (1, 2):
                items.publish("db.yaml", f"login: {WORD}{version}")
            approver = token_with(admin, "second", "default default/db.yaml config-approve")
            items.refuse("db.yaml", refused := items.publish("db.yaml", f"a: {WORD}").proposal)
            author = token_with(admin, "config-publisher")
            with ssgovern.blocking.connect(node.address, token=author, timeout=60) as other:
                pending = other.configuration.publish("db.yaml", f"b: {WORD}").proposal
            numbers = [refused, pending]
            assert len(places_with_the_word(numbers)) == 12
            (tmp_path / "files").mkdir()
            (file := tmp_path / "files" / "db.yaml").write_text(f"login: {WORD}3")
            if way == "approval":
                number = items.publish("db.yaml", file.read_text(), secret=True).proposal
                run("config", "approve", "db.yaml", number, token=approver)
            else:
                token_with(admin, "second", "default default/other config-approve")
                more = ["--as-release=r"] if way == "release" else []
                run("config", "apply", file.parent, "--secret=db*", *more)
            assert items.get("db.yaml").secret
            # The console shares its lists among users for a moment.
            assert all(place.startswith("console") for place in places_with_the_word(numbers))
            wait_until(lambda: not places_with_the_word(numbers))
            assert items.get("db.yaml", 1).text == f"login: {WORD}1"
            assert items.proposal("db.yaml", pending).version.text == f"b: {WORD}"
            if way == "approval":
                number = items.publish("db.yaml", f"c: {WORD}", secret=False).proposal
                assert places_with_the_word([number]) <= {"backup"}
                assert "ends the item's secrecy" in run("config", "proposals", "db.yaml")
                run("config", "approve", "db.yaml", number, token=approver)
                assert WORD in run("config", "get", "db.yaml", token=reader)
    finally:
        node.kill()
