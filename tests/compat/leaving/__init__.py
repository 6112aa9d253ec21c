"""A company that leaves a real Nacos."""
