"""The runner for text scenarios: a script, a separator, and the expected output.

One verb per line, one handler per verb: `put via=1 x` calls `do_put("x", via="1")`. It is
independent of the system under test.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

LINE = "----"


class Stage:
    """Runs a scenario and collects its output in `said`."""

    def __init__(self) -> None:
        self.said: list[str] = []

    def say(self, line: str) -> None:
        self.said.append(line)

    def run(self, line: str) -> None:
        """Execute one line of the script."""
        verb, *rest = line.split()
        words = [word for word in rest if "=" not in word]
        named = dict(word.split("=", 1) for word in rest if "=" in word)
        handler: Callable[..., None] | None = getattr(self, f"do_{verb}", None)
        assert handler is not None, f"no verb {verb!r}: {line}"
        self.say(f"> {line}")
        handler(*words, **named)


def scenarios(test_file: str) -> pytest.MarkDecorator:
    """Parametrize a test's `path` over the scenarios in its folder."""
    found = sorted(Path(test_file).parent.glob("*.txt"))
    assert found, f"no scenarios beside {test_file}"
    return pytest.mark.parametrize("path", found, ids=lambda path: path.stem)


def play(text: str, stage: Stage) -> str:
    """Return the scenario with the actual output below the separator."""
    script = text.split(f"\n{LINE}\n")[0].rstrip("\n").removesuffix(f"\n{LINE}")
    for line in script.splitlines():
        if line.strip() and not line.startswith("#"):
            stage.run(line.strip())
    return "\n".join([script, LINE, *stage.said]) + "\n"


def check(path: Path, stage: Stage, config: pytest.Config) -> None:
    """Run a scenario and compare its output, or update the file with `--rewrite`."""
    text = path.read_text(encoding="utf-8")
    played = play(text, stage)
    if config.getoption("--rewrite"):
        path.write_text(played, encoding="utf-8")
        return
    assert played == text, f"{path.name}: --rewrite writes what happens now"
