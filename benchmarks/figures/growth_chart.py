"""Renders the figures of the step `growth` as a table, a chart and rows of the READMEs. Pure."""

from collections.abc import Iterator, Mapping

from benchmarks.figures.tables import Figures, Language
from benchmarks.harness.bench import OURS
from benchmarks.harness.report import Unit, humane

_SIZES = (3, 6, 12)
_KINDS = {
    "native": {"en": "Native clients", "zh": "原生客户端"},
    "nacos": {"en": "Nacos clients", "zh": "Nacos 客户端"},
}
_MEASURES = {
    "logins": {"en": "logins", "zh": "登录"},
    "arrival": {"en": "arrival", "zh": "启动"},
    "idle": {"en": "idle", "zh": "空闲"},
    "change": {"en": "one change for all", "zh": "一次推给全部的变更"},
    "memory": {"en": "memory", "zh": "内存"},
}
_COLOURS = {"arrival": "#0072b2", "idle": "#007a5a", "change": "#c04f00"}
_WORDS = {
    "en": ("The busiest node", "nodes", "ideal", "CPU time of the busiest node; 3 nodes = 1"),
    "zh": ("最忙的节点", "个节点", "理想值", "最忙节点的 CPU 时间；3 个节点为 1"),
}
_README_ROW = {
    "en": "| {clients}: the busiest node's cost with {most} nodes instead of {fewest} |"
    " CPU: {arrival} as clients start, {change} to push a change. Memory: {memory} |"
    " Ideal: {ideal} |",
    "zh": "| {clients}：从 {fewest} 个节点增加到 {most} 个后，最忙节点的开销 |"
    " CPU：客户端启动时 {arrival}，推送一次变更 {change}。内存：{memory} | 理想值：{ideal} |",
}


def _series(measured: Mapping[str, Figures], kind: str, what: str) -> list[tuple[float, Unit]]:
    return [measured[f"{kind}, {size} nodes: {what}"][OURS] for size in _SIZES]


def growth_table(measured: Mapping[str, Figures], language: Language) -> Iterator[str]:
    """Yield the lines of the table."""
    busiest, nodes, _, _ = _WORDS[language]
    yield f"| {busiest} | {' | '.join(f'{size} {nodes}' for size in _SIZES)} |"
    yield "|---|---:|---:|---:|"
    for kind, clients in _KINDS.items():
        for what, name in _MEASURES.items():
            if (kind, what) != ("native", "logins"):
                first, *others = _series(measured, kind, what)
                cells = " | ".join(f"{humane(*it)} ({it[0] / first[0]:.2f} ×)" for it in others)
                yield f"| {clients[language]}: {name[language]} | {humane(*first)} | {cells} |"


def growth_rows(measured: Mapping[str, Figures], language: Language) -> Iterator[str]:
    """Yield a README's row for each kind of client, because the kinds gain differently."""
    fewest, *_, most = _SIZES
    for kind, clients in _KINDS.items():
        factors = {"ideal": fewest / most}
        for what in ("arrival", "change", "memory"):
            (first, _), *_, (last, _) = _series(measured, kind, what)
            factors[what] = last / first
        cells = {name: f"{factor:.2f} ×" for name, factor in factors.items()}
        yield _README_ROW[language].format(
            clients=clients[language], fewest=fewest, most=most, **cells
        )


def growth_chart(measured: Mapping[str, Figures], language: Language) -> str:
    """Return an SVG picture with one panel for each kind of client."""
    _, nodes, ideal, title = _WORDS[language]
    panels = {
        kind: {
            colour: [value / series[0][0] for value, _ in series]
            for what, colour in _COLOURS.items()
            for series in [_series(measured, kind, what)]
        }
        | {"#666": [_SIZES[0] / size for size in _SIZES]}
        for kind in _KINDS
    }
    scale = 200 / max(max(line) for lines in panels.values() for line in lines.values())
    parts = ['<rect width="720" height="340" fill="#fff"/>', _text(360, 22, title)]
    for left, (kind, lines) in zip((60, 410), panels.items(), strict=True):
        columns = [left + 135 * at for at in range(len(_SIZES))]
        parts.append(_text(columns[1], 52, _KINDS[kind][language]))
        parts += (_text(x, 290, f"{n} {nodes}") for x, n in zip(columns, _SIZES, strict=True))
        for share in (0, 0.25, 0.5, 0.75, 1):
            y = round(270 - share * scale)
            parts.append(f'<path d="M{left} {y}H{columns[-1]}" stroke="#ddd"/>')
            parts.append(_text(left - 22, y + 4, f"{share:g}"))
        for colour, line in lines.items():
            points = (f"{x},{270 - it * scale:.0f}" for x, it in zip(columns, line, strict=True))
            parts.append(_line(" ".join(points), colour))
    legend = {colour: _MEASURES[what][language] for what, colour in _COLOURS.items()}
    for at, (colour, name) in enumerate((legend | {"#666": ideal}).items()):
        x = 135 + 150 * at
        parts += _line(f"{x - 20},310 {x + 20},310", colour), _text(x, 328, name)
    style = 'font-family="sans-serif" font-size="14" text-anchor="middle"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 340" {style}>'
    return "\n".join([head, *parts, "</svg>\n"])


def _text(x: int, y: int, text: str) -> str:
    return f'<text x="{x}" y="{y}">{text}</text>'


def _line(points: str, colour: str) -> str:
    style = 'stroke-width="3"' if colour in _COLOURS.values() else 'stroke-dasharray="5"'
    return f'<polyline points="{points}" fill="none" stroke="{colour}" {style}/>'
