"""The output of `access grant --kubernetes`: a Secret, and the lines with which a pod uses it."""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path
from typing import NamedTuple

from ssgovern.cli.options import Target
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.client.connections.tls import Tls

_NAME = re.compile(r"(?=.{1,253}\Z)[a-z0-9]+(?:(?:-+|\.)[a-z0-9]+)*")
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
_MOUNT = "/etc/ss-govern"
_CACHE = "/var/cache/ss-govern"
"""A volume, so that a container that restarts while the nodes are down still has its cache."""


class PodSecret(NamedTuple):
    """What a pod needs beside a token, to connect as this command does."""

    name: str
    files: dict[str, bytes]
    variables: dict[str, str]
    namespace: str

    @classmethod
    def of(cls, name: str, target: Target) -> PodSecret:
        """Raises InvalidArgumentError, so call it before a token is created."""
        if not _NAME.fullmatch(name):
            raise InvalidArgumentError(
                f"{name!r:.80} cannot name a Secret: give --kubernetes a name of small letters,"
                " digits and hyphens, such as cart-ss-govern"
            )
        files = {}
        variables = {"SS_GOVERN_SERVER": target.server, "SS_GOVERN_TOKEN_FILE": f"{_MOUNT}/token"}
        if isinstance(target.tls, Tls) and target.tls.ca:
            # The file may hold a private key too, which must not reach the application.
            certificates = _CERTIFICATE.findall(Path(target.tls.ca).read_bytes())
            files["ca.crt"] = b"\n".join([*certificates, b""])
            variables["SS_GOVERN_TLS_CA"] = f"{_MOUNT}/ca.crt"
        elif target.tls:
            variables["SS_GOVERN_TLS"] = "1"
        variables["SS_GOVERN_CACHE_DIR"] = _CACHE
        return cls(name, files, variables, target.namespace)

    def manifest(self, token: str) -> dict[str, object]:
        """Return the Secret. It names no namespace, so that `kubectl` chooses one."""
        files = {"token": token.encode(), **self.files}
        return {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": self.name},
            "data": {key: base64.b64encode(value).decode() for key, value in files.items()},
        }

    def pod_lines(self) -> list[str]:
        """Return the YAML for a Deployment's pods."""
        reminder = (
            f'# The program must name its namespace: namespace="{self.namespace}" in Python, or'
            f" ssgovern.namespace={self.namespace} in Spring."
        )
        return [
            *([] if self.namespace == DEFAULT_NAMESPACE else [reminder]),
            "# Add to the container. The pod must be able to reach these addresses:",
            "env:",
            *(f"  - {{name: {k}, value: {json.dumps(v)}}}" for k, v in self.variables.items()),
            (
                f"volumeMounts: [{{name: ss-govern, mountPath: {_MOUNT}}},"
                f" {{name: ss-govern-cache, mountPath: {_CACHE}}}]"
            ),
            "# Add to the pod:",
            (
                f'volumes: [{{name: ss-govern, secret: {{secretName: "{self.name}"}}}},'
                " {name: ss-govern-cache, emptyDir: {}}]"
            ),
        ]
