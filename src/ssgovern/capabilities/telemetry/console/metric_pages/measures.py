"""How the pages of machines and runtimes show each quantity. Pure."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.charts import ChartUnit
from ssgovern.sdk.telemetry.quantities import QUANTITIES, Quantity, Readings


class Measure(NamedTuple):
    """One quantity that is shown as a table column and as a chart.

    `key` is the key of its title in the console's texts, and names its quantity unless `of` does.
    Values of `high` or more are highlighted.
    """

    key: str
    unit: ChartUnit
    high: float = float("inf")
    of: str = ""
    has_parts: bool = False
    """Whether its lines are parts of one process, so that several processes do not fit a chart."""

    @property
    def quantity(self) -> Quantity:
        """The quantity that is shown."""
        return QUANTITIES[self.of or self.key]

    @property
    def scale(self) -> float:
        """The factor from the quantity to `unit`: the console's durations are milliseconds."""
        return 1000 if self.unit is formats.DURATIONS else 1

    def value(self, readings: Readings) -> float | None:
        """Return the single number that the table shows, or None if there are no samples."""
        value = self.quantity.value(readings)
        return value and value * self.scale


OF_MACHINES = (
    Measure("processor", formats.FULL_SHARES, high=0.85),
    Measure("memory", formats.FULL_SHARES, high=0.9),
    Measure("disk_space", formats.FULL_SHARES, high=0.9),
    Measure("disk", formats.THROUGHPUTS),
    Measure("network", formats.THROUGHPUTS),
    Measure("pressure", formats.SHARES, high=0.25),
    Measure("throttled", formats.SHARES),
    Measure("load_average", formats.COUNTS),
)
CONTAINER_LIMITS = {
    "processor": Measure("cores", formats.COUNTS),
    "memory": Measure("bytes", formats.SIZES),
}
"""A container's resource limits, keyed by the name of the measure that each one limits."""

OF_RUNTIMES = (
    Measure("core", formats.SHARES),
    Measure("memory", formats.SIZES, of="process_memory"),
    Measure("gc", formats.SHARES, high=0.1),
    Measure("lag", formats.DURATIONS, high=200),
    Measure("threads", formats.COUNTS),
    Measure("heap", formats.SIZES),
    Measure("live_heap", formats.SIZES),
    Measure("heap_pools", formats.SIZES, has_parts=True),
    Measure("live_pools", formats.SIZES, has_parts=True),
    Measure("other_pools", formats.SIZES, has_parts=True),
    Measure("collections", formats.RATES),
    Measure("longest_pause", formats.DURATIONS),
    Measure("files", formats.COUNTS),
    Measure("in_flight", formats.COUNTS),
    Measure("load", formats.FULL_SHARES),
    Measure("breakers", formats.COUNTS),
    Measure("ejected", formats.COUNTS),
)
RUNTIME_LIMITS = dict.fromkeys(
    ("heap", "live_heap"), Measure("bytes", formats.SIZES, of="heap_limit")
)
MACHINE_COLUMNS, RUNTIME_COLUMNS = OF_MACHINES[:6], OF_RUNTIMES[:5]
