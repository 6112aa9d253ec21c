"""HTTP authentication, by bearer token or log-in cookie.

Handles headers, cookies and forms; `service.access` decides on permissions. A log-in is kept in
memory, so it is valid only on this node and until it restarts.

Invariants: a write needs a CSRF token besides the cookie; only hashes of passwords and cookies are
stored; a failed log-in does not reveal, by its message or timing, whether the user exists; every
table is bounded.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import re
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from html import escape
from typing import NamedTuple, Protocol
from urllib.parse import parse_qsl, urlencode

from starlette.types import Receive, Scope

from ssgovern import limits
from ssgovern.bilingual import Text
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    OverloadedError,
    PermissionDeniedError,
    SsGovernError,
    TooManyAttemptsError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.calls import REVIEWS
from ssgovern.server.api.http.console.error_texts import fault
from ssgovern.server.api.http.operation import (
    FOLLOWING,
    INSTANCES,
    PREFIX,
    RENEWAL,
    RENEWALS,
    REPORT,
    Operation,
)
from ssgovern.server.api.http.port.attempts import Attempts
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.api.http.request import (
    CHANGED,
    OPERATION,
    PERMITS,
    WANTED,
    WHO,
    ApiRequest,
    cookie_in,
    headers_of,
)
from ssgovern.server.service.access import Access, Principal, is_weak_password
from ssgovern.server.service.access_audit import LOG_OUT, NEW_PASSWORD
from ssgovern.server.service.audit import Audit, Changed
from ssgovern.server.service.guards import Actor, Permit

LOGIN_PATH, LOGOUT_PATH = "/login", "/logout"
SIGN_ON_PATH = f"{LOGIN_PATH}/sso"
COMMAND = re.compile(r"([0-9]{1,5})-([0-9a-f]{32})")
"""The port on which `ss-govern login` listens, or 0, and the key that it expects."""
CSRF_HEADER = "x-csrf-token"
_COOKIE = "ssgovern-session"
_SECRET_BYTES = 32
_POLICY = "default-src 'none'; style-src 'self'; base-uri 'none'; frame-ancestors 'none'"
_TOO_WEAK = Text(
    "Your password from Nacos is too weak. Enter it again, with a new one of at least"
    f" {limits.ACCESS_PASSWORD_CHARS_MIN} characters that is neither trivial nor only digits."
    " Applications that log in as you then need the new one too.",
    "你在 Nacos 的密码太弱。"
    f"请再输入一次，并设置至少 {limits.ACCESS_PASSWORD_CHARS_MIN} 个字符的新密码，"
    "不能过于简单或全是数字。使用此账号的应用也必须改用新密码。",
)
_CHANGED = Text("Your password is changed: log in with it.", "密码已修改，请用新密码登录。")
_LOST = Text("Lost the password?", "忘记密码？")
_RECOVER = Text(
    "An admin can set a new one. If no admin can log in, stop a single node and run this command."
    " For a cluster, see “Access control” in the manual.",
    "管理员可以重设密码。如果没有管理员能登录，请停止单节点并执行此命令。"
    "集群请参见手册的“访问控制”。",
)
_RECOVERY = (
    f"<details><summary>{' / '.join(_LOST)}</summary><p>{' / '.join(_RECOVER)}</p>"
    "<p><code>ss-govern access init --recover</code></p></details>"
)
_OWN_PATH = re.compile(r"/(?![/\\])[!-\[\]-~]{0,2000}")
"""Matches same-origin paths.

Excludes `//host`, `/\\host` and `/<tab>/host`, which browsers resolve to another host.
"""


class PasswordVerifier(Protocol):
    """Verifies passwords off the event loop."""

    async def verify(self, hashed: str, password: str) -> bool:
        """Return whether a password matches the hash.

        An empty hash never matches, but takes as long to check as a real one.
        """


class Reply(NamedTuple):
    """The response to a log-in or log-out."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class _LoggedIn(NamedTuple):
    user: Principal
    """It becomes invalid when the user's log-ins end."""
    csrf: str
    until_ms: int


class Gate:
    """Authenticates, authorises and audits the requests of one HTTP port."""

    def __init__(
        self,
        access: Access,
        passwords: PasswordVerifier,
        wall_ms: Callable[[], int],
        random_bytes: Callable[[int], bytes],
        *,
        secure: bool,
        audit: Audit | None = None,
    ) -> None:
        """Set `secure` if browsers connect over TLS, to mark the log-in cookie as Secure."""
        self.access = access
        self._passwords = passwords
        self._wall_ms = wall_ms
        self._random_bytes = random_bytes
        self.secure = secure
        self._cookie = f"__Host-{_COOKIE}" if secure else _COOKIE
        self._logged_in: OrderedDict[bytes, _LoggedIn] = OrderedDict()
        self._attempts = Attempts()
        self._audit = audit
        self.listeners: list[Callable[[], None]] = []
        """Called whenever permissions change or a user logs out."""
        access.listeners.append(lambda _changed: self._notify())
        self.stylesheet = ""
        """The path of the console's stylesheet, for the log-in page."""
        self.sign_on: Callable[[str, Mapping[str, str], str, bytes], Awaitable[Reply]] | None = None
        """Serves single sign-on, if it is configured; takes path, headers, origin and query."""
        self.sign_on_url = ""
        self.set_password: Callable[[str, str, str], Awaitable[object]] | None = None
        """Stores a user's new password; takes the name, the password and the old hash."""
        self.issue_token: Callable[[str, str, int], Awaitable[str]] | None = None
        """Makes a token for `ss-govern login`; takes the owner, its password hash and the end."""
        self.revoke_token: Callable[[str], Awaitable[object]] | None = None

    def _notify(self) -> None:
        for listener in self.listeners:
            listener()

    # --- authentication and authorisation --------------------------------------------------

    def who(self, headers: Mapping[str, str]) -> Principal | None:
        """Return the caller; None if access control is off. Raises UnauthenticatedError."""
        if not self.access.enforced:
            return None
        header = headers.get("authorization")
        if header is not None:
            scheme, _, token = header.partition(" ")
            if scheme.lower() != "bearer":
                raise UnauthenticatedError("the scheme of `Authorization` must be Bearer")
            return self.access.authenticate(token.strip())
        found = self._session(headers)
        return self.access.authenticate("") if found is None else found.user

    def authenticate(self, scope: Scope, headers: Mapping[str, str]) -> Principal | None:
        """Authenticate the caller, and store the principal in the scope for the audit.

        The audit cannot authenticate again afterwards: during a long request, the log-in may expire
        or the token may be revoked.
        """
        scope[WHO] = principal = self.who(headers)
        return principal

    def csrf(self, headers: Mapping[str, str]) -> str:
        """Return the CSRF token of the caller's log-in; empty if there is none."""
        found = self._session(headers)
        return "" if found is None else found.csrf

    def check_csrf(self, headers: Mapping[str, str]) -> None:
        """Raise PermissionDeniedError if a write lacks the log-in's CSRF token.

        Bearer tokens are exempt, because browsers never attach them automatically.
        """
        if not self.access.enforced or "authorization" in headers:
            return
        found = self._session(headers)
        shown = headers.get(CSRF_HEADER, "")
        if found is None or not hmac.compare_digest(found.csrf.encode(), shown.encode()):
            raise PermissionDeniedError(
                f"the request did not come from this console: {CSRF_HEADER} is missing or "
                "outdated, load the page again",
                field=CSRF_HEADER,
            )

    def check(self, principal: Principal | None, operation: Operation, request: ApiRequest) -> None:
        """Raise unless the principal may perform the operation on the request's target.

        For an operation on many services, set `request.reach` to those that are permitted.
        """
        if not self.access.enforced:
            return
        action, other = operation.needs(request), operation.other_action
        if principal and other and (other in principal.everywhere or other in principal.somewhere):
            action = other
        # Some operations take the namespace, group or service from the query instead of the path.
        names = [
            request.path.get(name) or getattr(request.query, name, "")
            for name in ("namespace", "group", "item" if "item" in request.path else "service")
        ]
        if all(names):
            self.access.check(principal, action, *names)
            request.may_read = self.access.allows(principal, "read", ServiceKey(*names))
        elif not operation.anywhere:
            self.access.check_everywhere(principal, action)
        if operation.anywhere:
            request.reach = self.access.reach(principal, action, namespace=names[0])

    def check_metrics(self, headers: Mapping[str, str]) -> None:
        """Raise unless the caller may read the metrics."""
        self.access.check_somewhere(self.who(headers), "read")

    def _session(self, headers: Mapping[str, str]) -> _LoggedIn | None:
        key = self._key(headers)
        found = None if key is None else self._logged_in.get(key)
        if found is None or found.until_ms <= self._wall_ms() or found.user.refusal:
            return None
        return found

    def _key(self, headers: Mapping[str, str]) -> bytes | None:
        secret = cookie_in(headers, self._cookie)
        return _key_of(secret) if secret else None

    def note(self, scope: Scope, path: str, status: int, error: SsGovernError | None) -> None:
        """Audit each operation of a request, or else the request, if it is a write or is denied."""
        if self._audit is None:
            return
        method = scope["method"]
        ended: list[tuple[str, Permit]] = scope.pop(PERMITS, [])
        refused = isinstance(error, (UnauthenticatedError, PermissionDeniedError))
        # Skip log-ins here: `note_log_in` audits them, because it knows the user name.
        refused = refused and not (path == LOGIN_PATH and isinstance(error, UnauthenticatedError))
        done = path == LOGIN_PATH or path.startswith(REVIEWS) or _is_renewal(path)
        if refused or not (ended or done or method in ("GET", "HEAD")):
            principal: Principal | None = scope.get(WHO)
            if WHO not in scope and not isinstance(error, UnauthenticatedError):
                # The request was rejected before authentication, as for an unknown path.
                with suppress(UnauthenticatedError, UnavailableError):
                    principal = self.who(headers_of(scope["headers"]))
            if path == LOGOUT_PATH and principal is None and error is None:
                return  # The caller was not logged in.
            unnamed = LOG_OUT if path == LOGOUT_PATH else "http.request", path
            operation, subject = scope.get(OPERATION, unnamed)
            ended.append(("", Permit(Actor(None, principal), operation, subject, error=error)))
        way = "http" if path.startswith(("/api/", "/metrics")) else "console"
        for own_path, permit in ended:
            # What a handler has noted belongs to its last operation.
            noted = scope.get(CHANGED) if permit is ended[-1][1] else None
            if noted is None and permit.changes is None:
                noted = scope.get(WANTED)
            assert not callable(permit.changes), "only the native protocol defers them"
            permit.changes = [*(noted or ()), *(permit.changes or ())]
            permit.detail = str(
                STATUSES[permit.error.code] if permit.error and not error else status
            )
            permit.write(self._audit, _origin(scope), way, method.lower(), own_path or path)

    def sends_to_login(self, method: str, path: str, headers: Mapping[str, str]) -> bool:
        """Return whether a page request must be redirected to the log-in form."""
        if method != "GET" or path.startswith("/static/"):
            return False
        if "text/html" not in headers.get("accept", "") or "hx-request" in headers:
            return False
        try:
            self.who(headers)
        except UnauthenticatedError:
            return True
        return False

    # --- logging in ------------------------------------------------------------------------

    async def serve(
        self,
        path: str,
        method: str,
        headers: Mapping[str, str],
        origin: str,
        receive: Receive,
        query: bytes = b"",
    ) -> Reply:
        """Handle a request for the log-in or log-out path. Raises if it is invalid."""
        if path.startswith(SIGN_ON_PATH) and method == "GET":
            if self.sign_on is None and (command := _command_in(query)):
                return self.form(200, "", "/", command)
            if self.sign_on is None:
                return self.form(404, "Single sign-on is not set up / 未配置单点登录", "/")
            return await self.sign_on(path, headers, origin, query)
        if path == LOGOUT_PATH and method == "POST":
            if "authorization" in headers and (principal := self.who(headers)):
                assert self.revoke_token is not None, "a node sets it before it serves"
                await self.revoke_token(self.access.login_token_of(principal))
            return self._log_out(headers)
        if path == LOGIN_PATH and method in ("GET", "HEAD"):
            return self.form(200, "", page_wanted(query))
        if path == LOGIN_PATH and method == "POST":
            return await self._log_in(
                headers, origin, receive, page_wanted(query), _command_in(query)
            )
        raise InvalidArgumentError(f"{method} is not allowed for {path}", field="method")

    async def _log_in(
        self, headers: Mapping[str, str], origin: str, receive: Receive, page: str, command: str
    ) -> Reply:
        form = await _form(receive)
        user, password = form.get("user", ""), form.get("password", "")
        hashed = self.access.password_hash(user)
        try:
            await self._check_password(user, hashed, password, headers, origin)
        except (UnauthenticatedError, TooManyAttemptsError, UnavailableError) as error:
            self.note_log_in(user, origin, error)
            if "text/html" not in headers.get("accept", ""):
                raise
            message = f"{error.message} / {fault('zh', error)}"
            return self.form(STATUSES[error.code], message, page, command, user=user)
        if self.access.needs_new_password(user, password):
            if command and "text/html" not in headers.get("accept", ""):
                weak = UnauthenticatedError("your password is too weak: change it in the console")
                self.note_log_in(user, origin, weak)
                raise weak
            return await self._replace_password(user, hashed, form.get("new", ""), origin, page)
        self.note_log_in(user, origin)
        if command:
            is_browser = "text/html" in headers.get("accept", "")
            return await self.hand_over(user, origin, command, is_browser=is_browser)
        cookie = self.begin_log_in(user)
        return Reply(
            303, {"location": page, "set-cookie": cookie, "cache-control": "no-store"}, b""
        )

    async def hand_over(
        self, name: str, origin: str, command: str, *, is_browser: bool = True
    ) -> Reply:
        """Give `ss-govern login` a token: directly, by a form to its port, or for pasting."""
        assert self.issue_token is not None, "a node sets it before it serves"
        until_ms = self._wall_ms() + limits.HTTP_LOGIN_MS
        token = await self.issue_token(name, self.access.password_hash(name), until_ms)
        self.note_sign_on(name, origin, "create_token", [("id", "", token.split("_")[1])])
        port, _, key = command.partition("-")
        if not is_browser:
            headers = {"content-type": "application/json", "cache-control": "no-store"}
            return Reply(200, headers, json.dumps({"token": token}).encode())
        if not int(port):
            ask = "Paste this into your own terminal / 请粘贴到你自己的终端"
            return self.page(200, f'<label>{ask} <input readonly value="{token}"></label>')
        target = f"http://127.0.0.1:{int(port)}"
        form = (
            f'<form method="post" action="{target}/{key}"><p>{escape(name)}</p>'
            f'<input type="hidden" name="token" value="{token}">'
            '<button class="primary">Log in the command line / 登录命令行</button></form>'
        )
        return self.page(200, form, form_target=target)

    async def _replace_password(
        self, user: str, hashed: str, new: str, origin: str, page: str
    ) -> Reply:
        """Ask for a new password in place of a weak one from Nacos, or store it."""
        if self.set_password is None or is_weak_password(user, new):
            self.note_log_in(user, origin, UnauthenticatedError("the password is too weak"))
            return self.form(403, " / ".join(_TOO_WEAK), page, user=user, renews=True)
        await self.set_password(user, new, hashed)
        self.note_sign_on(user, origin, "own_password", [NEW_PASSWORD])
        return self.form(200, " / ".join(_CHANGED), page)

    def begin_log_in(self, user: str) -> str:
        """Log in a user who has been verified; return the value of `Set-Cookie`."""
        secret = self._random_bytes(_SECRET_BYTES).hex()
        csrf = self._random_bytes(_SECRET_BYTES).hex()
        until_ms = self._wall_ms() + limits.HTTP_LOGIN_MS
        self._logged_in[_key_of(secret)] = _LoggedIn(self.access.user(user), csrf, until_ms)
        mine = [key for key, login in self._logged_in.items() if login.user.name == user]
        for key in mine[: -limits.HTTP_LOGINS_PER_USER_MAX]:
            del self._logged_in[key]
        while len(self._logged_in) > limits.HTTP_LOGINS_MAX:
            self._logged_in.popitem(last=False)
        return self._set_cookie(secret, limits.HTTP_LOGIN_COOKIE_MS)

    async def confirm(self, user: str, password: str, scope: Scope) -> str:
        """Check the password of a user who is already logged in.

        Return the user's password hash if the password is right, and an empty string otherwise.
        Attempts are throttled like log-ins, because another person may be using the logged-in
        browser. Raises TooManyAttemptsError, OverloadedError, or UnavailableError if this node
        cannot verify the password.
        """
        hashed = self.access.password_hash(user)
        try:
            headers = headers_of(scope["headers"])
            await self._check_password(user, hashed, password, headers, _origin(scope))
        except UnauthenticatedError:
            return ""
        return hashed

    def note_sign_on(self, user: str, origin: str, action: str, changes: Sequence[Changed]) -> None:
        """Audit a change that a person's log-in has made to their user or tokens."""
        if self._audit is not None:
            self._audit.note(
                self.access.user(user),
                origin,
                "console",
                action,
                user,
                changes=changes,
                operation=f"access.{action}",
                subject=user,
            )

    def note_log_in(self, user: str, origin: str, error: SsGovernError | None = None) -> None:
        """Audit an attempt to log in."""
        if self._audit is not None:
            who = None if error is not None else self.access.user(user)
            # Record only existing names: users sometimes type their password into the name field.
            named = user if user in self.access.state.users else ""
            self._audit.note(
                who,
                origin,
                "console",
                "log in",
                named,
                error=error,
                operation="access.log_in",
                subject=named,
            )

    async def _check_password(
        self, user: str, hashed: str, password: str, headers: Mapping[str, str], origin: str
    ) -> None:
        # Look for an earlier log-in cookie of this user, even an expired one. It grants no access,
        # but it shows that the user has logged in from this browser before. Attempts from such a
        # browser are throttled less strictly.
        before = self._logged_in.get(self._key(headers) or b"")
        is_known = before is not None and before.user.name == user
        attempt = self._attempts.begin(user, origin, self._wall_ms(), is_known=is_known)
        if not self.access.enforced:
            raise self.access.refusal("no users are set up, so log-in is not possible")
        try:
            is_right = await self._passwords.verify(hashed, password)
        except OverloadedError:
            self._attempts.take_back(attempt)
            raise
        # The password may have been changed during the wait.
        if not is_right or hashed != self.access.password_hash(user):
            raise self.access.wrong_login(password)
        self._attempts.was_right(attempt)

    def form(
        self,
        status: int,
        fault: str,
        page: str,
        command: str = "",
        *,
        user: str = "",
        renews: bool = False,
    ) -> Reply:
        """Return the bilingual log-in form. A successful log-in redirects to `page`.

        With `command`, a log-in hands a token to the waiting `ss-govern login` instead. With
        `renews`, the form also asks for a new password.
        """
        alert = f'<p class="fault" role="alert">{escape(fault)}</p>' if fault else ""
        wanted = {"command": command} if command else {"next": page}
        action = f"{LOGIN_PATH}?{urlencode(wanted)}" if command else _log_in_to(page)
        link = escape(f"{self.sign_on_url}?{urlencode(wanted)}")
        sign_on = f'<p><a class="button" href="{link}">Single sign-on / 单点登录</a></p>'
        new = (
            '<label>New password / 新密码 <input name="new" type="password" '
            'autocomplete="new-password" required></label>'
        )
        return self.page(
            status,
            f"{alert}{sign_on if self.sign_on else ''}"
            f'<form method="post" action="{escape(action)}"><label>User / 用户 '
            f'<input type="text" name="user" value="{escape(user)}" autocomplete="username" '
            f"required{'' if user else ' autofocus'}></label>"
            '<label>Password / 密码 <input name="password" type="password" '
            f'autocomplete="current-password" required{" autofocus" if user else ""}></label>'
            f"{new if renews else ''}"
            '<button class="primary">Log in / 登录</button></form>'
            f"{_RECOVERY}",
        )

    def page(self, status: int, main: str, *, head: str = "", form_target: str = "'self'") -> Reply:
        """Return a page without scripts, for a browser that may not be logged in."""
        style = f'<link rel="stylesheet" href="{self.stylesheet}">' if self.stylesheet else ""
        html = (
            '<!doctype html><html lang="en"><head><meta charset="utf-8"><title>ss-govern</title>'
            f'<meta name="viewport" content="width=device-width">{style}{head}</head>'
            f'<body class="alone"><main class="panel login"><h1>ss-govern</h1>{main}</main>'
            "</body></html>"
        )
        headers = {
            "content-type": "text/html; charset=utf-8",
            "content-security-policy": f"{_POLICY}; form-action {form_target}",
            "cache-control": "no-store",
        }
        return Reply(status, headers, html.encode())

    def _log_out(self, headers: Mapping[str, str]) -> Reply:
        self.check_csrf(headers)
        key = self._key(headers)
        if key is not None:
            self._logged_in.pop(key, None)
            self._notify()
        response_headers = {"set-cookie": self._set_cookie("", 0), "cache-control": "no-store"}
        return Reply(204, response_headers, b"")

    def _set_cookie(self, value: str, ms: int) -> str:
        secure = "; Secure" if self.secure else ""
        return (
            f"{self._cookie}={value}; Path=/; HttpOnly; SameSite=Strict; "
            f"Max-Age={ms // 1000}{secure}"
        )


def log_in_address(path: str, query: bytes) -> str:
    """Return the log-in URL that redirects back to the requested page."""
    return _log_in_to(f"{path}?{query.decode('latin-1')}" if query else path)


def _log_in_to(page: str) -> str:
    is_page = page != "/" and _OWN_PATH.fullmatch(page)
    return f"{LOGIN_PATH}?{urlencode({'next': page})}" if is_page else LOGIN_PATH


def page_wanted(query: bytes) -> str:
    """Return the page to show after a log-in; `/` unless `next` is a same-origin path."""
    try:
        page = dict(parse_qsl(query.decode("latin-1"), max_num_fields=4)).get("next", "")
    except ValueError:
        return "/"
    is_ours = _OWN_PATH.fullmatch(page) and not page.startswith((LOGIN_PATH, LOGOUT_PATH))
    return page if is_ours else "/"


def _command_in(query: bytes) -> str:
    """Return the parameter `command` of a link from `ss-govern login`, if it is complete."""
    command = query.decode("latin-1").removeprefix("command=")
    return command if query.startswith(b"command=") and COMMAND.fullmatch(command) else ""


def _is_renewal(path: str) -> bool:
    # Compare the number of path segments too. Otherwise the path of an instance whose id is `lease`
    # would look like a renewal.
    is_of_one = path.endswith("/lease") and path.count("/") == RENEWAL.count("/")
    is_report = path.count("/") == REPORT.count("/") and path.split("/")[-2] == "checks"
    below = path.split("/")[FOLLOWING.count("/") - 1 :]
    is_poll = len(below) > 1 and below[0] == "following"
    is_poll = is_poll and below[2:] in ([], ["limits"], ["items"], ["all"])
    is_election = path.endswith("/election") and path.count("/") == INSTANCES.count("/")
    is_own_work = is_of_one or is_report or ((is_poll or is_election) and path.startswith(PREFIX))
    return is_own_work or path == RENEWALS


def _origin(scope: Scope) -> str:
    return str((scope["client"] or ("?", 0))[0])


def _key_of(secret: str) -> bytes:
    return hashlib.sha256(secret.encode()).digest()


async def _form(receive: Receive) -> dict[str, str]:
    raw = b""
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise UnavailableError("the client disconnected")
        # Keep one extra byte to detect an oversized form, and discard the rest. The server's body
        # limit bounds how much is read.
        raw = (raw + message.get("body", b""))[: limits.HTTP_LOGIN_BYTES_MAX + 1]
        more = message.get("more_body", False)
    if len(raw) > limits.HTTP_LOGIN_BYTES_MAX:
        raise LimitExceededError("the log-in form is too large", field="body")
    try:
        return dict(parse_qsl(raw.decode(), max_num_fields=4, keep_blank_values=True))
    except ValueError:
        raise InvalidArgumentError(
            "a log-in must be a form with user and password", field="body"
        ) from None
