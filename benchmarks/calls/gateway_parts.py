"""Takes the configuration of a running gateway apart, so that each piece's cost can be measured.

The gateway must have one entry with a key, which forwards to one service with a limit.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx

from benchmarks.harness.contender import free_port
from benchmarks.peers.gateways import KEY_FILTER, Launch, envoy_with
from ssgovern.gateway.entries.admission import SCRIPT
from ssgovern.gateway.entries.listeners import HOST_HEADER

_EARLY = "early_header_mutation_extensions"


def _plain(value: Any) -> Any:
    """Unpack each `TypedStruct`, so that all settings have one form."""
    if isinstance(value, list):
        return [_plain(element) for element in value]
    if not isinstance(value, dict):
        return value
    if value.get("@type", "").endswith(".TypedStruct"):
        value = {"@type": value["type_url"], **value.get("value", {})}
    return {name: _plain(element) for name, element in value.items()}


class StaticGateway:
    """A gateway's resources as one file. Spans and logs still go to that gateway's agent."""

    def __init__(self, admin_socket: Path) -> None:
        with httpx.Client(transport=httpx.HTTPTransport(uds=str(admin_socket))) as admin:
            dumps = _plain(admin.get("http://envoy/config_dump?include_eds").json()["configs"])
        dump = {name: value for dumped in dumps for name, value in dumped.items()}
        self.bootstrap = dump["bootstrap"]
        self.listener = dump["dynamic_listeners"][0]["active_state"]["listener"]
        self.table = dump["dynamic_route_configs"][0]["route_config"]
        self.cluster = dump["dynamic_active_clusters"][0]["cluster"]
        members = dump["dynamic_endpoint_configs"][0]["endpoint_config"]
        self.http = self.listener["filter_chains"][0]["filters"][0]["typed_config"]
        self.entries, self.callee = self.table["virtual_hosts"]

        for resource in (self.listener, self.table, self.cluster, members):
            del resource["@type"]
        del self.bootstrap["admin"], self.bootstrap["dynamic_resources"]
        del self.cluster["eds_cluster_config"], self.http["rds"]
        self.cluster |= {"type": "STATIC", "load_assignment": members}
        self.table["validate_clusters"] = False
        self.http["route_config"] = self.table
        self.http["tracing"]["random_sampling"] = {"value": 1}
        self.bootstrap["static_resources"]["clusters"].append(self.cluster)
        self.bootstrap["static_resources"]["listeners"] = [self.listener]
        self.filters = {
            http_filter["name"]: http_filter for http_filter in self.http["http_filters"]
        }
        for ecds_filter in dump["ecds_filters"]:
            used = self.filters[ecds_filter["ecds_filter"]["name"]]
            used["typed_config"] = ecds_filter["ecds_filter"]["typed_config"]
            del used["config_discovery"]

    def launch(self) -> tuple[Launch, int]:
        """Return an Envoy with the pieces that are left, and its port."""
        port = self.listener["address"]["socket_address"]["port_value"] = free_port()
        return envoy_with(self.bootstrap), port

    def _drop_access_log(self) -> None:
        self.http["access_log"] = [
            log for log in self.http["access_log"] if log["name"] != "access"
        ]

    def _drop_memory_bound(self) -> None:
        del self.bootstrap["overload_manager"]

    def _drop_unused_filters(self) -> None:
        used = {SCRIPT, "router", *self.callee["typed_per_filter_config"]}
        self.http["http_filters"] = [
            http_filter for name, http_filter in self.filters.items() if name in used
        ]

    def _drop_warnings(self) -> None:
        del self.http["access_log"]

    def _drop_tracing(self) -> None:
        del self.http["tracing"], self.http["request_id_extension"], self.http[_EARLY][1:]

    def _drop_retries(self) -> None:
        del self.callee["routes"][:-1], self.callee["routes"][0]["route"]["retry_policy"]

    def _drop_statistics(self) -> None:
        del self.callee["virtual_clusters"], self.callee["routes"][0]["stat_prefix"]
        del self.cluster["outlier_detection"]

    def _drop_header_edits(self) -> None:
        early = self.http[_EARLY][0]["typed_config"]
        early["mutations"] = [
            mutation for mutation in early["mutations"] if HOST_HEADER in json.dumps(mutation)
        ]
        for resource in (self.table, self.callee):
            for name in [name for name in resource if "_headers_to_" in name]:
                del resource[name]

    def _drop_second_routing(self) -> None:
        del self.http[_EARLY], self.table["vhost_header"]
        self.filters[SCRIPT]["typed_config"]["clear_route_cache"] = False
        self.entries["routes"][-1]["route"] = self.callee["routes"][0]["route"]

    def _drop_script(self) -> None:
        self.filters[SCRIPT] |= KEY_FILTER
        self.entries["routes"][-1]["route"]["prefix_rewrite"] = "/"

    def steps(self) -> dict[str, tuple[Launch, int]]:
        """Return a launch for each piece, which also has all earlier pieces. Call this once."""
        pieces: dict[str, Callable[[], None]] = {
            "the script, in place of the key filter": self._drop_script,
            "the second routing": self._drop_second_routing,
            "header edits": self._drop_header_edits,
            "statistics and ejection": self._drop_statistics,
            "retries": self._drop_retries,
            "tracing": self._drop_tracing,
            "logs of warnings and abandoned requests": self._drop_warnings,
            "filters that the entry does not use": self._drop_unused_filters,
            "the bound on memory": self._drop_memory_bound,
            "--access-log, which is off by default": self._drop_access_log,
        }
        steps = {}
        for name, drop in reversed(pieces.items()):
            steps[name] = self.launch()
            drop()
        steps["time-outs and checks of paths"] = self.launch()
        return dict(reversed(steps.items()))
