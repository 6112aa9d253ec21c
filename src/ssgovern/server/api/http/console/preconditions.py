"""Lets a form state what its user saw, for changes that have no version of their own.

The form has the hidden field `seen`. If the state has changed since, the node refuses the form, and
sheet.js shows it again with the new state.
"""

from __future__ import annotations

import hashlib

from ssgovern.errors import RevisionConflictError
from ssgovern.server.api.http.console.rendering import Renderer


def fingerprint(*shown: object) -> str:
    """Return the value of `seen`. Pass nothing secret, because the user could test guesses."""
    return hashlib.sha256(repr(shown).encode()).hexdigest()


def check_seen(renderer: Renderer, seen: str, present: str) -> None:
    """Raise RevisionConflictError if a form states another fingerprint than the present one."""
    if seen and seen != present:
        raise RevisionConflictError(renderer.say("changed_meanwhile"), field="seen")
