"""Who obeys which field of a traffic rule: one file for each enforcer (ADR 72)."""
