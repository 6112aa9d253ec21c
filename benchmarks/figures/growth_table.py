"""Renders the figures of growth as a table, and as a sentence of the READMEs. Pure."""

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
_SENTENCES = {
    "en": "With 12 nodes instead of 3, the busiest node needs {starter:.0%} of the CPU time to send"
    " a change to 2,000 starters, and {native:.0%} to send it to 2,000 SDK clients.",
    "zh": "从 3 个节点增加到 12 个后，最忙节点把一次变更发给 2,000 个 starter"
    " 所需的 CPU 时间是原来的 {starter:.0%}，发给 2,000 个 SDK 客户端是 {native:.0%}。",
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


def growth_sentence(measured: Mapping[str, Figures], language: Language) -> Iterator[str]:
    """Yield the README's sentence."""
    changes = {kind: _series(measured, kind, "change") for kind in _KINDS}
    yield _SENTENCES[language].format_map({k: b[0] / a[0] for k, (a, b) in changes.items()})
