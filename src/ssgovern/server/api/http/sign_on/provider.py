"""The authorization code flow with PKCE. Authlib and joserfc build and verify its messages.

Nothing is cached: people sign on rarely, and so a rotation of the provider's keys needs no care.
Invariant: no error or log line contains a secret, a code or a token.
"""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import quote

import httpx
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from joserfc import jwt
from joserfc.errors import ClaimError, JoseError
from joserfc.jwk import KeySet, import_key
from joserfc.jws import JWSRegistry

from ssgovern import limits
from ssgovern.errors import OverloadedError, UnauthenticatedError, UnavailableError
from ssgovern.server.api.http.sign_on.people import Claims

_ALGORITHMS = [
    *(f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    *("EdDSA", "Ed25519"),
]
_CLOCKS_APART_S = 120
_CHECK_CLIENT = (
    ": check sso.client_id and sso.client_secret, and whether the provider expects"
    ' sso.client_auth = "client_secret_post"'
)


class FlowSecrets(NamedTuple):
    """The values that tie a provider's answer to one browser's request."""

    state: str
    nonce: str
    verifier: str


@dataclass(slots=True)
class Provider:
    """One provider. Methods raise UnavailableError, OverloadedError or UnauthenticatedError."""

    issuer: str
    client_id: str
    client_secret: str = field(repr=False)
    scopes: str
    callback: str
    trust: ssl.SSLContext
    client_auth: str = "auto"
    _in_progress: int = 0

    async def address(self, secrets: FlowSecrets) -> str:
        """Return the URL at which a browser signs on."""
        async with self._asking() as (_, about):
            return prepare_grant_uri(
                about["authorization_endpoint"],
                self.client_id,
                "code",
                self.callback,
                self.scopes,
                secrets.state,
                nonce=secrets.nonce,
                code_challenge=create_s256_code_challenge(secrets.verifier),
                code_challenge_method="S256",
            )

    async def claims(
        self, code: str, secrets: FlowSecrets, is_complete: Callable[[Claims], bool]
    ) -> Claims:
        """Redeem a code. Ask for the user's details only if the ID token is not complete."""
        async with self._asking() as (client, about):
            tokens = await self._redeem(client, about, code, secrets.verifier)
            _refuse_shared_secret(tokens["id_token"])
            keys = await _json(client, "GET", about["jwks_uri"])
            claims = self._verified(tokens, keys, about["issuer"], secrets.nonce)
            if is_complete(claims) or "userinfo_endpoint" not in about:
                return claims
            bearer = {"authorization": f"Bearer {tokens['access_token']}"}
            more = await _json(client, "GET", about["userinfo_endpoint"], headers=bearer)
            if more.get("sub") != claims["sub"]:
                raise UnauthenticatedError("the provider sent the details of another person")
            return {**more, **claims}

    async def _redeem(
        self, client: httpx.AsyncClient, about: dict[str, Any], code: str, verifier: str
    ) -> dict[str, Any]:
        form = {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
        form["redirect_uri"] = self.callback
        methods = about.get("token_endpoint_auth_methods_supported") or ["client_secret_basic"]
        if self.client_auth != "auto":
            methods = [self.client_auth]
        if self.client_secret and "client_secret_basic" in methods:
            basic = quote(self.client_id, safe=""), quote(self.client_secret, safe="")
            return await _json(client, "POST", about["token_endpoint"], data=form, auth=basic)
        form["client_id"] = self.client_id
        if self.client_secret:
            form["client_secret"] = self.client_secret
        return await _json(client, "POST", about["token_endpoint"], data=form)

    def _verified(self, tokens: dict[str, Any], keys: Any, issuer: str, nonce: str) -> Claims:
        registry = JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)
        # The defaults are too small for a certificate in the header, or for thousands of groups.
        registry.max_header_length = registry.max_payload_length = limits.SIGN_ON_ANSWER_BYTES_MAX
        expected = {"nonce": nonce, "client_id": self.client_id}
        expected["access_token"] = tokens["access_token"]
        try:
            token = jwt.decode(tokens["id_token"], _usable(keys), registry=registry)
            claims = CodeIDToken(token.claims, token.header, {"iss": {"value": issuer}}, expected)
            claims.validate(leeway=_CLOCKS_APART_S)
        except JoseError as error:
            is_time = isinstance(error, ClaimError) and error.claim in ("exp", "iat", "nbf")
            why = f"{error}; compare the clocks of provider and node" if is_time else error
            raise UnauthenticatedError(f"the provider's ID token is not valid: {why}") from None
        return token.claims

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[tuple[httpx.AsyncClient, dict[str, Any]]]:
        """Yield a client and the provider's metadata, and map the errors of the block."""
        if self._in_progress >= limits.SIGN_ONS_MAX:
            raise OverloadedError("too many people are signing on: try again in a moment")
        self._in_progress += 1
        base = self.issuer.rstrip("/")
        try:
            async with (
                asyncio.timeout(limits.SIGN_ON_PROVIDER_MS / 1000),
                httpx.AsyncClient(verify=self.trust, timeout=None) as client,
            ):
                about = await _json(client, "GET", f"{base}/.well-known/openid-configuration")
                if about["issuer"].rstrip("/") != base:
                    raise UnavailableError(
                        f"the provider calls itself {about['issuer']!r}: set sso.issuer to that"
                    )
                yield client, about
        except (httpx.HTTPError, httpx.InvalidURL, TimeoutError) as error:
            why = str(error) or "it did not answer in time"
            raise UnavailableError(f"the provider {base} cannot be reached: {why}") from None
        except KeyError as error:
            raise UnavailableError(f"the provider's answer lacks {error}") from None
        except ValueError, TypeError, AttributeError:
            raise UnavailableError(f"{base} does not answer as OpenID Connect demands") from None
        finally:
            self._in_progress -= 1


def _refuse_shared_secret(id_token: str) -> None:
    """Name the setting to change if a token is signed with the client's secret."""
    # A malformed token is left to the verification, which says what is wrong with it.
    with suppress(ValueError, AttributeError):
        header = json.loads(base64.urlsafe_b64decode(id_token.partition(".")[0]))
        if (algorithm := header.get("alg")) in ("HS256", "HS384", "HS512"):
            raise UnauthenticatedError(
                f"the provider signs ID tokens with {algorithm}, which is refused: set this"
                " client's signing algorithm to RS256 at the provider"
            )


def _usable(keys: Any) -> KeySet:
    """Skip the keys of unknown kinds, which a provider may publish for its other clients."""
    usable = []
    for key in keys["keys"]:
        with suppress(JoseError, KeyError, ValueError):
            usable.append(import_key(key))
    return KeySet(usable)


async def _json(client: httpx.AsyncClient, method: str, url: str, **more: Any) -> dict[str, Any]:
    body = b""
    async with client.stream(method, url, **more) as response:
        async for piece in response.aiter_bytes():
            body += piece
            if len(body) > limits.SIGN_ON_ANSWER_BYTES_MAX:
                raise UnavailableError(f"the answer of {url} is too large")
    if response.headers.get("content-type", "").lower().startswith("application/jwt"):
        raise UnavailableError(f"{url} signs or encrypts its answer: turn that off for this client")
    if response.status_code == 200:
        return dict(json.loads(body))
    code = json.loads(body).get("error", "") if body.startswith(b"{") else ""
    if code == "invalid_grant":
        raise UnauthenticatedError("the provider rejected a used or expired code: sign on again")
    advice = _CHECK_CLIENT if code in ("invalid_client", "unauthorized_client") else ""
    raise UnavailableError(f"{url} answered {response.status_code} {code!s:.64}".strip() + advice)
