"""Renders HTML: the templates in one language, and formats for numbers and times.

Invariant: templates autoescape every value, so user-supplied names and metadata stay text.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import shlex
from collections.abc import Awaitable, Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache
from urllib.parse import quote

from jinja2 import (
    BytecodeCache,
    ChoiceLoader,
    Environment,
    PackageLoader,
    StrictUndefined,
    Template,
)
from jinja2.bccache import Bucket
from markupsafe import Markup

from ssgovern import limits
from ssgovern.bilingual import LANGUAGES, Language
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey, instance_id
from ssgovern.model.copies import home_site
from ssgovern.server.api.http.console.assets import Assets
from ssgovern.server.api.http.console.authors import shown_author
from ssgovern.server.api.http.console.error_texts import fault
from ssgovern.server.api.http.console.extensions import extensions
from ssgovern.server.api.http.console.namespace_labels import (
    CURRENT_NAMES,
    namespace_label,
    with_namespace_labels,
)
from ssgovern.server.api.http.console.texts import TEXTS, say
from ssgovern.transport.worker_queue import WorkerQueue

log = logging.getLogger("ssgovern.http")


@dataclass(slots=True)
class View:
    """A page's live-updated parts: HTML fragments by id, and tables as lists of row ids."""

    pieces: dict[str, str] = field(default_factory=dict)
    lists: dict[str, list[str]] = field(default_factory=dict)
    points: dict[str, list[tuple[int, float | None]]] = field(default_factory=dict)
    """The points of each chart, as (time, value) pairs, oldest first."""


class _NotCompiledError(Exception):
    """A page needs the template of this name."""


class _Compiled(BytecodeCache):
    """An in-memory bytecode cache, so that all languages share one compilation."""

    def __init__(self) -> None:
        self.by_key: dict[str, bytes] = {}
        self.names: set[str] = set()
        """The templates that `compile_templates` has finished."""
        self.is_complete = False

    def get_bucket(
        self, environment: Environment, name: str, filename: str | None, source: str
    ) -> Bucket:
        bucket = super().get_bucket(environment, name, filename, source)
        if bucket.code is None and (missing := _MISSING.get()) is not None:
            missing.add(name)
            raise _NotCompiledError(name)
        return bucket

    def load_bytecode(self, bucket: Bucket) -> None:
        code = self.by_key.get(bucket.key)
        if code is not None:
            bucket.bytecode_from_string(code)

    def dump_bytecode(self, bucket: Bucket) -> None:
        self.by_key[bucket.key] = bucket.bytecode_to_string()


class _JoiningLoader(PackageLoader):
    """Loads our templates so that their line breaks and indentation are not rendered.

    A line break inside a start tag becomes a space, and `<pre>` elements stay as they are.
    """

    def get_source(
        self, environment: Environment, template: str
    ) -> tuple[str, str, Callable[[], bool] | None]:
        source, path, is_current = super().get_source(environment, template)
        source = _START_TAG.sub(lambda tag: re.sub(r"\n(?! */?>)", " \n", tag[0]), source)
        # The comment keeps the line numbers of tracebacks correct.
        return _LINE_BREAK.sub(lambda found: found["kept"] or "{#\n#}", source), path, is_current


_JINJA_TAG = r"{{.*?}}|{%.*?%}|{#.*?#}"
_START_TAG = re.compile(rf"<[a-z](?>{_JINJA_TAG}|[^>])*>", re.DOTALL)
_LINE_BREAK = re.compile(rf"(?P<kept>{_JINJA_TAG}|<pre\b.*?</pre>)|\r?\n *", re.DOTALL)
_COMPILED = _Compiled()
_MISSING = ContextVar[set[str] | None]("missing_templates", default=None)
"""If set, a template that is not compiled is added to this, instead of compiled on the loop."""
_THREAD_PAUSE_S = 0.02
_MACRO = re.compile(r"{%[-+]?\s*macro\s+(\w+)")


@cache
def renderers() -> dict[Language, Renderer]:
    """Return the renderer of each language, created once per process."""
    assets = Assets()
    return {language: Renderer(language, assets) for language in LANGUAGES}


async def compile_templates(worker_queue: WorkerQueue, lock: asyncio.Lock) -> None:
    """Compile the templates outside the event loop, if they are not compiled yet.

    Compiling takes most of a second, and much longer on a busy machine. So each template is one
    call to the worker process, which stays far below the worker's CPU limit. If the worker fails,
    a thread compiles the rest. `lock` makes concurrent requests share the work.
    """
    if _COMPILED.is_complete:
        return
    async with lock:
        has_worker = True
        for name in [
            template for template in renderers()["en"].templates if template not in _COMPILED.names
        ]:
            if has_worker:
                try:
                    _COMPILED.by_key |= await worker_queue.do("templates", _bytecode, name)
                except (SsGovernError, OSError) as error:
                    log.warning("the worker process could not compile the templates: %s", error)
                    has_worker = False
            if not has_worker:
                await _compile_in_thread(name)
            _COMPILED.names.add(name)
        _COMPILED.is_complete = True


async def with_needed_templates[T](render: Callable[[], Awaitable[T]]) -> T:
    """Render a page without waiting for `compile_templates`. It must be safe to repeat.

    Whenever it needs a template that is not compiled, a thread compiles that, and it starts again.
    """
    while True:
        missing: set[str] = set()
        try:
            with _MISSING.set(None if _COMPILED.is_complete else missing):
                return await render()
        except* _NotCompiledError:
            log.debug("a page waits for the templates %s", missing)
        for name in sorted(missing):
            await _compile_in_thread(name)
            _COMPILED.names.add(name)


async def _compile_in_thread(name: str) -> None:
    await asyncio.to_thread(_bytecode, name)  # noqa: TID251 (never simulated)
    # The thread competes with the loop for the interpreter, so let the loop catch up.
    await asyncio.sleep(_THREAD_PAUSE_S)


def _bytecode(name: str) -> dict[str, bytes]:
    key = _COMPILED.get_cache_key(name, renderers()["en"].template(name).filename)
    return {key: _COMPILED.by_key[key]}


def wrapped(id_: str, content: str) -> Markup:
    """Return HTML inside an element with an id, by which live updates replace it."""
    return Markup('<div id="{}">{}</div>').format(id_, content)


def add_list(view: View, name: str, items: Iterable[tuple[str, str]]) -> None:
    """Add a table to a view, from (row id, row HTML) pairs."""
    ids: list[str] = []
    for id_, piece in items:
        ids.append(id_)
        view.pieces[id_] = piece
    view.lists[name] = ids


class Renderer:
    """Renders templates and texts in one language."""

    def __init__(self, language: Language, assets: Assets) -> None:
        self.language = language
        self.assets = assets
        packages = (
            __package__,
            *(extension.package for extension in extensions() if extension.package),
        )
        # The templates of other packages may rely on their line breaks.
        loader = ChoiceLoader(
            [(_JoiningLoader if p.startswith("ssgovern.") else PackageLoader)(p) for p in packages]
        )
        self._environment = Environment(
            loader=loader,
            auto_reload=False,
            bytecode_cache=_COMPILED,
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._environment.filters |= {
            "count": count,
            "size": size,
            "span": span,
            "age": age,
            "clock": clock,
            "number": number,
            "part": part,
            "shell": shlex.quote,
            "author": shown_author,
            # Jinja evaluates a filter on a literal while it compiles, so pass these variables.
            "namespace": namespace_label,
            "namespaces_in": with_namespace_labels,
        }
        self._environment.globals |= {
            "t": self.say,
            "translated": self.fault,
            "lang": language,
            "asset": assets.address,
            "service_url": service_url,
            "instance_url": instance_url,
            "dom_id": dom_id,
            "instance_id": instance_id,
            "home_site": home_site,
            "about_namespace": lambda id_: CURRENT_NAMES.get().of(id_),
            "weight_max": int(limits.WEIGHT_MAX),
        }
        for extension in extensions():
            if extension.template_globals:
                self._environment.globals |= extension.template_globals()(self)
        self._files_of: dict[str, list[str]] = {}
        self.templates = self._environment.list_templates(["html"])
        for name in self.templates:
            if name.endswith("pieces.html"):
                for macro in _MACRO.findall(loader.get_source(self._environment, name)[0]):
                    self._files_of.setdefault(macro, []).append(name)

    def template(self, name: str) -> Template:
        """Return a template. This compiles it, unless `compile_templates` has been awaited."""
        return self._environment.get_template(name)

    def say(self, key: str, **values: object) -> str:
        """Return a text in this language. The values `ns` and `namespace` are shown by name."""
        for parameter in ("ns", "namespace"):
            if isinstance(id_ := values.get(parameter), str):
                values[parameter] = namespace_label(id_)
        return say(self.language, key, **values)

    def field(self, name: str) -> str:
        """Translate a field name; user-defined names are returned unchanged."""
        key = f"field_{name}"
        return self.say(key) if key in TEXTS else name

    def fault(self, error: SsGovernError) -> str:
        """Return an error's message, translated if possible."""
        text = fault(self.language, error)
        return with_namespace_labels(text) if "namespace" in error.fields else text

    def page(self, name: str, /, **values: object) -> str:
        """Render a whole page."""
        return self._environment.get_template(f"{name}.html").render(**values)

    def piece(self, macro: str, *values: object) -> Markup:
        """Render one HTML fragment of a page."""
        [file] = self._files_of[macro]
        make = getattr(self._environment.get_template(file).module, macro)
        return Markup(str(make(*values)).strip())


def dom_id(kind: str, *names: str) -> str:
    """Return an HTML-safe element id that is unique for these names."""
    parts = (quote(name, safe="").replace("_", "%5F").replace("-", "%2D") for name in names)
    return "-".join((kind, *parts)).replace("%", "_")


def part(name: str) -> str:
    """Quote a name as one segment of a URL's path.

    The names `.` and `..` are escaped too, because browsers would treat them as relative paths.
    """
    return quote(name, safe="").replace(".", "%2E") if set(name) <= {"."} else quote(name, safe="")


def service_url(key: ServiceKey) -> str:
    """Return the URL of a service's page."""
    return f"/services/{part(key.namespace)}/{part(key.group)}/{part(key.service)}"


def instance_url(key: ServiceKey, instance_id: str, action: str) -> str:
    """Return the URL of an action on an instance."""
    return f"/do{service_url(key)}/{part(instance_id)}/{action}"


def count(value: float) -> str:
    """Format an integer with thousands separators."""
    return f"{int(value):,}"


def number(value: float) -> str:
    """Format a number without trailing zeros."""
    return f"{value:,.10g}" if abs(value) < 1e9 else f"{value:g}"


def size(bytes_: float) -> str:
    """Format a byte count."""
    value = float(bytes_)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024.0:
            return f"{value:.0f} {unit}" if unit == "B" or value >= 100 else f"{value:.1f} {unit}"
        value /= 1024.0
    return f"{value:.1f} TiB"


def span(ms: float) -> str:
    """Format a duration in at most two units."""
    if ms < 1000:
        return f"{ms:.0f} ms"
    seconds = int(ms // 1000)
    for most, unit, below, small in (
        (60, 1, 0, "s "),
        (3600, 60, 1, "min s"),
        (86_400, 3600, 60, "h min"),
        (1 << 62, 86_400, 3600, "d h"),
    ):
        if seconds < most:
            large, _, rest = small.partition(" ")
            text = f"{seconds // unit} {large}"
            left = seconds % unit // below if below else 0
            return f"{text} {left} {rest}" if left else text
    raise AssertionError("the last bound exceeds every duration")


def age(ms: float) -> str:
    """Format an age coarsely, so that it does not change on every update."""
    return "< 1 min" if ms < 60_000 else span(ms - ms % (10_000 if ms < 3_600_000 else 60_000))


def clock(ms: int) -> str:
    """Format a timestamp in UTC; the page's script converts it to local time."""
    return datetime.fromtimestamp(ms / 1000.0, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def points_json(points: dict[str, list[tuple[int, float | None]]]) -> str:
    """Serialize chart points for embedding in a page."""
    return json.dumps(points, separators=(",", ":"))
