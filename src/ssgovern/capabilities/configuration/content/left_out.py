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
    "not_searched": "not in a search path; pass Config Server's search-paths as --search-paths",
    "not_properties": "the Spring Cloud Config port serves only .yml, .yaml and .properties files",
    "other_application": "Config Server does not load this file for the application of its folder",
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
    "branches": (
        "only the files that are checked out are imported, without their history. If clients name"
        " a label other than main or master, check it out and import it with -g LABEL"
    ),
    "winner": (
        "Config Server prefers the later search path, but items have no folders. Remove the key"
        " from the file that should lose"
    ),
    "file_gone": (
        "its file is missing or empty, but clients still get this item; ss-govern config delete"
        " removes it"
    ),
    "renamed": "renamed, because only the application of its folder reads it",
    "cipher_value": (
        "ss-govern does not decrypt {cipher} values. Write the plain value and import the file with"
        " --secret, or give the application Config Server's encrypt.key"
    ),
    "config_import": (
        "spring.config.import is not followed, so clients of this file get an error. Remove it, and"
        " add the other file to their spring.cloud.config.name"
    ),
    "profile_include": (
        "Spring forbids spring.profiles.include in a document for a profile, so its clients get an"
        " error. Use spring.profiles.group"
    ),
    "cloud_platform": (
        "the client decides on-cloud-platform, not the server. A client that uses bootstrap.yml"
        " applies such a document everywhere"
    ),
    "not_latin": (
        "Config Server reads .properties as Latin-1 and garbles this file's other characters;"
        " clients now get them as they were written"
    ),
}


class TransferNote(NamedTuple):
    """A file or item, and a key of `REASONS`."""

    name: str
    kind: str

    @property
    def reason(self) -> str:
        """The reason in English."""
        return REASONS[self.kind]
