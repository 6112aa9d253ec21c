"""The limits and timing of rollouts."""

from __future__ import annotations

ROLLOUT_INTERVAL_MS = 10_000
"""The judge compares the versions in intervals of this length: the collector's shortest step."""
ROLLOUT_LAG_MS = 10_000
"""An interval counts as complete this long after its end."""
ROLLOUT_ROUND_MS = 1_000
"""The pause between two rounds in which a node examines and advances a rollout."""
ROLLOUT_REPORTED_MS = 3_000
"""Counts are read once in each interval, this long after its start, when most have arrived."""
ROLLOUT_SHARING_MAX = 50
"""The most services whose counts one query reads."""
ROLLOUT_ROUTES_MAX = 250
"""Routes that a rollout counts separately, limited so that its record fits into an item."""
ROLLOUT_ROUTE_CHARS_MAX = 100
"""Length of a route's name. A longer one is cut, so that a rollout's record fits into an item."""
ROLLOUT_COLLECTOR_MS = 5_000
"""The longest that a round waits for a collector, so that it notices an abort."""
ROLLOUT_ACKNOWLEDGED_MS = 2_500
"""The longest that a round waits for callers to apply a change, so that it notices an abort."""
ROLLOUT_START_MS = 10_000
"""The longest that the answer to `start` waits for callers to have the first rule."""
ROLLOUT_LEASE_MS = 300_000
"""Callers return to the old version this long after the judge last read counts."""
ROLLOUT_RENEWAL_MS = 60_000
"""How often a rollout renews `ROLLOUT_LEASE_MS`, and its pause after an unexpected error."""
ROLLOUT_BASELINE_MS = 600_000
"""With all traffic on the new version, it is compared with this much of the time before."""
ROLLOUT_HISTORY_MS = 3_600_000
"""How far back a rollout looks for the time before the new version's first call."""
ROLLOUT_READ_MS = 150_000
"""The longest range of counts that one round reads, so that their parsing cannot stall a node."""
ROLLOUT_REST_MS = 60_000
"""A driver that only keeps versions out looks at the instances alone, for at most this long."""
ROLLOUT_KEPT_OUT_MAX = 50
"""The newest rolled-back or retired versions that stay out."""
ROLLOUT_OUTSIDERS_MAX = 10_000
"""The names of instances in lanes and of copies that a driver remembers after they have left."""
ROLLOUT_STEPS_MAX = 20
"""Steps in a rollout's plan. A plan with more is rejected."""
ROLLOUT_ALARMS_MAX = 20
"""The most alarms in a plan's `fail_on`, and the most fired alarms that a rollout records."""
ROLLOUT_EVENTS_MAX = 100
"""Events that one rollout keeps. Beyond it, the oldest are dropped, except for the start."""
ROLLOUT_LISTED_MAX = 100
"""Rollouts in one listing. Only the most recently changed ones are listed."""
ROLLOUT_HISTORY_MAX = 20
"""The ended rollouts that are kept for each service."""
ROLLOUT_COHORT_MAX = 100
"""The most instances on a trial. Each takes two names of its audience."""
ROLLOUT_HOLD_MS = 600_000
"""A winner that has had fewer instances for this long was scaled down, or has been replaced."""
ROLLOUT_SURPLUS_MS = 120_000
"""A winner that has had more instances for this long was scaled up, and is not just restarting."""
ROLLOUT_ROUTES_READ_MS = 3_000
"""How often a rollout that has taken over from a team's route reads the team's routes."""
ROLLOUT_READERS_MAX = 200
"""The other readers of an item that its rollout watches. As many more are named."""
ROLLOUT_CALLERS_MAX = 1_000
"""The direct callers that a rollout watches, limited so that its record fits into an item."""
ROLLOUT_CALLERS_READ_MAX = 200
"""The callers whose baselines one query reads, so that their parsing cannot stall a node."""

DEPLOYMENT_JUDGED_MS = 900_000
"""A deployment gets its first verdict at most this long after its start."""
DEPLOYMENT_OPEN_MS = 1_800_000
"""A verdict can change to "worse" for this long after a deployment's start, or its promotion."""
DEPLOYMENTS_REVIEWED_MAX = 20
"""The services with an open verdict that one round reviews, so that first verdicts do not wait."""
DEPLOYMENTS_KEPT_MAX = 20
"""The verdicts that are kept for each service."""
DEPLOYMENTS_MAX = 10_000
"""The deployments that may wait in a node to be recorded."""

assert ROLLOUT_RENEWAL_MS < ROLLOUT_LEASE_MS <= ROLLOUT_BASELINE_MS
