"""The page that compares two environments, and promotes the keys that are ticked on it.

Invariants: no value of a secret item reaches the page; exactly the reviewed change is published.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from hashlib import sha256
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.console.proposals import replacement_warnings
from ssgovern.capabilities.configuration.console.queries import forget_item
from ssgovern.capabilities.configuration.console.searches import forget_survey
from ssgovern.capabilities.configuration.content.difference import previewed_difference
from ssgovern.capabilities.configuration.environments.comparing import Pairs, Place, compare
from ssgovern.capabilities.configuration.environments.differences import (
    ItemContent,
    ItemDifference,
    differences,
)
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.capabilities.configuration.environments.promoting import promoted, promotion_comment
from ssgovern.capabilities.configuration.items_for import PUBLISH, ItemsFor
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name, valid_key
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.documents import version_from_wire
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, typed_group
from ssgovern.server.api.http.console.namespace_labels import namespace_label
from ssgovern.server.api.http.console.namespaces import ALL
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"
_FIELDS_MAX = 1_000
_SHOWN = (InvalidArgumentError, LimitExceededError, NotFoundError, RevisionConflictError)


class _Promotion(NamedTuple):
    key: ServiceKey
    present: pb.ConfigVersion
    wanted: pb.ConfigVersion
    changed: Sequence[str]
    seen: str
    """Identifies the versions and the keys from which `wanted` was made."""


def add(site: Site) -> None:
    """Add the page and its actions to a console."""
    site.on("GET", "/config/compare", partial(_page, site))
    site.on("POST", "/review/config/keys", partial(_review, site))
    site.on("POST", "/do/config/keys", partial(_publish, site))
    site.inner_pages.append(("compare_title", "/config/compare", "config-read"))


async def _page(site: Site, call: ConsoleCall) -> Response:
    stored, namespace = (
        ItemsFor.request(site, call.scope),
        (await site.namespaces.chosen(call)).name,
    )
    to, group, item, to_item = (
        call.query.get(field, "").strip() for field in ("to", "group", "item", "to_item")
    )
    group = typed_group(group.strip(ALL)) or (DEFAULT_GROUP if item else "")
    to_item, found, fault = item and (to_item or item), None, ""

    async def in_worker(pairs: Pairs) -> list[ItemDifference]:
        return await site.worker_queue.do(_ASKER, differences, pairs)

    try:
        if to:
            sides = (
                await _place(stored, namespace, group, item),
                await _place(stored, to, group, to_item),
            )
            found = await compare(*sides, in_worker, config_limits.CONFIG_CONSOLE_ZIP_BYTES_MAX)
    except _SHOWN as error:
        fault = _translated(call, error)
    values: dict[str, object] = {
        "ns": namespace,
        "to": to,
        "group": group,
        "item": item,
        "to_item": to_item,
        "namespaces": await site.namespaces.listed(call),
        "found": found,
        "fault": fault,
        "most": limits.CONSOLE_PAGE,
        "problem": partial(KeyProblem.translate, language=call.renderer.language),
        "may_publish": lambda of, name: stored.allows(PUBLISH, ServiceKey(to, of, name)),
    }
    return site.whole(call, "config_compare", "config", values)


async def _place(stored: ItemsFor, namespace: str, group: str, name: str) -> Place:
    async def read(of: str, item: str) -> ConfigVersion:
        return version_from_wire(await stored.version(ServiceKey(namespace, of, item), reveal=True))

    check_name("namespace", namespace)
    return Place(namespace, group, name, await stored.configuration(namespace), read)


async def _review(site: Site, call: ConsoleCall) -> Response:
    stored, piece = ItemsFor.request(site, call.scope), call.renderer.piece
    try:
        promotion = await _promotion(site, call, await form_of(call, _FIELDS_MAX))
        await stored.validate(promotion.key, promotion.wanted)
    except _SHOWN as error:
        return html(piece("config_alert", _translated(call, error)))
    compared = None
    if not promotion.present.secret:
        contents = promotion.present.content, promotion.wanted.content
        compared = await site.worker_queue.do(_ASKER, previewed_difference, *contents)
    warnings = await replacement_warnings(call, stored, [promotion.key])
    warnings += await stored.warnings(promotion.key, promotion.wanted)
    return html(
        piece(
            "config_promotion", promotion.key, promotion.changed, compared, warnings, promotion.seen
        )
    )


async def _publish(site: Site, call: ConsoleCall) -> Response:
    stored, form = ItemsFor.request(site, call.scope), await form_of(call, _FIELDS_MAX)
    promotion, say = await _promotion(site, call, form), call.renderer.say
    if form.get("seen") != [promotion.seen]:
        raise RevisionConflictError(say("compare_again"), command="compare")
    answer = await stored.publish(
        promotion.key, promotion.wanted, if_version=promotion.present.version
    )
    forget_item(call, promotion.key)
    forget_survey(call, stored)
    done = "did_config_publish" if answer.version.version else "did_config_propose"
    return action_response(say(done, name=promotion.key.service, n=answer.version.version))


async def _promotion(site: Site, call: ConsoleCall, form: Mapping[str, list[str]]) -> _Promotion:
    stored, keys = ItemsFor.request(site, call.scope), form.get("key", [])
    origin, key = (
        valid_key(*(form.get(name, [""])[0] for name in names))
        for names in (("ns", "group", "item"), ("to", "group", "to_item"))
    )
    stored.check(guards.PUBLISH, key)
    source, found = await stored.version(origin, reveal=True), await stored.read(key, reveal=True)
    if found.trial:
        raise RevisionConflictError(KeyProblem.ON_TRIAL(key.service), command="promote")
    [present] = found.versions
    own = ItemContent(origin.service, source.type, source.content, source.secret)
    other = ItemContent(key.service, present.type, present.content, present.secret)
    content, changed = await site.worker_queue.do(_ASKER, promoted, own, other, keys)
    place = namespace_label(origin.namespace) if origin.namespace != key.namespace else own.name
    comment = promotion_comment(
        GeneratedComment.PROMOTED_KEYS(place), changed, is_secret=present.secret
    )
    wanted = new_version(key.service, content, comment=comment)
    seen = sha256(repr((origin, source.version, present.version, changed)).encode()).hexdigest()
    return _Promotion(key, present, wanted, changed, seen)


def _translated(call: ConsoleCall, error: SsGovernError) -> str:
    own = KeyProblem.translate(error.message, call.renderer.language)
    return call.renderer.fault(error) if own == error.message else own
