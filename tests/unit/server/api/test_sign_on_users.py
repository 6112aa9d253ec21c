"""Which user a person from an identity provider becomes."""

from __future__ import annotations

import pytest

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState, User
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.api.http.sign_on.people import user_for

ANN = {"iss": "https://id.example", "sub": "1"}
MARK = user_for(EMPTY_ACCESS, ANN, "ann", (), ()).password_hash


@pytest.mark.parametrize(
    ("known", "claims", "name", "reason"),
    [
        (User("ann", MARK, (), disabled=True), ANN, "renamed", "ann is disabled"),
        (User("ann", "$argon2id$", ("admin",)), ANN, "ann", "another user"),
        (User("ann", MARK, ()), ANN | {"sub": "2"}, "ann", "another user"),
        (User("ann", MARK, ()), ANN | {"iss": "https://other.example"}, "ann", "another user"),
        (User("ann", MARK, ()), ANN | {"sub": "2"}, "", "no name"),
    ],
)
def test_a_name_gives_no_access(
    known: User, claims: dict[str, str], name: str, reason: str
) -> None:
    """A person can neither take over a user by choosing its name, nor leave a disabled one."""
    with pytest.raises(PermissionDeniedError, match=reason):
        user_for(AccessState({known.name: known}, {}, {}), claims, name, (), ())
