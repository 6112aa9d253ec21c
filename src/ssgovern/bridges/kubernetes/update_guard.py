"""Keeps an annotation on a node's pod, by which the chart's admission policy judges updates.

The nodes notice a dead host within seconds, and Kubernetes only after a minute (ADR 94).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import AsyncExitStack

import httpx

from ssgovern.bridges.kubernetes.api import KubeApi
from ssgovern.bridges.kubernetes.objects import PODS
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.errors import SsGovernError
from ssgovern.runtime.hourly_warnings import HourlyWarnings

MAY_STOP = "ss-govern/may-stop"
_INTERVAL_S = 1.0
_FAULT = "cannot tell Kubernetes whether this node may stop, so an update may stop a second one: %s"


async def keep_annotated(connect: Callable[[], KubeApi], pod: str, node_url: str) -> None:
    """Write whether the node may stop, whenever that changes, until cancelled."""
    faults = HourlyWarnings(logging.getLogger("ssgovern.node"))
    api: KubeApi | None = None
    written: bool | None = None
    # The node is this process or its child, and its certificate need not name loopback.
    node = httpx.AsyncClient(base_url=node_url, verify=False, trust_env=False)
    async with node, AsyncExitStack() as stack:
        while True:
            await asyncio.sleep(_INTERVAL_S)
            try:
                if api is None:
                    api = connect()
                    stack.push_async_callback(api.close)
                may_stop = await _are_all_live(node) and await _has_budget(api, pod)
                if may_stop != written:
                    change = {"metadata": {"annotations": {MAY_STOP: str(may_stop).lower()}}}
                    await api.send("PATCH", PODS.path(api.access.namespace, pod, "status"), change)
                    written = may_stop
                faults.clear()
            except (SsGovernError, OldRegistryError) as error:
                written = None
                faults.fault(type(error), _FAULT, error)


async def _are_all_live(node: httpx.AsyncClient) -> bool:
    try:
        return (await node.get("/healthz/ready", headers={"ssg-all-live": "true"})).is_success
    except httpx.HTTPError:
        return False


async def _has_budget(api: KubeApi, pod: str) -> bool:
    """Whether all pods are ready, which a node that is live but still catches up is not."""
    budgets = f"/apis/policy/v1/namespaces/{api.access.namespace}/poddisruptionbudgets"
    budget = await api.send("GET", f"{budgets}/{pod.rpartition('-')[0]}")
    return bool(budget.get("status", {}).get("disruptionsAllowed"))
