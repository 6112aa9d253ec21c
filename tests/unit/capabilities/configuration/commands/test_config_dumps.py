"""`config import` of a MySQL dump of Nacos's database."""

from __future__ import annotations

import gzip
import io
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.config_commands import Command, with_commands

import ssgovern
from ssgovern.capabilities.configuration.content.dumps import Dump
from ssgovern.errors import InvalidArgumentError

_INSERT = "INSERT INTO config_info (data_id, group_id, content) VALUES "
_DUMP = r"""
-- It's a dump; of Nacos
/*!40101 SET NAMES utf8mb4 */;
DROP TABLE IF EXISTS `config_info`;
CREATE TABLE `config_info` (
  `id` bigint(20) NOT NULL COMMENT 'id, (first', `content` longtext, `data_id` varchar(255),
  `group_id` varchar(128), `tenant_id` varchar(128) DEFAULT '', `c_desc` text, `type` text,
  `gmt_create` datetime, `encrypted_data_key` text,
  PRIMARY KEY (`id`), UNIQUE KEY `uk` (`data_id`,`group_id`)
) ENGINE=InnoDB;
LOCK TABLES `config_info` WRITE;
INSERT INTO `config_info` VALUES
(1,'# 订单\r\na: \'x;y\' # -- z\r\n','orders','DEFAULT_GROUP','','订单','yaml',now(),''),
(2,'b=2','dev.properties','shop','dev',NULL,NULL,NULL,''),
(3,'c2VjcmV0','cipher-aes-db','DEFAULT_GROUP','public',NULL,'text',NULL,'a2V5');
INSERT INTO his_config_info (data_id, content) VALUES ('old', 'INSERT INTO config_info');
INSERT INTO config_tags_relation VALUES (1,'team=a','','orders','DEFAULT_GROUP','',1);
INSERT INTO config_info_beta (data_id, group_id, content) VALUES ('orders','DEFAULT_GROUP','a: 2');
"""


def contents(raw: bytes) -> dict[str, str]:
    dump = Dump(io.BytesIO(raw), "", "")
    return {
        item.name: item.content.decode() for item in map(dump.unpack, dump.listing.items) if item
    }


def test_a_dump_is_imported_by_namespace(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Content, type, description and tags arrive, and each row that is left out is named."""
    (file := tmp_path / "nacos.sql").write_text(_DUMP)

    async def body(command: Command, configuration: ssgovern.Configuration) -> None:
        with pytest.raises(InvalidArgumentError, match="dev, public: choose one with --tenant"):
            await command("import", file)
        assert await command("import", file, "--tenant", "public") == 0
        item = await configuration.get("orders")
        assert item.content == "# 订单\r\na: 'x;y' # -- z\r\n".encode()
        assert (item.type, item.description, item.labels) == ("yaml", "订单", {"team": "a"})
        assert await configuration.groups() == ["default"]
        said = capsys.readouterr().err
        assert all(text in said for text in ("left out dev:", "stores it encrypted", "on trial"))
        assert await command("import", file, "--tenant", "dev") == 0
        assert "only with -n dev" in capsys.readouterr().err

    with_commands(body)


def test_other_groups_stay_apart(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Seata's group is kept, a repeated row is one item, and `-g` says what it merges."""
    rows = "('a', 'DEFAULT_GROUP', 'x'), ('a', 'DEFAULT_GROUP', 'x'), ('b', 'SEATA_GROUP', 'y')"
    (file := tmp_path / "nacos.sql").write_text(_INSERT + rows)

    async def body(command: Command, configuration: ssgovern.Configuration) -> None:
        assert await command("import", file) == 0
        assert sorted(await configuration.groups()) == ["SEATA_GROUP", "default"]
        assert await command("import", file, "-g", "shop") == 0
        assert "merges the groups SEATA_GROUP, default into shop" in capsys.readouterr().err

    with_commands(body)


@pytest.mark.parametrize(
    "script",
    [
        _INSERT + "('a', 'g', '名''s')",
        _INSERT + "('a', 'g', \"名's\") ON DUPLICATE KEY UPDATE content = VALUES(content);",
        _INSERT + "(N'a', 'g', _utf8mb4 '名' '\\'s'); # done",
        _INSERT + "('a', 'g', 0xE5908D2773);",
        "delete from config_info;" + _INSERT + "('a', 'g', '名''s');",
        "replace into `ry-config`.`CONFIG_INFO`(`content`,`data_id`) value('名\\'s','a');",
        "INSERT IGNORE INTO config_info VALUES (1,'a','g','名''s'" + ",NULL" * 12 + ");",
        "INSERT IGNORE INTO config_info VALUES (1,'a','g','名''s'" + ",NULL" * 13 + ");",
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "gbk"])
def test_each_tools_spelling_gives_the_same_item(script: str, encoding: str) -> None:
    """These are the forms of mysqldump, Navicat, DBeaver and scripts written by hand."""
    assert contents(f"-- 配置\r\n{script}".encode(encoding)) == {"a": "名's"}


@given(st.text(st.characters(codec="utf-8")))
def test_any_content_survives_mysqldumps_escapes(text: str) -> None:
    """Quotes, semicolons and comment marks in a value end nothing."""
    escapes = {"\\": "\\\\", "'": "\\'", "\0": "\\0", "\n": "\\n", "\r": "\\r", "\x1a": "\\Z"}
    script = f"{_INSERT}('a', 'g', 'x{text.translate(str.maketrans(escapes))}');"
    assert contents(script.encode()) == {"a": f"x{text}"}


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (_INSERT + "\n('a', 'g', 'hunter2", "line 2: ' is never closed"),
        (_INSERT + "('a', 'g', 'hunter2'", "cut off"),
        (_INSERT + "('a', 'g', 'hunter2'),", "cut off"),
        (_INSERT + "('a', 'g', 'hunter2') ('b', 'g', 'c');", "comma"),
        (_INSERT + "('a', 'g', 'b'),\n('a', 'g', 'hunter2');", "line 2: an earlier row"),
        (_INSERT + "('a', 'hunter2');", "2 values for 3 columns"),
        (_INSERT + "('a', 'g', concat('hunter2', @b));", "never run"),
        (_INSERT + "('a', 'g', 'b'); UPDATE config_info SET content = 'hunter2';", "never run"),
        (_INSERT + "('a', 'g', 'b'); Title\n" + _INSERT + "('c', 'g', 'hunter2');", "semicolon"),
        ("INSERT INTO config_info SELECT * FROM other;", "VALUES"),
        ("INSERT INTO config_info VALUES (1, 'hunter2');", "--complete-insert"),
        ("SET sql_mode = 'NO_BACKSLASH_ESCAPES';", "NO_BACKSLASH_ESCAPES"),
        ('INSERT INTO "public"."config_info" VALUES (1);', "no dump of MySQL"),
        ("CREATE TABLE config_info (id int);", "nor a MySQL dump with rows"),
    ],
)
def test_a_dump_that_cannot_be_read_whole_is_rejected(script: str, cause: str) -> None:
    """The message names the cause, and no value."""
    with pytest.raises(InvalidArgumentError, match=cause) as caught:
        contents(script.encode())
    assert "hunter2" not in caught.value.message


def test_a_compressed_dump_is_named() -> None:
    """Its bytes would otherwise be blamed on an encoding."""
    with pytest.raises(InvalidArgumentError, match="gunzip"):
        contents(gzip.compress(_DUMP.encode()))
