"""The progress of a command's long work."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from ssgovern.cli.output import is_terminal


class ProgressLine:
    """Prints progress: in place on a terminal, otherwise one line every few seconds."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._in_place = is_terminal(out)
        self._next_s = time.monotonic() + 1.0

    def show(self, text: str) -> None:
        """Print the text, unless the previous update was too recent."""
        now_s = time.monotonic()
        if now_s < self._next_s:
            return
        self._next_s = now_s + (0.1 if self._in_place else 5.0)
        self._out.write(f"\r\x1b[K{text}" if self._in_place else f"{text}\n")
        self._out.flush()

    def end(self) -> None:
        """Clear the line."""
        if self._in_place:
            self._out.write("\r\x1b[K")
            self._out.flush()

    @contextmanager
    def showing(self, text: str) -> Iterator[None]:
        """Show a text during a block, so that other output can follow it."""
        next_s = self._next_s
        self.show(text)
        try:
            yield
        finally:
            if self._next_s != next_s:
                self.end()
