"""Node errors translated for the Chinese console."""

from __future__ import annotations

import pytest
from support.access_site import Guarded, bearer

from ssgovern.core.controller.access import (
    AccessCommand,
    AccessState,
    RemoveRole,
    RemoveUser,
    RevokeToken,
    Role,
    SetRole,
    SetUser,
    User,
    decide_access,
)
from ssgovern.errors import (
    InvalidArgumentError,
    SsGovernError,
    TooManyAttemptsError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.console.error_texts import fault
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.service.access import check_password
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.pb import native_pb2

STATE = AccessState(
    {"ann": User("ann", "hash", ("admin",)), "bob": User("bob", "hash", ("shop",))},
    roles={"shop": Role("shop", ())},
)


@pytest.mark.parametrize(
    ("command", "said"),
    [
        (SetUser("bob", create=True), "bob 已存在"),
        (SetUser("no such name!", create=True), "只能使用字母、数字和 - _ . @"),
        (SetUser("名" * 50, create=True), "超过上限 64"),
        (SetUser("eve"), "用户 eve 不存在"),
        (SetUser("bob", roles=("none",)), "角色 none 不存在"),
        (RevokeToken("abc"), "令牌 abc 不存在"),
        (RemoveRole("shop"), "该角色仍属于 bob"),
        (SetRole(Role("reader", ())), "角色 reader 是内置的"),
        (RemoveUser("ann"), "拥有角色 admin 的用户"),
    ],
)
def test_access_page_errors_are_translated(command: AccessCommand, said: str) -> None:
    """A translated error keeps its names and numbers; English uses the original message."""
    with pytest.raises(SsGovernError) as refused:
        decide_access(STATE, command, 0, BUILT_IN)
    assert said in fault("zh", refused.value)
    assert fault("en", refused.value) == refused.value.message


def test_other_common_errors_are_translated() -> None:
    """Errors for short passwords, login throttling and unresponsive nodes are translated."""
    with pytest.raises(InvalidArgumentError) as refused:
        check_password("short")
    assert fault("zh", refused.value) == "密码至少 10 个字符，最多 256 字节"
    assert "7 秒" in fault("zh", TooManyAttemptsError("wait", retry_after_s=7))
    assert "暂时无法响应" in fault("zh", UnavailableError("connection to 10.0.0.1:7420 lost"))


def test_an_unknown_error_stays_untranslated() -> None:
    """The original message is shown if the translation or one of its fields is missing."""
    for error in (InvalidArgumentError("not now", field="node_id"), UnsupportedTypeError("what")):
        assert fault("zh", error) == error.message


def test_errors_are_localized_in_pages_but_not_in_the_audit() -> None:
    """An error appears in the reader's language on the page and in English in the audit."""
    site = Guarded()
    site.front = HttpApp(site, pages=Console(site, lambda: 0, site.gate), gate=site.gate)
    target = "/do/services/prod/default/orders/a/disable"
    ours = {**bearer("reader"), "x-ss-govern-console": "1", "accept-language": "zh-CN"}
    answer = site.ask(target, "POST", ours)
    assert answer.status_code == 403
    assert answer.json()["detail"].startswith("你没有 write 权限（范围：prod/default/orders）")
    page = site.ask("/audit", headers={**ours, "accept": "text/html"})
    assert "你没有 admin 权限" in page.text
    entries = site.audit.page(native_pb2.AuditRequest()).entries
    assert "token reader lacks the right 'write'" in entries[-1].detail
