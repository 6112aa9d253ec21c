"""Keeps a gateway's certificates, and the key sets that its tokens are checked with, current.

This is the folder's only code that reads files or the network. Invariants: a file or an answer
that is unusable never replaces a good one; no key is logged.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

import httpx
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.model import JwtCheck, RuleSet
from ssgovern.transport.outgoing_http import send_request

_logger = logging.getLogger("ssgovern.gateway")

POLL_S = 1.0
REFRESH_S, RETRY_S, FETCH_S = 60.0, 5.0, 5.0
_BYTES_MAX = 1 << 20
_KEY_FILES = {"fullchain.pem": "privkey.pem", "cert.pem": "key.pem"}
_KEY_PARTS = {"RSA": ("n", "e"), "EC": ("x", "y"), "OKP": ("x",), "oct": ("k",)}
_ALGORITHMS = {"RSA": "[RP]S...", "EC": "ES(256|384|512)", "OKP": "EdDSA", "oct": "HS..."}
_DISCOVERY = "/.well-known/openid-configuration"


class Certificate(NamedTuple):
    """A chain and its private key, in PEM."""

    chain: bytes
    key: bytes

    def __repr__(self) -> str:
        return "<Certificate>"


class KeySet(NamedTuple):
    """The keys of an issuer as JSON, or why there are none."""

    text: str
    problem: str = ""

    def __repr__(self) -> str:
        return f"<KeySet {self.problem}>"


@dataclass(frozen=True, slots=True)
class Credentials:
    """What a gateway has beside its rules."""

    certificates: Mapping[str, Certificate] = field(default_factory=dict)
    """By file name. Clients that ask for no name, or an unknown one, get the first."""
    key_sets: Mapping[str, KeySet] = field(default_factory=dict)
    """By `source_of`."""


def source_of(check: JwtCheck) -> str:
    """Return a check's key set, its file or URL, or the URL that describes its issuer."""
    return check.jwks or check.issuer.removesuffix("/") + _DISCOVERY


def key_set_of(check: JwtCheck, credentials: Credentials) -> KeySet:
    """Return the keys of a check. Pure."""
    if (source := source_of(check)).startswith("{"):
        return _usable(source, "its key set", allows_secrets=False)
    return credentials.key_sets.get(source) or KeySet("", f"{_shown(source)} is not read yet")


def _shown(source: str) -> str:
    return re.sub(r"(?<=//)[^/]*@|\?.*", "", source)


def _usable(text: str | bytes, name: str, *, allows_secrets: bool) -> KeySet:
    """Keep the keys that Envoy can use: one bad key would make it reject every issuer's."""

    def is_usable(key: dict[str, Any]) -> bool:
        kind = key["kty"]
        return bool(
            kind in _KEY_PARTS
            and (allows_secrets or kind != "oct")
            and key.get("use", "sig") == "sig"
            and key.get("crv", "P-256") in ("P-256", "P-384", "P-521", "Ed25519")
            and ("alg" not in key or re.fullmatch(_ALGORITHMS[kind], key["alg"]))
            and all(re.fullmatch(r"[\w+/-]{2,}=*", key.get(part, "")) for part in _KEY_PARTS[kind])
        )

    try:
        keys = list(filter(is_usable, json.loads(text)["keys"]))
    except ValueError, KeyError, TypeError, RecursionError:
        return KeySet("", f'{name} is no key set of the form {{"keys": [...]}}')
    if not keys:
        return KeySet("", f"{name} has no key that can check a signature")
    return KeySet(json.dumps({"keys": sorted(keys, key=repr)}, sort_keys=True))


class CredentialWatcher:
    """Reads a folder every second, and fetches key sets every minute."""

    def __init__(
        self, directory: Path | None, on_change: Callable[[], None], cache: Path | None = None
    ) -> None:
        """Read the folder once. Raises InvalidArgumentError for an unusable certificate.

        Fetched key sets are kept in the folder `cache`, for a start while their issuer is down.
        """
        self._cache = cache
        self.current = Credentials()
        self._directory = directory
        self._on_change = on_change
        self._due_s: dict[str, float] = {}
        """The wanted key sets, each with the loop's time of its next reading."""
        self._wake = asyncio.Event()
        self._logged: dict[str, str] = {}
        certificates, problems = self._read_certificates()
        if problems:
            raise InvalidArgumentError("; ".join(problems), field="certificates")
        self.current = Credentials(certificates)

    @property
    def is_settled(self) -> bool:
        """Whether each wanted key set has been read, or has failed to be, at least once."""
        return self._due_s.keys() <= self.current.key_sets.keys()

    def want(self, rules: RuleSet) -> None:
        """Follow the key sets that these entries need, and no others."""
        sources = (source_of(entry.auth.jwt) for entry in rules.entries if entry.auth.jwt)
        self._due_s = {
            source: self._due_s.get(source, 0.0) for source in sources if not source.startswith("{")
        }
        kept = {
            name: key_set for name, key_set in self.current.key_sets.items() if name in self._due_s
        }
        self.current = replace(self.current, key_sets=kept)
        self._wake.set()

    async def run(self) -> None:
        """Call `on_change` after each change of `current`, until cancelled."""
        loop = asyncio.get_running_loop()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._wake.clear()
                for source, due_s in self._due_s.items():
                    if due_s <= loop.time():
                        self._due_s[source] = float("inf")
                        tasks.create_task(self._refresh(source))
                certificates, problems = await loop.run_in_executor(None, self._read_certificates)
                self._log("certificates", "; ".join(problems))
                # Without any certificate, the port would close.
                self._set(certificates=certificates or self.current.certificates)
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._wake.wait()

    def _set(self, **changes: Any) -> None:
        if (changed := replace(self.current, **changes)) != self.current:
            self.current = changed
            self._on_change()

    def _log(self, subject: str, problem: str) -> None:
        if problem and self._logged.get(subject) != problem:
            _logger.warning("%s; what was read before stays in use", problem)
        self._logged[subject] = problem

    async def _refresh(self, source: str) -> None:
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(FETCH_S):
                found = await loop.run_in_executor(None, self._read_key_set, source)
        except (OSError, ValueError, httpx.TransportError) as error:
            reason = getattr(error, "strerror", "") or str(error) or "no answer in time"
            found = KeySet("", f"cannot read {_shown(source)}: {_shown(reason):.200}")
        stored = await loop.run_in_executor(None, self._through_cache, source, found)
        if source not in self._due_s:
            return
        pause_s = POLL_S if source.startswith("file:") else REFRESH_S if found.text else RETRY_S
        self._due_s[source] = loop.time() + pause_s
        known = self.current.key_sets
        usable = next(
            (key_set for key_set in (found, known.get(source), stored) if key_set and key_set.text),
            None,
        )
        self._log(source, found.problem if usable else "")
        self._set(key_sets={**known, source: usable or found})

    def _through_cache(self, source: str, found: KeySet) -> KeySet | None:
        """Store a fetched key set, and return the one that was stored before."""
        if self._cache is None or source.startswith("file:"):
            return None
        path, stored = self._cache / sha256(source.encode()).hexdigest(), None
        try:
            with suppress(FileNotFoundError):
                stored = _usable(_read(path), path.name, allows_secrets=False)
            if found.text and found != stored:
                self._cache.mkdir(exist_ok=True)
                (new := path.with_suffix(".new")).write_text(found.text, "utf-8")
                new.replace(path)
        except OSError as error:
            self._log("cache", f"cannot keep key sets in {self._cache}: {error.strerror}")
        return stored

    def _read_key_set(self, source: str) -> KeySet:
        if source.startswith("file:"):
            if self._directory is None:
                return KeySet("", f"{source} needs a gateway that is started with --certificates")
            text = _read(self._directory / source.removeprefix("file:"))
            return _usable(text, source, allows_secrets=True)
        text = _fetch(source)
        if source.endswith(_DISCOVERY):
            described = json.loads(text)
            url = described.get("jwks_uri") if isinstance(described, dict) else None
            if not (isinstance(url, str) and url.startswith(("https://", source[:7]))):
                raise ValueError("it names no jwks_uri that is as secure as itself")
            text = _fetch(url)
        return _usable(text, _shown(source), allows_secrets=False)

    def _read_certificates(self) -> tuple[dict[str, Certificate], list[str]]:
        if self._directory is None:
            return {}, []
        known, found, problems = self.current.certificates, {}, []
        try:
            pairs = list(_pairs(self._directory))
        except OSError as error:
            return dict(known), [f"cannot read {self._directory}: {error.strerror}"]
        for chain, key in pairs:
            name = str(chain.relative_to(self._directory))
            try:
                if _is_for_servers(chain):
                    found[name] = _certificate(chain, key, known.get(name))
            except OSError as error:
                problems.append(f"{chain} and {key.name} are no usable pair: {error.strerror}")
                found |= {name: known[name]} if name in known else {}
        return found, problems


def _pairs(directory: Path) -> Iterator[tuple[Path, Path]]:
    """Yield each chain with its key, as people, certbot, mkcert and Kubernetes lay them out."""
    inner = sorted(
        path for path in directory.iterdir() if path.is_dir() and not path.name.startswith(".")
    )
    for folder in (directory, *inner):
        chains: dict[Path, Path] = {}
        # If two chains have the same key, `fullchain` is the one with the intermediates.
        for chain in sorted(
            folder.iterdir(), key=lambda path: (path.stem == "fullchain", path.name)
        ):
            names = _KEY_FILES.get(chain.name, ""), f"{chain.stem}.key", f"{chain.stem}-key.pem"
            key = next((folder / name for name in names if (folder / name).is_file()), None)
            if key is not None and chain.suffix in (".crt", ".pem", ".cer"):
                chains[key] = chain
        yield from ((chain, key) for key, chain in chains.items())


def _is_for_servers(chain: Path) -> bool:
    """Return False for the certificate of a CA or of a client, which may be in the same folder."""
    try:
        extensions = x509.load_pem_x509_certificate(_read(chain)).extensions
    except ValueError:
        raise OSError(0, "the first is no certificate in PEM") from None
    values = {type(extension.value): extension.value for extension in extensions}
    uses, purposes = values.get(x509.KeyUsage), values.get(x509.ExtendedKeyUsage)
    if purposes is not None and ExtendedKeyUsageOID.SERVER_AUTH not in purposes:
        return False
    return x509.SubjectAlternativeName in values or not (uses and uses.key_cert_sign)


def _certificate(chain: Path, key: Path, known: Certificate | None) -> Certificate:
    """Read a pair. Raises OSError unless its halves belong together, as during a renewal."""
    while (found := Certificate(_read(chain), _read(key))) != known:
        # With a password, OpenSSL does not prompt for that of an encrypted key.
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(chain, key, password="")
        known = found
    return found


def _read(path: Path) -> bytes:
    with path.open("rb") as opened:
        return opened.read(_BYTES_MAX)


def _fetch(url: str) -> bytes:
    headers = {"user-agent": "ss-govern", "accept": "application/json"}
    tls = ssl.create_default_context()
    reply = send_request(url, headers, tls=tls, timeout_s=FETCH_S, bytes_max=_BYTES_MAX)
    if reply.status != 200:
        raise ValueError(f"status {reply.status}")
    return reply.body
