"""Reads items from a MySQL dump of Nacos's tables. `sql` knows the syntax."""

from __future__ import annotations

import zipfile
from collections import defaultdict
from typing import IO

from ssgovern.capabilities.configuration.content.layouts import (
    NACOS_GROUP,
    PUBLIC,
    ArchiveListing,
    Packed,
    described,
    is_blank,
)
from ssgovern.capabilities.configuration.content.saved_files import read_saved
from ssgovern.capabilities.configuration.content.sql import SqlRow, rows_in
from ssgovern.capabilities.configuration.content.zips import Unpacked, naming
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.content import check_size

_ITEMS, _TAGS, _NAMESPACES = "config_info", "config_tags_relation", "tenant_info"
_COLUMNS = {
    _ITEMS: "id data_id group_id content md5 gmt_create gmt_modified src_user src_ip app_name"
    " tenant_id c_desc c_use effect type c_schema encrypted_data_key",
    _TAGS: "id tag_name tag_type data_id group_id tenant_id nid",
    _NAMESPACES: "id kp tenant_id tenant_name tenant_desc create_source gmt_create gmt_modified",
    "config_info_beta": "id data_id group_id app_name content beta_ips md5 gmt_create gmt_modified"
    " src_user src_ip tenant_id encrypted_data_key",
    "config_info_gray": "id data_id group_id content md5 src_user src_ip gmt_create gmt_modified"
    " app_name tenant_id gray_name gray_rule encrypted_data_key",
}


def is_dump(file: IO[bytes], name: str) -> bool:
    """Whether to read a file as a dump. A damaged zip file is none."""
    start = file.read(2)
    return not (start == b"PK" or zipfile.is_zipfile(file) or name.lower().endswith(".zip"))


class Dump:
    """The items of one of Nacos's namespaces, offered as an `Archive` offers its own."""

    def __init__(self, file: IO[bytes], encoding: str, tenant: str) -> None:
        """`tenant` is the id of that namespace; it may be empty if the dump has only one."""
        script, self.form = read_saved(_read(file), encoding)
        rows = list(rows_in(script, {name: columns.split() for name, columns in _COLUMNS.items()}))
        names = {
            _tenant(sql_row): sql_row.text("tenant_name")
            for sql_row in rows
            if sql_row.table == _NAMESPACES
        }
        rows = [sql_row for sql_row in rows if sql_row.table != _NAMESPACES]
        self.tenant = _chosen(
            sorted({_tenant(sql_row) for sql_row in rows if sql_row.table == _ITEMS}), names, tenant
        )
        self.listing = ArchiveListing()
        self._contents: dict[str, bytes] = {}
        tags = defaultdict[tuple[str, str], list[str]](list)
        for row in (sql_row for sql_row in rows if sql_row.table == _TAGS):
            tags[_tenant(row), _path(row)].append(row.text("tag_name"))
        for row in (sql_row for sql_row in rows if sql_row.table != _TAGS):
            if _tenant(row) != self.tenant:
                self.listing.leave_out(_tenant(row), "tenant")
            elif row.table != _ITEMS:
                self.listing.leave_out(_path(row), "trial")
            elif row.text("encrypted_data_key") and row.text("data_id").startswith("cipher-"):
                self.listing.leave_out(_path(row), "encrypted")
            else:
                self._add(row, tags[self.tenant, _path(row)])

    def _add(self, row: SqlRow, tags: list[str]) -> None:
        if not {"data_id", "content"} <= row.values.keys():
            raise InvalidArgumentError(
                f"line {row.line}: the row lacks data_id or content", field="FILE"
            )
        # Nacos's clients that ask for its default group read ours.
        group = DEFAULT_GROUP if _group(row) == NACOS_GROUP else _group(row)
        about = {"group": group, "dataId": row.text("data_id"), "type": row.text("type")}
        about |= {"desc": row.text("c_desc"), "configTags": ",".join(tags)}
        about["appName"] = row.text("app_name")
        path, content = _path(row), row.text("content").encode()
        if path not in self._contents:
            self.listing.items.append(described(path, about))
        # Nacos 3 keeps each item of its default namespace under both spellings of the tenant.
        if self._contents.setdefault(path, content) != content:
            raise InvalidArgumentError(
                f"line {row.line}: an earlier row has {path} with another content: delete one",
                field="FILE",
            )

    def unpack(self, item: Packed, *, secret: bool = False) -> Unpacked | None:
        """Return an item, or note it as left out and return None. Errors name the item."""
        content = self._contents[item.path]
        if is_blank(content) or (item.name.startswith("cipher-") and not secret):
            self.listing.leave_out(item.path, "empty" if is_blank(content) else "cipher")
            return None
        with naming(item.path):
            check_size(content)
        return Unpacked(item.group, item.name, item.type, item.description, item.labels, content)


def _read(file: IO[bytes]) -> bytes:
    if file.seek(0, 2) > (most := limits.CONFIG_DUMP_BYTES_MAX):
        raise LimitExceededError(
            f"the dump exceeds {most >> 20} MiB: dump only the table {_ITEMS}", limit=most
        )
    file.seek(0)
    if (raw := file.read()).startswith(b"\x1f\x8b"):
        raise InvalidArgumentError("the file is compressed: unpack it with gunzip", field="FILE")
    return raw


def _chosen(tenants: list[str], names: dict[str, str], asked: str) -> str:
    if not tenants:
        raise InvalidArgumentError(
            f"this is not a zip file, nor a MySQL dump with rows of the table {_ITEMS}",
            field="FILE",
        )
    if asked in tenants or (not asked and len(tenants) == 1):
        return asked or tenants[0]
    listed = ", ".join(
        f"{tenant} ({names[tenant]})" if names.get(tenant, tenant) != tenant else tenant
        for tenant in tenants
    )
    raise InvalidArgumentError(
        f"the dump has items of Nacos's namespaces {listed}: choose one with --tenant",
        field="tenant",
    )


def _tenant(row: SqlRow) -> str:
    return row.text("tenant_id") or PUBLIC


def _group(row: SqlRow) -> str:
    return row.text("group_id") or NACOS_GROUP


def _path(row: SqlRow) -> str:
    return f"{_group(row)}/{row.text('data_id')}"
