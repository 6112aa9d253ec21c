"""Who asks over HTTP: a token in a header, or the cookie of somebody who logged in.

Knows headers, cookies and forms; who may do what is `service.access`'s to say. A log-in is kept
in this node's memory: it ends with the node, and counts on this node only. Invariants: a cookie
never suffices for a change, which also shows what only a page of ours was given; of passwords and
cookies nothing is kept but hashes; whether it is the name or the password that is wrong cannot be
told, by words or by time; every table here is bounded.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from html import escape
from typing import NamedTuple, Protocol
from urllib.parse import parse_qsl, urlencode

from starlette.types import Receive, Scope

from ssgovern import limits
from ssgovern.api.http.console.calls import REVIEWS
from ssgovern.api.http.console.faults import fault
from ssgovern.api.http.operation import RENEWAL, RENEWALS, Operation
from ssgovern.api.http.port.attempts import Attempts
from ssgovern.api.http.problems import STATUSES
from ssgovern.api.http.request import WHO, ApiRequest, cookie_in, headers_of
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
from ssgovern.service.access import Access, Principal
from ssgovern.service.audit import Audit, Changed

LOGIN_PATH, LOGOUT_PATH = "/login", "/logout"
CSRF_HEADER = "x-csrf-token"
_COOKIE = "ssgovern-session"
_SECRET_BYTES = 32
_POLICY = (
    "default-src 'none'; style-src 'self'; form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'"
)
_WRONG = "name or password is wrong"
_OWN_PATH = re.compile(r"/(?![/\\])[!-\[\]-~]{0,2000}")
"""Of this origin, whatever a browser makes of it: `//host`, `/\\host` and `/<tab>/host` are not."""


class Passwords(Protocol):
    """Compares passwords beside the loop."""

    async def verify(self, hashed: str, password: str) -> bool:
        """Tell whether a password is right; with no hash none is, and it takes as long."""


class Reply(NamedTuple):
    """What is answered to a log-in or its end."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class _LoggedIn(NamedTuple):
    user: str
    hashed: str
    """Of the password that was right: another one ends it."""
    csrf: str
    until_ms: int


class Gate:
    """The way in of one HTTP port."""

    def __init__(
        self,
        access: Access,
        passwords: Passwords,
        wall_ms: Callable[[], int],
        random_bytes: Callable[[int], bytes],
        *,
        secure: bool,
        audit: Audit | None = None,
    ) -> None:
        """`secure`: the port speaks TLS, so that the cookie may be kept to it."""
        self.access = access
        self._passwords = passwords
        self._wall_ms = wall_ms
        self._random_bytes = random_bytes
        self._secure = secure
        self._cookie = f"__Host-{_COOKIE}" if secure else _COOKIE
        self._logged_in: OrderedDict[bytes, _LoggedIn] = OrderedDict()
        self._attempts = Attempts()
        self._audit = audit
        self.listeners: list[Callable[[], None]] = []
        """Told when somebody may do less, or more, than a moment ago."""
        access.listeners.append(lambda _changed: self._tell())
        self.stylesheet = ""
        """Path of what makes the page for logging in look like the others."""

    def _tell(self) -> None:
        for listener in self.listeners:
            listener()

    # --- who asks --------------------------------------------------------------------------

    def who(self, headers: Mapping[str, str]) -> Principal | None:
        """Return who asks; None while access is not controlled. Raises UnauthenticatedError."""
        if not self.access.enforced:
            return None
        said = headers.get("authorization")
        if said is not None:
            scheme, _, token = said.partition(" ")
            if scheme.lower() != "bearer":
                raise UnauthenticatedError("the scheme of `Authorization` is Bearer")
            return self.access.authenticate(token.strip())
        found = self._session(headers)
        if found is None:
            return self.access.authenticate("")
        return self.access.user(found.user)

    def let_in(self, scope: Scope, headers: Mapping[str, str]) -> Principal | None:
        """Return who asks, as `who` does, and keep it with the request for the audit.

        By the time a long request is answered its log-in may be over, or its token revoked.
        """
        scope[WHO] = principal = self.who(headers)
        return principal

    def csrf(self, headers: Mapping[str, str]) -> str:
        """Return what a page of who is logged in shows with each change; empty: nothing."""
        found = self._session(headers)
        return "" if found is None else found.csrf

    def check_csrf(self, headers: Mapping[str, str]) -> None:
        """Raise PermissionDeniedError if a change does not show what its page was given.

        Who shows a token needs nothing more: no browser adds it by itself.
        """
        if not self.access.enforced or "authorization" in headers:
            return
        found = self._session(headers)
        shown = headers.get(CSRF_HEADER, "")
        if found is None or not hmac.compare_digest(found.csrf.encode(), shown.encode()):
            raise PermissionDeniedError(
                f"the change comes from no page of this console: {CSRF_HEADER} is missing or old,"
                " load the page again",
                field=CSRF_HEADER,
            )

    def check(self, principal: Principal | None, operation: Operation, request: ApiRequest) -> None:
        """Raise unless somebody may do an operation, for what it names.

        If that may be many services, let it be known which of them it may be told of.
        """
        if not self.access.enforced:
            return
        action = operation.needs(request)
        # Some name in the query what others have in the path.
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
            request.reach = self.access.reach(principal, action)

    def check_metrics(self, headers: Mapping[str, str]) -> None:
        """Raise unless somebody may read the metrics."""
        self.access.check_somewhere(self.who(headers), "read")

    def _session(self, headers: Mapping[str, str]) -> _LoggedIn | None:
        key = self._key(headers)
        found = None if key is None else self._logged_in.get(key)
        if found is None or found.until_ms <= self._wall_ms():
            return None
        return found if found.hashed == self.access.password_hash(found.user) else None

    def _key(self, headers: Mapping[str, str]) -> bytes | None:
        secret = cookie_in(headers, self._cookie)
        return _key_of(secret) if secret else None

    def note(
        self,
        scope: Scope,
        path: str,
        status: int,
        error: SsGovernError | None,
        changes: Sequence[Changed] = (),
    ) -> None:
        """Write down what was changed, or refused. Renewing what one has is neither."""
        method = scope["method"]
        refused = isinstance(error, (UnauthenticatedError, PermissionDeniedError))
        # A log-in is written down where it is known whose it is.
        done = path == LOGIN_PATH or path.startswith(REVIEWS) or _is_renewal(path)
        reads = method in ("GET", "HEAD") or done
        if self._audit is None or (reads and not refused):
            return
        principal: Principal | None = scope.get(WHO)
        if WHO not in scope and not isinstance(error, UnauthenticatedError):
            # Refused before anybody looked at who asks, as for a path that is none.
            with suppress(UnauthenticatedError, UnavailableError):
                principal = self.who(headers_of(scope["headers"]))
        if path == LOGOUT_PATH and principal is None and error is None:
            return  # It ended no log-in.
        origin = _origin(scope)
        way = "http" if path.startswith(("/api/", "/metrics")) else "console"
        self._audit.note(
            principal,
            origin,
            way,
            method.lower(),
            path,
            error=error,
            detail=f"{status}",
            changes=changes,
        )

    def sends_to_login(self, method: str, path: str, headers: Mapping[str, str]) -> bool:
        """Tell whether a page is asked for by somebody who has to log in first."""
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
        """Answer a request for one of the paths here. Raises what is wrong with it."""
        if path == LOGOUT_PATH and method == "POST":
            return self._log_out(headers)
        if path == LOGIN_PATH and method in ("GET", "HEAD"):
            return self._page(200, "", _page_wanted(query))
        if path == LOGIN_PATH and method == "POST":
            return await self._log_in(headers, origin, receive, _page_wanted(query))
        raise InvalidArgumentError(f"{method} is not for {path}", field="method")

    async def _log_in(
        self, headers: Mapping[str, str], origin: str, receive: Receive, page: str
    ) -> Reply:
        form = await _form(receive)
        user, password = form.get("user", ""), form.get("password", "")
        hashed = self.access.password_hash(user)
        try:
            await self._check_password(user, hashed, password, headers, origin)
        except (UnauthenticatedError, TooManyAttemptsError, UnavailableError) as error:
            if "text/html" not in headers.get("accept", ""):
                raise
            self._note_log_in(user, origin, error)
            told = f"{error.message} / {fault('zh', error)}"
            return self._page(STATUSES[error.code], told, page)
        self._note_log_in(user, origin)
        secret = self._random_bytes(_SECRET_BYTES).hex()
        csrf = self._random_bytes(_SECRET_BYTES).hex()
        until_ms = self._wall_ms() + limits.HTTP_LOGIN_MS
        self._logged_in[_key_of(secret)] = _LoggedIn(user, hashed, csrf, until_ms)
        mine = [key for key, each in self._logged_in.items() if each.user == user]
        for key in mine[: -limits.HTTP_LOGINS_PER_USER_MAX]:
            del self._logged_in[key]
        while len(self._logged_in) > limits.HTTP_LOGINS_MAX:
            self._logged_in.popitem(last=False)
        said = {
            "location": page,
            "set-cookie": self._set_cookie(secret, limits.HTTP_LOGIN_COOKIE_MS),
        }
        return Reply(303, {**said, "cache-control": "no-store"}, b"")

    async def confirm(self, user: str, password: str, scope: Scope) -> str:
        """Return the hash of a user's password if this is it, else nothing.

        Whoever is logged in may be somebody else at the same context: it counts as a log-in does.
        Raises TooManyAttemptsError, OverloadedError; UnavailableError if this node cannot tell.
        """
        hashed = self.access.password_hash(user)
        try:
            headers = headers_of(scope["headers"])
            await self._check_password(user, hashed, password, headers, _origin(scope))
        except UnauthenticatedError:
            return ""
        return hashed

    def _note_log_in(self, user: str, origin: str, error: SsGovernError | None = None) -> None:
        if self._audit is not None:
            who = None if error is not None else self.access.user(user)
            # Some type their password where the name belongs: only names there are are written.
            named = user if user in self.access.state.users else ""
            self._audit.note(who, origin, "console", "log in", named, error=error)

    async def _check_password(
        self, user: str, hashed: str, password: str, headers: Mapping[str, str], origin: str
    ) -> None:
        # Also of a log-in that is over: its cookie is good for this alone.
        before = self._logged_in.get(self._key(headers) or b"")
        is_known = before is not None and before.user == user
        attempt = self._attempts.begin(user, origin, self._wall_ms(), is_known=is_known)
        if not self.access.enforced:
            raise self.access.refusal("nobody is set up who could log in")
        try:
            is_right = await self._passwords.verify(hashed, password)
        except OverloadedError:
            self._attempts.take_back(attempt)
            raise
        if not is_right:
            raise self.access.refusal(_WRONG)
        self.access.user(user)
        self._attempts.was_right(attempt)

    def _page(self, status: int, fault: str, page: str) -> Reply:
        """Return the form for logging in, which leads to `page`: one for all languages."""
        style = f'<link rel="stylesheet" href="{self.stylesheet}">' if self.stylesheet else ""
        said = f'<p class="fault" role="alert">{escape(fault)}</p>' if fault else ""
        html = (
            '<!doctype html><html lang="en"><head><meta charset="utf-8"><title>ss-govern</title>'
            f'<meta name="viewport" content="width=device-width">{style}</head>'
            '<body class="alone"><main class="panel login"><h1>ss-govern</h1>'
            f'{said}<form method="post" action="{escape(_log_in_to(page))}"><label>User / 用户 '
            '<input type="text" name="user" autocomplete="username" required autofocus></label>'
            '<label>Password / 密码 <input name="password" type="password" '
            'autocomplete="current-password" required></label>'
            '<button class="primary">Log in / 登录</button></form></main></body></html>'
        )
        headers = {
            "content-type": "text/html; charset=utf-8",
            "content-security-policy": _POLICY,
            "cache-control": "no-store",
        }
        return Reply(status, headers, html.encode())

    def _log_out(self, headers: Mapping[str, str]) -> Reply:
        self.check_csrf(headers)
        key = self._key(headers)
        if key is not None:
            self._logged_in.pop(key, None)
            self._tell()
        said = {"set-cookie": self._set_cookie("", 0), "cache-control": "no-store"}
        return Reply(204, said, b"")

    def _set_cookie(self, value: str, ms: int) -> str:
        secure = "; Secure" if self._secure else ""
        return (
            f"{self._cookie}={value}; Path=/; HttpOnly; SameSite=Strict; "
            f"Max-Age={ms // 1000}{secure}"
        )


def log_in_address(path: str, query: bytes) -> str:
    """Return where to log in, and come back to a page that was asked for."""
    return _log_in_to(f"{path}?{query.decode('latin-1')}" if query else path)


def _log_in_to(page: str) -> str:
    is_page = page != "/" and _OWN_PATH.fullmatch(page)
    return f"{LOGIN_PATH}?{urlencode({'next': page})}" if is_page else LOGIN_PATH


def _page_wanted(query: bytes) -> str:
    """Return the page to show after a log-in: one of this origin, or the first."""
    try:
        page = dict(parse_qsl(query.decode("latin-1"), max_num_fields=4)).get("next", "")
    except ValueError:
        return "/"
    is_ours = _OWN_PATH.fullmatch(page) and not page.startswith((LOGIN_PATH, LOGOUT_PATH))
    return page if is_ours else "/"


def _is_renewal(path: str) -> bool:
    # An instance may be called `lease`, too: it has the shorter path.
    is_of_one = path.endswith("/lease") and path.count("/") == RENEWAL.count("/")
    return is_of_one or path == RENEWALS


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
            raise UnavailableError("the client went away")
        # One byte more than is allowed tells; the rest is thrown away, and the server bounds it.
        raw = (raw + message.get("body", b""))[: limits.HTTP_LOGIN_BYTES_MAX + 1]
        more = message.get("more_body", False)
    if len(raw) > limits.HTTP_LOGIN_BYTES_MAX:
        raise LimitExceededError("more than a name and a password", field="body")
    try:
        return dict(parse_qsl(raw.decode(), max_num_fields=4, keep_blank_values=True))
    except ValueError:
        raise InvalidArgumentError("a log-in is a form: user and password", field="body") from None
