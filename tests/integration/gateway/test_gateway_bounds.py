"""Rules that exceed Envoy's own limits, at a real gateway."""

from __future__ import annotations

from support.ports import free_port
from support.proxies import get, running_site

_WIDE = "".join(chr(0x4E00 + 2 * n) for n in range(100))
_MANY = ", ".join(f"h{n}: a" for n in range(1_001))
_EXCESSIVE = {
    "many": f"kind: switch, rules: [{{name: a, on: true, answer: {{headers: {{{_MANY}}}}}}}]",
    "faulty": f"kind: route, rules: [{{fault: {{answer: {{headers: {{{_MANY}}}}}}}}}]",
    "wide": f"kind: call, rules: [{{match: {{headers: {{a: '~[{_WIDE}]{{999}}'}}}}, timeout: 1s}}]",
}
_FINE = """
kind: switch
service: fine
rules:
- {name: a, on: true, match: {headers: {a: '~.{0,255}'}}}
- {name: b, on: true, answer: {status: 200, body: fine, headers: {a: 'LONGEST'}}}
""".replace("LONGEST", "%" * 2_000)


def test_one_service_s_rule_leaves_the_other_services_alone() -> None:
    """The gateway starts and obeys the other rules, and names each excessive one."""
    with running_site() as site:
        entries = [
            f"{{match: {{path: /{service}}}, forward: {service}}}"
            for service in ("fine", *_EXCESSIVE)
        ]
        site.apply(
            f"{{kind: entry, service: gateway, rules: [{', '.join(entries)}]}}",
            *(f"{{service: {name}, {text}}}" for name, text in _EXCESSIVE.items()),
            _FINE,
            options="",
        )
        gateway = site.start("gateway", "--port", port := free_port(), "--concurrency", 1)
        assert "rejected" not in gateway.says("serves").said()
        assert get(port, "/fine") == (200, "fine")
        assert "a proxy" not in site.run("rules followers fine")
        for name in _EXCESSIVE:
            assert "a proxy" in site.run(f"rules followers {name}")
