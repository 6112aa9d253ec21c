"""The console's static files: scripts, styles and icons.

Invariant: a file's URL contains a hash of its content, so browsers may cache it for ever, and a
page never loads a script of another version.
"""

from __future__ import annotations

import gzip
import hashlib
from dataclasses import dataclass
from importlib import resources

from starlette.responses import Response

from ssgovern.errors import NotFoundError
from ssgovern.server.api.http.console.extensions import extensions

PATH = "/static/{hash}/{name}"

_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_KEPT = "public, max-age=31536000, immutable"


@dataclass(frozen=True, slots=True)
class Asset:
    """A static file, ready to be served."""

    address: str
    media_type: str
    body: bytes
    packed: bytes


class Assets:
    """Serves the static files, which are read and compressed only once."""

    def __init__(self) -> None:
        self._by_name: dict[str, Asset] = {}
        packages = (
            __package__,
            *(extension.package for extension in extensions() if extension.package),
        )
        folders = (resources.files(package) / "static" for package in packages)
        for file in (file for folder in folders if folder.is_dir() for file in folder.iterdir()):
            media_type = _TYPES.get("." + file.name.rpartition(".")[2])
            if media_type is None:
                continue
            body = file.read_bytes()
            digest = hashlib.sha256(body).hexdigest()[:16]
            self._by_name[file.name] = Asset(
                f"/static/{digest}/{file.name}", media_type, body, gzip.compress(body, 6, mtime=0)
            )

    def __contains__(self, name: str) -> bool:
        return name in self._by_name

    def address(self, name: str) -> str:
        """Return a file's URL."""
        return self._by_name[name].address

    def answer(self, digest: str, name: str, accept_encoding: str) -> Response:
        """Serve a file. Raises NotFoundError if the name or the hash does not match."""
        asset = self._by_name.get(name)
        if asset is None or asset.address != f"/static/{digest}/{name}":
            raise NotFoundError("no such file")
        headers = {"cache-control": _KEPT, "vary": "accept-encoding"}
        body = asset.body
        if "gzip" in accept_encoding:
            headers["content-encoding"] = "gzip"
            body = asset.packed
        return Response(body, headers=headers, media_type=asset.media_type)
