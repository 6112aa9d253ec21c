"""Who passes an entry's authentication in real Envoy, and that every fault lets nobody pass."""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import time
from base64 import b64decode, urlsafe_b64encode
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from support.entry_gateway import HEAD, Gateway, Reply, documents_of, running_gateway, watch
from support.waiting import wait_until

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.errors import InvalidArgumentError
from ssgovern.gateway.entries.credentials import Credentials, CredentialWatcher
from ssgovern.sdk.rules.language.parsing import read_canonical

SIGNER, SECRET = Ed25519PrivateKey.generate(), b"0123456789abcdef" * 2


def consumers(**keys: str) -> str:
    rules = [
        {"name": name, "keys": f"sha256:{hashlib.sha256(key.encode()).hexdigest()}"}
        for name, key in keys.items()
    ]
    return "\n---\n" + json.dumps({"kind": "consumer", "service": "gateway", "rules": rules})


def coded(value: bytes | dict[str, Any]) -> str:
    raw = value if isinstance(value, bytes) else json.dumps(value).encode()
    return urlsafe_b64encode(raw).decode().rstrip("=")


PUBLIC = {"kty": "OKP", "crv": "Ed25519", "x": coded(SIGNER.public_key().public_bytes_raw())}


def token(algorithm: str = "EdDSA", signer: Ed25519PrivateKey = SIGNER, **claims: Any) -> str:
    signed = f"{coded({'alg': algorithm})}.{coded(claims)}".encode()
    signatures = {"EdDSA": signer.sign(signed), "HS256": hmac.digest(SECRET, signed, "sha256")}
    return f"{signed.decode()}.{coded(signatures.get(algorithm, b''))}"


def bearer(*arguments: Any, **claims: Any) -> dict[str, str]:
    return {"authorization": f"Bearer {token(*arguments, **claims)}"}


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        yield running


def test_a_key_names_its_consumer_and_goes_no_further(gateway: Gateway) -> None:
    """Neither the service nor the access log sees a key, and a revoked key stops working."""
    entries = f"""{HEAD}
- {{name: 订单, match: {{path: /all/*}}, forward: orders, strip: /all, auth: keys}}
- match: {{path: /ann}}
  forward: orders
  auth: {{keys: {{consumers: ann, from: ["header:authorization", "query:key"]}}}}
---
{{kind: limit, service: orders, rules: [{{at: gateway, match: {{path: /few}}, rate: 1/h,
  by: "header:ssg-consumer"}}]}}"""
    lengths = {f"c{length}": "k" * length for length in (1, 55, 56, 63, 64, 119, 120, 512)}
    gateway.load(entries + consumers(ann="secret-a", bob="secret-b", **lengths))
    for name, key in lengths.items():
        assert gateway.call("/all/", {"x-api-key": key}).seen["ssg-consumer"] == name
    for path, headers in (
        ("/all/logged?password=secret", {"x-api-key": "secret-a"}),
        ("/ann", {"authorization": "Bearer secret-a"}),
        ("/ann?a=1&key=secret%2Da&b=2", {}),
    ):
        seen = gateway.call(path, headers).seen
        assert seen["ssg-consumer"] == "ann"
        assert "secret-a" not in json.dumps(seen)
    assert seen["path"] == "/ann?a=1&b=2"
    for headers in ({}, {"x-api-key": ""}, {"x-api-key": "secret"}, {"ssg-consumer": "ann"}):
        assert gateway.status("/all/?key=secret-a", headers) == 401
    assert gateway.status("/ann?key=secret-b") == 403
    limited = [gateway.status("/all/few", {"x-api-key": f"secret-{letter}"}) for letter in "aab"]
    assert limited == [200, 429, 200]

    wait_until(lambda: gateway.log.read_text().count("/all/few") == 3)
    assert "secret" not in gateway.log.read_text()
    lines = map(json.loads, gateway.log.read_text().splitlines())
    [line] = [entry for entry in lines if entry["path"] == "/all/logged"]
    assert (line["consumer"], line["status"], line["client"]) == ("ann", 200, "127.0.0.1")
    assert line["entry"] == "gateway.entry#%E8%AE%A2%E5%8D%95"

    gateway.load(entries + consumers(bob="secret-b"))
    assert [gateway.status("/all/", {"x-api-key": f"secret-{letter}"}) for letter in "ab"] == [
        401,
        200,
    ]


def test_a_token_must_be_signed_current_and_meant_for_the_entry(gateway: Gateway) -> None:
    """Its claims reach the service in headers that a client cannot supply."""
    gateway.load(f"""{HEAD}
- forward: orders
  auth:
    jwt:
      issuer: me
      audience: shop
      jwks: {json.dumps({"keys": [PUBLIC, {"kty": "new"}]})}
      from: ["header:authorization", "cookie:session"]
      claims: {{x-role: role}}
""")
    good = {"iss": "me", "aud": "shop", "sub": "ann"}
    seen = gateway.call("/", bearer(**good, role="clerk") | {"x-role": "boss"}).seen
    assert (seen["ssg-consumer"], seen["x-role"]) == ("ann", "clerk")
    assert gateway.status("/", {"authorization": f"bearer {token(**good)}"}) == 200
    forged = {"x-role": "boss", "x_role": "boss", "cookie": f"session={token(**good)}"}
    assert not {"x-role", "x_role"} & gateway.call("/", forged).seen.keys()
    gateway.received.clear()
    for headers in (
        {"ssg-consumer": "ann"},
        bearer("none", **good),
        bearer("HS256", **good),
        bearer("EdDSA", Ed25519PrivateKey.generate(), **good),
        bearer(**good, exp=int(time.time()) - 600),
        bearer(**good | {"iss": "you"}),
        bearer(**good | {"aud": "bank"}),
        bearer(iss="me", aud="shop"),
        bearer(**good, role="a\r\nx-admin: yes"),
    ):
        assert gateway.status("/", headers) in (401, 403), headers
    assert gateway.received == []


def test_an_audience_is_compared_exactly(gateway: Gateway) -> None:
    """Envoy alone ignores the scheme and a final slash, in the token and in the entry."""
    jwt = {"audience": ["shop", "https://api.test/"], "jwks": {"keys": [PUBLIC]}}
    gateway.load(f"{HEAD}- {json.dumps({'forward': 'orders', 'auth': {'jwt': jwt}})}")
    for status, audiences in (
        (200, ("shop", "https://api.test/", ["shop/", "shop"])),
        (403, ("https://shop", "shop/", "http://api.test/", "https://api.test", ["a", "api.test"])),
    ):
        for audience in audiences:
            assert gateway.status("/", bearer(aud=audience, sub="shop")) == status, audience


def test_a_claim_arrives_with_its_exact_value_or_not_at_all(gateway: Gateway) -> None:
    """A 64-bit id once reached the service as the nearest double, which is another user's id."""
    gateway.load(f"""{HEAD}
- forward: orders
  auth:
    jwt:
      jwks: {json.dumps({"keys": [PUBLIC]})}
      consumer: uid
      claims: {{x-a: a, x-inner: org.id, x-url: "https://shop.test/role"}}
""")

    def call(members: str) -> Reply:
        signed = f"{coded({'alg': 'EdDSA'})}.{coded(f'{{{members}}}'.encode())}"
        sent = f"Bearer {signed}.{coded(SIGNER.sign(signed.encode()))}"
        return gateway.call("/", {"authorization": sent, "x-a": "forged", "ssg-payload": "e30"})

    user = 1874512345678901249
    seen = call(
        f'"x": {{"uid": 1}}, "y": "\\"uid\\": 2", "\\u0075id" : {user},'
        f' "org": {{"a": [{{}}], "id": {user + 1}}}, "https://shop.test/role": "clerk"'
    ).seen
    found = [
        seen.get(header) for header in ("ssg-consumer", "x-inner", "x-url", "x-a", "ssg-payload")
    ]
    assert found == [str(user), str(user + 1), "clerk", None, None]
    spelled = {"1.7E1": "17", "0.0": "0", "1.5": "1.500000", "null": None, '""': None}
    same = (f"-{user}", "-5", str(2**70), "0.1234567", "123456789012.1", "1.5e300", "false")
    spelled |= {text: text for text in same}
    for text in ("张三 é😀", 'a"b\\u0041/', "17", "x" * 5_000):
        spelled |= {json.dumps(text, ensure_ascii=is_ascii): text for is_ascii in (True, False)}
    for text, wanted in spelled.items():
        assert call(f'"uid": 17, "a": {text}').seen.get("x-a") == wanted, text
    for value in (["a b", "c"], [user, {"b": "]"}], {"id": user}, []):
        arrived = b64decode(call(f'"uid": 17, "a": {json.dumps(value)}').seen["x-a"])
        assert arrived.decode() == json.dumps(value, separators=(",", ":"))
    for members in ('"uid": " ann"', '"uid": 1, "a": "b "', '"uid": 1, "uid": 2', '"uid": ""'):
        assert call(members).status == 401, members


def test_key_sets_come_from_an_issuer_or_a_file(gateway: Gateway) -> None:
    """An entry without keys answers 503, and leaves the others alone."""
    issuer = f"http://127.0.0.1:{gateway.served_port}"
    gateway.documents = {
        "/.well-known/openid-configuration": json.dumps({"jwks_uri": f"{issuer}/keys"}),
        "/keys": json.dumps({"keys": [PUBLIC]}),
    }
    shared = {"keys": [{"kty": "oct", "k": coded(SECRET)}]}
    (gateway.directory / "shop.jwks").write_text(json.dumps(shared))
    text = f"""{HEAD}
- {{match: {{path: /a}}, forward: orders, auth: {{jwt: {{issuer: "{issuer}"}}}}}}
- {{match: {{path: /b}}, forward: orders, auth: {{jwt: {{jwks: "file:shop.jwks", consumer: id}}}}}}
- {{match: {{path: /c}}, forward: orders, auth: {{jwt: {{jwks: "{issuer}/none?key=secret"}}}}}}
- {{match: {{path: /d}}, forward: orders, auth: {{jwt: {{jwks: "file:none.jwks"}}}}}}
- {{forward: orders}}"""
    watcher = CredentialWatcher(gateway.directory, lambda: None)
    watcher.want(rules_for("gateway", documents_of(text), 0))
    watch(watcher, lambda: watcher.is_settled)
    gateway.credentials = watcher.current
    problems = gateway.load(text)
    assert [problem.partition(" answers 503: ")[0][-1] for problem in problems] == ["3", "4"]
    assert "secret" not in str(problems)
    assert gateway.call("/a", bearer(iss=issuer, sub="ann")).seen["ssg-consumer"] == "ann"
    assert gateway.call("/b", bearer("HS256", id=17)).seen["ssg-consumer"] == "17"
    assert gateway.status("/a", bearer("HS256", iss=issuer, sub="ann")) == 401
    assert [gateway.status(url_path) for url_path in ("/c", "/d", "/e")] == [503, 503, 200]

    gateway.credentials = Credentials()
    assert len(gateway.load(text)) == 4
    assert gateway.status("/a", bearer(iss=issuer, sub="ann")) == 503


def test_a_key_set_outlives_a_restart_while_its_issuer_is_down(gateway: Gateway) -> None:
    """The issuer's answer, when there is one, replaces the stored keys."""
    url = f"http://127.0.0.1:{gateway.served_port}/kept"
    text = f'{HEAD}- {{forward: orders, auth: {{jwt: {{jwks: "{url}"}}}}}}'
    other = PUBLIC | {"x": coded(Ed25519PrivateKey.generate().public_key().public_bytes_raw())}
    for keys, status in (([], 503), ([PUBLIC], 200), ([], 200), ([other], 401), ([], 401)):
        gateway.documents = {"/kept": json.dumps({"keys": keys}) if keys else "down"}
        watcher = CredentialWatcher(None, lambda: None, gateway.directory / ".key-sets")
        watcher.want(rules_for("gateway", documents_of(text), 0))
        watch(watcher, lambda started=watcher: started.is_settled)
        gateway.credentials = watcher.current
        gateway.load(text)
        assert gateway.status("/", bearer(sub="ann")) == status


def test_a_service_that_is_asked_decides(gateway: Gateway) -> None:
    """Its refusal reaches the client, and its failure or absence lets nobody pass."""
    gateway.instances["away"] = []
    gateway.load(f"""{HEAD}
- {{match: {{path: /away}}, forward: orders, auth: {{ask: away}}}}
- {{match: {{path: /unknown}}, forward: orders, auth: {{ask: unknown}}}}
- forward: orders
  strip: /api
  auth: {{ask: {{service: login, path: /check, copy: [x-user, x-role, x-verdict], timeout: 1m}}}}
""")
    sent = {"x-verdict": "200", "x-user": "boss", "x-role": "boss", "x_role": "boss"}
    seen = gateway.call("/api/a?b=c", sent, "POST").seen
    assert (seen["x-user"], seen["ssg-consumer"], seen["size"]) == ("/api/a?b=c", "ann", 100_000)
    assert not {"x-role", "x_role", "x-verdict"} & seen.keys()
    gateway.received.clear()
    refusal = gateway.call("/a", {"x-verdict": "302"})
    assert (refusal.status, refusal.headers["location"], refusal.body) == (302, "/login", b"no")
    assert [gateway.status("/a", {"x-verdict": verdict}) for verdict in ("403", "500")] == [
        403,
        503,
    ]
    assert [gateway.status(url_path, sent) for url_path in ("/away", "/unknown")] == [503, 503]
    assert set(gateway.received) == {"/check"}


@pytest.mark.parametrize("place", ["  local id = ", "  if entry.keys then", "  if entry.answer "])
def test_a_fault_in_the_script_lets_nothing_pass(gateway: Gateway, place: str) -> None:
    """Envoy goes on after a fault in Lua, but finds no way to the service."""
    text = f"{HEAD}- {{forward: orders, auth: keys}}{consumers(ann='a')}"
    resources, _ = gateway.compile(text)
    source = resources["filters"][0]["typed_config"]["default_source_code"]
    assert source["inline_string"].count(place) == 1
    source["inline_string"] = source["inline_string"].replace(place, f'error("planted")\n{place}')
    gateway.envoy.load(**resources)
    gateway.received.clear()
    assert gateway.status("/", {"x-api-key": "a"}) == 503
    assert gateway.status("/") in (401, 503)
    assert gateway.received == []


def test_an_entry_that_cannot_be_read_or_compiled_answers_503(gateway: Gateway) -> None:
    """Its requests do not reach the open entry after it."""
    text = f"{HEAD}- {{match: {{path: /a/*}}, forward: orders, auth: keys}}\n- {{forward: orders}}"
    newer = check_text(text).canonical.replace(b'"keys"', b'{"passkey":{}}')
    document = read_canonical(newer).document
    assert document is not None
    [problem] = gateway.load([document])
    assert "passkey" in problem
    assert [gateway.status(url_path) for url_path in ("/a/1", "/A/1", "/b")] == [503, 400, 200]

    guarded, opened = (document := check_text(text).document).rules
    unfit = replace(guarded, match=replace(guarded.match, caller=("web",)))
    assert len(gateway.load([replace(document, rules=(unfit, opened))])) == 1
    assert gateway.status("/a/1") == 503


def test_odd_spellings_do_not_get_around_authentication(gateway: Gateway) -> None:
    """No spelling that a server may read as a guarded path reaches it through an open entry."""
    text = """kind: entry
service: gateway
hosts: shop.test
rules:
- {match: {path: [/open/*, "*.css"]}, forward: web}
- {match: {path: [/admin/*, /me, "/v1/users:drop", /管理/*]}, forward: web, auth: keys}
- {match: {path: "/users/{id}/card", method: GET}, forward: web, auth: keys}
- {match: {path: "~^/keys/[0-9]+$"}, forward: web, auth: keys}
- {match: {path: /actuator/*}, answer: {status: 404}}
---
{kind: entry, service: gateway, part: rest, rules: [{forward: web}]}"""
    gateway.load(text)
    paths = [
        "/admin/a",
        "//admin/a",
        "/./admin/a",
        "/open/../admin/a",
        "/open/%2e%2e/admin/a",
        "/open/.%2E/admin/a",
        "/open/..;/admin/a",
        "/open/..%2fadmin/a",
        "/open/..%5cadmin/a",
        "/open\\..\\admin/a",
        "/admin;x/a",
        "/ADMIN/a",
        "/%61dmin/a",
        "/adm%69n/a",
        "/admin%2Fa",
        "/admin/a;.css",
        "/admin/a?.css",
        "/admin/a#.css",
        "/admin/a%00.css",
        "/me/",
        "/Me",
        "/me?a",
        "/me/.",
        "/me%20",
        "/me%09",
        "/v1/users%3Adrop",
        "/%e7%ae%a1%e7%90%86/a",
        "/%E7%AE%A1%E7%90%86/a",
        "/users/1/card/",
        "/users/1//card",
        "/users/1/CARD",
        "/keys/1/",
        "/keys/%31",
        "/KEYS/1",
        "/Actuator/env",
        "http://shop.test/admin/a",
        "http://shop.test:80//admin/a",
    ]
    passed = [
        url_path for url_path in paths if gateway.status(url_path, {"host": "shop.test"}) == 200
    ]
    hosts = "SHOP.test shop.test:80 shop.test. shop.test.:80 shop.test: a@shop.test shop.test:x"
    passed += [part for part in hosts.split() if gateway.status("/me", {"host": part}) == 200]
    passed += ["HEAD"] * (gateway.status("/users/1/card", {"host": "shop.test"}, "HEAD") == 200)
    assert (passed, gateway.received) == ([], [])
    plain = ["/open/a%20b", "/menu", "/a.css?b=c;d", "/users/1"]
    for path in plain:
        assert gateway.call(path, {"host": "shop.test"}).seen["path"] == path

    rules = rules_for("gateway", documents_of(text), 0)
    for path in (
        url_path for url_path in (*paths, *plain) if "#" not in url_path and url_path[0] == "/"
    ):
        entrance = explain_entry(rules, "gateway", "shop.test", request_from(path=path))
        told = " ".join(step.outcome for step in entrance.explanation.steps)
        status = re.search("(?:answers|others get) ([0-9]+)|$", told)[1] or "200"
        assert gateway.status(path, {"host": "shop.test"}) == int(status), path


def test_odd_paths_reach_only_an_entry_that_every_reading_fits(gateway: Gateway) -> None:
    """`%2F` and `;` pass after a prefix, unless they lead upwards or around an earlier guard."""
    text = f"""{HEAD}
- {{match: {{path: "*.css"}}, forward: web}}
- {{match: {{path: /admin/*}}, forward: web, auth: keys}}
- {{match: {{path: /Docs/secret/*}}, forward: web, auth: keys}}
- {{match: {{path: [/npm, /npm/*, /包/*]}}, forward: web, strip: /npm, odd-paths: true}}
- {{match: {{path: /git/*, method: GET}}, forward: web, auth: keys, odd-paths: true}}
- {{match: {{path: /docs/*}}, forward: web, odd-paths: true}}
- {{forward: web}}"""
    [problem] = gateway.load(text + consumers(ann="a"))
    assert problem.startswith("gateway.entry#6 refuses odd paths: gateway.entry#3 comes first")
    assert gateway.call("/npm/@a%2Fb;v=1?c=%2F").seen["path"] == "/@a%2Fb;v=1?c=%2F"
    url = "/https%3A%2F%2Fa.test%2Fb"
    assert gateway.call(f"/npm{url}//%7E?c=//%7E").seen["path"] == f"{url}/~?c=//%7E"
    assert gateway.call("/git/a%2fb", {"x-api-key": "a"}).seen["path"] == "/git/a%2fb"
    assert gateway.status("/git/a%2Fb", method="PUT") == 400
    refused = (
        "/npm/..%2Fadmin/a /npm/a%2F..%2F..%2Fadmin/a /npm/%2e%2e%2Fadmin/a /npm/a%2f.. /npm;a/b"
        " /npm/a%2F..;/b /npm/..%5Cadmin /npm/a;%00 /npm%2Fa /docs/secret%2Fa /admin%2Fa /a;b"
    )
    wanted = dict.fromkeys(refused.split(), 400) | {"/git/a;.css": 401, "/npm/..;/admin/a": 401}
    wanted |= dict.fromkeys(("/docs/a", "/npm/a%2F.hidden", "/%E5%8C%85/a%2Fb"), 200)
    assert {path: gateway.status(path) for path in wanted} == wanted
    rules = rules_for("gateway", documents_of(text), 0)
    for path, status in wanted.items():
        told = explain_entry(rules, "gateway", "shop.test", request_from(path=path)).explanation
        assert ("answers 400" in told.result) == (status == 400), path

    gateway.load(f"{HEAD}- {{forward: web}}")
    assert [gateway.status(url_path) for url_path in ("/a%2Fb", "/a%5cb", "/a;b")] == [
        400,
        400,
        200,
    ]
    with pytest.raises(InvalidArgumentError, match=r"such as /files/\*"):
        check_text(f"{HEAD}- {{match: {{path: '*.css'}}, forward: web, odd-paths: true}}")
