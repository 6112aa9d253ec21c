"""Print the test files of an area of the product, for `make check AREA=NAME`.

A file belongs to every area whose pattern matches at the start of a word in its path.
`make compat` also asks here which tests a changed file can touch.
"""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
_PORTS = (
    "foreign|port_clients|own_ports|other_ports|clients_side_by_side|clients_in_|client_pages"
    "|stock_"
)
AREAS = {
    "registry": "registry|unit/(server/service|model)/|session|shard_property|leases|scenarios"
    "|claims|election",
    "checks": "checks",
    "configuration": "config|followers|claims",
    "nacos": f"nacos|tickets|test_(who_)?uses|{_PORTS}",
    "eureka": f"eureka|{_PORTS}",
    "consul": f"consul|{_PORTS}",
    "zookeeper": "zookeeper|stock_",
    "dns": "dns",
    "sentinel": "sentinel|rules/java|rules_in_java",
    "spring": "spring|starter_model|poll|call_vectors|stock_",
    "rules": "rule|calls|governor|asgi|hooks|shared_limits|keep_alive|company_faults",
    "gateway": "gateway|proxy_(command|reporting|steering|xds)|proxied|test_compiled|envoy",
    "rollouts": "rollout|mixed_c",
    "transactions": "transactions|barrier|bank|seata",
    "telemetry": "telemetry|collector|alarms|reporter|metric|logs|prometheus|skywalking"
    "|victorialogs|notices|system_changes|statements",
    "console": "console",
    "http": "http|test_proxy.py|sign_on",
    "access": "access|rights|teams|tls|secret|tickets|sign_on|password|logins_end",
    "client": "client|unit/(transport|wire|runtime)|conformance|frames",
    "cli": "cli[/.]|command|demo|programs_page",
    "node": "unit/(server/node|server/api|compiled)|processes|faults",
    "storage": "storage|wal_|backup|kill|power_cut|old_directories|disk",
    "cluster": "cluster|controller|raft|replication|founding|upgrade|doctor|health|regressions"
    "|homes|growth",
    "bridges": "migrate|kubernetes|sites",
    "simulator": "sim",
    "packaging": "install|image|release.py|extras|extension|new_registry|tutorials|unit/test_"
    "|figures|timings",
}
_WHOLE_SYSTEMS = re.compile("company_faults|stock_|tls_recipes|upgrade")
_UNTESTED = re.compile(
    r"tests/(unit|sim|scenarios|property|conformance|typed|image)/|tests/compat/causes"
    r"|simulator/|benchmarks/(figures|timings)/|docs/(design|contributing)/|\.github/"
    r"|docs/(en|zh)/reference/maturity\.md|scripts/areas\.py"
    r"|(ARCHITECTURE|CHANGELOG|CONTRIBUTING|GLOSSARY|SECURITY)\.md"
)
"""The files that no test of `make compat` reads."""
_READERS = {
    "benchmarks/company/starter_": "spring_models",
    "tests/compat/company/": "company_faults",
    "tests/compat/faults/": "company_faults dns_and_spring_config_cut_off homes leaving_nacos"
    " migrate_nacos_cluster stock_applications stock_pages",
    "tests/compat/leaving/": "leaving_nacos migrate_nacos_cluster",
    "tests/compat/spring/src/main/java/probe/Reported.java": "spring_reporting",
    "java/src/test/": "spring_systems",
}
"""The files that only a few files of tests run."""
_CONFINED = {
    "src/ssgovern/protocols/consul/": "consul bridges",
    "src/ssgovern/protocols/dns/": "dns consul",
    "src/ssgovern/protocols/eureka/": "eureka bridges",
    "src/ssgovern/protocols/seata/": "transactions",
    "src/ssgovern/protocols/sentinel/": "sentinel rules spring",
    "src/ssgovern/protocols/spring_config/": "spring configuration",
    "src/ssgovern/protocols/zookeeper/": "zookeeper bridges",
    "src/ssgovern/bridges/": "bridges nacos",
    "src/ssgovern/capabilities/transactions/": "transactions",
    "src/ssgovern/capabilities/rollouts/": "rollouts spring gateway",
    "src/ssgovern/collector/": "telemetry rollouts spring gateway console",
    "src/ssgovern/gateway/": "gateway rules rollouts telemetry",
    "java/": "spring rules rollouts telemetry gateway nacos cluster",
    "deploy/helm/": "bridges packaging",
}
"""The areas that a change in a folder can touch, beside the tests of whole systems."""


def _is_in(area: str, test_file: str) -> bool:
    return re.search(f"(?<![a-z])({AREAS[area]})", test_file) is not None


def can_touch(changed: str, test_file: str) -> bool:
    """Whether a change to a file may alter the result of a test of `make compat`."""
    if _UNTESTED.match(changed):
        return changed == test_file
    for start, readers in _READERS.items():
        if changed.startswith(start):
            return test_file in (f"tests/compat/test_{name}.py" for name in readers.split())
    if other := re.match(r"tests/.*/(test_\w+)\.py", changed):
        source = path.read_text("utf-8") if (path := ROOT / test_file).exists() else ""
        return changed == test_file or f"from {other[1]} import" in source
    for folder, areas in _CONFINED.items():
        if changed.startswith(folder) and not _WHOLE_SYSTEMS.search(test_file):
            return any(_is_in(part, test_file) for part in areas.split())
    return True


def files_of(area: str) -> list[str]:
    """Return the area's test files, relative to the repository's root."""
    paths = (path.relative_to(ROOT).as_posix() for path in ROOT.glob("tests/**/test_*.py"))
    return sorted(path for path in paths if _is_in(area, path))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("area", type=str.lower, choices=AREAS)
    parser.add_argument("--compat", action="store_true", help="list the files of `make compat`")
    asked = parser.parse_args()
    # Only `make test-image` builds what those tests need.
    runnable = (file for file in files_of(asked.area) if "/image/" not in file)
    files = [file for file in runnable if ("/compat/" in file) == asked.compat]
    if not files:
        sys.exit(f"the area {asked.area} has no such tests")
    print("\n".join(files))


if __name__ == "__main__":
    main()
