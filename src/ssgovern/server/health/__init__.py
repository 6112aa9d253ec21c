"""The checks behind a cluster's health rating and `ss-govern doctor` (ADR 64). All are pure."""
