"""The build hooks: the README for a package index, the console's editor, the compiled hot path.

`SS_GOVERN_PURE_PYTHON=1` builds a wheel for all platforms instead. `WHEEL_PLATFORM` names the
platform that `CC` compiles for, and makes a failure to compile an error.
"""

from __future__ import annotations

import os
import re
import runpy
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

_RELATIVE_LINK = re.compile(r"(!?)\[([^]]*)]\((?![a-z]+:|#)([^)]+)\)")


def for_an_index(readme: str, source_url: str, version: str) -> str:
    """Point relative links into the repository at the version's tag, or without one remove them."""

    def replace(link: re.Match[str]) -> str:
        mark, text, path = link.groups()
        if not source_url:
            return "" if mark else text
        return f"{mark}[{text}]({source_url}/{'raw' if mark else 'blob'}/v{version}/{path})"

    return _RELATIVE_LINK.sub(replace, readme)


class Readme(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        # A source package has the text already.
        if "readme" not in metadata:
            readme = Path(self.root, "README.md").read_text("utf-8")
            source_url = os.environ.get("SOURCE_URL", "").rstrip("/")
            text = for_an_index(readme, source_url, metadata["version"])
            metadata["readme"] = {"content-type": "text/markdown", "text": text}


class BuiltFiles(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = tempfile.TemporaryDirectory()
        editor = runpy.run_path(str(Path(self.root, "scripts/fetch_editor.py")))
        try:
            editor["fetch"]()
        except editor["CannotFetchError"] as error:
            print(editor["notice"](error), file=sys.stderr)
        build = runpy.run_path(str(Path(self.root, "scripts/build_compiled.py")))
        platform = os.environ.get("WHEEL_PLATFORM", "")
        if build["is_pure_wanted"](os.environ) and not platform:
            return
        binary = Path(self._scratch.name, build["IN_PLACE"].name)
        try:
            if version == "editable":
                build["build_in_place"]()
                return
            build["compile_module"](binary)
        except build["CannotCompileError"] as error:
            if platform:
                raise
            print(build["notice"](error), file=sys.stderr)
            return
        platform = platform or sysconfig.get_platform().replace("-", "_").replace(".", "_")
        build_data["force_include"][str(binary)] = f"ssgovern/compiled/{binary.name}"
        build_data["pure_python"] = False
        # The module uses the stable ABI, so the wheel serves Python 3.15 and all later versions.
        build_data["tag"] = f"cp315-abi3-{platform}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._scratch.cleanup()
