"""Write the descriptors of Envoy's API that the agent encodes with (ADR 50).

They come from the package xds-protos, which cannot be a dependency: it overwrites files of
opentelemetry-proto. This script installs it in a temporary directory.
"""

from __future__ import annotations

import gzip
import subprocess
import sys
import tempfile
from importlib import import_module
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2

SOURCE = "xds-protos==1.85.0"
TARGET = Path(__file__).resolve().parent.parent / "src/ssgovern/gateway/xds"
ROOTS = (
    "envoy.service.discovery.v3.discovery",
    "envoy.service.ratelimit.v3.rls",
    "envoy.service.ext_proc.v3.external_processor",
    "envoy.config.cluster.v3.cluster",
    "envoy.config.endpoint.v3.endpoint",
    "envoy.config.listener.v3.listener",
    "envoy.config.route.v3.route",
    "envoy.extensions.transport_sockets.tls.v3.tls",
    "xds.type.v3.typed_struct",
    # Envoy accepts no TypedStruct for these.
    "envoy.extensions.clusters.aggregate.v3.cluster",
    "envoy.extensions.clusters.dynamic_forward_proxy.v3.cluster",
    "envoy.extensions.network.dns_resolver.getaddrinfo.v3.getaddrinfo_dns_resolver",
    "envoy.extensions.request_id.uuid.v3.uuid",
    "envoy.extensions.upstreams.http.v3.http_protocol_options",
    "envoy.type.matcher.v3.http_inputs",
    # Every route has this one, and Envoy parses a TypedStruct by way of JSON text.
    "envoy.extensions.retry.host.previous_hosts.v3.previous_hosts",
    # gRPC reads these.
    "envoy.extensions.filters.http.fault.v3.fault",
    "envoy.extensions.filters.http.router.v3.router",
    "envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager",
)


def collect(file: Any, found: dict[str, descriptor_pb2.FileDescriptorProto]) -> None:
    """Add a file after the files that it imports."""
    if file.name not in found:
        for dependency in file.dependencies:
            collect(dependency, found)
        found[file.name] = descriptor_pb2.FileDescriptorProto.FromString(file.serialized_pb)


def main() -> None:
    found: dict[str, descriptor_pb2.FileDescriptorProto] = {}
    with tempfile.TemporaryDirectory() as scratch:
        pip = (sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile")
        subprocess.run([*pip, "--target", scratch, SOURCE], check=True)
        sys.path.insert(0, scratch)
        for root in ROOTS:
            collect(import_module(f"{root}_pb2").DESCRIPTOR, found)
    files = descriptor_pb2.FileDescriptorSet(file=found.values()).SerializeToString()
    (TARGET / "descriptors.pb.gz").write_bytes(gzip.compress(files, mtime=0))
    print(f"{len(found)} files; update the checksum in requirements/vendored.sha256")


if __name__ == "__main__":
    main()
