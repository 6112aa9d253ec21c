"""Views of clients and users: sessions, subscribers, the audit log and access control.

Only renders; the caller fetches the data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import LogPosition
from ssgovern.sdk.client.admin.access import TokenUses
from ssgovern.sdk.client.admin.audit import AuditPage
from ssgovern.sdk.client.admin.audit_wording import LINE, changes_in_words, shown_changes
from ssgovern.sdk.client.admin.observed import SessionPage
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers, Subscriber
from ssgovern.server.api.http.console.audit_text import describe
from ssgovern.server.api.http.console.event_views import EventSelection, shown_value
from ssgovern.server.api.http.console.rendering import Renderer, View, add_list, dom_id, span
from ssgovern.server.api.http.console.texts import TEXTS
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.pb import access_pb2, native_pb2

_BEHIND_S = 2.5
"""The lag above which a subscriber is shown as behind.

Subscribers report their position with heartbeats, so a lag of a second or two is normal.
"""
# --- sessions -----------------------------------------------------------------------------


def sessions(renderer: Renderer, page: SessionPage | SsGovernError, names: dict[int, str]) -> View:
    """Build the view of the sessions page."""
    view = View()
    found = () if isinstance(page, SsGovernError) else page.sessions
    fault = renderer.fault(page) if isinstance(page, SsGovernError) else ""
    more = not isinstance(page, SsGovernError) and bool(page.next_after)
    view.pieces["sessions-count"] = renderer.piece("count_of", len(found), more)
    view.pieces["sessions-empty"] = renderer.piece("emptiness", "sessions", not found, fault)
    add_list(
        view,
        "sessions",
        (
            (
                dom_id("x", session.session_id),
                renderer.piece(
                    "session_row",
                    session,
                    [names.get(at.node_id, str(at.node_id)) for at in session.nodes],
                ),
            )
            for session in found
        ),
    )
    return view


# --- subscribers --------------------------------------------------------------------------


class SubscriberRow(NamedTuple):
    """One row of the subscribers table."""

    client: str
    address: str
    node: str
    applied: str
    state: str
    behind_ms: float
    is_name_guessed: bool


def subscribers(
    renderer: Renderer, found: ServiceSubscribers | SsGovernError, names: dict[int, str]
) -> str:
    """Render a service's subscribers, lagging ones first."""
    if isinstance(found, SsGovernError):
        return renderer.piece("subscribers_fault", renderer.fault(found))
    rows = [_row(subscriber, found.position, names) for subscriber in found.subscribers]
    order = ("behind", "silent", "current")
    rows.sort(key=lambda row: (order.index(row.state), row.client, row.address))
    most = limits.CONSOLE_PAGE
    silent = [names.get(node_id, str(node_id)) for node_id in found.unanswered]
    return renderer.piece("subscribers", rows[:most], max(0, len(rows) - most), silent)


def _row(
    subscriber: Subscriber, newest: LogPosition | None, names: dict[int, str]
) -> SubscriberRow:
    if not subscriber.says:
        state = "silent"
    elif subscriber.behind_s > _BEHIND_S or (subscriber.position is None and newest is not None):
        state = "behind"
    else:
        state = "current"
    return SubscriberRow(
        subscriber.client_name or subscriber.session_id[:12],
        subscriber.address,
        names.get(subscriber.node_id, str(subscriber.node_id)),
        str(subscriber.position.revision) if subscriber.position is not None else "–",
        state,
        round(subscriber.behind_s) * 1000.0,
        subscriber.is_name_guessed,
    )


# --- the audit, rights --------------------------------------------------------------------


def audit(
    renderer: Renderer,
    found: AuditPage | SsGovernError,
    names: dict[int, str],
    wanted: EventSelection,
    after: str,
) -> View:
    """Build one page of the audit log, with the entries that `wanted` selects."""
    view = View()
    fault = renderer.fault(found) if isinstance(found, SsGovernError) else ""
    page = AuditPage(()) if isinstance(found, SsGovernError) else found
    missing = ", ".join(names.get(node, str(node)) for node, _ in page.failed)
    view.pieces["audit-pager"] = renderer.piece(
        "audit_pager", wanted, after, page.next_after, missing, page.stopped_at_ms
    )
    view.pieces["audit-empty"] = renderer.piece("audit_empty", wanted, not page.entries, fault)
    add_list(
        view,
        "audit",
        (
            (
                dom_id("a", str(entry.node_id), str(entry.number)),
                renderer.piece(
                    "audit_row",
                    entry,
                    describe(renderer, entry),
                    _outcome(renderer, entry.outcome),
                    names.get(entry.node_id, str(entry.node_id)),
                    changes_in_words(
                        entry, renderer.language, renderer.field, partial(shown_value, renderer)
                    ),
                    _diff(shown_changes(entry)),
                ),
            )
            for entry in page.entries
        ),
    )
    return view


def _diff(changes: Iterable[native_pb2.AuditField]) -> list[tuple[str, str, str]]:
    """Return the changed lines of a text as (HTML element, line number, text)."""
    found = []
    for field in changes:
        if line := LINE.fullmatch(field.name):
            found += [("del", line[1], field.before)] * bool(field.before)
            found += [("ins", line[1], field.after)] * bool(field.after)
    return found


def _outcome(renderer: Renderer, outcome: str) -> str:
    key = f"outcome_{outcome}"
    return renderer.say(key) if key in TEXTS else outcome.replace("_", " ")


def access(
    renderer: Renderer,
    found: native_pb2.AccessResponse | SsGovernError,
    uses: TokenUses,
    now_ms: int,
    wanted: str,
    me: str,
    warnings: Mapping[str, str],
) -> View:
    """Build the page of users, tokens and roles, filtered by the text `wanted`."""
    view = View()
    fault = renderer.fault(found) if isinstance(found, SsGovernError) else ""
    state = access_pb2.AccessChanged() if isinstance(found, SsGovernError) else found.state
    is_off = not isinstance(found, SsGovernError) and not found.enforced
    view.pieces["access-off"] = renderer.piece("access_off", is_off, fault)
    wanted = wanted.strip().casefold()
    most = limits.CONSOLE_ROWS_MAX
    users = [user for user in state.users if wanted in user.name.casefold()]
    view.pieces["users"] = renderer.piece(
        "users", users[:most], max(0, len(users) - most), me, warnings
    )
    tokens = [
        token
        for token in state.tokens
        if wanted in f"{token.note}\n{token.id}\n{token.owner}".casefold()
    ]
    # Valid tokens first, then newest first.
    tokens.sort(key=lambda token: (_is_over(token, now_ms), -token.created_at_ms, token.id))
    shown = [(token, *_use_of(renderer, token.id, uses)) for token in tokens[:most]]
    view.pieces["tokens"] = renderer.piece("tokens", shown, max(0, len(tokens) - most), now_ms)
    roles = [role for role in state.roles if wanted in role.name.casefold()]
    view.pieces["roles"] = renderer.piece("roles", BUILT_IN.values(), roles)
    return view


def _use_of(renderer: Renderer, token_id: str, uses: TokenUses) -> tuple[str, str]:
    """Return two texts: when a token was last used, and what would happen if it were revoked."""
    use = uses.by_token.get(token_id)
    if use is None:
        known = span(uses.minutes * 60_000)
        last = renderer.say("not_used", time=known) if uses.minutes else "–"
        return last, renderer.say("revoke_idle", time=known) if uses.minutes else ""
    if use.sessions:
        sessions = renderer.say(
            "sessions_shown" if use.sessions > 1 else "session_shown", n=use.sessions
        )
        return renderer.say("used_by", sessions=sessions), renderer.say(
            "revoke_ends", sessions=sessions
        )
    ago = "< 1 min" if use.minutes_ago < 1 else span(use.minutes_ago * 60_000)
    last = renderer.say("ago", time=ago)
    return last, renderer.say("revoke_used", time=last)


def _is_over(token: access_pb2.AccessToken, now_ms: int) -> bool:
    return token.revoked or bool(token.expires_at_ms and token.expires_at_ms <= now_ms)
