"""The pages of the configuration in the console."""

from __future__ import annotations

from ssgovern.api.http.console.extensions import ConsoleExtension
from ssgovern.capabilities.configuration import limits
from ssgovern.capabilities.configuration.console.texts import TEXTS

CONSOLE = ConsoleExtension(
    "config",
    pages=f"{__name__}.pages:add",
    texts=TEXTS,
    package=__name__,
    template_globals=f"{__name__}.template_globals:template_globals",
    form_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
)
