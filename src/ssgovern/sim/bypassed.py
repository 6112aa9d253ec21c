"""The Python functions whose work a compiled twin does without calling them (ADR 26).

A patch of one of these would have no effect, so `Taps` runs that world without the twins.
`tests/unit/compiled/test_bypassed.py` keeps the list complete.
"""

BYPASSED = frozenset(
    {
    }
)
