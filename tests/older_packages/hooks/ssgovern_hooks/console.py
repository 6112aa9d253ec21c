"""A menu entry in the console."""

from ssgovern.api.http.console.extensions import ConsoleExtension

CONSOLE = ConsoleExtension(
    "hooks",
    "ssgovern_hooks.components:add_pages",
    {"hooks": ("Older hooks", "旧钩子")},
    "ssgovern_hooks",
    "ssgovern_hooks.components:template_globals",
)
