"""Turns the versions of one or more items into the value that a program asked for.

The steps are: parse, select documents by profile, bind keys, merge, resolve placeholders, convert.
Invariants: content that does not fit raises InvalidArgumentError and nothing else; no error or log
line quotes a secret version.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, cast

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration import profiles as spring
from ssgovern.sdk.configuration.fields import kind_of
from ssgovern.sdk.configuration.placeholders import Placeholders
from ssgovern.sdk.configuration.tree import EMPTY, ParseError, Unconverted, merged, walk
from ssgovern.sdk.configuration.values import ConfigVersion
lazy from ssgovern.sdk.configuration.binding import Binder
lazy from ssgovern.sdk.configuration.model import Converter
lazy from ssgovern.sdk.configuration.syntax import is_syntax_error, parse_documents

_logger = logging.getLogger("ssgovern.config")


type Variables = Mapping[str, str] | Literal[False] | None
"""The values of placeholders. False keeps placeholders as text, and None makes them a fault."""

_KEYS_SHOWN = 20


@dataclass(frozen=True, slots=True, repr=False)
class Parsed:
    """The documents of one version."""

    name: str
    version: ConfigVersion
    documents: list[Any]
    misspelt: dict[str, None] = field(default_factory=dict)
    """The undeclared keys that resemble a field. Other keys may be meant for other programs."""
    _warned: set[str] = field(default_factory=set)

    @property
    def warning(self) -> str:
        """What the program reports to the nodes; nothing for a secret, since more users see it."""
        if not self.misspelt or self.version.secret:
            return ""
        return f"ignores {', '.join(self.misspelt)}"

    def warn(self, problem: str) -> None:
        """Log a problem once, however often the version is merged with other layers."""
        if problem not in self._warned:
            self._warned.add(problem)
            _logger.warning("%s: version %d %s", self.name, self.version.version, problem)


class Reader[T]:
    """Reads versions with the model, variables and profiles of one subscription."""

    def __init__(
        self,
        model: type[T] | None,
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
    ) -> None:
        self._may_keep_placeholders = variables is False or model is Unconverted
        if variables is False:
            variables = None
        if variables is not None and not isinstance(cast("object", variables), Mapping):
            raise InvalidArgumentError(
                "variables: a mapping is needed, such as os.environ", field="variables"
            )
        if isinstance(profiles, str):
            raise InvalidArgumentError("profiles: a list of names is needed", field="profiles")
        self._hint: Any = Any if model is None else model
        self._kind = kind_of(self._hint)
        self._variables = variables
        self._profiles = profiles
        self.warnings: dict[str, str] = {}
        """For each item name, the warning about the last version that `read` accepted."""

    def read(self, name: str, version: ConfigVersion) -> T:
        """Return the value of one version."""
        if self._hint is bytes:
            return cast("T", version.content)
        parsed = self.parse(name, version)
        value, _ = self._guarded([parsed], is_layered=False)
        self.warnings[name] = parsed.warning
        return value

    def merge(self, layers: Sequence[Parsed]) -> tuple[T, list[Any]]:
        """Return the value of several mappings, and the tree that each of them contributes."""
        return self._guarded(layers, is_layered=True)

    def parse(self, name: str, version: ConfigVersion) -> Parsed:
        """Check the syntax of a version and return its documents."""
        duplicates: list[ParseError] = []
        try:
            text = version.text
            if self._hint is str:
                return Parsed(name, version, [text])
            documents = parse_documents(text, version.type, duplicates.append)
        except UnicodeDecodeError:
            problem = "the content is not UTF-8: read it as `bytes`"
        except InvalidArgumentError as error:
            if not version.secret or not is_syntax_error(error):
                raise
            line = f": line {error.fields['line']}" if "line" in error.fields else ""
            problem = f"not valid {version.type}{line} (the text is not shown: it is secret)"
        else:
            parsed = Parsed(name, version, spring.filled(documents))
            if duplicates:
                parsed.warn(f"repeats a key in line {duplicates[0].line}: the last value applies")
            return parsed
        raise InvalidArgumentError(problem, field="content")

    def _guarded(self, layers: Sequence[Parsed], *, is_layered: bool) -> tuple[T, list[Any]]:
        try:
            return self._value(layers, is_layered=is_layered)
        except InvalidArgumentError as error:
            # An escape in the content can stand for half a character, which cannot be reported.
            problem = error.message.encode(errors="backslashreplace").decode()
        except RecursionError:
            problem = "the content is nested too deeply"
        except Exception as error:  # noqa: BLE001 (the program's types may raise anything)
            is_hidden = self._variables is not None or any(
                parsed.version.secret for parsed in layers
            )
            problem = f"the model raised {type(error).__name__ if is_hidden else repr(error):.300}"
        # Raised outside the handler, so that no chained error quotes a secret.
        raise InvalidArgumentError(problem, field="content")

    def _value(self, layers: Sequence[Parsed], *, is_layered: bool) -> tuple[T, list[Any]]:
        secret = any(parsed.version.secret for parsed in layers)
        selected = self._selected(layers, secret=secret)
        placeholders = None
        if self._variables is not None:
            active = [document for documents in selected for document in documents]
            placeholders = Placeholders(self._variables, active, secret=secret)
        referenced = set() if placeholders is None else placeholders.referenced_paths()
        trees = []
        for layer, documents in zip(layers, selected, strict=True):
            try:
                trees.append(self._bound(layer, documents, referenced))
            except InvalidArgumentError as error:
                if not is_layered:
                    raise
                raise InvalidArgumentError(f"{layer.name}: {error.message}") from None
        tree = (
            merged(candidate for candidate in trees if candidate is not EMPTY)
            if is_layered
            else trees[0]
        )
        if placeholders is not None:
            tree = placeholders.resolved(tree)
        elif not self._may_keep_placeholders:
            _refuse_placeholders(tree, secret=secret)
        converter = Converter(secret=secret, referenced=referenced)
        value = converter.convert(tree, self._hint)
        if converter.binder.unknown:
            names = " + ".join(
                f"{parsed.name} version {parsed.version.version}" for parsed in layers
            )
            _logger.warning(
                "%s %s", names, self._undeclared(converter.binder.unknown, secret=secret)
            )
        return value, trees

    def _selected(self, layers: Sequence[Parsed], *, secret: bool) -> list[list[Any]]:
        """Return the documents of each layer that apply under the active profiles."""
        everything = [document for parsed in layers for document in parsed.documents]
        # A file such as `application-prod.yaml` may name its profile, and the program chose it.
        chooses = [len(parsed.documents) > 1 or self._profiles is not None for parsed in layers]
        if not any(chooses) or not any(map(spring.condition_of, everything)):
            return [parsed.documents for parsed in layers]
        placeholders = Placeholders(self._variables or {}, everything, secret=secret)

        def resolve(text: str) -> str:
            if self._variables is None and "${" in text:
                raise InvalidArgumentError(
                    "spring.profiles has a placeholder: pass `variables=` or `profiles=`"
                )
            return str(placeholders.resolved(text))

        active = spring.active_profiles(everything, self._profiles, resolve)
        has_chosen = self._profiles is not None or spring.names_profiles(everything)
        selected = []
        for layer, is_chosen in zip(layers, chooses, strict=True):
            kept = []
            for document in layer.documents:
                if not (is_chosen and (condition := spring.condition_of(document))):
                    kept.append(document)
                elif any(spring.holds(expression, active) for expression in condition):
                    kept.append(spring.without_condition(document))
                elif not has_chosen and self._sets_fields(document):
                    raise InvalidArgumentError(
                        f"{layer.name} has documents for profiles, but none is chosen: pass"
                        ' `profiles=["NAME"]`, or `profiles=[]` to skip them'
                    )
            selected.append(kept)
        if not any(selected):
            raise InvalidArgumentError("no document is for an active profile: check `profiles=`")
        return selected

    def _sets_fields(self, document: Any) -> bool:
        """Whether a profile's document matters to this program, and not only to others."""
        bound = Binder(secret=True).bound(spring.without_condition(document), self._kind)
        return any(not isinstance(value, dict) for _, value in walk(bound))

    def _bound(self, layer: Parsed, documents: list[Any], referenced: set[str]) -> Any:
        """Return the one tree of a version's documents, and check its undeclared keys."""
        needs_keys = self._kind.form in ("record", "mapping") and not self._kind.has_reader
        if needs_keys and layer.version.type == "text":
            raise InvalidArgumentError(
                "the item has the type text, which has no keys: publish it with `--type yaml`,"
                " json, toml or properties"
            )
        binder = Binder(secret=layer.version.secret, referenced=referenced)
        wants_series = self._kind.form == "list" and layer.version.type == "yaml"
        if spring.is_series(documents) or (
            wants_series and documents and isinstance(documents[0], dict)
        ):
            documents = [documents]
        bound = [binder.bound(document, self._kind) for document in documents]
        if binder.typos:
            raise InvalidArgumentError(
                f"misspelt keys: {', '.join(binder.typos[:_KEYS_SHOWN])}. If a key is meant for"
                " another program, also set the field, or declare the key"
            )
        if binder.unknown:
            layer.warn(self._undeclared(binder.unknown, secret=layer.version.secret))
            layer.misspelt.update(dict.fromkeys(binder.misspelt))
        return merged(bound) if len(bound) > 1 else next(iter(bound), EMPTY)

    def _undeclared(self, keys: Sequence[str], *, secret: bool) -> str:
        more = f" and {len(keys) - _KEYS_SHOWN} more" if len(keys) > _KEYS_SHOWN else ""
        name = getattr(self._hint, "__name__", "the model")
        listed = ", ".join(keys[:_KEYS_SHOWN]) + more
        why_hidden = " (the keys of a secret item are not logged)" if secret else ""
        return f"has keys that {name} does not declare: {listed}{why_hidden}"


def _refuse_placeholders(tree: Any, *, secret: bool) -> None:
    # The root has no path. If it is text, the program has asked for the raw content.
    for path, value in walk(tree):
        is_used = path and not path.startswith("spring.profiles.")
        if is_used and isinstance(value, str) and "${" in value:
            raise InvalidArgumentError(
                f"{'a value' if secret else path[:80]} has a placeholder: pass"
                " `variables=os.environ` to resolve it, or `variables=False` to keep it as text"
            )
