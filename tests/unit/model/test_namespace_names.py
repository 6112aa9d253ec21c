"""How namespaces are shown."""

from __future__ import annotations

from ssgovern.model.namespaces import NamedNamespace, NamespaceNames

UUID = "7c1f3a52-9b0e-4d6a-8f21-5e3b9d4c7a10"
NAMES = NamespaceNames(
    NamedNamespace(*fields) for fields in ((UUID, "prod"), ("a", "test"), ("b", "test"), ("c", "a"))
)


def test_no_two_namespaces_look_alike() -> None:
    """A grant for the id `prod` must not look like one for the namespace of that name."""
    labels = [NAMES.label(name) for name in (UUID, "prod", "a", "b", "c", "other")]
    assert labels == ["prod", "prod (ID)", "test (a)", "test (b)", "a (c)", "other"]


def test_only_what_is_surely_an_id_is_replaced_in_a_text() -> None:
    assert NAMES.in_text(f"b/a/c is a {UUID}-viewer") == "test (b)/a/c is a prod-viewer"
