"""The file of receivers, and each type of receiver against a mock on loopback."""

from __future__ import annotations

import asyncio
import base64
import email
import email.policy
import hmac
import json
import socket
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.alarm_receivers import MailHandler, receiving
from support.certificates import Papers
from support.ports import free_port

from ssgovern.bilingual import Language
from ssgovern.capabilities.telemetry.alarms.delivery import messages, receiver_types
from ssgovern.capabilities.telemetry.alarms.delivery.messages import MessageDraft
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_file import parse_receivers
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver
from ssgovern.capabilities.telemetry.alarms.delivery.senders import AlarmSender
from ssgovern.capabilities.telemetry.alarms.ledger import (
    AlarmEvent,
    AlarmLedger,
    QueuedNotice,
    RecentChange,
    decode,
)
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.namespaces import NamedNamespace, NamespaceNames
from ssgovern.sdk.rules.language.items import gateway_records

NOW_MS = 1_800_000_000_000
EVENT = AlarmEvent(
    id=7,
    time_ms=NOW_MS,
    fired_ms=NOW_MS,
    change="firing",
    namespace="prod",
    service="订单",
    name="busy",
    metric="cpu",
    condition="above 75%",
    value=0.9,
    scale_out=2,
    hint="ask <@all>\r\nBcc: x",
)
LINE = (
    "[ss-govern] FIRING warning: busy, prod/订单: cpu is 90% (fires above 75%); scale out by 2. ask"
)
CHANGE = RecentChange(
    time_ms=NOW_MS - 120_000,
    service="pay",
    text=("app.yaml #2 published", "app.yaml #2 已发布"),
    path="/config/a",
    undo_command="ss-govern config restore app.yaml 1",
)
EXPLAINED = EVENT.model_copy(update={"recent_changes": [CHANGE], "hint": "", "service": "web"})
CONSOLE = "https://console.example"
PAGE = f"{CONSOLE}/telemetry/alarm?ns=prod&service=web&name=busy&until={NOW_MS + 900_000}"
MAIL = {"type": "email", "from": "a@example.com", "to": "b@example.com, c@example.com"}


def send(place: Path, keys: dict[str, str], events: Any = (EVENT,)) -> SendResult:
    file = place / "receivers.toml"
    file.write_text("[ops]\n" + "".join(f'{key} = "{value}"\n' for key, value in keys.items()))
    with closing(AlarmSender(str(file), lambda: NOW_MS, timeout_s=30)) as sender:
        assert sender.receivers().problems == []
        try:
            return asyncio.run(sender.send("ops", events))
        finally:
            sender._threads.shutdown()


def draft_of(type_: str, entries: Any, *, language: Language = "en") -> MessageDraft:
    receiver = AlarmReceiver(type=type_, url="", language=language)
    return MessageDraft(receiver, entries, NOW_MS, CONSOLE)


def signed(key: str, text: str) -> str:
    return base64.b64encode(hmac.digest(key.encode(), text.encode(), "sha256")).decode()


def test_each_type_has_its_format_and_signature(tmp_path: Path) -> None:
    """Requests are as each service documents them, and users' text mentions nobody."""
    with receiving() as mock:
        url = f"http://{mock.address}/hook"
        for keys in (
            {"type": "webhook", "url": url, "secret": "s", "token": "t"},
            {"type": "DingTalk", "url": f"{url}?access_token=a", "secret": "SEC1"},
            {"type": "wecom", "url": f"{url}?key=k"},
            {"type": "lark", "url": url, "secret": "f"},
            {"type": "alertmanager", "url": f"{url}/", "user": "u", "password": "p"},
        ):
            assert send(tmp_path, keys) == SendResult("sent")
    hook, dingtalk, wecom, feishu, alerts = mock.posts
    digest = hmac.digest(b"s", b"1800000000." + hook.body, "sha256").hex()
    assert hook.headers["ssg-signature"] == f"sha256={digest}"
    assert hook.headers["authorization"] == "Bearer t"
    assert (hook.document["events"][0]["id"], hook.document["text"][: len(LINE)]) == (7, LINE)
    assert parse_qs(urlsplit(dingtalk.path).query) == {
        "access_token": ["a"],
        "timestamp": [str(NOW_MS)],
        "sign": [signed("SEC1", f"{NOW_MS}\nSEC1")],
    }
    text = f"{LINE} \uff1c@all>  Bcc: x"
    assert dingtalk.document == wecom.document == {"msgtype": "text", "text": {"content": text}}
    assert feishu.document == {
        "msg_type": "text",
        "content": {"text": text},
        "timestamp": "1800000000",
        "sign": signed("1800000000\nf", ""),
    }
    assert (alerts.path, alerts.headers["authorization"]) == ("/hook/api/v2/alerts", "Basic dTpw")
    [alert] = alerts.document
    assert (alert["labels"]["alertname"], alert["endsAt"]) == ("busy", "2027-01-15T08:05:00+00:00")


@pytest.mark.parametrize(
    ("type_", "status", "body", "outcome"),
    [
        ("dingtalk", 200, '{"errcode": 310000, "errmsg": "sign not match"}', "failed"),
        ("dingtalk", 200, '{"errcode": 410100}', "retry"),
        ("dingtalk", 200, '{"errcode": 660026}', "retry"),
        ("dingtalk", 200, '{"errcode": 1, "errmsg": "发送太快，已被限流"}', "retry"),
        ("wecom", 200, '{"errcode": 45009}', "retry"),
        ("wecom", 200, '{"errcode": 45033}', "retry"),
        ("feishu", 400, '{"code": 9499, "msg": "too many request"}', "retry"),
        ("feishu", 400, '{"code": 9499, "msg": "Bad Request"}', "failed"),
        ("feishu", 429, "", "retry"),
        ("wecom", 200, "<html>a proxy: /very-secret-key</html>", "failed"),
        ("feishu", 400, '{"code": 11232}', "retry"),
        ("feishu", 200, '{"code": 19021}', "failed"),
        ("webhook", 302, "", "failed"),
        ("webhook", 404, "no /very-secret-key here", "failed"),
        ("webhook", 503, "", "retry"),
        ("webhook", 504, "", "unknown"),
        ("webhook", 0, "", "unknown"),
    ],
)
def test_answers_are_judged(
    tmp_path: Path, type_: str, status: int, body: str, outcome: str
) -> None:
    """Only a message that cannot have arrived is retried, and no error shows the URL's key."""
    with receiving() as mock:
        mock.answers = [(status, body)]
        result = send(tmp_path, {"type": type_, "url": f"http://{mock.address}/very-secret-key"})
    assert (result.outcome, len(mock.posts)) == (outcome, 1)
    assert result.error
    assert "very-secret" not in result.error


@pytest.mark.parametrize(
    "header",
    [
        ("Retry-After", "90"),
        ("Retry-After", "Fri, 15 Jan 2027 08:01:30 GMT"),
        ("x-ogw-ratelimit-reset", "90"),
    ],
)
def test_the_time_to_wait_is_read(tmp_path: Path, header: tuple[str, str]) -> None:
    """It may be given in seconds, as a date, or in Feishu's own header."""
    with receiving() as mock:
        mock.answers, mock.headers = [(429, "")], [header]
        result = send(tmp_path, {"type": "feishu", "url": f"http://{mock.address}"})
    assert result == SendResult("retry", "status 429", 90)


def test_a_message_leads_to_the_console_and_to_the_way_back() -> None:
    """It links to the alarm's time and to each change, in either language."""
    assert draft_of("wecom", [EXPLAINED]).paragraphs()[0].splitlines()[1:] == [
        f"- 2 min earlier, pay: app.yaml #2 published | undo: {CONSOLE}/config/a",
        PAGE,
    ]
    assert draft_of("wecom", [EXPLAINED], language="zh").paragraphs()[0].splitlines() == [
        "[ss-govern] 告警 警告: busy, prod/web: CPU 使用率 90%（高于 75% 时触发）；需扩容 2 个实例",
        f"- 告警前 2 分钟, pay: app.yaml #2 已发布 | 撤销: {CONSOLE}/config/a",
        PAGE,
    ]
    [unlinked] = draft_of("wecom", [EXPLAINED])._replace(console_url="").paragraphs()
    assert unlinked.endswith(f"undo: {CHANGE.undo_command}")
    final = EXPLAINED.model_copy(
        update={"recent_changes": [CHANGE.model_copy(update={"undo_command": ""})]}
    )
    assert f"published | see: {CONSOLE}/config/a" in draft_of("wecom", [final]).paragraphs()[0]
    [alert] = json.loads(receiver_types.request_for(draft_of("alertmanager", [EXPLAINED])).body)
    assert alert["generatorURL"] == PAGE


def test_a_message_says_that_changes_may_be_missing() -> None:
    """Regression: a failed lookup looked like an hour without changes."""
    event = EXPLAINED.model_copy(update={"recent_changes": [], "lacks_changes": True})
    assert draft_of("wecom", [event]).details(event) == [
        "some recent changes could not be looked up: run `ss-govern changes web --callees -n prod`"
    ]


def test_a_message_names_the_callees_exception_before_the_changes() -> None:
    event = EXPLAINED.model_copy(update={"exceptions": {"pay": "KeyError"}})
    assert draft_of("wecom", [event]).details(event)[0] == "commonest exception in pay: KeyError"


def test_a_message_names_a_failing_callee_before_the_changes() -> None:
    event = EXPLAINED.model_copy(update={"origin": {"callee": "products"}})
    assert draft_of("wecom", [event]).details(event)[0] == "its calls to products are failing too"


@pytest.mark.parametrize(("group", "name"), [("default", "edge"), ("shop", "shop/edge")])
def test_a_stopped_gateway_is_named_as_a_gateway(group: str, name: str) -> None:
    reading = {"metric": "instances", "condition": "below 1", "value": 0, "scale_out": 0}
    records = gateway_records(group, "edge")
    change = RecentChange(time_ms=NOW_MS, service=records, text=("instances registered", "注册"))
    facts = {"name": "down", "service": records, "hint": "", "recent_changes": [change]}
    [message] = draft_of("wecom", [EVENT.model_copy(update=facts | reading)]).paragraphs()
    assert message.splitlines()[:2] == [
        (
            f"[ss-govern] FIRING warning: down, prod/{name} (a gateway):"
            " the number of available instances is 0 (fires below 1)"
        ),
        f"- at about the same time, {name} (a gateway): instances registered",
    ]


def test_a_webhook_gets_notices_apart_from_events() -> None:
    """A program that reads `events` sees nothing new among them."""
    notice = QueuedNotice(
        id="1", kind="rollouts", namespace="prod", time_ms=1, title=("done", "完成"), path="/r"
    )
    draft = draft_of("webhook", [EXPLAINED, notice], language="zh")
    document = json.loads(receiver_types.request_for(draft).body)
    assert [(event["id"], event["url"]) for event in document["events"]] == [(7, PAGE)]
    assert [(notice["title"], notice["url"]) for notice in document["notices"]] == [
        ("完成", f"{CONSOLE}/r")
    ]
    assert document["text"].endswith(f"[ss-govern] 完成\n{CONSOLE}/r")


def test_a_receiver_that_is_down_is_retried(tmp_path: Path) -> None:
    """A refused connection cannot have delivered anything."""
    address = f"127.0.0.1:{free_port()}"
    assert send(tmp_path, {"type": "wecom", "url": f"https://{address}"}).outcome == "retry"
    assert send(tmp_path, {**MAIL, "url": f"smtp://{address}"}).outcome == "retry"


def test_https_is_verified(tmp_path: Path) -> None:
    """Nothing is sent to a server whose certificate is not trusted."""
    papers = Papers(tmp_path / "tls")
    with receiving(tls=papers.listening()) as mock:
        keys = {"type": "webhook", "url": f"https://{mock.address}"}
        assert "certificate" in send(tmp_path, keys).error
        assert send(tmp_path, {**keys, "ca_file": str(papers.ca)}) == SendResult("sent")
    assert len(mock.posts) == 1


def test_a_storm_fits_into_one_chat_message() -> None:
    """WeCom accepts 2,048 bytes, so further events are only counted."""
    request = receiver_types.request_for(draft_of("wecom", [EXPLAINED] * 100))
    assert len(request.body) < 2_048
    shown = request.body.count(b"[ss-govern]")
    assert f"and {100 - shown} more".encode() in request.body


def test_mail_is_encrypted_verified_and_judged(tmp_path: Path) -> None:
    """The password goes only to a verified server, and SMTP's codes decide about retries."""
    papers = Papers(tmp_path / "tls")
    with receiving(MailHandler, papers.listening()) as mock:
        keys = {**MAIL, "url": f"smtp+starttls://{mock.address}", "user": "u", "password": "p w"}
        assert "certificate" in send(tmp_path, keys).error
        mock.answers = [(250, "ok"), (451, "later"), (554, "spam"), (0, "")]
        outcomes = [send(tmp_path, {**keys, "ca_file": str(papers.ca)}).outcome for _ in range(4)]
    assert outcomes == ["sent", "retry", "failed", "unknown"]
    assert mock.logins == [(b"\0u\0p w", True)] * 4
    mail: Any = email.message_from_bytes(mock.mails[0], policy=email.policy.default)
    assert (mail["to"], mail["bcc"]) == (MAIL["to"], None)
    assert LINE.startswith(mail["subject"])
    assert mail.get_content().startswith(LINE)


@pytest.mark.parametrize("type_", ["webhook", "wecom", "alertmanager"])
def test_an_uncertain_message_is_repeated_by_default(type_: str) -> None:
    """Regression: after a timeout or a 504, nobody heard of the alarm for an hour."""
    receivers, _, _ = parse_receivers(f'[ops]\ntype = "{type_}"\nurl = "http://a/"'.encode())
    assert receivers["ops"].repeat_if_unsure


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_file_is_read_as_editors_save_it(encoding: str) -> None:
    """Byte order marks, CRLF, letter case and hyphens make no difference."""
    text = (
        '["运维"]\r\nType = "We-Com"\r\nURL = " http://127.0.0.1/k "\r\nrepeat-if-unsure=false\r\n'
    )
    wanted = AlarmReceiver(type="wecom", url="http://127.0.0.1/k", repeat_if_unsure=False)
    assert parse_receivers(text.encode(encoding)) == ({"运维": wanted}, [], {})


@pytest.mark.parametrize(
    ("table", "cause"),
    [
        ('type = "wecom"\nlanguage = "fr"', "must be en or zh"),
        ('type = "wecom"\nnotices = ["alarms"]', "may contain only publishes"),
        ('type = "wecom"\nnotices = true', "must be a list"),
        ('type = "pager"', "type must be one of"),
        ('type = "wecom"\nurl = "ftp://127.0.0.1/hush"', "url must start with"),
        ('type = "wecom"\nurl = "http://127.0.0.1:hush"', "url must start with"),
        ('type = "wecom"\nurl = "http://u:hush@127.0.0.1"', "user and password"),
        ('type = "wecom"\nsecret = "hush"', "has no key 'secret'"),
        ('type = "email"\nurl = "smtp://127.0.0.1"\nfrom = "a@b"', "plain addresses"),
        (
            'type="email"\nurl="smtp://m.test"\nfrom="a@b"\nto="a@b"\npassword="hush"',
            "would expose",
        ),
    ],
)
def test_a_wrong_receiver_is_named_without_its_secrets(table: str, cause: str) -> None:
    """The other receivers of the file stay usable."""
    found = parse_receivers(f'[a]\ntype="wecom"\nurl="http://127.0.0.1"\n[b]\n{table}'.encode())
    assert list(found.receivers) == ["a"]
    assert cause in found.problems[0]
    assert "hush" not in found.problems[0]


def test_a_broken_file_keeps_its_last_receivers(tmp_path: Path) -> None:
    """A bad edit is reported, and does not stop the messages."""
    file = tmp_path / "receivers.toml"
    file.write_text('[a]\ntype="wecom"\nurl="http://127.0.0.1"')
    with closing(AlarmSender(str(file), lambda: 0)) as sender:
        sender.receivers()
        file.write_bytes('["运维"]'.encode("gbk"))
        receivers, [problem], _ = sender.receivers()
    assert list(receivers) == ["a"]
    assert "save it as UTF-8" in problem


KEYS = st.sampled_from(["type", "url", "from", "to", "token", "password", "repeat_if_unsure"])
VALUES = st.sampled_from(['"email"', '"webhook"', '"http://["', '"smtp://h"', "1", "[1]", "{a=1}"])


@settings(max_examples=60, deadline=None)
@given(st.dictionaries(KEYS, VALUES), st.binary(max_size=40), st.text(max_size=40))
def test_no_input_breaks_a_parser_or_a_mail(table: dict[str, str], raw: bytes, text: str) -> None:
    """Files, answers and ledgers fail only as documented, and names add no header."""
    found = parse_receivers(("[a]\n" + "".join(f"{k}={v}\n" for k, v in table.items())).encode())
    assert len(found.receivers) + len(found.problems) == 1
    with suppress(ValueError):
        parse_receivers(raw)
    with pytest.raises(InvalidArgumentError):
        decode(AlarmLedger, raw)
    receiver = AlarmReceiver(type="feishu", url="", sender="a@b", to=("c@d",))
    assert receiver_types.result_of(receiver, 200, raw).outcome == "failed"
    event = EVENT.model_copy(update={"name": f"=?utf-8?q?=0ABcc:_x?={text}"})
    assert (
        email.message_from_bytes(messages.mail_for(MessageDraft(receiver, [event], NOW_MS)))["bcc"]
        is None
    )


def test_only_a_repeated_mail_has_the_same_id() -> None:
    """A mailbox that drops duplicates must keep a mail that merely begins with the same alarm."""
    receiver = AlarmReceiver(type="feishu", url="", sender="a@b", to=("c@d",))
    other = AlarmReceiver(type="feishu", url="", sender="a@b", to=("e@d",))
    second = EVENT.model_copy(update={"id": EVENT.id + 1})
    drafts = [
        MessageDraft(receiver, [EVENT], NOW_MS + 60_000),
        MessageDraft(receiver, [EVENT], NOW_MS),
        MessageDraft(receiver, [EVENT, second], NOW_MS),
        MessageDraft(other, [EVENT], NOW_MS),
    ]
    ids = [email.message_from_bytes(messages.mail_for(draft))["message-id"] for draft in drafts]
    assert ids[0] == ids[1]
    assert len(set(ids)) == 3


def test_slack_gets_plain_text_and_is_asked_again_when_busy(tmp_path: Path) -> None:
    """Its control characters are escaped, so a hint cannot mention anybody."""
    with receiving() as hook:
        hook.answers = [(200, "ok"), (429, "rate_limited"), (404, "no_service")]
        keys = {"type": "slack", "url": f"http://{hook.address}/services/T0/B0/x"}
        event = EVENT.model_copy(update={"hint": "<!channel> R&D"})
        results = [send(tmp_path, keys, [event]) for _ in range(3)]
    assert [result.outcome for result in results] == ["sent", "retry", "failed"]
    document = hook.posts[0].document
    assert document["mrkdwn"] is False
    assert document["text"].endswith("\N{FULLWIDTH LESS-THAN SIGN}!channel&gt; R&amp;D")


@pytest.mark.parametrize(
    ("own", "full", "greeting"),
    [
        ("n1.example.com", "localhost.localdomain", b"n1.example.com"),
        ("n1", "n1.example.com", b"n1.example.com"),
        ("n1", "n1", b"[10.0.0.1]"),
    ],
)
def test_mail_is_sent_under_the_full_host_name(
    own: str, full: str, greeting: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: EHLO had the short name, which strict servers refuse (RFC 5321, 4.1.4)."""
    monkeypatch.setattr(socket, "gethostname", lambda: own)
    monkeypatch.setattr(socket, "getfqdn", lambda: full)
    monkeypatch.setattr(socket, "gethostbyname", lambda _: "10.0.0.1")
    with receiving(MailHandler) as server:
        assert send(tmp_path, {**MAIL, "url": f"smtp://{server.address}"}).outcome == "sent"
    assert server.greetings == [greeting]


def test_a_heartbeat_is_no_receiver_of_alarms() -> None:
    """A rule that names it would reset the outside monitor."""
    table = b'[beat]\ntype = "heartbeat"\nurl = "http://127.0.0.1/x"\ninterval_s = '
    found = parse_receivers(table + b"5")
    assert (found.receivers, found.heartbeats["beat"].interval_s) == ({}, 5)
    for wrong in (b"0", b"true", b'"1m"'):
        assert "interval_s must be a number" in parse_receivers(table + wrong).problems[0]


def test_a_namespace_is_shown_by_its_name() -> None:
    """Titles have the name once; the fields that programs read keep the id."""
    notices = [
        QueuedNotice(
            id="1", kind="publishes", namespace="prod", time_ms=NOW_MS, title=(title, title)
        )
        for title in ("prod: a.yaml changed", "orders is rolled out")
    ]
    names = NamespaceNames([NamedNamespace("prod", "线上")])
    draft = draft_of("webhook", [EVENT, *notices])._replace(names=names)
    assert [draft.title(entry) for entry in draft.entries] == [
        "FIRING warning: busy, 线上/订单",
        "线上: a.yaml changed",
        "线上: orders is rolled out",
    ]
    fields = messages.document_of(draft, EVENT)
    assert (fields["namespace"], fields["namespace_name"]) == ("prod", "线上")
