"""The roles that the documents name, so that a secured test runs with no more than a reader has."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from pathlib import Path

from support.forked import run_forked

DOCS = Path(__file__).parents[2] / "docs"


def documented_grants(page: str, role: str, **renamed: str) -> list[str]:
    """Return the grants of a page's last `access roles set ROLE`, with some words replaced."""
    found = []
    for name in (f"en/{page}.md", f"zh/{page}.md"):
        text = (DOCS / name).read_text("utf-8").replace("\\\n", "")
        words = shlex.split(re.findall(rf"access roles set {role} (.*)", text)[-1], comments=True)
        found.append(words[1::2])
    assert found[0] == found[1], "the languages name different grants"
    for old, new in renamed.items():
        found[0] = [part.replace(old, new) for part in found[0]]
    return found[0]


def documented_needs(page: str, service: str) -> list[str]:
    """Return the options of a page's `access grant SERVICE`."""
    english, chinese = (
        re.findall(rf"access grant {service} ([^)\n]*)", text.replace("\\\n", ""))
        for text in (
            (DOCS / language / f"{page}.md").read_text("utf-8") for language in ("en", "zh")
        )
    )
    assert english == chinese, "the languages name different options"
    [options] = english
    return shlex.split(options)


def granted_token(admin: Mapping[str, str], service: str, *options: str) -> str:
    """Return the token that `access grant` prints. `admin` is an environment."""
    done = run_forked("access", "grant", service, *options, env=admin)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def token_with(admin: Mapping[str, str], role: str, *grants: str) -> str:
    """Return a token of a role, which is set first if it has grants. `admin` is an environment."""
    options = [word for grant in grants for word in ("--grant", grant)]
    commands = [("roles", "set", role, *options)] if grants else []
    for words in (*commands, ("tokens", "create", "--role", role, "--json")):
        done = run_forked("access", *words, env=admin)
        assert done.returncode == 0, done.stderr
    return str(json.loads(done.stdout)["token"])
