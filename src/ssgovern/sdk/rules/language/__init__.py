"""The rule language. Pure, and needs only the standard library."""
