"""API keys and JSON Web Tokens at the gateway."""

from __future__ import annotations

import json
import time

from faults.eight_faults import WAIT_S_MAX
from joserfc import jwt
from joserfc.jwk import ECKey

from company.applications import GATEWAY, status_of
from company.site import Part

_ISSUER = "http://127.0.0.1:9021"
_ENTRIES = f"""
kind: entry
service: gateway
part: partners
rules:
- {{match: {{path: /keyed}}, forward: orders, auth: keys}}
- match: {{path: /signed}}
  forward: orders
  auth: {{jwt: {{issuer: "{_ISSUER}", audience: shop}}}}
"""


def _token(key: ECKey, audience: str = "shop", lifetime_s: int = 86_400) -> str:
    claims = {"iss": _ISSUER, "aud": audience, "sub": "ann", "exp": int(time.time()) + lifetime_s}
    return jwt.encode({"alg": "ES256"}, claims, key)


class Credentials(Part):
    """Each change replaces a consumer, whose key is refused as soon as the command has ended."""

    def start(self) -> None:
        site, key = self.site, ECKey.generate_key()
        metadata = json.dumps({"issuer": _ISSUER, "jwks_uri": f"{_ISSUER}/keys"})
        keys = json.dumps({"keys": [key.as_dict(private=False)]})
        pages = (
            f"location / {{ return 200 '{metadata}'; }} location /keys {{ return 200 '{keys}'; }}"
        )
        site.start("issuer", site.nginx("issuer", f"server {{ listen 9021; {pages} }}"))
        self._tokens = {
            _token(key): 200,
            _token(key, audience="bank"): 403,
            _token(key, lifetime_s=-3600): 401,
            _token(ECKey.generate_key()): 401,
        }
        self._revoked = ["never-issued"]
        self._key = site.run("consumers add partner-1").strip()
        self._lasting_key = site.run("consumers add regular").strip()
        # The other parts call every path of `orders` through an open entry.
        site.run("rules apply - --accept open-entry", _ENTRIES)
        site.keep_checking(self._check_all)

    def _check_all(self) -> None:
        for token, wanted in self._tokens.items():
            status = status_of(GATEWAY, "signed", authorization=f"Bearer {token}")
            assert status == wanted, (status, wanted)
        self._check_keys(self._lasting_key, self._revoked[-1])

    def _check_keys(self, valid: str, revoked: str) -> None:
        statuses = [status_of(GATEWAY, "keyed", x_api_key=key) for key in (valid, revoked)]
        assert statuses == [200, 401], statuses

    def change(self) -> None:
        old, number = self._key, len(self._revoked)
        self._key = self.site.run(f"consumers add partner-{number + 1}").strip()
        self.site.run(f"consumers remove partner-{number} --wait {WAIT_S_MAX}")
        self._check_keys(self._key, old)
        self._revoked.append(old)

    def check_repaired(self) -> None:
        for revoked in self._revoked:
            self._check_keys(self._key, revoked)
