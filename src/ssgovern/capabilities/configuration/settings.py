"""The section `[config]` of a node's configuration."""

from __future__ import annotations

import re
from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, Section

_SECRET_KEY = re.compile(r"[0-9a-f]{64}")


def secret_keys(text: str) -> str:
    """Check the encryption keys for secret items: 64 hex digits each. `#` starts a comment."""
    lines = (line.partition("#")[0] for line in text.splitlines())
    names = dict.fromkeys(" ".join(lines).replace(",", " ").lower().split())
    if text and not (names and all(map(_SECRET_KEY.fullmatch, names))):
        raise ValueError
    return " ".join(names)


class ConfigurationSettings(Section):
    """`[config]`: the configuration centre."""

    versions_kept: Annotated[
        int, Field(ge=1, le=1_000, description="number of versions kept per item")
    ] = 100
    days_kept: Annotated[
        int,
        Field(
            ge=0,
            le=3_650,
            description="also keep versions from the last N days, up to 1000 versions; 0: off",
        ),
    ] = 0
    secrets_unfit_s: Annotated[
        int,
        Field(
            ge=0,
            le=30 * 86_400,
            description="how long a node that is cut off, and so misses revoked rights, goes on"
            " serving secret items to the clients of other registries",
        ),
    ] = 3_600
    # This field is excluded from dumps and reprs, like `cluster.secret`.
    keys: Annotated[
        str,
        AfterValidator(secret_keys),
        Allowed("keys of 64 hexadecimal digits, one a line"),
        Field(
            exclude=True,
            repr=False,
            description="keys for secret items, the same on every node: the first encrypts, all"
            " decrypt; as a flag, every user of the machine can read them: better config.keys_file",
        ),
    ] = ""
    keys_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(
            description="file that holds the keys, one a line (`ss-govern config new-key` makes"
            " it); read when it changes"
        ),
    ] = ""
