"""A zoo of bad releases, and of good ones that look suspicious, for the judge of rollouts."""
