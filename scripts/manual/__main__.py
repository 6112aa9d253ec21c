"""Build the site in both languages, and fail if a link is broken."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from manual import python_api
from manual.checking import faults_of
from manual.pages import CHINESE, ENGLISH, ROOT, Language, Tree
from manual.searching import SEPARATOR, add_index_entries
from ssgovern.version import __version__

_SITE = ROOT / "site"
_FEATURES = (
    *("navigation.tabs", "navigation.indexes", "navigation.footer", "navigation.prune"),
    *("content.code.copy", "search.highlight"),
)
_PYTHON_OPTIONS = {
    "show_root_heading": True,
    "show_root_full_path": False,
    "show_source": False,
    "show_bases": False,
    "show_if_no_docstring": True,
    "separate_signature": True,
    "show_signature_annotations": True,
    "inherited_members": True,
    "members_order": "source",
    "show_attribute_values": False,
    "extensions": ["unpack_typeddict"],
    "filters": ["!^_"],
    "docstring_style": None,
}


def _toml(value: object) -> str:
    if isinstance(value, dict):
        pairs = (f"{json.dumps(k)} = {_toml(v)}" for k, v in value.items() if v is not None)
        return f"{{{', '.join(pairs)}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_toml, value))}]"
    return json.dumps(value, ensure_ascii=False)


def _project(tree: Tree) -> dict[str, object]:
    schemes = {"light": "default", "dark": "slate"}
    return {
        "site_name": "ss-govern",
        "copyright": f"ss-govern {__version__}, Apache License 2.0",
        "nav": tree.navigation,
        "use_directory_urls": False,
        "extra": {"generator": False},
        "theme": {
            "language": tree.language.code,
            "font": False,
            "features": _FEATURES,
            "palette": [
                {"media": f"(prefers-color-scheme: {name})", "scheme": scheme}
                for name, scheme in schemes.items()
            ],
        },
        "markdown_extensions": {
            "tables": {},
            "pymdownx.highlight": {},
            "pymdownx.superfences": {},
            # Anchors as in the repository's own view, which keeps Chinese characters.
            "toc": {
                "permalink": True,
                "slugify": {"object": "pymdownx.slugs.slugify", "kwds": {"case": "lower"}},
            },
        },
        "plugins": {
            "search": {"separator": SEPARATOR},
            "mkdocstrings": {"handlers": {"python": {"options": _PYTHON_OPTIONS}}},
        },
    }


def _build(language: Language, generated: dict[str, str], folder: Path) -> None:
    print(f"==> site: {language.name}", flush=True)
    tree = Tree(language, generated)
    tree.write(folder / "docs")
    lines = (f"{name} = {_toml(value)}\n" for name, value in _project(tree).items())
    (folder / "zensical.toml").write_text(f"[project]\n{''.join(lines)}", "utf-8")
    subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=folder, check=True)
    add_index_entries(folder / "site", language)
    shutil.move(folder / "site", _SITE / language.folder)


def main() -> None:
    """Write site/, with the Chinese pages in site/zh/."""
    generated = python_api.pages()
    shutil.rmtree(_SITE, ignore_errors=True)
    for language in (ENGLISH, CHINESE):
        with tempfile.TemporaryDirectory() as folder:
            _build(language, generated, Path(folder))
    if faults := faults_of(_SITE):
        sys.exit("\n".join(faults))
    print("==> site: to read it, run: python3 -m http.server -b 127.0.0.1 -d site")


if __name__ == "__main__":
    main()
