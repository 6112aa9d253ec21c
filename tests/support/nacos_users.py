"""Users, tokens and dumps as a Nacos server has them."""

from __future__ import annotations

import base64
import hmac
import json
import time
from functools import cache

import bcrypt

from ssgovern.bridges.migrate.nacos.users.accounts import NacosAccounts, NacosPermission

SECRET = b"a key that only this test's Nacos has, 48 bytes."
WRITTEN_KEY = base64.b64encode(SECRET).decode()
PASSWORDS = {"nacos": "nacos", "shop": "a long password of the shop"}


@cache
def hashed(password: str) -> str:
    return bcrypt.hashpw(password.encode()[:72], bcrypt.gensalt(4, prefix=b"2a")).decode()


def accounts() -> NacosAccounts:
    """An administrator, and a user who may read `public`."""
    return NacosAccounts(
        {name: hashed(password) for name, password in PASSWORDS.items()},
        [("nacos", "ROLE_ADMIN"), ("shop", "readers")],
        [NacosPermission("readers", ":*:*", "r")],
    )


def old_token(user: str, life_s: int = 18_000, secret: bytes = SECRET, bits: int = 384) -> str:
    """Sign a token as RFC 7515 says, without the code under test."""

    def encoded(raw: bytes) -> str:
        return base64.urlsafe_b64encode(raw).decode().rstrip("=")

    parts = {"alg": f"HS{bits}"}, {"sub": user, "exp": int(time.time()) + life_s}
    signed = ".".join(encoded(json.dumps(part, separators=(",", ":")).encode()) for part in parts)
    return f"{signed}.{encoded(hmac.digest(secret, signed.encode(), f'sha{bits}'))}"


def dump() -> str:
    """Return `accounts` in the layout of mysqldump."""
    users = ",".join(f"('{name}','{user}',1)" for name, user in accounts().users.items())
    return f"""\
-- MySQL dump 10.13  Distrib 8.0.36, for Linux (x86_64)
/*!40111 SET @OLD_SQL_NOTES=@@SQL_NOTES, SQL_NOTES=0 */;
DROP TABLE IF EXISTS `permissions`;
LOCK TABLES `permissions` WRITE;
INSERT INTO `permissions` VALUES ('readers',':*:*','r');
UNLOCK TABLES;
INSERT INTO `roles` VALUES ('nacos','ROLE_ADMIN'),('shop','readers');
CREATE TABLE `users` (
  `username` varchar(50) NOT NULL COMMENT '用户',
  `password` varchar(500) NOT NULL,
  `enabled` tinyint(1) NOT NULL,
  PRIMARY KEY (`username`)
) ENGINE=InnoDB;
INSERT INTO `users` VALUES {users};
/*!40111 SET SQL_NOTES=@OLD_SQL_NOTES */;

-- Dump completed on 2026-01-05 10:00:00
"""
