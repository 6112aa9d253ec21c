"""The pages of traffic rules in the console."""

from __future__ import annotations

from ssgovern.api.http.console.extensions import ConsoleExtension
from ssgovern.capabilities.configuration import limits as config_limits
from ssgovern.capabilities.rules.console.texts import TEXTS

CONSOLE = ConsoleExtension(
    "rules",
    pages=f"{__name__}.routes:add",
    texts=TEXTS,
    package=__name__,
    template_globals=f"{__name__}.routes:template_globals",
    form_bytes_max=config_limits.HTTP_CONFIG_BODY_BYTES_MAX,
)
