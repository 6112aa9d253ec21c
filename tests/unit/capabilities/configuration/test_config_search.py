"""Paginated search in the content of items."""

from __future__ import annotations

import pytest
from support.nodes import config_of, run_world, serving

import ssgovern
from ssgovern.capabilities.configuration.content.text_search import SearchMatch, find
from ssgovern.errors import LimitExceededError
from ssgovern.sdk.configuration import limits
from ssgovern_sim.world.runtime import SimRuntime


@pytest.mark.parametrize(
    ("content", "wanted", "found"),
    [
        ("a: 1\nPool_Size: 3\n", "pool_s", SearchMatch(2, "Pool_Size: 3")),
        ("a: 1\n", "b", None),
        ("İİ\nç: Ä\n", "ä", SearchMatch(2, "ç: Ä")),
        ("a\nb\n", "a\nb", SearchMatch(1, "a")),
        ("", "a", None),
    ],
)
def test_the_first_match_is_shown(content: str, wanted: str, found: SearchMatch | None) -> None:
    assert find(content.encode(), wanted) == found


def test_of_a_long_line_its_place_is_shown() -> None:
    found = find(("x" * 10_000 + "needle" + "y" * 10_000).encode(), "NEEDLE")
    assert found is not None
    assert found.text.index("needle") == 60
    assert len(found.text) == 200


def test_items_are_found_by_what_is_in_them(monkeypatch: pytest.MonkeyPatch) -> None:
    """Search covers current versions across pages, and results show any trial version."""
    monkeypatch.setattr(limits, "CONFIG_SEARCH_BYTES_MAX", 5_000)

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
        ):
            configuration = registry.configuration
            for number in range(40):
                await configuration.publish(f"a-{number:02}.txt", f"text\nnumber {number}")
            await configuration.publish("a-07.txt", "another")
            await configuration.publish(
                "a-17.txt", "number 7", audience=ssgovern.Audience(percent=10)
            )
            found = await configuration.items("a-", search="Number 7")
            assert found == []
            found = await configuration.items(search="NUMBER 17")
            assert [(item.name, item.line, item.found) for item in found] == [
                ("a-17.txt", 2, "number 17")
            ]
            assert (found[0].version.version, found[0].trial) == (1, 2)
            assert found[0].version.content is None
            assert len(await configuration.items("a-1", search="text")) == 10
            assert [item.name for item in await configuration.items() if item.trial] == ["a-17.txt"]
            with pytest.raises(LimitExceededError, match="at most 200 characters"):
                await configuration.items(search="x" * 201)

    run_world(0, life)
