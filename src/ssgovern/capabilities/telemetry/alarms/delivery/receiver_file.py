"""Parses the operator's file of receivers. Pure.

Invariant: no error message contains a URL, a password or a key.
"""

from __future__ import annotations

import re
import tomllib
from typing import Any
from urllib.parse import urlsplit

from ssgovern.bilingual import LANGUAGES
from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_types import TYPES
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver, ReceiverList
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.input_problems import InputProblem
from ssgovern.model.hosts import is_loopback
from ssgovern.text import decode_text, looks_like

NOTICE_KINDS = ("publishes", "approvals", "rollouts", "deployments", "cluster")
_ALWAYS = ("type", "url", "ca_file", "language")
_TYPE_NAMES = {"mail": "email", "lark": "feishu"}
_MAIL_SCHEMES = ("smtp", "smtp+starttls", "smtps")
_ADDRESS = re.compile(r"[A-Za-z0-9.!#$%&'*+/=?^_`{|}~-]+@[A-Za-z0-9.-]+")


def parse_receivers(content: bytes) -> ReceiverList:
    """Parse the file of receivers.

    Raises ValueError for invalid TOML. A mistake in one receiver's TOML table disables only that
    receiver.
    """
    if len(content) > limits.ALARMS_RECEIVERS_BYTES_MAX:
        raise ValueError(f"it exceeds {limits.ALARMS_RECEIVERS_BYTES_MAX} bytes")
    try:
        tables = tomllib.loads(decode_text(content))
    except UnicodeDecodeError:
        raise ValueError(f"it looks like {looks_like(content)}: save it as UTF-8") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    if len(tables) > limits.ALARMS_RECEIVERS_MAX:
        raise ValueError(f"it has more than {limits.ALARMS_RECEIVERS_MAX} receivers")
    heartbeats: dict[str, AlarmReceiver] = {}
    found = ReceiverList({}, [], heartbeats)
    for name, table in tables.items():
        try:
            receiver = _receiver(table)
        except ValueError as error:
            found.problems.append(AlarmSentence.OF_RECEIVER(name[:100], error))
        else:
            (heartbeats if receiver.type == "heartbeat" else found.receivers)[name] = receiver
    return found


def _receiver(table: object) -> AlarmReceiver:
    if not isinstance(table, dict):
        raise ValueError("write each receiver as a table: [NAME], then type and url")
    given: dict[str, Any] = {key.lower().replace("-", "_"): value for key, value in table.items()}
    type_ = re.sub("[-_ ]", "", str(given.get("type", "")).lower())
    type_ = _TYPE_NAMES.get(type_, type_)
    if type_ not in TYPES:
        raise ValueError(f"type must be one of {', '.join(TYPES)}")
    for key, value in given.items():
        if key not in (known := (*_ALWAYS, *TYPES[type_].keys)):
            raise ValueError(f"{type_} has no key {key[:40]!r}; it has {', '.join(known)}")
        if key == "repeat_if_unsure":
            if not isinstance(value, bool):
                raise ValueError("repeat_if_unsure must be true or false")
        elif key == "interval_s":
            if type(value) is not int or not 1 <= value <= 86_400:
                raise ValueError("interval_s must be a number from 1 to 86400, without quotes")
        elif key in ("to", "notices", "namespaces"):
            given[key] = _names(key, value)
        else:
            if not (isinstance(value, str) and value.strip().isprintable()):
                raise ValueError(f"{key} must be one line of text in quotes")
            given[key] = value if key == "password" else value.strip()
    if not given.get("token", "").isascii():
        raise ValueError("token must be ASCII")
    if not set(given.get("notices", ())) <= set(NOTICE_KINDS):
        raise ValueError(f"notices may contain only {', '.join(NOTICE_KINDS)}")
    language = re.split("[-_]", given.pop("language", "en").lower())[0]
    if language not in LANGUAGES:
        raise ValueError("language must be en or zh")
    is_mail = TYPES[type_].request is None
    _check_url(given.get("url", ""), _MAIL_SCHEMES if is_mail else ("https", "http"))
    if is_mail:
        _read_mail_keys(given)
    if TYPES[type_].is_refreshed:
        given |= {"notices": ()}
    return AlarmReceiver(**{**given, "type": type_}, language=language)


def _names(key: str, value: object) -> tuple[str, ...]:
    names = re.split("[,;]", value) if isinstance(value, str) else value
    if not isinstance(names, list):
        raise ValueError(f'{key} must be a list, such as ["a", "b"]')
    return tuple(filter(None, (str(name).strip() for name in names)))


def _check_url(text: str, schemes: tuple[str, ...]) -> None:
    try:
        url = urlsplit(text)
        is_valid = url.scheme in schemes and bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or " " in text or not text.isascii():
        starts = " or ".join(f"{scheme}://HOST" for scheme in schemes)
        raise ValueError(InputProblem.UNFIT_URL(starts))
    if "@" in url.netloc:
        raise ValueError("give credentials as user and password, not in url")


def _read_mail_keys(given: dict[str, Any]) -> None:
    given["sender"], given["to"] = given.pop("from", ""), given.get("to", ())
    if not given["to"] or not all(map(_ADDRESS.fullmatch, (given["sender"], *given["to"]))):
        raise ValueError("from and to must be plain addresses, such as ops@example.com")
    if not (given.get("user", "") + given.get("password", "")).isascii():
        raise ValueError("user and password must be ASCII")
    url = urlsplit(given["url"])
    if given.get("password") and url.scheme == "smtp" and not is_loopback(url.hostname or ""):
        raise ValueError("smtp:// would expose the password: use smtp+starttls:// or smtps://")
