"""Passwords are hidden in the usual forms, and the text around them stays."""

from __future__ import annotations

import pytest

from ssgovern.model.passwords import HIDDEN, is_credential, without_passwords


@pytest.mark.parametrize(
    "form",
    [
        "mongodb://app:{}@db/shop",
        "redis://:{}@cache:6379/0",
        "amqp://a:{0}@one,amqp://b:{0}@two",
        "app:{}@tcp(db:3306)/shop",
        "jdbc:mysql://db/shop?user=app&password={}&useSSL=true",
        "Server=db;Pwd={};Database=shop",
        "Login required username='app' password={};",
        '{{"user": "app", "apiKey": {}}} ',
        "  mail.pass: {}",
        "export DB_PASSWORD={}",
        "<password>{}</password>",
        '<property name="password" value="{}"/>',
        "requirepass {}",
    ],
)
@pytest.mark.parametrize("password", ["Hush1", "h:u/sh%1"])
def test_only_the_password_is_hidden(form: str, password: str) -> None:
    shown = without_passwords(form.format(password))
    assert shown.rstrip("} ") == form.format(HIDDEN).rstrip("} ")


@pytest.mark.parametrize(
    "text",
    [
        "postgres://app:a@Hush@db/shop",
        "https://Hush@git.example/shop",
        "jdbc:oracle:thin:scott/Hush@db:1521/shop",
        'x password="two Hush words";',
        "password: two Hush; words",
        "Authorization: Bearer Hush",
        "-----BEGIN PRIVATE KEY-----\n" + "Hush" * 16,
    ],
)
def test_no_part_of_an_awkward_password_is_left(text: str) -> None:
    assert "Hush" not in without_passwords(text)


@pytest.mark.parametrize(
    "text",
    [
        "http://shop:8080/mail?to=ann@example.com",
        "jdbc:mysql://db:3306/shop?useSSL=true&serverTimezone=Asia/Shanghai",
        "monkey: 3",
        "bypass=true",
        "token-ttl: 5m",
    ],
)
def test_other_values_stay(text: str) -> None:
    assert without_passwords(text) == text


def test_a_key_is_known_by_its_last_word() -> None:
    assert all(map(is_credential, ("jwt.key", "mail.pass", "signKey", "DB_PASSWORD", "a[secret]")))
    assert not any(map(is_credential, ("monkey", "bypass", "keys.size")))


@pytest.mark.parametrize(
    "text",
    [
        "jwt:\n  secret: |\n    Hush\n\n    a: Hush\n  ttl: 5m",
        "jwt:\r\n  secret: >-  # rotated\r\n    Hush\r\n  ttl: 5m",
        "password:\n  Hush\nttl: 5m",
        "api-key:\n- Hush\n- Hush\nttl: 5m",
        "- token: |\n    Hush\n  ttl: 5m",
        "token:\n  ttl: 5m",
        "db.password=Hush\\\n  Hush\\\nHush\nttl: 5m",
        'secret = """\nHush\nHush"""\nttl: 5m',
        'secret = """Hush"""\nttl: 5m',
    ],
)
def test_a_password_of_several_lines_is_hidden_and_the_next_key_is_not(text: str) -> None:
    shown = without_passwords(text)
    assert "Hush" not in shown
    assert shown.endswith("ttl: 5m")
    assert shown.count("\n") == text.count("\n")
