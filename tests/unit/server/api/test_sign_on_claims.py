"""The checks of an ID token, and claims and settings as providers and people write them."""

from __future__ import annotations

import asyncio
import ssl
import time
from typing import Any

import httpx
import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey

from ssgovern.core.controller import access
from ssgovern.errors import UnauthenticatedError, UnavailableError
from ssgovern.server.api.http.sign_on import people
from ssgovern.server.api.http.sign_on.provider import FlowSecrets, Provider
from ssgovern.server.node.config import values
from ssgovern.server.service.roles import BUILT_IN

ISSUER = "https://id.example"
KEY = ECKey.generate_key("P-256", {"kid": "a"})


def verified(key: Any = KEY, algorithm: str = "ES256", **changes: object) -> people.Claims:
    """Verify a token with a certificate in its header, beside a key on an unknown curve."""
    now = int(time.time())
    claims = {"iss": ISSUER, "sub": "1", "aud": "us", "iat": now, "exp": now + 60, "nonce": "n"}
    signed = jwt.encode({"alg": algorithm, "kid": "a", "x5c": ["A" * 1500]}, claims | changes, key)
    provider = Provider(ISSUER, "us", "", "openid", "", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    tokens = {"id_token": signed, "access_token": "t"}
    public = KEY.as_dict(private=False)
    keys = {"keys": [public | {"kid": "b", "crv": "BP-256"}, public]}
    return provider._verified(tokens, keys, ISSUER, "n")


@pytest.mark.parametrize(
    "fault",
    [
        {"iss": "https://other.example"},
        {"aud": "them"},
        {"nonce": "old"},
        {"exp": 1},
        {"key": ECKey.generate_key("P-256")},
        {"key": OctKey.import_key("s" * 32), "algorithm": "HS256"},
    ],
    ids=lambda fault: "-".join(fault),
)
def test_an_id_token_for_another_purpose_is_rejected(fault: dict[str, Any]) -> None:
    """Each fault alone rejects a token that is otherwise accepted."""
    assert verified()["sub"] == "1"
    with pytest.raises(UnauthenticatedError, match="not valid"):
        verified(**fault)


def sign_on(monkeypatch: pytest.MonkeyPatch, client_auth: str) -> None:
    """Redeem a code at a provider that lists both methods, takes only one, and uses HS256."""
    about = {
        "issuer": ISSUER,
        "token_endpoint": f"{ISSUER}/token",
        "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
    }

    def answer(request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            return httpx.Response(200, json=about)
        if "authorization" in request.headers or b"client_secret=hush" not in request.content:
            return httpx.Response(401, json={"error": "invalid_client"})
        signed = jwt.encode({"alg": "HS256"}, {}, OctKey.import_key("s" * 32))
        return httpx.Response(200, json={"id_token": signed})

    client = httpx.AsyncClient(transport=httpx.MockTransport(answer))
    monkeypatch.setattr(httpx, "AsyncClient", lambda **_: client)
    trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    provider = Provider(ISSUER, "us", "hush", "openid", "", trust, client_auth)
    asyncio.run(provider.claims("code", FlowSecrets("s", "n", "v"), lambda _: True))


def test_a_rejected_secret_names_the_other_method(monkeypatch: pytest.MonkeyPatch) -> None:
    """A provider's list of methods does not say which one this client is registered with."""
    with pytest.raises(UnavailableError, match='client_auth = "client_secret_post"'):
        sign_on(monkeypatch, "auto")


def test_a_posted_secret_is_accepted_and_hs256_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error says what to change at the provider."""
    with pytest.raises(UnauthenticatedError, match=r"HS256.*RS256"):
        sign_on(monkeypatch, "client_secret_post")


@pytest.mark.parametrize(
    ("issuer", "roles", "warns"),
    [
        ("https://accounts.google.com", "admin=a; reader=*", True),
        ("https://login.microsoftonline.com/common/v2.0", "reader=*", True),
        ("https://accounts.google.com", "reader=example.com", False),
        ("https://login.microsoftonline.com/0b1c/v2.0", "reader=*", False),
        ("https://gitlab.com.example", "reader=*", False),
    ],
)
def test_a_role_for_everyone_at_a_public_provider(issuer: str, roles: str, warns: bool) -> None:
    """Only `*` at a provider that is open to the public causes a warning."""
    assert ("reader=*" in people.open_to_everyone(issuer, values.roles_by_group(roles))) is warns


def test_a_token_may_hold_thousands_of_groups() -> None:
    """The library's own limit is 128 KB."""
    groups = [f"cn={number:060}" for number in range(3000)]
    assert verified(groups=groups)["groups"] == groups


def test_a_token_from_another_time_names_the_clocks() -> None:
    """The provider's clock may be ahead or behind."""
    for claim in ({"iat": int(time.time()) + 3600}, {"exp": 1}):
        with pytest.raises(UnauthenticatedError, match="clocks"):
            verified(**claim)


def test_a_role_that_does_not_exist_locks_nobody_out() -> None:
    """The person still gets the other roles."""
    roles = values.roles_by_group("removed=*; operator=ops")
    user = people.user_for(access.EMPTY_ACCESS, verified(), "bob", ["ops"], roles)
    assert user.roles == ("operator",)


def test_a_login_removes_only_the_expired_tokens_of_that_person() -> None:
    """Otherwise each person would add a token to the list every day."""
    users = {
        "ann": access.User("ann", "hash", ("admin",)),
        "bob": access.User("bob", f"{access.SIGNED_ON}1", ("reader",)),
    }
    old, live, other, new = (
        access.Token(f"t{number}", bytes(32), owner=owner, expires_at_ms=until_ms)
        for number, (owner, until_ms) in enumerate([("bob", 1), ("bob", 9), ("ann", 1), ("bob", 9)])
    )
    state = access.AccessState(users, {token.id: token for token in (old, live, other)})
    change = access.decide_access(state, access.AddToken(new), 5, BUILT_IN).change
    assert change is not None
    assert change.removed_tokens == (old.id,)


def test_groups_are_found_where_providers_put_them() -> None:
    """A claim is a list, an object or one group, and its name a path or a URL with dots."""
    assert people.groups_in({"realm_access": {"roles": ["a", 1]}}, "realm_access.roles") == ["a"]
    assert people.groups_in({"https://x.example/g": "a b"}, "https://x.example/g") == ["a b"]
    assert people.groups_in({"groups": {"a": {"1": "co"}, "b": False}}, "groups") == ["a"]
    assert people.groups_in({"groups": []}, "groups") == []
    assert people.groups_in({"a": "b"}, "a.b") is None


def test_settings_accept_the_usual_spellings() -> None:
    """Roles may stand on lines, and the issuer may be its metadata's URL, but not plain HTTP."""
    assert values.sso_roles("\n admin = cn=a,ou=b \r\n reader=*;") == "admin=cn=a,ou=b;reader=*"
    assert values.issuer(f"{ISSUER}/.well-known/openid-configuration") == ISSUER
    for check, text in ((values.sso_roles, "admin"), (values.issuer, "http://id.example")):
        with pytest.raises(ValueError, match=r"^$"):
            check(text)
