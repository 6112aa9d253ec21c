"""The file of CAs with which Envoy verifies the servers that it forwards to."""

from __future__ import annotations

import hashlib
import os
import ssl
from contextlib import suppress
from pathlib import Path

import httpx
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from ssgovern.errors import ConfigError
from ssgovern.gateway.envoy.directory import AgentDirectory

_HASHED_NAME = f"{'[0-9a-f]' * 8}.[0-9]*"
"""The files of a folder that OpenSSL trusts, as `openssl rehash` names them."""


def write_trust(directory: AgentDirectory, own: Path | None) -> str:
    """Write the system's CAs and those in the file `own`, and return the path.

    Raises ConfigError.
    """
    context = ssl.create_default_context()
    # OpenSSL reads the system's folder only during a handshake, so Python does not list its CAs.
    defaults = ssl.get_default_verify_paths()
    folders = os.environ.get(defaults.openssl_capath_env, defaults.openssl_capath)
    for folder in filter(None, folders.split(os.pathsep)):
        for file in Path(folder).glob(_HASHED_NAME):
            # OpenSSL also skips a dangling link, or a file that is no certificate.
            with suppress(OSError):
                context.load_verify_locations(file)
    if not context.get_ca_certs():
        # Python on macOS, or in a bare image, finds none of the system's.
        context = httpx.create_ssl_context(trust_env=False)
    trusted = context.get_ca_certs(binary_form=True)
    text = "".join(map(ssl.DER_cert_to_PEM_cert, sorted(trusted))) + (_read(own) if own else "")
    # Envoy reads the file again only if its name changes.
    path = directory.path / f"trust-{hashlib.sha256(text.encode()).hexdigest()[:8]}.pem"
    if not path.exists():
        (new := path.with_suffix(".new")).write_text(text, "ascii")
        new.replace(path)
    return str(path)


def _read(path: Path) -> str:
    """Return only the certificates of a file, which may hold a private key too."""
    try:
        found = x509.load_pem_x509_certificates(path.read_bytes())
    except OSError as error:
        raise ConfigError(f"--upstream-ca {path}: {error.strerror}") from None
    except ValueError:
        raise ConfigError(f"--upstream-ca {path} holds no certificate in PEM") from None
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in found)
