"""People sign on with Keycloak and Chromium, through an HAProxy that prefers node 1."""

from __future__ import annotations

import itertools
import json
import ssl
from functools import partial
from typing import Any

import httpx
from installers.sign_on import KEYCLOAK
from playwright.sync_api import Error as BrowserError
from support.browsers import chromium

from company.site import CONSOLE, NODES, PROVIDER, Part, eventually

_PASSWORD = "a good long password"
_BALANCER = f"""
listen console
  bind 127.0.0.1:{httpx.URL(CONSOLE).port}
  timeout connect 5s
  timeout client 90s
  timeout server 90s
  option httpchk GET /healthz/ready
  default-server check check-ssl ca-file %s
  server n1 {NODES[0]}:7421
  server n2 {NODES[1]}:7421 backup
  server n3 {NODES[2]}:7421 backup
"""
_GROUPS = {
    "name": "groups",
    "protocol": "openid-connect",
    "protocolMapper": "oidc-group-membership-mapper",
    "config": {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"},
}
_CLIENT = {
    "clientId": "govern",
    "publicClient": True,
    "redirectUris": [f"{CONSOLE}/login/sso/callback"],
    "protocolMappers": [_GROUPS],
}


def _sign_on(name: str, wanted: str) -> None:
    """Sign on in a new browser, and check that the resulting page has a text."""
    with chromium() as browser:
        # Chromium lacks the test's CAs. The nodes do verify Keycloak's certificate.
        page = browser.new_page(ignore_https_errors=True)
        try:
            page.goto(CONSOLE)
            page.get_by_role("link", name="Single sign-on").click()
            page.locator("#username").fill(name)
            page.locator("#password").fill(_PASSWORD)
            page.locator("#kc-login").click()
            page.get_by_text(wanted).first.wait_for(state="attached")
        except BrowserError as error:
            raise AssertionError(f"{name} is at {page.url}") from error


class SignOn(Part):
    """With each change, a new developer gets in, and the previous one has left the group."""

    def start(self) -> None:
        site, self._numbers, self._developer = self.site, itertools.count(), ""
        (site.home("console") / "haproxy.cfg").write_text(_BALANCER % site.ca)
        site.start("console", "haproxy -f haproxy.cfg")
        site.start(
            "keycloak",
            f"{KEYCLOAK}/bin/kc.sh start --optimized --cache=local --hostname={PROVIDER}",
            KC_HTTPS_CERTIFICATE_FILE=f"{site.east}/node.pem",
            KC_HTTPS_CERTIFICATE_KEY_FILE=f"{site.east}/node.key",
            KC_BOOTSTRAP_ADMIN_USERNAME="admin",
            KC_BOOTSTRAP_ADMIN_PASSWORD=_PASSWORD,
            JAVA_OPTS_APPEND="-XX:TieredStopAtLevel=1",
        )
        trust = ssl.create_default_context(cafile=site.east / "ca.pem")
        client = httpx.Client(base_url=PROVIDER, verify=trust, timeout=240, trust_env=False)
        self._http = site.stack.enter_context(client)
        eventually(self._admin_token, 900)
        groups = [{"id": "developers", "name": "developers"}]
        self._admin("POST", "", realm="company", enabled=True, clients=[_CLIENT], groups=groups)

    def _admin_token(self) -> str:
        login = {"client_id": "admin-cli", "username": "admin", "password": _PASSWORD}
        path = "/realms/master/protocol/openid-connect/token"
        try:
            response = self._http.post(path, data={"grant_type": "password", **login})
        except httpx.TransportError as error:
            raise AssertionError("Keycloak does not answer") from error
        assert response.is_success, response.text
        return str(response.json()["access_token"])

    def _admin(self, method: str, path: str, **body: Any) -> httpx.Response:
        login = {"authorization": f"Bearer {self._admin_token()}"}
        response = self._http.request(method, f"/admin/realms{path}", json=body, headers=login)
        return response.raise_for_status()

    def change(self) -> None:
        leaver, name = self._developer, f"person-{next(self._numbers)}"
        profile = {"email": f"{name}@example.com", "firstName": "A", "lastName": "Person"}
        login = {"username": name, "credentials": [{"type": "password", "value": _PASSWORD}]}
        self._admin(
            "POST", "/company/users", enabled=True, groups=["/developers"], **profile, **login
        )
        eventually(partial(_sign_on, name, "Log out"))
        self._developer = name
        if leaver:
            [user] = self._admin("GET", f"/company/users?exact=true&username={leaver}").json()
            self._admin("DELETE", f"/company/users/{user['id']}/groups/developers")
            eventually(partial(_sign_on, leaver, f"{leaver} has no role"))

    def check_repaired(self) -> None:
        """Only the present developer has a role."""
        users = json.loads(self.site.run("access users list --json"))
        roles = {user["name"]: user["roles"] for user in users if user["sso"] and user["roles"]}
        assert roles == {self._developer: ["reader"]}, users
