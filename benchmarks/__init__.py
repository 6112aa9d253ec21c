"""Benchmarks of ss-govern against etcd and ZooKeeper: `make bench`, or `python -m benchmarks`.

A single server runs on one core and the load generator on another, with durable writes to the disk
of this checkout. Each figure is the median of interleaved rounds, so background noise affects all
servers equally.

The harness does not depend on `ssgovern`; `benchmarks.plugins` plugs our own node in.
"""

import os

# A collector would start on the core of every measured node.
os.environ.setdefault("SS_GOVERN_TELEMETRY_START", "never")
