"""Seeded rollouts and deployments, which run through the real judge."""
