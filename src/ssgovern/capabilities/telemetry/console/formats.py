"""Formats rates, percentages and durations to fit into a box of the topology graph. Pure."""

from __future__ import annotations

from ssgovern.capabilities.telemetry.answers import CallFigures
from ssgovern.capabilities.telemetry.console.addresses import RANGES_S, PageAddress, around
from ssgovern.capabilities.telemetry.console.charts import ChartUnit
from ssgovern.capabilities.telemetry.search import SearchTerm, terms_of
from ssgovern.sdk.telemetry.log_text import without_colours
from ssgovern.server.api.http.console.rendering import Renderer, size, span
from ssgovern.server.api.http.console.texts import TEXTS

NOTHING = "–"


def brief(value: float) -> str:
    """Format a number with about three digits."""
    for unit, name in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if abs(value) >= unit * 0.9995:
            return f"{value / unit:.3g}{name}"
    if 0 < abs(value) < 0.001:
        return "<0.001"
    return f"{value:.3g}" if abs(value) >= 1 else f"{value:.2g}"


def rate(per_s: float) -> str:
    """Format a number of events per second."""
    return f"{brief(per_s)}/s"


def percent(share: float) -> str:
    """Format a share of 1."""
    return f"{brief(round(share * 100, 2))}%"


def duration(ms: float) -> str:
    """Format a duration in a suitable unit, from microseconds up to days."""
    if ms >= 60_000:
        return span(ms)
    if ms >= 999.5:
        return f"{ms / 1000:.3g} s"
    if 0 < ms < 0.9995:
        return f"{ms * 1000:.0f} µs"
    return f"{ms:.2g} ms" if ms < 9.95 else f"{ms:.0f} ms"


def errors(figures: CallFigures) -> str:
    """Format the share of calls that failed."""
    return error_share(figures.errors, figures.calls)


def error_share(failed: int, calls: int) -> str:
    """Format `failed` as a share of `calls`. 0% means no error, and 100% no success."""
    if not calls:
        return NOTHING
    tenths = -(-1000 * failed // calls)
    return f"{min(tenths, 999 + (failed == calls)) / 10:g}%"


def bytes_per_s(value: float) -> str:
    """Format a throughput."""
    return f"{size(value)}/s"


def cut(text: str, most: int) -> str:
    """Shorten a text to `most` characters."""
    return text if len(text) <= most else f"{text[: most - 1]}…"


def fitted(name: str, width: int) -> str:
    """Shorten a name in the middle to fit `width` letters. A Chinese character counts as two.

    The last part of a path, such as the method in a gRPC name, is kept whole if there is room.
    """
    most = width // 2 if any(ord(character) >= 0x2E80 for character in name) else width
    last = len(name) - name.rfind("/")
    tail = max((most - 1) // 2, last if last < min(most - 4, len(name)) else 0)
    return name if len(name) <= most else f"{name[: most - 1 - tail]}…{name[-tail:]}"


def narrowed(at: PageAddress, field: str, value: str) -> str:
    """Return the URL of a page's search in logs, with one more condition on a field."""
    text = " ".join(dict.fromkeys(map(str, [*terms_of(at.text("q")), SearchTerm(field, value)])))
    return at.to("/logs", **log_filters(at) | {"q": text})


def log_filters(at: PageAddress) -> dict[str, str]:
    """Return the parameters of a search in logs, which the links of its lines keep."""
    names = "q", "service", "level", "instance", "lane", "version", "trace"
    return {name: at.text(name) for name in names}


RATES = ChartUnit(rate, 0.1)
SHARES = ChartUnit(percent, 0.01)
FULL_SHARES = ChartUnit(percent, 1)
DURATIONS = ChartUnit(duration, 1)
COUNTS = ChartUnit(brief, 4)
SIZES = ChartUnit(size, 1024, base=2)
THROUGHPUTS = ChartUnit(bytes_per_s, 1024, base=2)


def template_globals(renderer: Renderer) -> dict[str, object]:
    """Return the formatting functions that templates use, such as `tm.rate`."""

    def word(kind: str, name: str) -> str:
        """Translate a name that a collector sent, or return it as it is if it is unknown.

        A newer collector may send names that have no translation here.
        """
        key = f"telemetry_{kind}_{name}"
        return renderer.say(key) if key in TEXTS else name

    formats = (
        *(rate, percent, duration, errors, cut, fitted),
        *(narrowed, log_filters, without_colours, word, around),
    )
    return {
        "tm": {
            "ranges_s": RANGES_S,
            "full_shares": FULL_SHARES,
            **{formatter.__name__: formatter for formatter in formats},
        }
    }
