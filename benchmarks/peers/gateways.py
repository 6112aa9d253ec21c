"""Other gateways, each set up for one route with a key and a limit that is never reached."""

import json
import shutil
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from ssgovern.gateway.envoy.binary import find_envoy
from ssgovern.sdk.rules.language.entries import FORGEABLE

KEY = "ssk_0123456789abcdefghijklmnopqrstuv"
RATE = 1_000_000
_CACHE = Path(__file__).resolve().parents[2] / ".bench" / "gateways"
_EXTENSIONS = "type.googleapis.com/envoy.extensions."
_NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 1000000000;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
  scgi_temp_path .;
  {}
}}
"""


class Launch(NamedTuple):
    """A command, and the files in its directory."""

    argv: list[str]
    files: Mapping[str, str] = {}


def nginx_with(settings: str) -> Launch:
    """Return nginx as one process. Raises FileNotFoundError, as all launches here do."""
    argv = [_program("nginx"), "-p", ".", "-c", "nginx.conf", "-e", "stderr"]
    return Launch(argv, {"nginx.conf": _NGINX.format(settings)})


def _program(name: str) -> str:
    if (path := shutil.which(name) or shutil.which(name, path="/usr/sbin")) is None:
        raise FileNotFoundError(f"{name} is not installed")
    return path


def _nginx(port: int, upstream: int) -> Launch:
    return nginx_with(f"""
        map_hash_bucket_size 128; map $http_x_api_key $consumer {{ {KEY} partner; }}
        limit_req_zone $server_port zone=all:1m rate={RATE}r/s;
        upstream orders {{ server 127.0.0.1:{upstream}; keepalive 64; keepalive_requests {10**9}; }}
        server {{ listen 127.0.0.1:{port}; location /api/ {{
          if ($consumer = "") {{ return 401; }}
          limit_req zone=all burst={RATE} nodelay;
          proxy_http_version 1.1; proxy_set_header connection ""; proxy_set_header x-api-key "";
          proxy_set_header consumer $consumer; proxy_pass http://orders/;
        }} }}""")


def _step(kind: str, **fields: object) -> dict[str, object]:
    return {"name": kind, "typed_config": {"@type": f"{_EXTENSIONS}filters.{kind}", **fields}}


KEY_FILTER = _step(
    "http.api_key_auth.v3.ApiKeyAuth",
    credentials=[{"key": KEY, "client": "partner"}],
    key_sources=[{"header": "x-api-key"}],
    forwarding={"header": "consumer", "hide_credentials": True},
)


def envoy_with(bootstrap: object) -> Launch:
    """Return Envoy with one worker."""
    argv = [str(find_envoy(None).path), "-c", "envoy.json", "--concurrency", "1"]
    return Launch([*argv, "--disable-hot-restart"], {"envoy.json": json.dumps(bootstrap)})


def envoy_by_hand(port: int, upstream: int, *, is_plain: bool = False) -> Launch:
    """Return Envoy with one route; if `is_plain`, without the key and the limit."""
    return envoy_with({"static_resources": _resources(port, upstream, is_plain=is_plain)})


def envoy_with_same_work(port: int, upstream: int, spans_port: int) -> Launch:
    """Return an Envoy that also traces, retries, counts by route and removes forged headers."""
    resources = _resources(port, upstream, is_plain=False)
    http = resources["listeners"][0]["filter_chains"][0]["filters"][0]["typed_config"]
    [host], [orders] = http["route_config"]["virtual_hosts"], resources["clusters"]
    [route] = host["routes"]
    route["stat_prefix"] = "api"
    route["route"]["retry_policy"] = {"retry_on": "connect-failure,reset", "num_retries": 2}
    path = {"name": ":path", "string_match": {"prefix": "/"}}
    host["virtual_clusters"] = [{"name": "api", "headers": [path]}]
    orders["outlier_detection"] = {}
    cleaning = {
        "@type": f"{_EXTENSIONS}http.early_header_mutation.header_mutation.v3.HeaderMutation",
        "mutations": [{"remove_on_match": {"key_matcher": {"safe_regex": {"regex": FORGEABLE}}}}],
    }
    http["early_header_mutation_extensions"] = [{"name": "clean", "typed_config": cleaning}]
    tracer = {
        "@type": "type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig",
        "grpc_service": {"envoy_grpc": {"cluster_name": "spans"}},
    }
    provider = {"name": "otlp", "typed_config": tracer}
    http["tracing"] = {"provider": provider, "random_sampling": {"value": 1}}
    spans = _cluster("spans", _at(spans_port))
    resources["clusters"].append(spans | {"http2_protocol_options": {}})
    layer = {"name": "long patterns", "static_layer": {"re2.max_program_size.error_level": 1_000}}
    return envoy_with({"static_resources": resources, "layered_runtime": {"layers": [layer]}})


def _at(port: int) -> object:
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def _cluster(name: str, address: object) -> dict[str, object]:
    members = [{"lb_endpoints": [{"endpoint": {"address": address}}]}]
    return {"name": name, "load_assignment": {"cluster_name": name, "endpoints": members}}


def _resources(port: int, upstream: int, *, is_plain: bool) -> dict[str, Any]:
    always = {"runtime_key": "always", "default_value": {"numerator": 100}}
    route = {"match": {"prefix": "/api/"}, "route": {"cluster": "orders", "prefix_rewrite": "/"}}
    manager = _step(
        "network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="http",
        use_remote_address=True,
        normalize_path=True,
        merge_slashes=True,
        route_config={"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        http_filters=[
            KEY_FILTER,
            _step(
                "http.local_ratelimit.v3.LocalRateLimit",
                stat_prefix="limit",
                token_bucket={"max_tokens": RATE, "tokens_per_fill": RATE, "fill_interval": "1s"},
                filter_enabled=always,
                filter_enforced=always,
            ),
            _step("http.router.v3.Router"),
        ][-1 if is_plain else 0 :],
    )
    return {
        "listeners": [{"address": _at(port), "filter_chains": [{"filters": [manager]}]}],
        "clusters": [_cluster("orders", _at(upstream))],
    }


def _traefik(port: int, upstream: int) -> Launch:
    if not (program := _CACHE / "traefik" / "bin" / "traefik").exists():
        create = [_program("micromamba"), "create", "-qy", "-c", "conda-forge", "traefik=3"]
        subprocess.run([*create, "-p", _CACHE / "traefik"], check=True)
    rule = f"PathPrefix(`/api/`) && Header(`x-api-key`, `{KEY}`)"
    http = {
        "routers": {"api": {"rule": rule, "service": "orders", "middlewares": ["limit", "strip"]}},
        "middlewares": {
            "limit": {"rateLimit": {"average": RATE, "burst": RATE}},
            "strip": {"stripPrefix": {"prefixes": ["/api"]}},
        },
        "services": {
            "orders": {"loadBalancer": {"servers": [{"url": f"http://127.0.0.1:{upstream}"}]}}
        },
    }
    argv = [str(program), f"--entrypoints.web.address=127.0.0.1:{port}"]
    argv += ["--providers.file.filename=routes.yaml", "--global.checknewversion=false"]
    return Launch(argv, {"routes.yaml": json.dumps({"http": http})})


def _spring(port: int, upstream: int) -> Launch:
    if not (jar := _CACHE / "spring" / "target" / "gateway-1.jar").exists():
        maven, built = _program("mvn"), _CACHE / "spring"
        shutil.copytree(Path(__file__).parent / "spring_gateway", built, dirs_exist_ok=True)
        subprocess.run([maven, "-q", "-B", "package"], cwd=built, check=True)
    route = {
        "id": "api",
        "uri": f"http://127.0.0.1:{upstream}",
        "predicates[0]": "Path=/api/**",
        "predicates[1]": f"Header=x-api-key,{KEY}",
        "filters[0]": "StripPrefix=1",
    }
    argv = [_program("java"), "-jar", str(jar), "--server.address=127.0.0.1"]
    prefix = "--spring.cloud.gateway.server.webflux.routes[0]"
    return Launch(
        [*argv, f"--server.port={port}", *(f"{prefix}.{k}={v}" for k, v in route.items())]
    )


ENVOY, SPRING = "Envoy by hand", "Spring Cloud Gateway"
SAME_WORK = "Envoy with the same work"
GATEWAYS: Mapping[str, Callable[[int, int], Launch]] = {
    ENVOY: envoy_by_hand,
    "nginx": _nginx,
    "Traefik": _traefik,
    SPRING: _spring,
}
"""Each takes its own port and the service's. A first launch installs the program in `.bench`."""
