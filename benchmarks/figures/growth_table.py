"""Renders the figures of growth as a table. Pure."""

from collections.abc import Iterator, Mapping

from benchmarks.figures.tables import Figures, Language
from benchmarks.harness.bench import OURS
from benchmarks.harness.report import Unit, humane

_SIZES = (3, 12)
_KINDS = {
    "native": {"en": "SDK clients", "zh": "SDK 客户端"},
    "starter": {"en": "Starters", "zh": "Starter"},
    "nacos": {"en": "Nacos clients", "zh": "Nacos 客户端"},
}
_MEASURES = {
    "arrival": {"en": "arrival", "zh": "启动"},
    "idle": {"en": "idle", "zh": "空闲"},
    "change": {"en": "one change for all", "zh": "一次推给全部的变更"},
    "memory": {"en": "memory", "zh": "内存"},
}
_HEADS = {
    "en": "| The busiest node | 3 nodes | 12 nodes | Ratio |",
    "zh": "| 最忙的节点 | 3 个节点 | 12 个节点 | 比值 |",
}


def _series(measured: Mapping[str, Figures], kind: str, what: str) -> list[tuple[float, Unit]]:
    return [measured[f"{kind}, {size} nodes: {what}"][OURS] for size in _SIZES]


def growth_table(measured: Mapping[str, Figures], language: Language) -> Iterator[str]:
    """Yield the lines of the table."""
    yield _HEADS[language]
    yield "|---|---:|---:|---:|"
    for kind, clients in _KINDS.items():
        for what, name in _MEASURES.items():
            few, many = _series(measured, kind, what)
            cells = f"{humane(*few)} | {humane(*many)} | {many[0] / few[0]:.2f}"
            yield f"| {clients[language]}: {name[language]} | {cells} |"
