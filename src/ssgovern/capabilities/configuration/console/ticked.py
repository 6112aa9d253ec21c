"""The items ticked in the list, which config.js sends in the form field `ticked`."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import unquote

from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.sdk.configuration import limits
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.wire.pb import configuration_pb2 as pb

Versions = dict[ServiceKey, pb.ConfigVersion]


async def read_ticked(
    call: ConsoleCall, stored: ItemsFor, form: Mapping[str, str]
) -> tuple[Versions, list[ServiceKey], list[TransferNote]]:
    """Return the ticked items' present versions, those with a trial, and notes on deleted ones.

    Secret versions have no content.
    """
    paths = [part.split("/") for part in sorted(set(form.get("ticked", "").split()))]
    if not paths or any(len(path) != len(ServiceKey._fields) for path in paths):
        raise InvalidArgumentError(call.renderer.say("ticked_none"), field="ticked")
    versions: Versions = {}
    on_trial: list[ServiceKey] = []
    gone: list[TransferNote] = []
    size_bytes, most = 0, limits.CONFIG_CONSOLE_ZIP_FILES_MAX
    for key in (valid_key(*map(unquote, path)) for path in paths):
        if len(paths) > most or size_bytes > limits.CONFIG_CONSOLE_ZIP_BYTES_MAX:
            raise LimitExceededError(call.renderer.say("ticked_too_many", n=most), limit=most)
        try:
            found = await stored.read(key)
        except NotFoundError:
            gone.append(TransferNote("/".join(key), "gone"))
            continue
        [versions[key]] = found.versions
        size_bytes += versions[key].size_bytes
        if found.trial:
            on_trial.append(key)
    return versions, on_trial, gone
