"""Suggests the command that a user meant: by the words of other tools, or else by its spelling."""

from __future__ import annotations

import difflib
from collections.abc import Sequence

MEANINGS = {
    "rollback revert undo": ("config restore", "rules restore", "rollout abort"),
    "cancel stop": ("rollout abort", "transactions abort", "config abandon"),
    "pause": ("rollout hold",),
    "canary deploy": ("rollout start",),
    "put set push create update": ("config publish", "rules apply"),
    "validate lint": ("rules check",),
    "versions log": ("config history", "rules history", "rollout history", "logs"),
    "reject": ("config refuse",),
    "mute": ("alarms silence",),
    "alerts": ("alarms",),
    "members": ("cluster nodes",),
    "snapshot": ("backup",),
    "instances": ("get",),
    "offline": ("drain",),
    "health": ("doctor", "cluster status"),
    "kv": ("config",),
    "ls": ("list",),
    "rm del delete remove": ("delete", "remove", "revoke", "deregister", "cluster leave"),
    "cat show get describe": ("get", "show"),
    "create add new": ("create", "add", "set", "cluster join"),
}
"""What some words may mean. A command of one word is looked for in the group where the user typed
the word, and a longer one is a whole path."""


def unknown_command(group: Sequence[str], word: str, commands: Sequence[str]) -> str:
    """Return the error for a `word` that is none of the `commands` of the group at that path."""
    prefix, meant = " ".join([*group, ""]), []
    for words, meanings in MEANINGS.items():
        for meaning in meanings if word.lower() in words.split() else ():
            if meaning in commands:
                meant.append(prefix + meaning)
            elif " " in meaning and meaning.startswith(prefix):
                meant.append(meaning)
    meant = meant or [prefix + match for match in difflib.get_close_matches(word, commands, n=1)]
    problem = f"there is no command {prefix + word!r}"
    if not meant:
        return f"{problem}; `ss-govern {prefix}--help` lists all commands"
    return f"{problem}; did you mean {' or '.join(map(repr, meant))}?"
