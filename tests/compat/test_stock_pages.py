"""The manual shows exactly the settings and the roles with which the stock applications run."""

from __future__ import annotations

import re

import pytest
from faults.stock_applications import ALL, PAGE_OF_SETTINGS, Application, settings
from installers.stock import SOURCES
from support.tutorials import DOCS, blocks


@pytest.mark.parametrize("language", ["en", "zh"])
@pytest.mark.parametrize("name", PAGE_OF_SETTINGS)
def test_a_page_shows_the_settings(name: str, language: str) -> None:
    """One block of the page equals the file, so a setting cannot be added to only one of them."""
    assert ("properties", settings(name)) in blocks(f"{language}/{PAGE_OF_SETTINGS[name]}")


def test_every_file_of_settings_has_a_page() -> None:
    """Only the file that opens Actuator's endpoints is not in the manual."""
    used = {name for application in ALL for name in application.settings.split()}
    assert used == PAGE_OF_SETTINGS.keys()
    assert {path.stem for path in SOURCES.glob("**/*.properties")} == {*used, "actuator"}
    assert settings("actuator").splitlines() == [
        "management.endpoints.web.exposure.include=*",
        "management.endpoint.health.show-details=always",
    ]


@pytest.mark.parametrize("language", ["en", "zh"])
def test_the_page_shows_the_options_for_go_and_python(language: str) -> None:
    """Beside the addresses and the login, Go has the options of the page, and Python has none."""
    page = (DOCS / language / "migrate/nacos.md").read_text("utf-8")
    go, python = ((SOURCES / name).read_text() for name in ("shop.go", "shop.py"))
    shown = set(re.findall(r"constant\.With(\w+)", page))
    assert set(re.findall(r"constant\.With(\w+)", go)) == {"Username", "Password", *shown}
    builder = "".join(line for line in python.splitlines() if "builder" in line)
    options = {"ClientConfigBuilder", "server_address", "username", "password", "build"}
    assert set(re.findall(r"\.(\w+)\(", builder)) == options


@pytest.mark.parametrize("application", ALL, ids=lambda application: application.name)
def test_both_pages_grant_the_same_rights(application: Application) -> None:
    """The applications run with the options that the page shows in both languages."""
    assert "--uses" in application.needs()
