"""Verdicts on the versions that start without a rollout. Nothing here steers traffic."""
