"""Prints what a bridge does: changes on standard output, problems on standard error."""

from __future__ import annotations

import sys
from datetime import datetime

import click

from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, PutCopy
from ssgovern.cli.output import print_json, visible
from ssgovern.model import Status

_SIGNS = {"add": "+", "change": "~", "remove": "-"}
_PROBLEMS_MAX = 10_000


class BridgeProgress:
    """One line for each change. A problem is printed only once, when it begins."""

    def __init__(self, *, as_json: bool, with_time: bool, site: str = "") -> None:
        self._site = site
        """The site that all lines are about, if one process runs several bridges."""
        self._as_json = as_json
        self._with_time = with_time
        self._problems: dict[object, str] = {}
        self.changes = 0

    @property
    def problems(self) -> int:
        """The number of unresolved problems."""
        return len(self._problems)

    def unresolved(self) -> list[str]:
        """Return the texts of the unresolved problems, oldest first."""
        return list(self._problems.values())

    def by_subject(self) -> dict[object, str]:
        """Return the texts of the unresolved problems by their subjects, oldest first."""
        return dict(self._problems)

    def instance(self, target: str, change: CopyChange, why_removed: str = "") -> None:
        """Print a change to a copy."""
        copy = change.copy
        if isinstance(change, PutCopy):
            action, detail = "add" if change.previous is None else "change", _state(copy)
            if change.previous is not None and change.previous.digest == copy.digest:
                detail += "; a copy follows its original, so make changes there"
        else:
            action = "remove"
            moved = f"the instance is in {target} itself"
            detail = why_removed or (moved if change.has_moved else "its original is gone")
        fields = {"service": copy.service, "address": copy.instance.address}
        self.change(action, target, fields, detail, change.why)

    def item(self, action: str, group: str, name: str, detail: str, target: str) -> None:
        """Print a change to a configuration item."""
        self.change(action, target, {"config": f"{group}/{name}"}, detail)

    def note(self, text: str) -> None:
        """Print a sentence about the bridge itself."""
        if self._as_json:
            print_json({**self._about(), "note": text}, stream=sys.stderr)
        else:
            click.echo(self._stamped(text), err=True)

    def problem(self, subject: object, text: str) -> None:
        """Print a problem, unless an earlier problem with the same `subject` is still on record."""
        if subject not in self._problems:
            if len(self._problems) >= _PROBLEMS_MAX:
                del self._problems[next(iter(self._problems))]
            self.note(text)
        self._problems[subject] = text

    def solved(self, subject: object, text: str = "") -> None:
        """Record that the problem with `subject` is solved. Print `text` if there was a problem."""
        if self._problems.pop(subject, None) is not None and text:
            self.note(text)

    def change(
        self, action: str, target: str, fields: dict[str, str], detail: str, why: str = ""
    ) -> None:
        """Print a change to whatever `fields` names."""
        self.changes += 1
        if self._as_json:
            line = {**self._about(), "action": action, "in": target, **fields, "detail": detail}
            print_json(line | {"why": why} if why else line)
        else:
            subject = " ".join(["config"] * ("config" in fields) + [*fields.values()])
            text = f"{_SIGNS[action]} in {target}: {subject} ({detail})"
            click.echo(self._stamped(f"{text}, because {why}" if why else text))

    def _about(self) -> dict[str, str]:
        return {"site": self._site} if self._site else {}

    def _stamped(self, text: str) -> str:
        shown = visible(f"[{self._site}] {text}" if self._site else text)
        return f"{datetime.now().astimezone():%H:%M:%S} {shown}" if self._with_time else shown


def _state(copy: SideInstance) -> str:
    instance = copy.instance
    words = [
        instance.status.name.lower() if instance.status is not Status.UP else "",
        "" if instance.healthy else "unhealthy",
        "" if instance.enabled else "out of service",
    ]
    state = ", ".join(filter(None, words)) or "up"
    return state if instance.weight == 100.0 else f"{state}, weight {instance.weight:g}"
