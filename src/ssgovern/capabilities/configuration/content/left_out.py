"""What an import, export or copy leaves out or remarks on, for the commands and the console."""

from __future__ import annotations

from typing import NamedTuple

REASONS = {
    "empty": "the file is empty",
    "system": "added by an operating system",
    "hidden": "a hidden file or a backup",
    "link": "a symbolic link",
    "outside": "outside the imported folder",
    "no_file": "the metadata lists it, but the archive has no such file",
    "not_apollo": "not named APPLICATION+CLUSTER+NAMESPACE",
    "environment": "another environment",
    "cipher": "Nacos exports it decrypted; ss-govern config import --secret 'cipher-*' imports it",
    "encrypted": "Nacos stores it encrypted; export it in the Nacos console",
    "tenant": "another namespace of Nacos; --tenant chooses it",
    "secret": "secret; ss-govern config copy copies secrets",
    "no_right": "secret; reading it requires the right config-read-secret",
    "trial": "its version on trial; the present version is included",
    "name": "its name cannot be a path in a zip file",
    "gone": "it has been deleted",
    "no_match": "it does not contain the text; upper and lower case count",
    "not_replaced": "secret; edit it by itself",
    # Remarks on what is imported.
    "folder": "this folder is read as the top of the archive",
    "linked": "holds only the keys that override another application's public namespace",
    "nacos_group": "imported into the group default, where Nacos clients read it",
    "nacos_namespace": (
        "Nacos clients that ask for this namespace read the one that the setting nacos.namespace"
        " names, normally default; for them, import into that namespace"
    ),
    "nacos_merged": "the archive also has DEFAULT_GROUP; the two groups become one",
    "as_text": "its syntax is invalid, so it is imported as text",
}


class TransferNote(NamedTuple):
    """A file or item, and a key of `REASONS`."""

    name: str
    kind: str

    @property
    def reason(self) -> str:
        """The reason in English."""
        return REASONS[self.kind]
