"""Functions that the configuration templates call."""

from __future__ import annotations

from functools import partial
from urllib.parse import unquote, urlencode, urlsplit

from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.console.editor_texts import SCRIPT_TEXTS
from ssgovern.capabilities.configuration.console.effects import audience_size, detail_changes
from ssgovern.capabilities.configuration.content.saved_files import is_legacy
from ssgovern.capabilities.configuration.guards import APPROVE
from ssgovern.capabilities.configuration.validating.formats import title_of
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.documents import proposal_from_wire
from ssgovern.server.api.http.console.authors import CURRENT_ACCESS
from ssgovern.server.api.http.console.rendering import Renderer, part
from ssgovern.wire.pb import configuration_pb2 as pb

_NAMES_SHOWN = 5
"""Maximum number of zones, of names and of labels shown for one audience.

Kept small, because a history page may list a hundred audiences.
"""


def template_globals(renderer: Renderer) -> dict[str, object]:
    """Return the template globals by name."""
    return {
        "audience": lambda audience: audience_text(renderer, audience),
        "audience_size": partial(audience_size, renderer),
        "detail_changes": detail_changes,
        "config_url": config_url,
        "config_key": _config_key,
        "shown_comment": partial(GeneratedComment.translate, language=renderer.language),
        "item_title": title_of,
        "is_legacy_encoding": is_legacy,
        "needs_approval": _needs_approval,
        "is_editable": is_editable,
        "proposal_of": proposal_from_wire,
        "has_editor": "ace.js" in renderer.assets,
        "editor_words": {
            key: renderer.say(key, time="{time}", size="{size}") for key in SCRIPT_TEXTS
        },
    }


def config_url(key: ServiceKey) -> str:
    """Return the URL of an item's page."""
    return f"/config/{part(key.namespace)}/{part(key.group)}/{part(key.service)}"


def _config_key(url: str) -> ServiceKey:
    """Return the item whose page has this URL."""
    return ServiceKey(*map(unquote, urlsplit(url).path.split("/")[2:]))


def _needs_approval(key: ServiceKey) -> bool:
    access = CURRENT_ACCESS.get()
    return access is not None and access.is_granted(APPROVE.right, key)


def is_editable(proposal: pb.ConfigProposal) -> bool:
    """Whether the editor can continue from all that a proposal holds."""
    version = proposal.version
    is_approved = proposal.status.state == proposal.status.APPROVED
    return not (is_approved or version.secret or version.deleted or version.audience.labels)


def items_url(service: ServiceKey) -> str:
    """Return the URL of the list of a service's own items."""
    place = {"ns": service.namespace, "group": service.group, "service": service.service}
    return f"/config?{urlencode(place)}"


def audience_text(renderer: Renderer, audience: pb.ConfigAudience) -> str:
    """Describe an audience in the page's language."""
    share = audience.percent or 100
    text = renderer.say("to_all" if share == 100 else "to_share", n=share)
    labels = [f"{name}={value}" for name, value in sorted(audience.labels.items())]
    for word, names in (
        ("to_zones", audience.zones),
        ("to_names", audience.names),
        ("to_labels", labels),
    ):
        if names:
            more = len(names) - _NAMES_SHOWN
            listed = ", ".join(names[:_NAMES_SHOWN]) + (f" +{more}" if more > 0 else "")
            text += renderer.say(word, names=listed)
    return text
