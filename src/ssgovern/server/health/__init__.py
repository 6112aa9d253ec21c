"""The checks behind a cluster's verdict, and behind `ss-govern doctor` (ADR 64). All are pure."""
