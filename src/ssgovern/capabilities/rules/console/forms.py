"""Converts between a rule's plain data and the texts in the console's form fields. Pure.

Invariant: a form changes only the fields whose texts the user has changed, so the rule's other
fields survive. A value that one line of text cannot hold is locked, and never changed. Values are
not validated here: the whole document is checked afterwards.
"""

from __future__ import annotations

import json
import math
import re
import unicodedata
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from ssgovern.capabilities.rules.console.fields import RuleField
from ssgovern.errors import InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language.alarm_conditions import METRICS
from ssgovern.sdk.rules.language.values import DataPath, flag, share, text, whole

Plain = dict[str, Any]

FIELD_CHARS_MAX = 2_000
_COMMA = re.compile("[,，、]")
_AMOUNTS = {"rate", "burst", "concurrency", "status", "share", "above", "below", "least", "over"}
_AMOUNTS |= {"for", "remind", "ratio", "slower", "pause", "longest", "timeout", "attempt", "row"}
_AMOUNTS |= {"retries", "backoff", "budget", "warmup", "queue", "wait", "size", "order"}
"""The fields in which a Chinese input method's full-width `５％` means `5%`."""
_NUMBER = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9})?")
_PER_SECOND = re.compile(r"([0-9]{1,9}(?:,[0-9]{3}){0,2}(?:\.[0-9]{1,9})?)(?:/s)?")
_ROUTE = re.compile(r"([A-Z]+) +(/.*)")
_VARIABLE = re.compile(r"<(?:(\w+):)?(\w+)>|(?<=/):(\w+)")
_QUOTED_NAME = re.compile(r"(?<!found )'([a-z][a-z.-]*)'")
_ANY_KEY: Plain = {"keys": {}}
"""The long form of `auth: keys`."""


def shown(field: RuleField, rule: Plain) -> str:
    """Return the text that a form field shows for a rule. The rule must be valid."""
    if field.type == "split":
        return (_split_texts(rule) or {}).get(field.name, "")
    if (value := _at(rule, field.path)) is None:
        is_picked = field.type in ("flag", "section", "choice")
        is_retrying = field.type == "retries" and "retry" in rule
        return field.example if is_picked else "1" * is_retrying
    match field.type:
        case "flag":
            return text(flag(value))
        case "section":
            return "true"
        case "choice":
            return text(value).strip().lower()
        case "retries":
            return str(whole(1)(value) - 1)
        case "json":
            return json.dumps(value, ensure_ascii=False, sort_keys=True)
        case "pairs":
            return ", ".join(
                f"{n}={text(element)}" for n in sorted(value) for element in as_list(value[n])
            )
        case "weights" if isinstance(value, list):
            return ", ".join(f"{text(side['to'])}={text(side['weight'])}" for side in value)
        case _:
            return ", ".join(map(text, as_list(value)))


def is_locked(field: RuleField, rule: Plain) -> bool:
    """Whether a field's text would not be read back as the value that it shows."""
    if field.type == "split":
        return _split_texts(rule) is None
    whole_text = shown(field, rule)
    if len(whole_text) > FIELD_CHARS_MAX or re.search(r"[\r\n\0]", whole_text):
        return True
    if field.type not in ("list", "pairs", "weights") or not (value := _at(rule, field.path)):
        return False
    if field.type == "pairs":
        if any("=" in name or _COMMA.search(name) for name in value):
            return True
        value = [element for values in value.values() for element in as_list(values)]
    parts = [text(side["to"] if isinstance(side, dict) else side) for side in as_list(value)]
    return any(_COMMA.search(part) or part != part.strip() for part in parts)


def not_shown(fields: tuple[RuleField, ...], rule: Plain) -> list[str]:
    """Name the parts of a rule that only its YAML can change."""
    paths = [field.path for field in fields if not is_locked(field, rule)]

    def walk(value: Any, path: DataPath) -> Iterator[str]:
        below = [other[len(path) :] for other in paths if other[: len(path)] == path]
        if not below:
            yield ".".join(str(step + 1) if isinstance(step, int) else step for step in path)
        elif all(below):
            parts = enumerate(as_list(value)) if below[0][0] == 0 else value.items()
            for step, child in parts:
                yield from walk(child, (*path, step))

    return [path for path in walk(_spelled_out(rule), ()) if path != "kind"]


def filled(
    fields: tuple[RuleField, ...],
    rule: Plain,
    texts: Mapping[str, str],
    versions: Collection[str] = (),
) -> Plain:
    """Return the rule with a submitted form's changes applied. Raises InvalidArgumentError.

    `versions` are those that run, to one of which a split may send the remaining calls.
    """
    texts, changed, is_split = with_routes_split(texts), rule, False
    for field in (rule_field for rule_field in fields if not is_locked(rule_field, rule)):
        given = texts.get(field.name, "false" if field.type in ("flag", "section") else "").strip()
        if field.required and not given:
            raise InvalidArgumentError(InputProblem.REQUIRED(), field=field.name)
        if given == shown(field, rule).strip():
            continue
        if field.type == "split":
            is_split = True
            continue
        try:
            value = _value(field, _completed(field, given, texts)) if given else None
        except InvalidArgumentError as error:
            raise InvalidArgumentError(error.message, field=field.name) from None
        changed = _with(_spelled_out(changed), field.path, value) or {}
    if is_split or (not rule and any(rule_field.type == "split" for rule_field in fields)):
        changed = _with_split(changed, texts, versions)
    is_short = changed.get("auth") == _ANY_KEY and rule.get("auth") != _ANY_KEY
    return changed | {"auth": "keys"} if is_short else changed


def with_routes_split(texts: Mapping[str, str]) -> Mapping[str, str]:
    """Read paths that are written as telemetry names routes, such as `GET /stock/<int:id>`."""
    paths = [part.strip() for part in _COMMA.split(texts.get("path", "")[:FIELD_CHARS_MAX])]
    routes = [_ROUTE.fullmatch(path) for path in paths]
    if not any(routes):
        return texts
    methods = {match[1] if match else "" for match in routes}
    if len(methods | ({texts.get("method", "").strip().upper()} - {""})) > 1:
        raise InvalidArgumentError(InputProblem.MIXED_METHODS(), field="path")
    templates = (_VARIABLE.sub(_template_of, match[2]) for match in routes if match)
    return {**texts, "method": methods.pop(), "path": ", ".join(templates)}


def _template_of(variable: re.Match[str]) -> str:
    return f"{{{variable[2] or variable[3]}{':path' * (variable[1] == 'path')}}}"


def field_at(fields: tuple[RuleField, ...], error: InvalidArgumentError) -> RuleField | None:
    """Return the field that an error of `filled`, or of a document's check, is about.

    An error about several fields belongs to the first one that it names.
    """
    steps = [
        part
        for part in str(error.fields.get("path", "")).split(".")
        if part and not part.isdecimal()
    ]
    steps = steps[steps[:1] == ["rules"] :]
    for field in fields:
        own = _names_in(field)
        if field.name == error.fields.get("field") or own == steps[: len(own)]:
            return field
    return next(iter(fields_named(fields, error).values()), None)


def fields_named(
    fields: tuple[RuleField, ...], error: InvalidArgumentError
) -> dict[str, RuleField]:
    """Return the fields that an error quotes by their names in YAML, by the quotation."""
    steps = str(error.fields.get("path", "")).split(".")
    found: dict[str, RuleField] = {}
    for quoted in _QUOTED_NAME.finditer(error.message) if "path" in error.fields else ():
        wanted = quoted[1].split(".")
        for field in fields:
            own = _names_in(field)
            if own[-len(wanted) :] == wanted and {*own[: -len(wanted)]} <= {*steps}:
                found.setdefault(quoted[0], field)
    return found


def _names_in(field: RuleField) -> list[str]:
    return [step for step in field.path if isinstance(step, str)]


def _at(rule: Plain, path: DataPath) -> Any:
    value: Any = _spelled_out(rule)
    for step in path:
        if value is not None:
            value = value.get(step) if isinstance(step, str) else next(iter(as_list(value)), None)
    return value


def _spelled_out(rule: Plain) -> Plain:
    return rule | {"auth": _ANY_KEY} if rule.get("auth") == "keys" else rule


def _completed(field: RuleField, given: str, texts: Mapping[str, str]) -> str:
    """Add what people leave out: the unit of a rate or a share, and `header:` before a name."""
    if len(given) > FIELD_CHARS_MAX:
        raise InvalidArgumentError(f"at most {FIELD_CHARS_MAX} characters are allowed")
    if field.name in _AMOUNTS:
        given = unicodedata.normalize("NFKC", given)
    if field.name == "rate" and (rate := _PER_SECOND.fullmatch(given)):
        # A limit counts whole calls. Rounding up lets a measured rate pass.
        per_s = float(rate[1].replace(",", ""))
        return f"{math.ceil(per_s * 60)}/m" if 0 < per_s < 1 else f"{math.ceil(per_s)}/s"
    is_share = field.name in ("above", "below") and METRICS.get(texts.get("metric", "")) is share
    if (is_share or field.name in ("ratio", "share", "budget")) and _NUMBER.fullmatch(given):
        return f"{given}%"
    if field.name in ("by", "sticky", "key"):
        # Only a name with a hyphen is taken for a header's, so that `user` gets an error.
        return re.sub(r"(^|[,，、]\s*)(\w+-[\w-]+)(?=\s*([,，、]|$))", r"\1header:\2", given)
    return given


def _value(field: RuleField, given: str) -> Any:
    parts = [part.strip() for part in _COMMA.split(given) if part.strip()]
    match field.type:
        case "flag":
            return given == "true"
        case "section":
            return {} if given == "true" else None
        case "retries":
            if not re.fullmatch("[0-9]", given):
                wanted = InputProblem.A_WHOLE_NUMBER(least=0, most=9)
                raise InvalidArgumentError(InputProblem.EXPECTED(wanted, f"{given!r:.80}"))
            return int(given) + 1
        case "list":
            return one_or_list(parts)
        case "pairs":
            found: dict[str, list[str]] = {}
            for part in parts:
                name, *value = re.split("[=]" if "=" in part else "[:：]", part, maxsplit=1)
                if not value:
                    raise InvalidArgumentError(InputProblem.NO_PAIR(f"{name!r:.80}"))
                found.setdefault(name.strip(), []).append(value[0].strip())
            return {name: one_or_list(values) for name, values in found.items()}
        case "weights" if re.search(r"=\s*[0-9]+\s*([,，、]|$)", given):
            return [_weighted(part) for part in parts]
        case "json":
            if given.count("[") + given.count("{") > 100:
                raise InvalidArgumentError("the JSON has too many parts for a form: edit the YAML")
            try:
                return json.loads(given)
            except ValueError as error:
                raise InvalidArgumentError(InputProblem.SYNTAX(error, type="JSON")) from None
        case _:
            return int(given) if re.fullmatch("0|-?[1-9][0-9]{0,9}", given) else given


def _weighted(given: str) -> Plain:
    if (found := re.fullmatch(r"(.+?)\s*=\s*([0-9]{1,9})", given)) is None:
        raise InvalidArgumentError(f"{given!r:.80}: write name=weight")
    return {"to": found[1], "weight": int(found[2])}


def _with(data: Any, path: DataPath, value: Any) -> Any:
    """Return a copy of `data` in which the field at `path` is set to `value`.

    A value of None removes the field, and any parent that becomes empty.
    """
    if not path:
        return value
    step, rest = path[0], path[1:]
    if isinstance(step, int):
        if isinstance(data, dict):
            return _with(data, rest, value)
        first, *others = data or [None]
        return [element for element in (_with(first, rest, value), *others) if element] or None
    fields = dict(data or {})
    fields[step] = _with(fields.get(step), rest, value)
    if fields[step] is None:
        del fields[step]
    return fields or None


def as_list(value: Any) -> list[Any]:
    """Read a value for which the language accepts one item in place of a list."""
    return value if isinstance(value, list) else [value]


def one_or_list(values: list[str]) -> str | list[str]:
    """Write a list in its shortest form."""
    return values[0] if len(values) == 1 else values


# --- a version and its share ---------------------------------------------------------------


def _split_texts(rule: Plain) -> dict[str, str] | None:
    """Return the texts of a route to one version or two; None if they cannot describe it."""
    sides = as_list(rule.get("split", [{"to": rule["to"], "weight": 100}] if "to" in rule else []))
    names = [side["to"].get("version") if len(side["to"]) == 1 else None for side in sides]
    weights = [whole(0)(side["weight"]) for side in sides]
    if len(sides) > 2 or not all(
        isinstance(name, str) and name and name.isprintable() for name in names
    ):
        return None
    if len(sides) < 2:
        return {"version": "".join(map(str, names))}
    percent, left = divmod(10_000 * weights[1], sum(weights))
    if left:
        return None
    return {"version": str(names[1]), "percent": f"{percent / 100:g}", "rest": str(names[0])}


def _with_split(rule: Plain, texts: Mapping[str, str], versions: Collection[str]) -> Plain:
    version, percent, rest = (
        texts.get(field, "").strip() for field in ("version", "percent", "rest")
    )
    kept = {name: value for name, value in rule.items() if name not in ("to", "split")}
    if not version:
        raise InvalidArgumentError(InputProblem.REQUIRED(), field="version")
    percent = unicodedata.normalize("NFKC", percent).removesuffix("%").strip() or "100"
    if not re.fullmatch(r"[0-9]{1,3}(\.[0-9]{1,2})?", percent) or float(percent) > 100:
        found = texts["percent"]
        raise InvalidArgumentError(
            InputProblem.EXPECTED(InputProblem.A_SHARE(), f"{found!r:.80}"), field="percent"
        )
    if float(percent) == 100 and not (rest and "split" in rule):
        return {**kept, "to": {"version": version}}
    if rest == version:
        raise InvalidArgumentError(InputProblem.SAME_VERSION(), field="rest")
    others = {*versions} - {version}
    rest = rest or (others.pop() if len(others) == 1 and "" not in others else f"!{version}")
    total = 100 if float(percent).is_integer() else 10_000
    weight = round(float(percent) * total / 100)
    # The chosen version comes last, so that in a sticky split it keeps its users as it grows.
    sides = (rest, total - weight), (version, weight)
    return {
        **kept,
        "split": [{"to": {"version": name}, "weight": side_weight} for name, side_weight in sides],
    }
